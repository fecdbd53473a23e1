/** Tests the session lifecycle with Express 5, using a proxy that counts requests to the node. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import express from "express";
import { curfew, requireLogin } from "../../src/express.js";
import { Client } from "../../src/index.js";
import { readJwt } from "../../src/web/jwt.js";
import { type RequestSession, Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { type NodeProxy, startProxy } from "./support/proxy.js";
import { listen, type TestServer } from "./support/server.js";

describe("web sessions", { skip: missingBinary, timeout: 60_000 }, () => {
  let cluster: Cluster;
  let proxy: NodeProxy;
  let shop: TestServer;
  let sessions: Sessions;
  /** The handler for the `/do` route. */
  let action: (session: RequestSession) => unknown;

  before(async () => {
    cluster = await Cluster.start();
    proxy = await startProxy(cluster.urls[0] ?? "");
    const app = express().set("env", "test");
    const middleware = curfew({ nodes: proxy.url, apiKey: cluster.apiKey, leewaySeconds: 0 });
    ({ sessions } = middleware);
    app.use(middleware);
    app.get("/account", requireLogin(), (req, res) => void res.json(req.curfew.claims));
    app.get(
      "/events",
      requireLogin(),
      (_, res) => void res.set("content-type", "text/event-stream").write("data: 1\n\n"),
    );
    app.all("/do", async (req, res) => {
      res.json((await action(req.curfew)) ?? null);
    });
    shop = await listen(app);
    await sessions.verifier.ready();
  });
  after(async () => {
    sessions.close();
    shop.close();
    proxy.close();
    await cluster.stop();
  });

  async function login(userId: string, options = {}): Promise<Browser> {
    const browser = new Browser(shop.url);
    action = (session) => session.login(userId, options);
    assert.equal((await browser.post("/do")).status, 200);
    return browser;
  }

  /** A JWT is valid for at most half of the idle timeout. */
  async function loginWithExpiredJwt(options: object = { idle_timeout_seconds: 6 }): Promise<Browser> {
    const browser = await login("ada", options);
    action = (session) => session.jwt;
    const jwt = JSON.parse((await browser.get("/do")).text) as string;
    await waitUntil("the JWT is refused", () => throws(() => sessions.verifier.verify(jwt)));
    return browser;
  }

  test("parallel requests renew an expired JWT once", async (t) => {
    // Only the first JWT may expire. On a slow machine, a short-lived successor or a lapsed lease would cause another renewal.
    t.mock.method(sessions.verifier, "verify", (jwt: string) => {
      sessions.verifier.core.checkWithoutLease(jwt);
      return readJwt(jwt);
    });
    await cluster.admin("PATCH", "/admin/v1/policy", { jwt_ttl_seconds: 10 });
    const browser = await loginWithExpiredJwt({}).finally(() =>
      cluster.admin("PATCH", "/admin/v1/policy", { jwt_ttl_seconds: 300 }),
    );
    const before = proxy.authenticateCount();
    const pages = await Promise.all(Array.from({ length: 20 }, () => browser.get("/account")));
    assert.deepEqual(new Set(pages.map(({ status }) => status)), new Set([200]));
    assert.equal((await browser.get("/account")).status, 200);
    assert.equal(proxy.authenticateCount() - before, 1);
  });

  test("stream outlives its JWT", async () => {
    const stream = await (await login("eve", { idle_timeout_seconds: 6 })).open("GET", "/events");
    // This JWT is newer than the stream's, so both have expired afterward.
    assert.equal((await (await loginWithExpiredJwt()).get("/account")).status, 200);
    assert.equal(stream.closed, false);
    stream.destroy();
  });

  test("a late response doesn't delete a newer login's cookie", async () => {
    const browser = await login("ada");
    const old = { cookie: `session=${browser.cookies.get("session") ?? ""}` };
    await cluster.revoke({ user_id: "ada" });
    let finish = (): void => undefined;
    let hasBegun = false;
    action = () => {
      hasBegun = true;
      return new Promise<void>((resolve) => (finish = resolve));
    };
    const late = browser.get("/do", old);
    await waitUntil("the handler has begun", () => hasBegun);
    action = (session) => session.login("ada");
    await browser.post("/do");
    finish();
    assert.equal((await late).headers["set-cookie"], undefined);
    assert.equal((await browser.get("/account")).status, 200);
  });

  test("a revoked cookie and another application's JWT cause only one node request", async () => {
    const { session_token } = await cluster.client.start({ user_id: "gone" });
    const { session_jwt } = await cluster.client.start({ user_id: "gone", audience: ["billing"] });
    await cluster.revoke({ session_token });
    const before = proxy.authenticateCount();
    const headers = { cookie: `session=${session_token}`, authorization: `Bearer ${session_jwt}` };
    for (let count = 0; count < 5; count++)
      assert.equal((await new Browser(shop.url).get("/account", headers)).code, "session_revoked");
    assert.equal(proxy.authenticateCount() - before, 1);
  });

  test("a claim change applies immediately in the same process", async () => {
    const browser = await login("ada", { claims: { role: "buyer" } });
    assert.match((await browser.get("/account")).text, /"role":"buyer"/);
    action = (session) => session.change({ claims: { role: "admin" } });
    await browser.post("/do");
    assert.match((await browser.get("/account")).text, /"role":"admin"/);
  });

  test("a session retained after its response reflects changes and revocations", async () => {
    const browser = await login("kim", { claims: { role: "admin" } });
    const retained: RequestSession[] = [];
    action = (session) => void retained.push(session);
    await browser.get("/do");
    await browser.get("/do");
    const [watched, unwatched] = retained as [RequestSession, RequestSession];
    const { ended } = watched;
    await cluster.client.change(watched.sessionId ?? "", { claims: { role: "buyer" }, apply: "now" });
    await waitUntil("the change has come", () => watched.claims?.role === "buyer");
    watched.require();
    assert.throws(
      () => {
        unwatched.require();
      },
      { code: "session_changed" },
    );
    await cluster.revoke({ user_id: "kim" });
    await waitUntil("the session has ended", () => ended.aborted);
    for (const session of retained)
      assert.throws(
        () => {
          session.require();
        },
        { code: "session_revoked" },
      );
  });

  test("a rejected API key in the application's own client returns 500", async () => {
    action = () => new Client({ nodes: cluster.urls, apiKey: "cfk_wrong" }).revoke({ user_id: "ada" });
    const { status, headers } = await new Browser(shop.url).get("/do");
    assert.deepEqual([status, headers["curfew-node-status"]], [500, undefined]);
  });

  test("an application with a custom audience accepts its own logins", async () => {
    const billing = new Sessions({ nodes: cluster.urls, apiKey: cluster.apiKey, audience: "billing" });
    try {
      await billing.verifier.ready();
      const session = await billing.open(new Request("https://billing.example", { method: "POST" }));
      await session.login("ada");
      assert.equal(billing.verifier.verify(session.jwt ?? "").userId, "ada");
      const elsewhere = await new Browser(shop.url).get("/account", {
        authorization: `Bearer ${session.sessionToken ?? ""}`,
      });
      assert.equal(elsewhere.code, "token_missing", "another application does not");
    } finally {
      billing.close();
    }
  });

  test("login reports a missing audience setting", async () => {
    const headers = { authorization: `Bearer ${cluster.apiKey}`, "content-type": "application/json" };
    const added = await fetch(`${cluster.adminUrl}/admin/v1/applications`, {
      method: "POST",
      headers,
      body: '{"name":"forum"}',
    });
    const { key } = (await added.json()) as { key: string };
    const forum = new Sessions({ nodes: cluster.urls, apiKey: key });
    try {
      const session = await forum.open(new Request("https://forum.example", { method: "POST" }));
      await assert.rejects(session.login("ada"), (error: Error) =>
        String(error.cause).endsWith("set CURFEW_AUDIENCE to forum"),
      );
    } finally {
      forum.close();
    }
  });

  test("an anonymous session keeps its cookie", async () => {
    const { session_token } = await cluster.client.start({});
    const browser = new Browser(shop.url);
    browser.cookies.set("session", session_token);
    assert.deepEqual([(await browser.get("/account")).code, browser.cookies.size], ["token_missing", 1]);
  });
});

function throws(verify: () => unknown): boolean {
  try {
    verify();
    return false;
  } catch {
    return true;
  }
}
