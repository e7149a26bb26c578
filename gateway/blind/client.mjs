// A client that knows nothing of redundancy: node-opcua with one URL, subscribed to tags that count.
// Its options are JSON in the first argument. It answers each line of standard input with its
// tally, and ends when that does.
import { createRequire } from "node:module";
import path from "node:path";
import readline from "node:readline";

const o = JSON.parse(process.argv[2]);
const require = createRequire(path.join(o.packages, "package.json"));
const { OPCUACertificateManager } = require("node-opcua-certificate-manager");
const { AttributeIds, OPCUAClient, TimestampsToReturn, UserTokenType } = require("node-opcua-client");

console.log = console.error; // Standard output is for answers alone.
const note = (...what) => console.error(new Date().toISOString(), ...what);

const client = OPCUAClient.create({
  clientCertificateManager: new OPCUACertificateManager({ rootFolder: o.data, automaticallyAcceptUnknownCertificate: true }),
});
if (o.atOnce) {
  // No option reaches the second that it waits before each reconnection.
  let owner = client.constructor;
  while (!Object.hasOwn(owner, "retryDelay")) owner = Object.getPrototypeOf(owner);
  owner.retryDelay = 0;
}

const tally = { values: 0, missing: 0, repeated: 0, marked: 0, bad: 0, lowest: 0, returns: [] };
const last = new Array(o.tags).fill(-1);
let lost = false;
let noted = -1; // the number after the last gap
client.on("connection_lost", () => (lost = true));
for (const event of ["connection_lost", "backoff", "after_reconnection", "connection_reestablished"]) client.on(event, () => note(event));

function count(value, tag) {
  const number = value.value.value;
  if (value.statusCode.isBad() || number === null) {
    if (last[tag] >= 0) tally.bad++;
    return;
  }
  tally.values++;
  if (number <= last[tag]) {
    tally[value.statusCode.value === 0 ? "repeated" : "marked"]++;
    if (tag === 0) note("got", number, value.statusCode.name, "after", last[tag]);
    return;
  }
  if (last[tag] >= 0 && number > last[tag] + 1) {
    tally.missing += number - last[tag] - 1;
    if (number !== noted) note("tag", tag, "got", (noted = number), value.statusCode.name, "after", last[tag]);
  }
  last[tag] = number;
  if (lost) {
    lost = false;
    tally.returns.push(Date.now());
    note("next value");
  }
}

await client.connect(o.url);
const session = await client.createSession({ type: UserTokenType.UserName, userName: o.user, password: o.password });
let namespace = -1;
while (namespace < 0) {
  namespace = (await session.read({ nodeId: "i=2255", attributeId: AttributeIds.Value })).value.value.indexOf(o.namespace);
  if (namespace < 0) await new Promise((done) => setTimeout(done, 50));
}
const subscription = await session.createSubscription2({
  requestedPublishingInterval: o.interval, requestedMaxKeepAliveCount: 50, requestedLifetimeCount: 1000, publishingEnabled: true,
});
const items = await subscription.monitorItems(
  last.map((_, i) => ({ nodeId: `ns=${namespace};s=Counter${i}`, attributeId: AttributeIds.Value })),
  { samplingInterval: 0, queueSize: 100, discardOldest: true },
  TimestampsToReturn.Source,
);
const refused = items.monitoredItems.find((item) => !item.statusCode.isGood());
if (refused) throw new Error(`${refused.itemToMonitor.nodeId}: ${refused.statusCode}`);
items.on("changed", (_item, value, tag) => count(value, tag));

for await (const _ of readline.createInterface({ input: process.stdin })) {
  tally.lowest = last.reduce((a, b) => Math.min(a, b));
  process.stdout.write(JSON.stringify(tally) + "\n");
}
process.exit(0);
