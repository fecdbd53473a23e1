/** `req.session`, with Express 4 and 5. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { inspect } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInThisContext } from "node:vm";
import type express from "express";
import { curfew, type ExpressSession } from "../../src/express.js";
import { type Handler, Visitor } from "./support/session-libraries.js";

interface Passport {
  serializeUser(convert: (user: string, done: (error: null, id: string) => void) => void): void;
  deserializeUser(convert: (id: string, done: (error: null, user: string) => void) => void): void;
  authenticate(strategy: "session"): express.RequestHandler;
}

interface PassportRequest {
  readonly user?: string;
  readonly session: ExpressSession;
  login(user: string, done: (error?: unknown) => void): void;
  logout(options: { keepSessionInfo: boolean }, done: (error?: unknown) => void): void;
}

type Browser = (path: string, values?: object) => Promise<Response>;

const load = createRequire(__filename);

async function openShop(t: TestContext, name: string, userKey?: string): Promise<Browser> {
  cluster.reset();
  const framework = load(name) as typeof express;
  const passport = new (load("passport") as { Passport: new () => Passport }).Passport();
  passport.serializeUser((user, done) => {
    done(null, user);
  });
  passport.deserializeUser((id, done) => {
    done(null, id);
  });
  const app = framework()
    .set("env", "test")
    .use(framework.json(), curfew({ session: true, ...(userKey && { userKey }) }), passport.authenticate("session"));
  app.post("/:action", (plain, response, next) => {
    const request = plain as unknown as PassportRequest;
    const finish = (error?: unknown): void => {
      if (error != null) {
        next(error);
        return;
      }
      Object.assign(request.session, plain.body);
      response.json({ user: request.user ?? null, ...request.session });
    };
    const { action } = plain.params;
    if (action === "revoke") cluster.revoke("ada");
    if (action === "login") request.login("ada", finish);
    else if (action === "logout") request.logout({ keepSessionInfo: false }, finish);
    else if (action === "keep") request.logout({ keepSessionInfo: true }, finish);
    else if (action === "leave") {
      (request.session.messages as { info: string[] }).info.push("Goodbye");
      delete request.session.passport;
      finish();
    } else if (action === "regenerate") request.session.regenerate(finish);
    else if (action === "destroy") request.session.destroy(() => response.json({}));
    else finish();
  });
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => {
    server.close().closeAllConnections();
  });
  const jar = new Map<string, string>();
  return async (path, values = {}) => {
    const cookie = [...jar].map((pair) => pair.join("=")).join("; ");
    const headers = { cookie, "content-type": "application/json", "user-agent": "Mozilla/5.0" };
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`;
    const response = await fetch(url, { method: "POST", headers, body: JSON.stringify(values) });
    for (const line of response.headers.getSetCookie()) {
      const [key = "", value = ""] = line.split(/[=;]/);
      if (value === "") jar.delete(key);
      else jar.set(key, value);
    }
    return response;
  };
}

async function read(send: Browser): Promise<unknown> {
  const response = await send("/read");
  assert.deepEqual([response.status, response.headers.getSetCookie()], [200, []]);
  return response.json();
}

for (const name of ["express", "express4"]) {
  test(`${name}: a Passport login lasts until it is revoked`, async (t) => {
    const send = await openShop(t, name);
    assert.deepEqual(await read(send), { user: null });
    await send("/login", { flash: "Welcome" });
    assert.deepEqual(await read(send), { user: "ada", passport: { user: "ada" }, flash: "Welcome" });
    assert.equal(cluster.sessions("ada").length, 1);
    cluster.revoke("ada");
    assert.deepEqual(await (await send("/read")).json(), { user: null });
  });

  test(`${name}: a logout keeps only the values that follow it`, async (t) => {
    const send = await openShop(t, name);
    await send("/login", { cart: ["tea"] });
    await send("/logout", { flash: "Goodbye" });
    assert.deepEqual([await read(send), cluster.sessions("ada")], [{ user: null, flash: "Goodbye" }, []]);
  });

  test(`${name}: a user's values outlast a logout neither in a list nor in a copy`, async (t) => {
    const send = await openShop(t, name);
    for (const [path, expected] of [
      ["/leave", { messages: { info: ["Goodbye"] } }],
      ["/keep", {}],
    ] as const) {
      await send("/login", { cart: ["tea"], messages: { info: ["for Ada"], error: ["for Ada"] } });
      await send(path);
      assert.deepEqual(await read(send), { user: null, ...expected });
    }
  });

  test(`${name}: userKey selects the login, and regenerate and destroy end it`, async (t) => {
    const send = await openShop(t, name, "account");
    for (const action of ["/regenerate", "/destroy"]) {
      await send("/store", { cart: ["tea"] });
      await send("/store", { account: { id: 7 } });
      assert.deepEqual(
        [await read(send), cluster.sessions("7").length],
        [{ user: null, cart: ["tea"], account: { id: 7 } }, 1],
      );
      await send(action);
      assert.deepEqual([await read(send), cluster.sessions("7")], [{ user: null }, []]);
    }
  });

  test(`${name}: a rejected save replaces the response`, async (t) => {
    const send = await openShop(t, name);
    await send("/login");
    assert.equal((await send("/store", { note: "x".repeat(70_000) })).status, 500);
    const response = await send("/revoke", { cart: ["tea"] });
    assert.deepEqual([response.status, ((await response.json()) as { code: string }).code], [401, "session_revoked"]);
  });
}

test("during an outage, a logout or a save fails, and other pages work", async (t) => {
  cluster.reset();
  const visitor = await Visitor.of(t, [curfew({ session: true, userKey: "user", onOutage: "continue" })]);
  await visitor.store({ user: "ada" });
  cluster.setAvailable(false);
  assert.equal(await visitor.run(({ session }) => delete session.flash), true);
  for (const handler of [
    ({ session }) => delete session.user,
    ({ session }) => (session.user = undefined),
    ({ session }) => (session.user = null),
    ({ session }) => void session.destroy(),
    ({ session }) => void session.regenerate(),
    (request) => void Object.assign(request, { session: {} }),
    (request) => Reflect.deleteProperty(request, "session"),
  ] as Handler[])
    assert.equal(await visitor.run(handler), 503, handler.toString());
  const logOutIfNeeded: Handler = ({ session }) => session.user != null && session.destroy();
  for (const [handler, method, path, status] of [
    [logOutIfNeeded, "POST", "/leave", 503],
    [logOutIfNeeded, "GET", "/Sign-Out", 503],
    [() => null, "POST", "/logout", 503],
    [() => null, "POST", "/search", 200],
  ] as const)
    assert.equal((await visitor.send(handler, {}, method, path)).status, status, path);
  cluster.setAvailable(true);
  assert.deepEqual(await visitor.values(), { user: "ada" });
});

test("the fake cluster has provisional sessions", async (t) => {
  cluster.reset();
  const visitor = await Visitor.of(t, [curfew({ session: true, cookie: { maxAge: 60_000 } })]);
  await visitor.store({ userId: "ada" });
  assert.deepEqual(
    [await visitor.values(), await visitor.run((request) => request.curfew.jwt)],
    [{ userId: "ada" }, null],
  );
  cluster.revoke("ada");
  assert.equal(await visitor.run((request) => request.curfew.endReason?.cause), "revoked");
});

test("a save encodes only the keys that the handler used", async (t) => {
  cluster.reset();
  const visitor = await Visitor.of(t, [curfew({ session: true })]);
  await visitor.store({ large: { text: "untouched" } });
  const stringify = t.mock.method(JSON, "stringify");
  await visitor.store({ count: 1 });
  assert.ok(
    !stringify.mock.calls.some(({ arguments: [value] }) => (value as { text?: string } | null)?.text === "untouched"),
  );
});

test("a request decodes only the keys that its handler uses", async (t) => {
  cluster.reset();
  const visitor = await Visitor.of(t, [curfew({ session: true, userKey: "user" })]);
  const values = { user: "ada", count: 1, large: { text: "untouched" } };
  await visitor.store(values);
  const parse = t.mock.method(JSON, "parse");
  assert.equal(await visitor.run(({ session }) => ++(session.count as number)), 2);
  assert.ok(!parse.mock.calls.some(({ arguments: [text] }) => text === JSON.stringify(values.large)));
  assert.match(String(await visitor.run(({ session }) => inspect(session))), /text: 'untouched'/);
});

test("a request that reads only its user doesn't ask Express about proxies", async (t) => {
  const seen: string[] = [];
  const spy: express.RequestHandler = (request, _, next) => {
    for (const name of ["ip", "secure"]) Object.defineProperty(request, name, { get: () => void seen.push(name) });
    next();
  };
  const visitor = await Visitor.of(t, [spy, curfew()]);
  await visitor.run((request) => request.curfew.login("ada"));
  assert.ok(seen.splice(0).includes("ip"));
  assert.deepEqual([await visitor.run((request) => request.curfew.userId), seen], ["ada", []]);
});

test("an assigned value is encoded only once", async (t) => {
  cluster.reset();
  const visitor = await Visitor.of(t, [curfew({ session: true })]);
  const toJSON = t.mock.fn(() => "tea");
  await visitor.store({ cart: { toJSON } });
  assert.deepEqual([toJSON.mock.callCount(), await visitor.values()], [1, { cart: "tea" }]);
});

test("a stored key named __proto__ is an ordinary value", async (t) => {
  cluster.reset();
  const visitor = await Visitor.of(t, [curfew({ session: true })]);
  await visitor.run((request) => request.curfew.data.set("__proto__", { isAdmin: true }));
  const seen = await visitor.run(({ session }) => ["isAdmin" in session, Object.keys(session)]);
  assert.deepEqual(seen, [false, ["__proto__"]]);
});

for (const name of ["express", "express4"]) {
  test(`${name}: requests share their hidden classes, so that V8's inline caches work`, async (t) => {
    setFlagsFromString("--allow-natives-syntax");
    const haveSameClass = runInThisContext("(a, b) => %HaveSameMap(a, b)") as (a: unknown, b: unknown) => boolean;
    const visitor = await Visitor.of(t, [curfew()], name);
    const seen: express.Request[] = [];
    // V8 adjusts the size of a class's instances after the first few.
    for (let count = 0; count < 20; count++) await visitor.run((request) => seen.unshift(request));
    const [last, previous] = seen;
    assert.ok(last !== undefined && last.res?.req === last);
    assert.deepEqual([haveSameClass(last, previous), haveSameClass(last.res, previous?.res)], [true, true]);
  });
}
