import assert from "node:assert/strict";
import { test } from "node:test";
import { Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { startProxy } from "../web/support/proxy.js";
import { checkFunction } from "./function.js";

test("without the feed", { skip: missingBinary }, async (suite) => {
  await using cluster = await Cluster.start();

  await suite.test("a frozen Lambda function delays no confirmation and misses no revocation", (context) =>
    checkFunction(context, cluster, {
      name: "lambda",
      command: process.execPath,
      args: ["main.js"],
      env: { ...cluster.nodes[0]?.environment, AWS_LAMBDA_FUNCTION_NAME: "shop" },
      files: (port) => ({
        "main.js": `import { serve } from "@hono/node-server"; import app from "./bundle.js"; serve({ ...app, port: ${port}, hostname: "127.0.0.1" });`,
      }),
    }),
  );

  await suite.test("every request asks a node, unless its JWT has expired", async (context) => {
    const proxy = await startProxy(cluster.urls[0] ?? "");
    context.after(proxy.close);
    const sessions = new Sessions({ ...cluster.settings, nodes: proxy.url, feed: false });
    await sessions.verifier.ready();
    const open = (credential: string) =>
      sessions.open(new Request("https://shop.example", { headers: { authorization: `Bearer ${credential}` } }));
    const { session_jwt: jwt, session_token: token } = await cluster.client.start({ user_id: "ada" });
    for (let round = 0; round < 2; round++)
      for (const session of await Promise.all([jwt, jwt, token, token].map(open))) session.require();
    context.mock.method(sessions.verifier.core, "nowMs", () => Date.now() + 600_000);
    const expired = await open(jwt);
    assert.throws(
      () => {
        expired.require();
      },
      { code: "token_expired" },
    );
    assert.equal(proxy.authenticateCount(), 8);
  });

  await suite.test("the first verify on Lambda doesn't have to wait for the feed", async (context) => {
    const [active, revoked, changed] = await Promise.all([
      cluster.client.start({ user_id: "ada" }),
      cluster.client.start({ user_id: "bob" }),
      cluster.client.start({ user_id: "eve" }),
    ]);
    await cluster.revoke({ user_id: "bob" });
    await cluster.client.change(changed.session.session_id, { claims: { role: "guest" }, apply: "now" });
    const stopped = await startProxy(cluster.urls[0] ?? "");
    stopped.close();
    process.env.AWS_LAMBDA_FUNCTION_NAME = "shop";
    const [sessions, offline] = [
      new Sessions({ ...cluster.settings, nodes: [stopped.url, ...cluster.urls] }),
      new Sessions({ ...cluster.settings, nodes: stopped.url }),
    ];
    delete process.env.AWS_LAMBDA_FUNCTION_NAME;
    context.after(() => {
      for (const each of [sessions, offline]) each.close();
    });
    assert.equal(sessions.verifier.verify(active.session_jwt).userId, "ada");
    const missigned = active.session_jwt.replace(/[^.]+$/, revoked.session_jwt.split(".")[2] ?? "");
    for (const [code, jwt] of Object.entries({
      session_revoked: revoked.session_jwt,
      session_changed: changed.session_jwt,
      token_invalid: missigned,
    })) {
      assert.throws(() => sessions.verifier.verify(jwt), { code });
    }
    assert.throws(() => offline.verifier.verify(active.session_jwt), { code: "verifier_stale" });
  });

  await suite.test("Lambda starts the feed for code or an API key that needs it", async (context) => {
    const { key: apiKey } = (await cluster.admin("POST", "/admin/v1/api-keys", {
      name: "feed",
      scopes: ["revocations:read"],
    })) as { key: string };
    process.env.AWS_LAMBDA_FUNCTION_NAME = "shop";
    const [direct, limited] = [new Sessions(cluster.settings), new Sessions({ ...cluster.settings, apiKey })];
    delete process.env.AWS_LAMBDA_FUNCTION_NAME;
    context.after(() => {
      for (const sessions of [direct, limited]) sessions.close();
    });
    const { session_jwt: jwt } = await cluster.client.start({ user_id: "ada" });
    await direct.verifier.ready();
    assert.deepEqual([direct.verifier.verify(jwt).userId, direct.verifier.status.fresh], ["ada", true]);
    const request = new Request("https://shop.example", { headers: { authorization: `Bearer ${jwt}` } });
    for (const session of await Promise.all([limited.open(request), limited.open(request)]))
      assert.equal(session.userId, "ada");
  });
});
