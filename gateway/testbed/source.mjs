// A plant's server, by node-opcua: tags that count, a custom structure, a method, events and history.
// Its options are JSON in the first argument (testbed.Options). It prints a line when it can be
// reached, answers each line of standard input with one, and ends when that does.
import { createRequire } from "node:module";
import path from "node:path";
import readline from "node:readline";

const o = JSON.parse(process.argv[2]);
const require = createRequire(path.join(o.packages, "package.json"));
const { ensureDatatypeExtracted } = require("node-opcua-address-space");
const { OPCUACertificateManager } = require("node-opcua-certificate-manager");
const { DataType, DataValue, StatusCodes, Variant, VariantArrayType } = require("node-opcua-client");
const { OPCUAServer } = require("node-opcua-server");

console.log = console.error; // Standard output is for answers alone.
const say = (answer) => process.stdout.write(JSON.stringify(answer) + "\n");
const pause = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds));

const manager = async (name) => {
  const m = new OPCUACertificateManager({ rootFolder: path.join(o.data, name), automaticallyAcceptUnknownCertificate: true });
  await m.initialize();
  return m;
};

let refused = 0;
Variant.maxTypedArrayLength = 1 << 24;
const items = 2 * o.counters + 10000;
const server = new OPCUAServer({
  port: o.port,
  host: o.host,
  hostname: o.host,
  alternateHostname: [o.host], // So that its certificate names it.
  serverInfo: { applicationUri: `urn:testbed:${o.host}:${o.port}` },
  serverCertificateManager: await manager("pki"),
  userCertificateManager: await manager("users"),
  securityModes: [1, 2, 3], // None, Sign and SignAndEncrypt (Part 4 §7.20)
  securityPolicies: ["None", "Basic256Sha256"].map((name) => "http://opcfoundation.org/UA/SecurityPolicy#" + name),
  allowAnonymous: !o.user,
  userManager: { isValidUser: (name, secret) => (name === o.user && secret === o.password) || (refused++, false) },
  maxConnectionsPerEndpoint: 100,
  serverCapabilities: { maxSessions: 100, maxSubscriptions: 200, maxMonitoredItems: 4 * items, maxMonitoredItemsPerSubscription: items, minSupportedSampleRate: 0 },
});
await server.initialize();

const space = server.engine.addressSpace;
for (const uri of o.before ?? []) space.registerNamespace(uri);
const ns = space.registerNamespace(o.namespace);
const line = ns.addObject({ organizedBy: space.rootFolder.objects, browseName: "Line", nodeId: "s=Line", eventNotifier: 1, notifierOf: space.rootFolder.objects.server });
const add = (name, dataType, value, more) => {
  const v = ns.addVariable({ componentOf: line, browseName: name, nodeId: "s=" + name, dataType, minimumSamplingInterval: 0, ...more });
  v.setValueFromSource({ dataType, ...value });
  return v;
};
const tag = (name) => ns.findNode(`ns=${ns.index};s=${name}`);

space.getOwnNamespace().addVariable({ componentOf: line, browseName: "Own", nodeId: "s=Own", dataType: "String" })
  .setValueFromSource({ dataType: "String", value: "own" });
add("Name", "String", { value: "line-a" });
add("Link", "NodeId", { value: line.nodeId });
add("Large", "Double", { arrayType: VariantArrayType.Array, value: new Float64Array(1) }, { valueRank: 1 });
const level = ns.addAnalogDataItem({
  componentOf: line, browseName: "Level", nodeId: "s=Level", dataType: "Double", minimumSamplingInterval: 0, engineeringUnitsRange: { low: 0, high: 200 },
});
space.installHistoricalDataNode(level);
level.setValueFromSource({ dataType: "Double", value: 50 });

let slowness = 0;
const written = [];
let register = new Variant({ dataType: "Int32", value: 0 });
ns.addVariable({
  componentOf: line, browseName: "Register", nodeId: "s=Register", dataType: "Int32", minimumSamplingInterval: 50,
  value: {
    timestamped_get: async () => (await pause(slowness), new DataValue({ value: register, sourceTimestamp: new Date() })),
    timestamped_set: async (given) => {
      await pause(slowness);
      written.push((register = given.value).value);
      return StatusCodes.Good;
    },
  },
});

