import assert from "node:assert/strict";
import { suite, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Batcher } from "../../src/client/batch.js";
import { Client, LoginRequired, Unavailable } from "../../src/index.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { FakeNode, send, type RecordedRequest } from "../support/fake-node.js";

const apiKey = "cfk_secret";
const AUTHENTICATE = "/v1/sessions/authenticate";
const DATA = "/v1/sessions/data";
const TOKENS = ["a", "b", "c"];

interface Batch {
  requests: { headers: Record<string, string>; body: object }[];
}

/** Responds to each call with its own body. */
function echo({ url, body }: RecordedRequest): object {
  if (url !== "/v1/batch") return JSON.parse(body) as object;
  const { requests } = JSON.parse(body) as Batch;
  return { responses: requests.map((request) => ({ status: 200, headers: {}, body: request.body })) };
}

async function callTogether(nodes: FakeNode[], path: string): Promise<void> {
  const client = new Client({ nodes: nodes.map((node) => node.url), apiKey });
  const bodies = TOKENS.map((session_token) => ({ session_token }));
  try {
    assert.deepEqual(await Promise.all(bodies.map((body) => client.request({ method: "POST", path, body }))), bodies);
  } finally {
    client.close();
  }
}

function idempotencyKeys(node: FakeNode): (string | string[] | undefined)[] {
  const calls = node.received.flatMap<Pick<RecordedRequest, "headers">>((request) =>
    request.url === "/v1/batch" ? (JSON.parse(request.body) as Batch).requests : [request],
  );
  return calls.map(({ headers }) => headers["idempotency-key"]).sort();
}

suite("concurrent calls", () => {
  test("sends the calls of one turn together", async () => {
    await using node = await FakeNode.start((request, response) => {
      send(response, 200, echo(request));
    });
    await callTogether([node], AUTHENTICATE);
    assert.deepEqual(
      node.received.map(({ url }) => url),
      ["/v1/batch"],
    );
  });

  test("fills a batch until the previous one returns, but not for long", async (context) => {
    context.mock.timers.enable({ apis: ["setTimeout"] });
    const sent: { items: readonly number[]; respond: () => void }[] = [];
    const batcher = new Batcher<number>((items) => new Promise((respond) => sent.push({ items, respond })));
    for (const item of [1, 2, 3]) {
      batcher.add("key", item);
      await nextTurn();
    }
    sent[0]?.respond();
    await nextTurn();
    batcher.add("key", 4);
    assert.equal(sent.length, 2);
    context.mock.timers.tick(10);
    assert.deepEqual(
      sent.map(({ items }) => items),
      [[1], [2, 3], [4]],
    );
  });

  test("sends each call alone, with the same idempotency key, if the batch is refused", async () => {
    await using node = await FakeNode.start((request, response) => {
      send(response, request.url === "/v1/batch" ? 404 : 200, request.url === "/v1/batch" ? {} : echo(request));
    });
    await callTogether([node], DATA);
    const keys = idempotencyKeys(node);
    assert.deepEqual([keys.length, new Set(keys).size], [6, 3]);
  });

  test("retries the calls of a lost batch on the next node", async () => {
    await using lost = await FakeNode.start((_, response) => response.destroy());
    await using next = await FakeNode.start((request, response) => {
      send(response, 200, echo(request));
    });
    await callTogether([lost, next], DATA);
    assert.equal(new Set(idempotencyKeys(lost)).size, 3);
    assert.deepEqual(idempotencyKeys(next), idempotencyKeys(lost));
    assert.deepEqual(
      next.received.map(({ url }) => url),
      ["/v1/batch"],
    );
  });

  test("sends a data read without an idempotency key, and with the position of the last write", async () => {
    await using node = await FakeNode.start((request, response) => {
      send(response, 200, echo(request), { "curfew-position": "7f3ac210.10" });
    });
    const client = new Client({ nodes: node.url, apiKey });
    await client.request({ method: "POST", path: DATA, body: {} });
    node.received.length = 0;
    await Promise.all(
      TOKENS.map((session_token) => client.request({ method: "POST", path: `${DATA}/read`, body: { session_token } })),
    );
    client.close();
    assert.deepEqual(idempotencyKeys(node), [undefined, undefined, undefined]);
    assert.deepEqual(new Set(node.received.map(({ headers }) => headers["curfew-position"])), new Set(["7f3ac210.10"]));
  });

  test("repeats only the call that failed within a batch", async () => {
    await using node = await FakeNode.start((request, response) => {
      const result = echo(request) as { responses?: object[] };
      result.responses?.splice(0, 1, { status: 503, headers: {}, body: { code: "no_leader" } });
      send(response, 200, result);
    });
    await callTogether([node], DATA);
    const keys = idempotencyKeys(node);
    assert.deepEqual([keys.length, new Set(keys).size], [4, 3]);
  });

  test("gives each caller its own error if no node responds to the batch", async () => {
    await using node = await FakeNode.start((_, response) => {
      send(response, 503, { code: "no_leader" }, { "retry-after": "60" });
    });
    const client = new Client({ nodes: node.url, apiKey });
    const calls = TOKENS.map((session_token) =>
      client.authenticate({ session_token }).catch((error: unknown) => error),
    );
    const errors = new Set(await Promise.all(calls));
    client.close();
    assert.deepEqual(
      [...errors].map((error) => error instanceof Unavailable && error.retryAfter),
      [60, 60, 60],
    );
    assert.equal(node.received.length, 1);
  });

  test("gives each caller its own session or error", { skip: missingBinary }, async (context) => {
    const cluster = await Cluster.start();
    const client = new Client(cluster.settings);
    context.after(async () => {
      client.close();
      await cluster.stop();
    });
    const users = Array.from({ length: 100 }, (_, index) => `user-${index}`);
    const logins = await Promise.all(users.map((user_id) => client.start({ user_id })));
    await client.revoke({ user_id: "user-7" });
    const results = logins.map(({ session_token }) =>
      client.authenticate({ session_token }).then(
        ({ session }) => session.user_id,
        (error: unknown) => error instanceof LoginRequired && error.requestId !== null && error.code,
      ),
    );
    assert.deepEqual(await Promise.all(results), users.with(7, "session_revoked"));
  });
});
