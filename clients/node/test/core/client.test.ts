import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, suite, test } from "node:test";
import {
  ApiKeyRefused,
  Client,
  LoginRequired,
  RequestRefused,
  StepUpRequired,
  Unavailable,
  type SessionAnswer,
} from "../../src/index.js";
import { apiDocument, apiTypes } from "../../tools/api-types.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { FakeNode, send } from "../support/fake-node.js";

const apiKey = "cfk_secret";
const UNREACHABLE_URL = "http://127.0.0.1:1";
const PROBLEM = { code: "no_leader", detail: "the cluster has no leader" };

suite("client with a single node", { skip: missingBinary }, () => {
  let cluster: Cluster;
  let client: Client;

  before(async () => {
    cluster = await Cluster.start();
    client = new Client(cluster.settings);
  });
  after(async () => {
    client.close();
    await cluster.stop();
  });

  test("starts, authenticates, changes, and revokes a session", async () => {
    const { session, session_token } = await client.start({ user_id: "ada", claims: { role: "reader" } });
    assert.equal((await client.authenticate({ session_token })).session.user_id, "ada");
    const changed = await client.change(session.session_id, {
      claims: { role: "admin" },
      add_factor: { method: "otp" },
    });
    assert.notEqual(changed.session_token, session_token);
    assert.deepEqual((await client.get(session.session_id)).session.claims, { role: "admin" });
    assert.equal((await client.revoke({ session_id: session.session_id, reason: "logout" })).revoked, 1);
    assert.equal((await client.get(session.session_id)).session.status, "revoked");
    await assert.rejects(
      client.authenticate({ session_token: changed.session_token ?? "" }),
      (error) => error instanceof LoginRequired && error.requestId !== null,
    );
  });

  test("lists sessions for user IDs with special characters", async () => {
    for (const user_id of [".", "..", "%2e%2e", "a/b?c#d%2F", "%", "+", " ", "ü 😀"]) {
      const started: SessionAnswer[] = [];
      for (let count = 0; count < 3; count++) started.push(await client.start({ user_id }));
      await cluster.revoke({ session_id: started[0]?.session.session_id ?? "" });
      const ids = async (status: "active" | "all"): Promise<string[]> => {
        const found: string[] = [];
        for await (const session of client.list(user_id, { status })) found.push(session.session_id);
        return found;
      };
      const all = started.map(({ session }) => session.session_id);
      assert.deepEqual([await ids("active"), await ids("all")], [all.slice(1), all], user_id);
    }
  });

  test("maps each failure to its error class", async () => {
    const { session_token } = await client.start({ user_id: "ada", factors: [{ method: "pwd" }] });
    await assert.rejects(client.authenticate({ session_token, required_acr: "aal2" }), StepUpRequired);
    await assert.rejects(client.authenticate({ session_token: "cft_unknown" }), LoginRequired);
    await assert.rejects(client.request({ method: "GET", path: "/v1/devices", bearer: "two\nlines" }), LoginRequired);
    await assert.rejects(client.get("ses_unknown"), RequestRefused);
    const unauthorized = new Client({ ...cluster.settings, apiKey: "cfk_unknown" });
    await assert.rejects(
      unauthorized.start({ user_id: "ada" }),
      (error) => error instanceof ApiKeyRefused && error.code === "api_key_invalid",
    );
    unauthorized.close();
  });

  test("the generated types match the node's OpenAPI document", async () => {
    const current = await apiTypes(await apiDocument(cluster.settings.nodes[0] ?? ""));
    assert.equal(
      readFileSync("src/client/api.ts", "utf8"),
      current,
      "run `npm run types -- URL`, with the URL of a node",
    );
  });
});

test("an unreachable node is skipped without delay", async () => {
  await using node = await FakeNode.start((_, response) => {
    send(response, 200, { revoked: 1 });
  });
  const client = new Client({ nodes: [UNREACHABLE_URL, node.url], apiKey });
  const startMs = performance.now();
  for (let count = 0; count < 20; count++) assert.deepEqual(await client.revoke({ user_id: "ada" }), { revoked: 1 });
  assert.ok(performance.now() - startMs < 2_000);
  client.close();
});

test("a write is retried with the same idempotency key", async () => {
  await using node = await FakeNode.start((_, response) => {
    const count = node.received.length;
    if (count === 1) response.destroy();
    else if (count === 2) send(response, 504, { code: "outcome_unknown" });
    else send(response, 200, { revoked: 1 });
  });
  const client = new Client({ nodes: node.url, apiKey });
  await client.revoke({ user_id: "ada" });
  const keys = node.received.map(({ headers }) => headers["idempotency-key"]);
  assert.equal(keys.length, 3);
  assert.deepEqual([new Set(keys).size, typeof keys[0]], [1, "string"]);
  await client.revoke({ user_id: "ada" }, { idempotencyKey: "mine" });
  assert.equal(node.received.at(-1)?.headers["idempotency-key"], "mine");
  client.close();
});