const recipeType = ns.createDataType({
  browseName: "RecipeType", isAbstract: false, subtypeOf: "Structure",
  partialDefinition: [
    { name: "Name", dataType: space.findDataType("String").nodeId, valueRank: -1 },
    { name: "Tank", dataType: space.findDataType("NodeId").nodeId, valueRank: -1 },
    { name: "Celsius", dataType: space.findDataType("Double").nodeId, valueRank: -1 },
  ],
});
const encoding = ns.addObject({ browseName: { namespaceIndex: 0, name: "Default Binary" }, typeDefinition: "DataTypeEncodingType" });
recipeType.addReference({ referenceType: "HasEncoding", nodeId: encoding });
await ensureDatatypeExtracted(space);
ns.addVariable({ componentOf: line, browseName: "Recipe", nodeId: "s=Recipe", dataType: recipeType.nodeId }).setValueFromSource({
  dataType: "ExtensionObject", value: space.constructExtensionObject(recipeType, { name: "stout", tank: line.nodeId, celsius: 68 }),
});

ns.addMethod(line, {
  browseName: "Double", nodeId: "s=Double",
  inputArguments: [{ name: "x", dataType: DataType.Int32 }], outputArguments: [{ name: "twice", dataType: DataType.Int32 }],
}).bindMethod(async ([x], _context) => ({ statusCode: StatusCodes.Good, outputArguments: [{ dataType: DataType.Int32, value: 2 * x.value }] }));
const alarmType = ns.addEventType({ browseName: "AlarmType", nodeId: "s=AlarmType" });

// A count is the number of intervals since o.epoch, so that all sources of a test agree on it.
const folder = ns.addFolder(space.rootFolder.objects, { browseName: "Counters", nodeId: "s=Counters" });
const due = () => Math.floor((Date.now() - o.epoch) / o.interval);
let count = due();
const counters = Array.from({ length: o.counters }, (_, i) => add("Counter" + i, "UInt32", { value: count }, { componentOf: undefined, organizedBy: folder }));
setInterval(() => {
  for (const until = due(); count < until; ) {
    const value = ++count;
    for (const c of counters) c.setValueFromSource({ dataType: DataType.UInt32, value }, StatusCodes.Good, new Date(o.epoch + value * o.interval));
  }
}, Math.max(o.interval / 20, 5));

const commands = {
  set: (name, dataType, value) => tag(name).setValueFromSource({ dataType, value }),
  drop: (name) => ns.deleteNode(tag(name)),
  retype: (name, dataType, value) => {
    tag(name).dataType = space.findDataType(dataType).nodeId;
    tag(name)._basicDataType = undefined; // It remembers the former one.
    commands.set(name, dataType, value);
  },
  large: (length) => tag("Large").setValueFromSource({
    dataType: "Double", arrayType: VariantArrayType.Array, value: Float64Array.from({ length }, (_, i) => i),
  }),
  slow: (milliseconds) => void (slowness = milliseconds),
  event: (text) => line.raiseEvent(alarmType, { message: { dataType: "LocalizedText", value: { text } }, severity: { dataType: "UInt16", value: 500 } }),
  written: () => written,
  password: (secret) => {
    o.password = secret;
    for (const s of Object.values(server.engine._sessions)) server.engine.closeSession(s.authenticationToken, true, "Forcing");
  },
  forget: () => {
    for (const s of Object.values(server.engine._sessions)) if (!s.channel?.isOpened) server.engine.closeSession(s.authenticationToken, true, "Forcing");
  },
  refused: () => refused,
  items: () => Object.values(server.engine._sessions).reduce((n, s) => n + s.currentMonitoredItemCount, 0),
};

await server.start();
say({});
for await (const text of readline.createInterface({ input: process.stdin })) {
  const [name, ...args] = JSON.parse(text);
  try {
    say({ result: commands[name](...args) });
  } catch (error) {
    say({ error: String(error) });
  }
}
process.exit(0);
