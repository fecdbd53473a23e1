/** Tests back-channel logout from an identity provider. */
import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { inspect } from "node:util";
import express from "express";
import { curfew, requireLogin } from "../../src/express.js";
import { TestCluster } from "../../src/testing/cluster.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import { Browser, type Page } from "./support/browser.js";
import { listen, type TestServer } from "./support/server.js";

describe("a login with an ID token", { skip: missingBinary, timeout: 60_000 }, () => {
  const { privateKey, publicKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  let cluster: Cluster;
  let provider: TestServer;
  let shop: TestServer;
  let middleware: ReturnType<typeof curfew>;
  let failure: unknown;

  function signJwt(claims: object): string {
    const iat = Math.floor(Date.now() / 1000);
    const parts = [
      { alg: "ES256", kid: "one" },
      { iss: provider.url, aud: "shop", sub: "ada", iat, exp: iat + 120, ...claims },
    ];
    const text = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${text}.${sign("sha256", Buffer.from(text), { key: privateKey, dsaEncoding: "ieee-p1363" }).toString("base64url")}`;
  }

  async function logOutAtProvider(sid: string): Promise<void> {
    const logout_token = signJwt({
      sid,
      jti: randomUUID(),
      events: { "http://schemas.openid.net/event/backchannel-logout": {} },
    });
    const response = await fetch(new URL("/v1/providers/mock/logout", cluster.urls[0]), {
      method: "POST",
      body: new URLSearchParams({ logout_token }),
    });
    assert.equal(response.status, 200, await response.text());
  }

  const logIn = (browser: Browser, idToken: unknown): Promise<Page> =>
    browser.post("/login", { "content-type": "application/json" }, JSON.stringify({ idToken }));

  before(async () => {
    provider = await listen((req, res) => {
      const keys = [{ ...publicKey.export({ format: "jwk" }), kid: "one" }];
      res.setHeader("content-type", "application/json");
      res.end(
        JSON.stringify(req.url === "/keys" ? { keys } : { issuer: provider.url, jwks_uri: `${provider.url}/keys` }),
      );
    });
    cluster = await Cluster.start(1, { CURFEW__OUTBOUND__ALLOW_NETWORKS: '["127.0.0.1"]' });
    middleware = curfew(cluster.settings);
    const app = express().set("env", "test").use(middleware, express.json());
    app.post("/login", async (req, res) => {
      await req.curfew.login("ada", req.body as { idToken: string }).catch((error: unknown) => {
        failure = error;
        throw error;
      });
      res.send("done");
    });
    app.get("/who", requireLogin(), (req, res) => res.send(req.curfew.userId));
    shop = await listen(app);
    await cluster.admin("POST", "/admin/v1/providers", {
      name: "mock",
      issuer: provider.url,
      client_id: "shop",
      application: "root",
    });
    await middleware.sessions.verifier.ready();
  });
  after(async () => {
    provider.close();
    middleware.sessions.close();
    shop.close();
    await cluster.stop();
  });

  test("a logout at the provider revokes the session", async () => {
    const browser = new Browser(shop.url);
    await logIn(browser, undefined);
    assert.equal((await logIn(browser, signJwt({ sid: "first" }))).status, 200);
    const { session } = await cluster.client.start({ user_id: "ada", id_token: signJwt({ sid: "first" }) });
    assert.equal((await browser.get("/who")).text, "ada");
    await logOutAtProvider("first");
    await waitUntil("the session is refused", async () => (await browser.get("/who")).status === 401);
    assert.equal((await cluster.client.get(session.session_id)).session.status, "revoked");
  });

  test("a rejected login keeps the previous session", async () => {
    const browser = new Browser(shop.url);
    await logIn(browser, undefined);
    const late = signJwt({ sid: "late" });
    await logOutAtProvider("late");
    const cases = [
      [late, 409, /logged_out_at_provider/],
      [signJwt({ aud: "forum" }), 500, /id_token has an iss and aud that match no provider/],
      ["", 500, /idToken is empty/],
      [null, 500, /idToken is null/],
      [{ late }, 500, /idToken is of type object/],
    ] as const;
    for (const [idToken, status, message] of cases) {
      const page = await logIn(browser, idToken);
      assert.deepEqual([page.status, page.headers["set-cookie"]], [status, undefined]);
      assert.match(inspect(failure), message);
      assert.doesNotMatch(inspect(failure, { depth: null }) + page.text, /eyJ/);
      await cluster.client.authenticate({ session_token: browser.cookies.get("session") ?? "" });
    }
    await assert.rejects(cluster.client.start({ user_id: "ada", id_token: late }), {
      status: 409,
      code: "logged_out_at_provider",
    });
    await assert.rejects(cluster.client.start({ user_id: "ada", id_token: "" }), /id_token is empty/);
  });
});

test("the fake cluster accepts an ID token", () => {
  const fake = new TestCluster();
  assert.ok(fake.isLoggedIn(fake.login("ada", { idToken: "any text" })));
  assert.throws(() => fake.login("ada", { idToken: "" }), /idToken is empty/);
});
