// node-opcua's side of the checks in site_test.go, by their names. A check throws unless all is as the standard says.
import assert from "node:assert/strict";
import {
  ActivateSessionRequest,
  AnonymousIdentityToken,
  AttributeIds,
  constructEventFilter,
  CreateSessionRequest,
  DataType,
  GetEndpointsRequest,
  makeBrowsePath,
  MonitoringMode,
  ofType,
  ReadRequest,
  TimestampsToReturn,
  UserTokenType,
} from "node-opcua-client";

import { drop, fault, ids, monitor, publish, send, status, subscribe, values } from "./services.mjs";

const [serverConfiguration, trustList] = ["i=12637", "i=12642"];
const plain = { mode: "None", policy: "None" };
const valueOf = (nodeId) => ({ nodeId, attributeId: AttributeIds.Value });
const read = async (session, nodeId) => (await session.read(valueOf(nodeId))).value.value;
const transfer = async (session, id) => status((await session.transferSubscriptions({ subscriptionIds: [id] })).results[0].statusCode);

// until asks again and again; the test's own limit ends it.
async function until(holds) {
  while (!(await holds())) await new Promise((resolve) => setTimeout(resolve, 20));
}

// created makes a session that is not activated, and returns how to activate it and to read in it.
async function created(client, maxResponseMessageSize) {
  const { authenticationToken, serverEndpoints } = await send(client, new CreateSessionRequest({ requestedSessionTimeout: 60000, maxResponseMessageSize }));
  const { policyId } = serverEndpoints[0].userIdentityTokens.find((p) => p.tokenType === UserTokenType.Anonymous);
  const requestHeader = { authenticationToken };
  return {
    activate: () => send(client, new ActivateSessionRequest({ requestHeader, userIdentityToken: new AnonymousIdentityToken({ policyId }) })),
    read: (count) => send(client, new ReadRequest({ requestHeader, nodesToRead: Array(count).fill(valueOf(ids.currentTime)) })),
  };
}

// call calls a method that is found by its name, with arguments as pairs of type and value.
async function call(session, objectId, name, ...args) {
  const { targets } = await session.translateBrowsePath(makeBrowsePath(objectId, `.${name}`));
  const inputArguments = args.map(([type, value]) => ({ dataType: DataType[type], value }));
  const result = await session.call({ objectId, methodId: targets[0].targetId, inputArguments });
  if (!result.statusCode.isGood()) throw new Error(`${name}: ${status(result.statusCode)}`);
  return result.outputArguments?.[0]?.value;
}

// old is the subscription at a member that stops, and fallen resolves once it has given level 1.
let old, fallen;

