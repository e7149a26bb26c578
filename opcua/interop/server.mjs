// node-opcua's server, for Quorate's client to talk to: every policy and mode, and users by name and by certificate. Its options
// are JSON in the first argument. It prints a line when it can be reached, and ends when
// standard input does.
import path from "node:path";
import { OPCUACertificateManager } from "node-opcua-certificate-manager";
import { DataType, Variant, VariantArrayType } from "node-opcua-client";
import { OPCUAServer } from "node-opcua-server";

const { port, data, uri, certificateFile, privateKeyFile, policies, user, password, doubles } = JSON.parse(process.argv[2]);
console.log = console.error;

const manager = async (name) => {
  const m = new OPCUACertificateManager({ rootFolder: path.join(data, name), automaticallyAcceptUnknownCertificate: true });
  await m.initialize();
  return m;
};

Variant.maxTypedArrayLength = Math.max(Variant.maxTypedArrayLength ?? 0, doubles);
const server = new OPCUAServer({
  port,
  host: "127.0.0.1",
  hostname: "127.0.0.1",
  certificateFile,
  privateKeyFile,
  serverInfo: { applicationUri: uri },
  serverCertificateManager: await manager("pki"),
  userCertificateManager: await manager("users"),
  securityModes: [1, 2, 3], // None, Sign and SignAndEncrypt (Part 4 §7.20)
  securityPolicies: policies.map((name) => "http://opcfoundation.org/UA/SecurityPolicy#" + name),
  allowAnonymous: true,
  userManager: { isValidUser: (name, secret) => name === user && secret === password },
});
await server.initialize();
const space = server.engine.addressSpace;
const value = new Variant({ dataType: DataType.Double, arrayType: VariantArrayType.Array, value: Float64Array.from({ length: doubles }, (_, i) => i) });
space.getOwnNamespace().addVariable({ organizedBy: space.rootFolder.objects, browseName: "Large", nodeId: "s=large", dataType: "Double", valueRank: 1, value });
await server.start();
process.stdout.write("ready\n");
process.stdin.on("end", () => process.exit(0)).resume();
