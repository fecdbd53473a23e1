/** End-to-end tests for `X-Forwarded-*` headers. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import express from "express";
import fastify from "fastify";
import * as forExpress from "../../src/express.js";
import * as forFastify from "../../src/fastify.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { listen } from "./support/server.js";

const FORWARDED = {
  "x-forwarded-proto": "https",
  "x-forwarded-host": "shop.example",
  "x-forwarded-for": "203.0.113.7",
  "user-agent": "test",
};

describe("proxies", { skip: missingBinary, timeout: 60_000 }, () => {
  let cluster: Cluster;
  const cleanups: (() => unknown)[] = [];

  before(async () => {
    cluster = await Cluster.start();
  });
  after(async () => {
    await Promise.all(cleanups.map((cleanup) => cleanup()));
    await cluster.stop();
  });

  async function startExpress(trustsProxy: boolean): Promise<Browser> {
    const app = express();
    app.set("trust proxy", trustsProxy);
    const middleware = forExpress.curfew({ nodes: cluster.urls, apiKey: cluster.apiKey });
    app.use(middleware);
    app.all("/login", async (req, res) => {
      await req.curfew.login("ada");
      res.send(req.curfew.sessionId);
    });
    const { url, close } = await listen(app);
    cleanups.push(close, () => {
      middleware.sessions.close();
    });
    return new Browser(url);
  }

  async function startFastify(): Promise<Browser> {
    const app = fastify({ trustProxy: true });
    await app.register(forFastify.curfew, { nodes: cluster.urls, apiKey: cluster.apiKey });
    app.post("/login", async (request) => {
      await request.curfew.login("ada");
      return request.curfew.sessionId;
    });
    cleanups.push(() => app.close());
    return new Browser(await app.listen({ host: "127.0.0.1", port: 0 }));
  }

  test("headers from a trusted proxy are honored", async () => {
    for (const browser of [await startExpress(true), await startFastify()]) {
      const page = await browser.post("/login", { ...FORWARDED, origin: "https://shop.example" });
      assert.match(page.headers["set-cookie"]?.at(-1) ?? "", /^__Host-session=.*; Secure/);
      const { session } = await cluster.client.get(page.text);
      assert.deepEqual(session.attributes, { user_agent: "test", ip_address: "203.0.113.7" });
    }
  });

  test("headers from an untrusted proxy are ignored", async () => {
    const browser = await startExpress(false);
    const page = await browser.post("/login", FORWARDED);
    assert.equal((await cluster.client.get(page.text)).session.attributes.ip_address, "127.0.0.1");
    assert.equal((await browser.post("/login", { ...FORWARDED, origin: "https://shop.example" })).status, 403);
  });
});
