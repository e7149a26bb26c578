// A file of the origins, read as OPC 10000-20 has it: its properties and methods are found by their names.
import { createHash } from "node:crypto";
import { AttributeIds, DataType, makeBrowsePath, VariantArrayType } from "node-opcua-client";

// UInt64 is a pair of halves here.
const whole = ([high, low]) => high * 2 ** 32 + low;

// fetchFile reads a file whole and its end once more, and says what it saw.
export async function fetchFile(session, { directory, name }) {
  const find = async (from, path) => {
    const result = await session.translateBrowsePath(makeBrowsePath(from, path));
    if (result.statusCode.name !== "Good") throw new Error(`${path}: ${result.statusCode.name}`);
    return result.targets[0].targetId;
  };
  const folder = await find("RootFolder", `/Objects/2:Quorate/2:Files/2:${directory}`);
  const { references } = await session.browse({ nodeId: folder, referenceTypeId: "Organizes", browseDirection: "Forward", resultMask: 63 });
  const { nodeId: objectId, typeDefinition } = references.find((r) => r.browseName.name === name);
  const property = async (name) => (await session.read({ nodeId: await find(objectId, `.${name}`), attributeId: AttributeIds.Value })).value.value;
  const attempt = async (method, ...inputArguments) => session.call({ objectId, methodId: await find(objectId, `.${method}`), inputArguments });
  const call = async (method, ...args) => {
    const result = await attempt(method, ...args);
    if (result.statusCode.name !== "Good") throw new Error(`${method}: ${result.statusCode.name}`);
    return result.outputArguments?.[0]?.value;
  };

  const size = whole(await property("Size"));
  const handle = { dataType: DataType.UInt32, value: await call("Open", { dataType: DataType.Byte, value: 1 }) };
  const length = { dataType: DataType.Int32, value: await property("MaxByteStringLength") };
  const hash = createHash("sha256");
  for (let data; (data = await call("Read", handle, length))?.length; ) hash.update(data);
  const position = whole(await call("GetPosition", handle));
  await call("SetPosition", handle, { dataType: DataType.UInt64, arrayType: VariantArrayType.Scalar, value: [0, size - 4] });
  const end = (await call("Read", handle, length)).toString("hex");
  const open = await property("OpenCount");
  await call("Close", handle);
  const writing = (await attempt("Open", { dataType: DataType.Byte, value: 2 })).statusCode.name;
  return {
    nodeId: objectId.toString(), type: typeDefinition.toString(), size, position, sha256: hash.digest("hex"), end, open, writing,
    origin: await property("2:Origin"), stale: await property("2:Stale"),
  };
}
