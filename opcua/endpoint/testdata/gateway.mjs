// What node-opcua's client finds of a testbed source through an endpoint, as one line of JSON.
// Arguments: the folder with node_modules, the endpoint's URL, a folder for certificates.
import { createRequire } from "node:module";
import path from "node:path";

const [, , packages, url, data] = process.argv;
const require = createRequire(path.join(packages, "package.json"));
const { OPCUACertificateManager } = require("node-opcua-certificate-manager");
const { makeBrowsePath, OPCUAClient } = require("node-opcua-client");
console.log = console.error;

const client = OPCUAClient.create({
  endpointMustExist: false, connectionStrategy: { maxRetry: 0 }, clientCertificateManager: new OPCUACertificateManager({ rootFolder: data }),
});
const found = await client.withSessionAsync(url, async (session) => {
  const ns = (await session.readNamespaceArray()).indexOf("urn:testbed:line");
  const value = async (nodeId) => (await session.read({ nodeId, attributeId: 13 })).value.value;
  const recipe = await value((await session.translateBrowsePath(makeBrowsePath("RootFolder", `/Objects/${ns}:Line/${ns}:Recipe`))).targets[0].targetId.toString());
  const history = await session.readHistoryValue(`ns=${ns};s=Level`, new Date(Date.now() - 3600e3), new Date(Date.now() + 3600e3), { returnBounds: false });
  return {
    recipe: `${recipe.name} ${recipe.celsius}`,
    link: (await value(`ns=${ns};s=Link`)).toString() === `ns=${ns};s=Line`,
    objects: (await session.browse("ObjectsFolder")).references.map((r) => r.browseName.name).filter((name) => ["Server", "Line"].includes(name)),
    level: history.historyData.dataValues.at(-1).value.value,
  };
});
process.stdout.write(JSON.stringify(found) + "\n", () => process.exit(0));
