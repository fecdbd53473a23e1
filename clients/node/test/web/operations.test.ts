import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { after, before, describe, test } from "node:test";
import { RequestScope } from "../../src/client/request-scope.js";
import { Client } from "../../src/index.js";
import { Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { FakeNode, send } from "../support/fake-node.js";
import { testOrganizations } from "./support/organizations.js";

const request = (headers: Record<string, string> = {}): Request => new Request("https://shop.example", { headers });

describe("organizations", { skip: missingBinary }, () => {
  let cluster: Cluster;
  let sessions: Sessions;
  before(async () => {
    cluster = await Cluster.start();
    sessions = new Sessions(cluster.settings);
  });
  after(async () => {
    sessions.close();
    await cluster.stop();
  });
  testOrganizations(() => sessions);
});

test("a change whose order stays unclear is included instead of failing the write", async (context) => {
  let nowMs = 1000;
  context.mock.method(performance, "now", () => nowMs);
  await using node = await FakeNode.start(({ headers }, response) => {
    const superseded_by = { kind: "change", position: "a.7", age_ms: nowMs - 1000 + 5, at_ms: 50_000 };
    nowMs += 10;
    if (headers["curfew-started"] === undefined) send(response, 409, { code: "request_superseded", superseded_by });
    else send(response, 200, {});
  });
  const client = new Client({ nodes: node.url, apiKey: "cfk_secret" });
  await client.start({ user_id: "ada" }, { scope: new RequestScope() });
  assert.deepEqual(
    node.received.map(({ headers }) => headers["curfew-started"] ?? headers["curfew-after"]),
    [...Array<undefined>(5), "49995"],
  );
});

test("only a running handler's writes belong to its request", async (context) => {
  await using node = await FakeNode.start((_, response) => {
    send(response, 200, { revoked: 0 });
  });
  const settings = { nodes: node.url, apiKey: "cfk_secret" };
  const [sessions, client] = [new Sessions({ ...settings, feed: false }), new Client(settings)];
  context.after(() => {
    sessions.close();
  });
  const revoke = () => client.revoke({ user_id: "ada" });
  let startLateCall = (): void => undefined;
  let lateCall: Promise<unknown> | undefined;
  await sessions.fetch(request(), async () => {
    await Promise.all([revoke(), revoke()]);
    lateCall = new Promise<void>((resolve) => (startLateCall = resolve)).then(revoke);
    return new Response();
  });
  startLateCall();
  await lateCall;
  await sessions.fetch(request({ upgrade: "websocket" }), () => revoke().then(() => new Response()));
  const [first, ...rest] = node.received
    .filter(({ method }) => method === "POST")
    .map(({ headers }) => headers["curfew-request"]);
  assert.equal(typeof first, "string");
  assert.deepEqual(rest, [first, undefined, undefined]);
});

test("a pooled connection's callback isn't part of the request that opened it", { skip: missingBinary }, async () => {
  await using cluster = await Cluster.start();
  await using database = createServer((socket) => socket.pipe(socket)).listen(0, "127.0.0.1");
  await once(database, "listening");
  const sessions = new Sessions({ ...cluster.settings, feed: false });
  await sessions
    .fetch(request(), async (session) => {
      const pooled = connect((database.address() as AddressInfo).port, "127.0.0.1");
      await sessions.fetch(request(), async () => {
        await new Promise((resolve) => {
          pooled.end("UPDATE").once("data", () => {
            resolve(cluster.client.revoke({ user_id: "ada" }));
          });
        });
        return new Response();
      });
      await assert.rejects(session.login("ada"), { code: "request_superseded" });

      const own = connect((database.address() as AddressInfo).port, "127.0.0.1");
      await once(own.end("UPDATE"), "data");
      await cluster.client.revoke({ user_id: "bob" });
      await session.login("bob");
      return new Response();
    })
    .finally(() => {
      sessions.close();
    });
});

test("a callback that waited for a request's connection isn't part of it", { skip: missingBinary }, async (context) => {
  await using cluster = await Cluster.start();
  const sessions = new Sessions({ ...cluster.settings, feed: false });
  context.after(() => {
    sessions.close();
  });
  for (const isResponseFirst of [true, false]) {
    const passwordChange = await sessions.open(request());
    const callback = async (): Promise<void> => {
      await cluster.client.revoke({ user_id: "ada" });
      passwordChange.context.finalizeCookies();
    };
    await sessions.fetch(request(), async (session) => {
      const response = callback();
      await (isResponseFirst ? response : Promise.resolve());
      await assert.rejects(session.login("ada"), { code: "request_superseded" });
      return new Response();
    });
  }
});

test("an Upgrade header doesn't exempt a login from the overlap check", { skip: missingBinary }, async (context) => {
  await using cluster = await Cluster.start();
  const sessions = new Sessions({ ...cluster.settings, feed: false });
  context.after(() => {
    sessions.close();
  });
  const session = await sessions.open(request({ upgrade: "websocket" }));
  await cluster.client.revoke({ user_id: "ada" });
  await assert.rejects(session.login("ada"), { code: "request_superseded", status: 409 });
});
