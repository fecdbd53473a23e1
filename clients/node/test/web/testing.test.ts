/** Tests the fake cluster, and adapter behavior that clients/suite can't observe. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { connect, createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { beforeEach, describe, test } from "node:test";
import fastify from "fastify";
import * as forExpress from "../../src/express.js";
import * as forFastify from "../../src/fastify.js";
import { type ChangeRequest, Client, CurfewError, Verifier } from "../../src/index.js";
import * as forNest from "../../src/nest.js";
import { protect } from "../../src/next.js";
import { type RequestSession, Sessions } from "../../src/web/index.js";
import { testOrganizations } from "./support/organizations.js";

beforeEach(() => {
  cluster.reset();
});

describe("organizations in the fake cluster", () => {
  const sessions = new Sessions();
  testOrganizations(() => sessions);

  test("a limit's tag has no effect without a limit", async () => {
    const login = { user_id: "ada", tags: ["org:a"], sessions_per_user_tag: "org:a" };
    const { session } = await sessions.client.start(login);
    await sessions.client.start(login);
    assert.equal((await sessions.client.get(session.session_id)).session.status, "active");
  });
});

test("adding, changing, or removing a claim invalidates earlier JWTs, unless the caller waits", async () => {
  const [client, verifier] = [new Client(), new Verifier()];
  const cases: [ChangeRequest, boolean][] = [
    [{ claims: { role: "guest" } }, true],
    [{ claims: { role: null } }, true],
    [{ claims: { teams: { wiki: null } } }, true],
    [{ claims: { role: "guest" }, apply: "next_jwt" }, false],
    [{ claims: { role: "admin", teams: { wiki: [1] }, absent: null } }, false],
    [{ claims: { plan: "pro" } }, true],
    [{ claims: { plan: "pro" }, apply: "next_jwt" }, false],
    [{ claims: { role: "admin" }, apply: "now" }, true],
    [{ claims: { role: "admin" }, confirm: "everywhere" }, true],
    [{ attributes: { theme: null } }, false],
  ];
  for (const [change, isInvalidated] of cases) {
    const ada = cluster.login("ada", { claims: { role: "admin", teams: { wiki: [1] } }, attributes: { theme: 1 } });
    await client.change(ada.sessionId, change);
    if (isInvalidated) assert.throws(() => verifier.verify(ada.jwt), { code: "session_changed" });
    else assert.equal(verifier.verify(ada.jwt).claims.role, "admin");
  }
});

test("a session continues after its handler removes a claim", async () => {
  const [sessions, ada] = [new Sessions(), cluster.login("ada", { claims: { role: "admin" } })];
  const open = (): Promise<RequestSession> => sessions.open(new Request("http://localhost/", { headers: ada.headers }));
  const session = await open();
  const previous = session.jwt ?? "";
  await session.change({ claims: { role: null } });
  assert.throws(() => sessions.verifier.verify(previous), { code: "session_changed" });
  for (const { jwt } of [session, await open()])
    assert.equal(sessions.verifier.verify(jwt ?? "").claims.role, undefined);
});

test("changes to the fake cluster take effect immediately", async () => {
  const app = fastify();
  await app.register(forFastify.curfew, { audience: "shop", cookie: "sid" });
  app.get("/", { preHandler: forFastify.requireLogin({ acr: "aal2" }) }, (request) => request.curfew.claims?.role);
  app.post("/", (request) => request.curfew.login("eve").then(() => "done"));
  const ada = cluster.login("ada", { claims: { role: "admin" }, factors: ["pwd", "otp"] });
  const fetchRole = async (): Promise<unknown> => {
    const { statusCode, body } = await app.inject({ url: "/", headers: ada.headers });
    return statusCode === 200 ? body : statusCode;
  };
  assert.equal(await fetchRole(), "admin");
  cluster.change(ada, { claims: { role: "guest" } });
  assert.equal(await fetchRole(), "guest");
  cluster.setAvailable(false);
  assert.equal(await fetchRole(), 503);
  cluster.setAvailable(true);
  assert.equal(await fetchRole(), "guest");
  assert.match(String((await app.inject({ method: "POST", url: "/" })).headers["set-cookie"]), /^sid=cft_/);
  assert.deepEqual(
    cluster.sessions().map(({ user_id }) => user_id),
    ["ada", "eve"],
  );
  cluster.reset();
  assert.deepEqual([await fetchRole(), cluster.isLoggedIn("ada")], [401, false]);
  await app.close();
});

test("Verifier and Client use the fake cluster", async () => {
  const verifier = new Verifier();
  const client = new Client();
  const ada = cluster.login("ada");
  await verifier.ready();
  assert.equal(verifier.verify(ada.jwt).userId, "ada");
  cluster.setAvailable(false);
  assert.throws(() => verifier.verify(ada.jwt), { code: "verifier_stale" });
  cluster.setAvailable(true);
  assert.equal((await client.revoke({ user_id: "ada" })).revoked, 1);
  assert.throws(() => verifier.verify(ada.jwt), { code: "session_revoked" });
  await assert.rejects(client.request({ method: "GET", path: "/v1/receipts" }), {
    code: "not_in_stand_in",
    message: /GET \/v1\/receipts/,
  });
  await assert.rejects(client.revoke({ provider: "okta" }), { code: "not_in_stand_in" });
});

test("a bulk change's idle timeout ends the sessions that aren't used", async (context) => {
  context.mock.timers.enable({ apis: ["Date"], now: Date.now() });
  const client = new Client();
  const [active, passive] = [cluster.login("ada"), cluster.login("ada")];
  await client.changeSessions({ user_id: "ada", idle_timeout_seconds: 600 });
  for (const path of ["/v1/sessions/authenticate", "/v1/sessions/data/read"]) {
    context.mock.timers.tick(250_000);
    await client.request({ method: "POST", path, body: { session_token: active.sessionToken } });
    await client.request({ method: "POST", path, body: { session_token: passive.sessionToken, touch: false } });
  }
  context.mock.timers.tick(500_000);
  assert.equal(cluster.isLoggedIn(active), true);
  await assert.rejects(
    client.authenticate({ session_token: passive.sessionToken }),
    (error) => error instanceof CurfewError && error.endReason?.cause === "idle",
  );
});

test("the fake applies a write only once for each idempotency key", async () => {
  const [client, options] = [new Client(), { idempotencyKey: "first" }];
  const { session } = await client.start({ user_id: "ada" }, options);
  assert.deepEqual((await client.start({ user_id: "ada" }, options)).session, session);
  assert.equal(cluster.sessions().length, 1);
  await assert.rejects(client.revoke({ user_id: "ada" }, options), { code: "idempotency_key_reused" });
});

test("the fake's methods refuse a field that they would ignore", () => {
  assert.throws(() => cluster.login("ada", { provider: "okta" } as object), { code: "not_in_stand_in" });
  const change = (): void => {
    cluster.change(cluster.login("ada"), { ttl_seconds: 1 } as object);
  };
  assert.throws(change, { code: "not_in_stand_in" });
});

test("importing curfew/testing fails in production or after a real client is created", () => {
  const run = (program: string, env = {}): string =>
    spawnSync(process.execPath, ["-e", program], { env, encoding: "utf8" }).stderr;
  assert.match(
    run('require("./build/src/testing.js")', { NODE_ENV: "production" }),
    /does not run with NODE_ENV=production/,
  );
  const late =
    'new (require("./build/src/index.js").Client)({ apiKey: "cfk_1", nodes: "http://127.0.0.1:1" }); require("./build/src/testing.js")';
  assert.match(run(late), /already uses a real cluster/);
});

test("every guard rejects invalid options", () => {
  for (const guard of [forExpress.requireLogin, forFastify.requireLogin, forNest.requireLogin, protect]) {
    for (const options of [
      "admin",
      ["admin"],
      null,
      new Request("http://localhost/"),
      { loginPage: true },
      { maxAgeSeconds: Number.NaN },
    ]) {
      assert.throws(() => guard(options as never), { name: "SettingsError" });
    }
  }
});

test("a framework's 500 response is replaced with the Curfew error that caused it", async () => {
  const response = await new Sessions().fetch(new Request("http://localhost/"), (session) => {
    assert.throws(() => {
      session.require();
    });
    return new Response("Internal Error", { status: 500, headers: { "content-length": "14", "x-own": "stays" } });
  });
  assert.deepEqual(
    [response.status, ...["www-authenticate", "content-length", "x-own"].map((name) => response.headers.get(name))],
    [401, "Bearer", null, "stays"],
  );
});

test("require throws for a Fetch API WebSocket after a revocation", async () => {
  const request = new Request("http://localhost/", {
    headers: { ...cluster.login("ada").headers, upgrade: "websocket" },
  });
  let check = (): void => undefined;
  await new Sessions().fetch(request, (session) => {
    check = session.require.bind(session);
    return new Response(null);
  });
  check();
  cluster.revoke("ada");
  assert.throws(check, { code: "session_revoked" });
});

test("require throws for a retained session after its JWT expires", async (t) => {
  let check = (): void => undefined;
  await new Sessions().fetch(new Request("http://localhost/", { headers: cluster.login("ada").headers }), (session) => {
    check = session.require.bind(session);
    return new Response(null);
  });
  check();
  t.mock.timers.enable({ apis: ["Date"], now: Date.now() + 7_200_000 });
  assert.throws(check, { code: "token_expired" });
});

test("invalid arguments throw without logging out the user", async () => {
  const ada = cluster.login("ada");
  const session = await new Sessions().open(new Request("http://localhost/", { headers: ada.headers }));
  const methods = session as unknown as Record<keyof RequestSession, (argument: unknown) => Promise<void>>;
  for (const name of ["logout", "logoutEverywhere", "change"] as const) {
    for (const argument of ["bob", 7, null, { userId: "bob" }, { session_id: ada.sessionId, userId: "bob" }]) {
      await assert.rejects(methods[name](argument), { name: "TypeError", message: new RegExp(`^${name} takes`) });
    }
  }
  assert.equal(cluster.isLoggedIn(ada), true);
});

test("errors include a GraphQL error code", async () => {
  const curfew = await new Sessions().open(new Request("http://localhost/"));
  const context = { getType: () => "graphql", getArgByIndex: () => ({ req: { curfew, headers: {} } }) };
  assert.throws(() => forNest.requireLogin().canActivate(context as never), {
    extensions: { code: "UNAUTHENTICATED" },
  });
  assert.throws(
    () => {
      curfew.require();
    },
    { extensions: { code: "UNAUTHENTICATED" } },
  );
  cluster.setAvailable(false);
  await assert.rejects(curfew.login("ada"), { extensions: { code: "SERVICE_UNAVAILABLE" } });
});

test("a cross-site image request can't log out the user", async () => {
  const ada = cluster.login("ada");
  const request = new Request("https://shop.example/", {
    headers: { ...ada.headers, "sec-fetch-site": "cross-site", "sec-fetch-mode": "no-cors" },
  });
  const response = await new Sessions({ sameSite: "none" }).fetch(request, (session) =>
    session.logout().then(() => new Response(null)),
  );
  assert.deepEqual([response.status, cluster.isLoggedIn(ada)], [403, true]);
});

test("an HTTP/2 download fails when its session is revoked", async () => {
  const sessions = new Sessions();
  const server = createServer(
    (request, response) => void sessions.handle(request as never, response as never, () => response.write("part 1")),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  try {
    const stream = client.request(cluster.login("ada").headers);
    await once(stream, "data");
    cluster.revoke("ada");
    await assert.rejects(once(stream, "close"), { code: "ERR_HTTP2_STREAM_ERROR" });
  } finally {
    client.close();
    server.close();
  }
});

test("a cookie that addFactor has replaced can only log out", async (context) => {
  const [sessions, client] = [new Sessions(), new Client()];
  context.after(() => {
    sessions.close();
  });
  const { session, session_token } = await client.start({ user_id: "ada" });
  const open = () =>
    sessions.open(new Request("https://shop.example", { headers: { cookie: `__Host-session=${session_token}` } }));
  await (await open()).addFactor("otp");
  await assert.rejects(client.authenticate({ session_token }), { code: "session_not_found" });
  await assert.rejects((await open()).logoutEverywhere(), { status: 401 });
  await (await open()).logout();
  assert.equal((await client.get(session.session_id)).session.status, "revoked");
});

test("the fake's methods reject a selector that they would ignore", () => {
  const byTag = { tag: "org:acme" } as unknown as Parameters<typeof cluster.revoke>[0];
  assert.throws(() => {
    cluster.revoke(byTag);
  }, /use a Client/);
  assert.throws(() => cluster.isLoggedIn(byTag), /use a Client/);
});

test("every call rejects a criterion that has no value, and affects no session", async () => {
  const client = new Client();
  const ada = cluster.login("ada", { tags: ["org:acme"] });
  const calls = [
    (selector: object) => client.revoke(selector),
    (selector: object) => client.list(selector).next(),
    (selector: object) => client.changeClaims(selector, { role: "owner" }),
    (selector: object) => client.changeSessions({ ...selector, claims: { role: "owner" } }),
    (selector: object) => client.request({ method: "POST", path: "/v1/sessions/revoke", body: selector }),
  ];
  const criteria =
    "user_id provider application issued_before except_session_id session_id session_token session_jwt browser_id";
  for (const call of calls) {
    for (const value of [undefined, null, "", Number.NaN, () => "ada"]) {
      for (const name of criteria.split(" ")) await assert.rejects(call({ tag: "org:acme", [name]: value }), TypeError);
      await assert.rejects(call({ user_id: "ada", tag: value }), /tag has no value/);
    }
  }
  await assert.rejects(client.list("").next(), /user_id has no value/);
  assert.throws(() => cluster.isLoggedIn(""), /user_id has no value/);
  assert.deepEqual((await client.get(ada.sessionId)).session.claims, {});
  assert.ok(cluster.isLoggedIn(ada));
});

test("a name that only resembles the session cookie's doesn't log anyone in", async () => {
  const { cookie } = cluster.login("ada");
  const userOf = async (header: string): Promise<string | null> =>
    (await new Sessions().open(new Request("https://shop.example/", { headers: { cookie: header } }))).userId;
  assert.equal(await userOf(`lang=en;\t ${cookie}`), "ada");
  for (const header of [`lang=en; \u00A0${cookie}`, `lang=${encodeURIComponent(`; ${cookie}`)}`, `=${cookie}`])
    assert.equal(await userOf(header), null, header);
});

test("a change that ends the session responds with 401 and deletes the cookie", async (context) => {
  context.mock.method(performance, "now", () => 0);
  const ada = cluster.login("ada", { factors: [{ method: "pwd", at: new Date(Date.now() - 60_000).toISOString() }] });
  const request = new Request("https://shop.example/", { headers: ada.headers });
  const response = await new Sessions().fetch(request, async (session) => {
    await session.change({ tags: ["org:acme"], max_age_seconds: 1 });
    return new Response();
  });
  assert.equal(response.status, 401);
  assert.match(await response.text(), /session_revoked/);
  assert.match(response.headers.get("set-cookie") ?? "", /^__Host-session=;.*Max-Age=0/);
});

test("only another request's revocation after the credential check supersedes keepThis", async (context) => {
  const [sessions, client] = [new Sessions(), new Client()];
  const open = () => sessions.open(new Request("https://shop.example/", { headers: cluster.login("ada").headers }));
  const revokeOthers = ({ sessionId }: RequestSession) =>
    client.revoke({ user_id: "ada", except_session_id: sessionId ?? "" });
  const logOutOthers = (session: RequestSession, afterCheck: (session: RequestSession) => Promise<unknown>) => {
    const revoke = context.mock.method(Client.prototype, "revoke", async (...call: Parameters<Client["revoke"]>) => {
      revoke.mock.restore();
      await afterCheck(session);
      return client.revoke(...call);
    });
    return session.logoutEverywhere({ keepThis: true });
  };
  await assert.rejects(logOutOthers(await open(), revokeOthers), { code: "request_superseded" });

  const other = cluster.login("ada");
  await logOutOthers(await open(), () => client.changeClaims("ada", { role: "guest" }));
  assert.ok(!cluster.isLoggedIn(other));

  const session = await open();
  await revokeOthers(session);
  await logOutOthers(session, () => session.context.run(() => revokeOthers(session)));
  await assert.rejects(session.login("ada"), { code: "request_superseded" });

  const revokeUser = () => client.revoke({ user_id: "ada" });
  await assert.rejects(logOutOthers(await open(), revokeUser), { code: "session_revoked", status: 401 });
});
