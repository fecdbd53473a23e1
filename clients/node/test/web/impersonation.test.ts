import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import express from "express";
import { curfew, devices, requireLogin } from "../../src/express.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { listen, type TestServer } from "./support/server.js";

describe("impersonation", { skip: missingBinary, timeout: 60_000 }, () => {
  let cluster: Cluster;
  let shop: TestServer;
  let middleware: ReturnType<typeof curfew>;

  before(async () => {
    cluster = await Cluster.start();
    middleware = curfew({ nodes: cluster.urls, apiKey: cluster.apiKey });
    const app = express();
    app.use(middleware);
    app.post("/login", async (req, res) => {
      await req.curfew.login(String(req.headers["x-user"]));
      res.send("done");
    });
    app.post("/act", async (req, res) => {
      await req.curfew.login("ada", { actor: { reason: "ticket 4711" } });
      res.send("done");
    });
    app.post("/logout", async (req, res) => {
      await req.curfew.logout();
      res.send("done");
    });
    app.get("/who", requireLogin(), (req, res) => void res.json([req.curfew.userId, req.curfew.actor]));
    app.use("/devices", devices());
    shop = await listen(app);
    await middleware.sessions.verifier.ready();
  });
  after(async () => {
    middleware.sessions.close();
    shop.close();
    await cluster.stop();
  });

  test("the session identifies both users and is revoked with the staff member's session", async () => {
    const staff = new Browser(shop.url);
    const user = new Browser(shop.url);
    assert.equal((await staff.post("/act")).status, 401, "nobody can act without a login");
    await staff.post("/login", { "x-user": "support-1" });
    const staffCookies = new Map(staff.cookies);
    assert.equal((await staff.post("/act")).status, 200);
    assert.equal((await staff.get("/who")).text, '["ada","support-1"]');
    for (const { status, code } of [await staff.get("/devices"), await staff.post("/devices?end=others")]) {
      assert.deepEqual([status, code], [403, "insufficient_scope"]);
    }

    await user.post("/login", { "x-user": "ada" });
    assert.equal((await user.get("/who")).text, '["ada",null]');
    assert.match((await user.get("/devices")).text, /<h2>Support<\/h2><p>Last seen .* ticket 4711/);

    await cluster.revoke({ session_token: staffCookies.get("session") ?? "" });
    assert.equal((await staff.get("/who")).status, 401);
    assert.equal((await user.get("/who")).status, 200);
  });
});
