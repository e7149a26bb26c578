// Reads what `kcat -J` prints, and prints each record as the CloudEvents SDK understands it.
import { createInterface } from "node:readline";
import { Kafka } from "cloudevents";

for await (const line of createInterface({ input: process.stdin })) {
  const record = JSON.parse(line);
  const headers = {};
  for (let i = 0; i < record.headers.length; i += 2) headers[record.headers[i]] = record.headers[i + 1];
  // The SDK refuses a null value, though the Kafka binding has it for tombstones.
  const value = record.payload ?? "null";
  const event = Kafka.toEvent({ headers, key: record.key, value, body: value });
  event.validate();
  console.log(record.key, event.subject, event.type, event.id.endsWith("/" + record.key), event.data?.level ?? "tombstone");
}