test("Retry-After is honored if every node sends it", async () => {
  const startMs = performance.now();
  await using busy = await FakeNode.start((_, response) => {
    if (performance.now() - startMs < 950) send(response, 503, PROBLEM, { "retry-after": "1" });
    else send(response, 200, { revoked: 1 });
  });
  const client = new Client({ nodes: [busy.url], apiKey });
  await client.revoke({ user_id: "ada" });
  assert.equal(busy.received.length, 2);
  client.close();
});

test("a call respects its timeout and reports the retry delay", async () => {
  await using busy = await FakeNode.start((_, response) => {
    send(response, 503, PROBLEM, { "retry-after": "7" });
  });
  const client = new Client({ nodes: [busy.url], apiKey, timeoutMs: 5_000 });
  await assert.rejects(
    client.revoke({ user_id: "ada" }),
    (error) => error instanceof Unavailable && error.code === "no_leader" && error.retryAfter === 7,
  );
  await using silent = await FakeNode.start(() => undefined);
  const shortTimeoutClient = new Client({ nodes: [silent.url], apiKey, timeoutMs: 300 });
  const startMs = performance.now();
  await assert.rejects(
    shortTimeoutClient.revoke({ user_id: "ada" }),
    (error) => error instanceof Unavailable && error.code === "no_answer",
  );
  assert.ok(performance.now() - startMs < 1_500);
  await assert.rejects(
    shortTimeoutClient.revoke({ user_id: "ada" }, { signal: AbortSignal.timeout(20), timeoutMs: 60_000 }),
    { name: "TimeoutError" },
  );
  client.close();
  shortTimeoutClient.close();
});

test("a final timeout does not hide the first error", async () => {
  let attempts = 0;
  await using node = await FakeNode.start((_, response) => {
    if (attempts++ === 0) response.destroy();
  });
  const client = new Client({ nodes: [node.url], apiKey, timeoutMs: 3_000 });
  await assert.rejects(
    client.revoke({ user_id: "ada" }),
    /no response within \d+ ms; on the first attempt: it closed the connection/,
  );
  client.close();
});

test("redirects are not followed, and errors contain no credentials", async () => {
  await using redirectTarget = await FakeNode.start((_, response) => {
    send(response, 200, {});
  });
  await using node = await FakeNode.start((_, response) => {
    send(response, 307, {}, { location: `${redirectTarget.url}/v1/sessions/revoke` });
  });
  const client = new Client({ nodes: node.url, apiKey });
  const error = await client.revoke({ session_token: "cft_secret" }).catch((error: unknown) => error);
  assert.ok(error instanceof RequestRefused);
  assert.equal(error.code, "unexpected_response");
  assert.doesNotMatch(`${error.stack ?? ""}${JSON.stringify(error)}`, /secret/);
  assert.equal(redirectTarget.received.length, 0);
  client.close();
});

test("a read after a write sends its position", async () => {
  await using node = await FakeNode.start((request, response) => {
    const position =
      request.method === "PATCH" ? { "curfew-position": "7f3ac210.10" } : { "curfew-position": "7f3ac210.9" };
    if (request.headers["curfew-position"] === "7f3ac210.10" && node.received.length > 3)
      send(response, 400, { code: "position_ahead" });
    else send(response, 200, { session: {} }, position);
  });
  const client = new Client({ nodes: node.url, apiKey });
  await client.change("ses_a", { claims: {} });
  await client.get("ses_a");
  await client.get("ses_a");
  await client.get("ses_a");
  const positions = node.received.map(({ headers }) => headers["curfew-position"]);
  assert.deepEqual(positions, [undefined, "7f3ac210.10", "7f3ac210.10", "7f3ac210.10", undefined]);
  client.close();
});

test("a long operation is awaited for as long as it makes progress", async () => {
  let handledMax = 8;
  await using node = await FakeNode.start((_, response) => {
    const sessions = Math.min(node.received.length, handledMax);
    setTimeout(() => {
      if (sessions === 8) send(response, 200, { revoked: sessions });
      else send(response, 504, { code: "outcome_unknown", in_progress: { sessions } });
    }, 300);
  });
  const client = new Client({ nodes: node.url, apiKey, timeoutMs: 2_000 });
  assert.equal((await client.revoke({ tag: "org:acme" })).revoked, 8);
  assert.equal(new Set(node.received.map(({ headers }) => headers["idempotency-key"])).size, 1);
  handledMax = 1;
  await assert.rejects(client.revoke({ tag: "org:acme" }), Unavailable);
  client.close();
});

test("a selector with a missing value is rejected, because it would select more sessions", async () => {
  const client = new Client({ nodes: UNREACHABLE_URL, apiKey });
  const selector = { user_id: null as never, tag: "org:acme" };
  await assert.rejects(client.revoke(selector), TypeError);
  await assert.rejects(client.changeClaims(selector, { role: "admin" }), TypeError);
  await assert.rejects(client.changeSessions({ ...selector, max_age_seconds: 1 }), TypeError);
});