export const checks = {
  async transfer({ open, renewed, stranger }) {
    const sub = await subscribe(await open(), { requestedLifetimeCount: 60000 });
    assert.equal(await transfer(await open(stranger), sub), "BadUserAccessDenied");
    assert.equal(await transfer(await open(renewed), sub), "Good");
  },

  async transferPlain({ open }) {
    const sub = await subscribe(await open(plain), { requestedLifetimeCount: 60000 });
    assert.equal(await transfer(await open(plain), sub), "BadUserAccessDenied");
  },

  async redundancy({ open, witness }) {
    const session = await open();
    const servers = await read(session, "i=11313");
    assert.equal(servers.length, 2);
    assert.deepEqual(servers.map((s) => s.serverId), await read(session, "i=11314"));
    assert.equal(status((await session.read(valueOf("i=11312"))).statusCode), "BadNodeIdUnknown");
    const { references } = await (await open({ ...plain, endpoint: witness })).browse({ nodeId: "i=2296", referenceTypeId: "HasTypeDefinition" });
    assert.deepEqual(references.map((r) => r.nodeId.value), [2034]);
  },

  async sampling({ open, interval, samples }) {
    const session = await open();
    const subscriptionId = await subscribe(session);
    const began = performance.now();
    const { results } = await session.createMonitoredItems({
      subscriptionId,
      timestampsToReturn: TimestampsToReturn.Both,
      itemsToCreate: [ids.currentTime, ids.serviceLevel].map((nodeId, clientHandle) => ({
        itemToMonitor: valueOf(nodeId),
        monitoringMode: MonitoringMode.Reporting,
        requestedParameters: { clientHandle, samplingInterval: interval, queueSize: 100 },
      })),
    });
    for (const r of results) assert.ok(r.revisedSamplingInterval >= interval, `revised to ${r.revisedSamplingInterval}`);
    for (let seen = 0; seen < samples; ) {
      await monitor(session, subscriptionId, ids.currentTime, { samplingInterval: interval });
      seen += values(await publish(session)).filter((v) => v.handle === 0).length;
    }
    const took = performance.now() - began;
    assert.ok(took >= (samples - 1) * results[0].revisedSamplingInterval, `${samples} values in ${took} ms`);
    await drop(session, subscriptionId);
  },

  async diagnostics({ open, administrator }) {
    const [anonymous, session] = [await open(), await open({}, administrator)];
    const sub = await subscribe(session, { requestedLifetimeCount: 60000 });
    await until(async () => (await read(anonymous, "i=2275")).currentSubscriptionCount > 0);
    await until(async () => (await read(session, "i=3707")).some((s) => `${s.sessionId}` === `${session.sessionId}` && s.currentSubscriptionsCount === 1));
    await until(async () => (await read(session, "i=2290")).some((s) => s.subscriptionId === sub && s.publishingInterval === 50));
    assert.equal(status((await anonymous.read(valueOf("i=3707"))).statusCode), "BadUserAccessDenied");
  },

  async roleSet({ open, administrator }) {
    const session = await open({}, administrator);
    const { targets } = await session.translateBrowsePath(makeBrowsePath(ids.server, "/ServerCapabilities/RoleSet/SecurityAdmin.Identities"));
    const identities = targets[0].targetId;
    assert.ok((await read(session, identities)).some((rule) => rule.criteria === administrator.userName));
    assert.ok((await (await open()).read(valueOf(identities))).statusCode.isBad());
  },

  async permissions({ open, administrator }) {
    const [securityAdmin, configureAdmin, call] = [15704, 15716, 0x1000];
    const callers = async (session, attributeId) => {
      const { value } = await session.read({ nodeId: "i=12886", attributeId });
      return value.value.filter((p) => p.permissions & call).map((p) => p.roleId.value).sort();
    };
    assert.deepEqual(await callers(await open({}, administrator), AttributeIds.RolePermissions), [securityAdmin, configureAdmin]);
    assert.deepEqual(await callers(await open(), AttributeIds.UserRolePermissions), []);
  },

  async returnDiagnostics({ open }) {
    const request = new ReadRequest({ requestHeader: { returnDiagnostics: 0x3ff }, nodesToRead: [valueOf("ns=2;s=nowhere")] });
    const { responseHeader, diagnosticInfos } = await send(await open(), request);
    assert.equal(responseHeader.stringTable[diagnosticInfos[0].symbolicId], "BadNodeIdUnknown");
  },

  async early({ dial }) {
    const session = await created(await dial(plain), 0);
    await fault("BadSessionNotActivated", () => session.read(1));
    await fault("BadSessionIdInvalid", session.activate);
  },

  async responseSize({ dial }) {
    const session = await created(await dial(plain), 500);
    await session.activate();
    await session.read(1);
    await fault("BadResponseTooLarge", () => session.read(100));
  },

  async unknownHost({ dial, endpoint }) {
    const { endpoints } = await send(await dial(plain), new GetEndpointsRequest({ endpointUrl: "opc.tcp://unknown.invalid:1" }));
    assert.deepEqual([...new Set(endpoints.map((e) => e.endpointUrl))], [endpoint]);
  },

  async audit({ open, administrator }) {
    const session = await open({}, administrator);
    const subscriptionId = await subscribe(session);
    const filter = constructEventFilter(["SourceName", "ClientUserId", "Status"], ofType("AuditWriteUpdateEventType"));
    await session.createMonitoredItems({
      subscriptionId,
      itemsToCreate: [{
        itemToMonitor: { nodeId: ids.server, attributeId: AttributeIds.EventNotifier },
        monitoringMode: MonitoringMode.Reporting,
        requestedParameters: { queueSize: 100, filter },
      }],
    });
    await session.write({ ...valueOf(ids.serviceLevel), value: { value: { dataType: DataType.Byte, value: 1 } } });
    let event;
    while (!event) event = (await publish(session)).notificationMessage.notificationData?.[0]?.events[0];
    assert.deepEqual(event.eventFields.map((field) => field.value), ["Attribute/Write", administrator.userName, false]);
    await drop(session, subscriptionId);
  },

  async rejected({ open, administrator, untrusted }) {
    const list = await call(await open({}, administrator), serverConfiguration, "GetRejectedList");
    assert.ok(list.some((der) => der.toString("base64") === untrusted));
    await fault("BadUserAccessDenied", async () => call(await open(), serverConfiguration, "GetRejectedList"));
  },

  async trustList({ open, administrator, first, newcomer }) {
    const session = await open({}, administrator);
    const der = Buffer.from(newcomer, "base64");
    const listed = async () => {
      const handle = ["UInt32", await call(session, trustList, "Open", ["Byte", 1])];
      const content = await call(session, trustList, "Read", handle, ["Int32", 65536]);
      await call(session, trustList, "Close", handle);
      return content.includes(der);
    };
    assert.ok(!(await listed()));
    await call(await open({ endpoint: first }, administrator), trustList, "AddCertificate", ["ByteString", der], ["Boolean", true]);
    assert.ok(await listed());
  },

  async beforeStop({ open }) {
    const session = await open();
    old = await subscribe(session);
    await monitor(session, old, ids.serviceLevel, { samplingInterval: 0 });
    const shown = async (holds) => {
      while (!values(await publish(session)).some((v) => holds(v.value)));
    };
    await shown((level) => level > 1);
    fallen = shown((level) => level === 1);
    fallen.catch(() => {}); // The check stopped tells of it.
  },

  stopped: () => fallen,

  async restarted({ open, newcomers }) {
    const [others, session] = [await open(), await open()];
    for (let i = 0; i < newcomers; i++) await subscribe(others);
    assert.equal(await transfer(session, old), "BadSubscriptionIdInvalid");
  },
};
