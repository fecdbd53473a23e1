import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import express from "express";
import { curfew, requireLogin } from "../../src/express.js";
import { makeGuard } from "../../src/web/guard.js";
import { Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { listen, type TestServer } from "./support/server.js";

describe("outage", { skip: missingBinary, timeout: 60_000 }, () => {
  let cluster: Cluster;
  let shop: TestServer;
  let middleware: ReturnType<typeof curfew>;

  before(async () => {
    cluster = await Cluster.start(3);
    middleware = curfew({ nodes: cluster.urls, apiKey: cluster.apiKey, timeoutMs: 3000 });
    const app = express();
    app.use(middleware);
    app.post("/login", async (req, res) => {
      await req.curfew.login("ada");
      res.send("done");
    });
    app.post("/logout", async (req, res) => {
      await req.curfew.logout();
      res.send("done");
    });
    app.get("/account", requireLogin(), (req, res) => void res.send(req.curfew.userId));
    shop = await listen(app);
    await middleware.sessions.verifier.ready();
  });
  after(async () => {
    middleware.sessions.close();
    shop.close();
    await cluster.stop();
  });

  test("the user stays logged in through a node failure and a full outage", async () => {
    const browser = new Browser(shop.url);
    await cluster.nodes[0]?.kill();
    assert.equal((await browser.post("/login")).status, 200, "one of three nodes may fail");
    assert.equal((await browser.get("/account")).text, "ada");

    await Promise.all(cluster.nodes.slice(1).map((node) => node.kill()));
    await waitUntil("the verifier is stale", () => !middleware.sessions.verifier.status.fresh);
    const rejected = await browser.get("/account");
    assert.equal(rejected.status, 503);
    assert.match(rejected.headers["retry-after"] ?? "", /^\d+$/);
    assert.equal((await browser.post("/logout")).status, 503);
    assert.equal((await browser.get("/account", { cookie: "theme=dark" })).status, 401, "visitors do not notice");
    assert.equal(browser.cookies.size, 1);

    await Promise.all(cluster.nodes.map((node) => node.restart()));
    await waitUntil("the user is logged in again", async () => (await browser.get("/account")).status === 200);
    assert.equal((await browser.post("/logout")).status, 200);
    assert.equal(browser.cookies.size, 0);
  });
});

test("during a known outage, only one request at a time probes the nodes", async (context) => {
  let status = 503;
  let count = 0;
  const node = await listen((_, response) => {
    count++;
    response.writeHead(status, count === 1 ? { "retry-after": "60" } : {}).end('{"code":"session_not_found"}');
  });
  context.after(node.close);
  context.mock.method(performance, "now", () => 0);
  const settings = { nodes: node.url, apiKey: "cfk_1", feed: false };
  const sessions = new Sessions({ ...settings, onOutage: "continue" });
  const request = (site = "same-origin"): Request =>
    new Request("https://shop.example", {
      method: "POST",
      headers: { cookie: `__Host-session=cft_${"a".repeat(43)}`, "sec-fetch-site": site },
    });

  const session = await sessions.open(request());
  assert.deepEqual(
    [session.userId, session.isUnavailable, makeGuard({ loginPage: "/login" })(session, "text/html")?.status],
    [null, true, 503],
  );
  await assert.rejects(session.logout(), { status: 503 });
  await assert.rejects(session.login("ada"), { status: 503 });
  await Promise.all(Array.from({ length: 20 }, () => sessions.open(request())));
  assert.equal(count, 2);
  await assert.rejects(sessions.open(request("cross-site")), { status: 503 });
  const page = await sessions.fetch(request(), ({ userId }) => new Response(userId));
  assert.equal(page.headers.get("cache-control"), "private");

  const visitor = await sessions.open(new Request("https://shop.example", { method: "POST" }));
  for (const write of [() => visitor.login("ada"), () => visitor.refresh(`cft_${"a".repeat(96)}`)]) {
    count = 1;
    await Promise.all([write(), write()].map((call) => assert.rejects(call, { status: 503 })));
    assert.equal(count, 2);
  }

  count = 0;
  await assert.rejects(new Sessions(settings).open(request()), { status: 503 }, "the default fails closed");
  status = 401;
  const recovered = await Promise.all(Array.from({ length: 12 }, () => sessions.open(request())));
  assert.ok(
    recovered.every(({ isUnavailable }) => !isUnavailable),
    "concurrent requests wait for the probe",
  );
});
