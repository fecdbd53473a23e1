/** The logins that `req.session` creates, and what an application learns about them, with a real node. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { request as httpRequest } from "node:http";
import { after, before, describe, test, type TestContext } from "node:test";
import type express from "express";
import fastify from "fastify";
import Koa from "koa";
import { type ExpressSettings } from "../../src/express.js";
import { curfew as fastifyCurfew } from "../../src/fastify.js";
import { type ApiRequest, Client, type CurfewError, type Session } from "../../src/index.js";
import { Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { listen } from "./support/server.js";
import { call, type Handler, load, onCurfew, original, passportSession, Visitor } from "./support/session-libraries.js";
import { collectWarnings } from "./support/warnings.js";

const secondsUntil = (time: string | null | undefined, { started_at }: Session): number | null =>
  time == null ? null : Math.round((Date.parse(time) - Date.parse(started_at)) / 1000);

describe("logins", { skip: missingBinary }, () => {
  let cluster: Cluster;
  before(async () => (cluster = await Cluster.start()));
  after(() => cluster.stop());

  const open = (t: TestContext, settings: ExpressSettings = { session: true }): Promise<Visitor> =>
    Visitor.of(t, [onCurfew(t, cluster, settings), ...(settings.session === true ? [passportSession()] : [])]);
  const sessionsOf = async (user: string): Promise<Session[]> => {
    const sessions = [];
    for await (const session of cluster.client.list(user)) sessions.push(session);
    return sessions;
  };
  const logIn =
    (user: string): Handler =>
    (request) =>
      call((done) => {
        request.login(user, {}, done);
      });
  const identity: Handler = ({ curfew }) => [curfew.userId, curfew.jwt !== null];

  test("a request has no user if the read of its data finds the session revoked", async (t) => {
    const [visitor, user] = [await open(t), randomUUID()];
    await visitor.run(logIn(user));
    const request = cluster.client.request.bind(cluster.client);
    t.mock.method(Client.prototype, "request", async (call: ApiRequest) => {
      if (call.path === "/v1/sessions/data/read") await cluster.revoke({ user_id: user });
      return request(call);
    });
    assert.deepEqual(await visitor.run(identity), [null, false]);
  });

  test("a guessed user can be revoked, but has no JWT and passes no guard", async (t) => {
    for (const toValues of [
      (id: string) => ({ userId: id }),
      (id: string) => ({ _user_id: id }),
      (name: string) => ({ user: { name } }),
    ]) {
      const [visitor, user] = [await open(t), randomUUID()];
      await visitor.store({ cart: 1 });
      await visitor.store(toValues(user));
      assert.deepEqual(await visitor.values(), { cart: 1, ...toValues(user) });
      assert.deepEqual(await visitor.run(identity), [null, false]);
      assert.equal(
        await visitor.run(({ curfew }) => {
          curfew.require();
        }),
        401,
      );
      await cluster.revoke({ user_id: user });
      assert.deepEqual(await visitor.values(), {});
    }
  });

  test("the configured key completes a guessed login, and keeps its data", async (t) => {
    for (const pending of ["ada", "ada@example.com"]) {
      const visitor = await open(t, { session: true, userKey: "account" });
      await visitor.store({ userId: pending, cart: 1 });
      const thief = visitor.thief();
      await visitor.store({ account: "ada" });
      assert.deepEqual(
        [await visitor.run(identity), await visitor.values(), await thief.values()],
        [["ada", true], { userId: pending, cart: 1, account: "ada" }, {}],
      );
      await visitor.store({ account: undefined });
      assert.deepEqual([await visitor.run(identity), await visitor.values()], [[null, false], {}]);
    }
  });

  test("with a login, a guessed key is data unless it holds that user", async (t) => {
    const [visitor, user] = [await open(t), randomUUID()];
    await visitor.run(({ curfew }) => curfew.login(user));
    await visitor.store({ userId: "a customer" });
    assert.deepEqual([await visitor.run(identity), await visitor.values()], [[user, true], { userId: "a customer" }]);
    await visitor.store({ userId: user });
    assert.deepEqual(await visitor.run(identity), [user, true]);
    await visitor.store({ userId: undefined });
    assert.deepEqual(await sessionsOf(user), []);
  });

  test("a user in anonymous data isn't logged in, and destroy ends the request's own login", async (t) => {
    const [visitor, user] = [await open(t), randomUUID()];
    await visitor.run(({ curfew }) => curfew.data.set("userId", "ada"));
    assert.deepEqual(await visitor.values(), {});
    await visitor.run(async ({ curfew, session }) => {
      await curfew.login(user);
      session.destroy();
    });
    assert.deepEqual(await sessionsOf(user), []);
  });

  test("a failed save leaves no login", async (t) => {
    collectWarnings(t);
    for (const note of ["x".repeat(70_000), new Map()]) {
      for (const start of ["new", "anonymous", "explicit"]) {
        const [visitor, user] = [await open(t, { session: true, userKey: "user" }), randomUUID()];
        if (start === "anonymous") await visitor.store({ cart: 1 });
        const { status, headers } = await visitor.send(async ({ curfew, session }) => {
          if (start === "explicit") await curfew.login(user);
          Object.assign(session, { user, needsCode: true, note });
        });
        assert.deepEqual(
          [status, headers.getSetCookie().join().includes("cft_"), await sessionsOf(user)],
          [500, false, []],
        );
      }
    }
  });

  test("a second user keeps what was assigned, even in place or before a save", async (t) => {
    const visitor = await open(t, { session: true, userKey: "user" });
    await visitor.store({ user: "ada", cart: 1, needsCode: true, mfa: { code: { pending: true, secret: "Ada's" } } });
    await visitor.run(async ({ session }) => {
      session.needsCode = session.isNew = true;
      (session.mfa as { code: { pending: boolean } }).code.pending = true;
      structuredClone(session.mfa);
      await call((done) => session.save(done));
      session.user = "bob";
    });
    assert.deepEqual(await visitor.values(), {
      user: "bob",
      needsCode: true,
      isNew: true,
      mfa: { code: { pending: true } },
    });
  });

  test("a second user doesn't see the first one's values, however each of them logs in", async (t) => {
    collectWarnings(t);
    const explicit =
      (user: string, options = {}): Handler =>
      ({ curfew }) =>
        curfew.login(user, options);
    const assign =
      (user: string): Handler =>
      ({ session }) =>
        (session.user = { id: user });
    for (const first of [explicit("ada"), assign("ada")]) {
      for (const second of [explicit("bob"), explicit("bob", { actor: { reason: "ticket 4711" } }), assign("bob")]) {
        const visitor = await open(t, { session: true, userKey: "user" });
        await visitor.run(first);
        await visitor.store({ cart: ["tea"], card: "Ada's", needsCode: true });
        const seen = await visitor.run(async (request, response) => {
          const [{ session }] = [request, request.session.user];
          await second(request, response);
          ((session.cart ??= []) as string[]).push("milk");
          session.needsCode ??= true;
          return session.card;
        });
        const { user = { id: "bob" }, ...values } = (await visitor.values()) as Record<string, unknown>;
        assert.deepEqual(
          [seen, user, values, await visitor.run(identity)],
          [null, { id: "bob" }, { cart: ["milk"], needsCode: true }, ["bob", true]],
        );
      }
    }
  });

  test("a request can't restore its login after someone else has revoked that session", async (t) => {
    const byId = (id: string | null, options = {}): Promise<unknown> =>
      cluster.client.revoke({ session_id: id ?? "" }, options);
    // With this option, the revocation isn't attributed to the handler's request.
    const bySomeoneElse: Handler = ({ curfew }) => byId(curfew.sessionId, { ignoreOverlap: true });
    const explicit: Handler = ({ curfew }) => curfew.login("ada");
    const visitor = await open(t);
    for (const [steps, status, user] of [
      [[bySomeoneElse, logIn("ada")], 409, null],
      [[({ curfew }) => curfew.data.set("a", 1), bySomeoneElse, explicit], 409, null],
      [[bySomeoneElse, logIn("bob")], 200, "bob"],
      [[bySomeoneElse, ({ curfew }) => curfew.login("ada", { ignoreOverlap: true })], 200, "ada"],
      [[({ curfew }) => byId(curfew.sessionId), explicit], 200, "ada"],
      [[() => visitor.run(explicit), explicit], 200, "ada"],
      [[() => visitor.run(({ curfew }) => curfew.addFactor("otp")), explicit], 200, "ada"],
    ] as [Handler[], number, string | null][]) {
      assert.equal((await visitor.send(logIn("ada"))).status, 200);
      const reply = await visitor.send(async (request, response) => {
        for (const step of steps) {
          const error = await step(request, response);
          if (error instanceof Error) throw error;
        }
      });
      assert.deepEqual([reply.status, await visitor.run(identity)], [status, [user, user !== null]], steps.join());
    }
  });

  test("a login and its values are one write, on every path", async (t) => {
    const [writes, starts] = [
      t.mock.method(Client.prototype, "request").mock,
      t.mock.method(Client.prototype, "start").mock,
    ];
    const restrict: Handler = ({ session }) => void (session.needsCode = true);
    const assign: Handler = ({ session }) =>
      void Object.assign(session, { passport: { user: "ada" }, needsCode: true });
    const explicit: Handler = ({ curfew }) => curfew.login("ada");
    const remember: Handler = ({ session }) => void (session.cookie.maxAge = 3_600_000);
    for (const [steps, loginCount, kept] of [
      [[assign], 1, 1],
      [[assign, remember], 1, 1],
      [[({ curfew }) => curfew.data.set("needsCode", true), explicit], 1, 1],
      [[logIn("ada"), restrict], 2, undefined],
      [[logIn("ada"), restrict, remember], 2, undefined],
      [[explicit, assign], 2, 1],
      [[explicit, ({ curfew }) => curfew.data.set("needsCode", true)], 2, 1],
      [
        [explicit, ({ curfew: { data } }) => Promise.all([data.set("a", 1), data.update("needsCode", () => true)])],
        3,
        1,
      ],
    ] as [Handler[], number, unknown][]) {
      const visitor = await open(t);
      await visitor.store({ cart: 1 });
      for (const mock of [writes, starts]) mock.resetCalls();
      const { status } = await visitor.send(async (request, response) => {
        for (const step of steps) await step(request, response);
      });
      const laterWrites = writes.calls.filter(
        ({ arguments: [{ path, body }] }) => path === "/v1/sessions/data" && JSON.stringify(body).includes("cft_"),
      );
      const { needsCode, cart } = (await visitor.values()) as Record<string, unknown>;
      assert.deepEqual(
        [status, starts.callCount(), laterWrites.length, needsCode, cart],
        [200, loginCount, 0, true, kept],
        steps.join(),
      );
      assert.deepEqual(await visitor.run(identity), ["ada", true]);
    }
  });

  test("a login isn't repeated to store only its cookie's lifetime", async (t) => {
    const visitor = await open(t, { session: true, cookie: { maxAge: 3_600_000 } });
    const starts = t.mock.method(Client.prototype, "start").mock;
    await visitor.run(({ curfew }) => curfew.login("ada"));
    assert.equal(starts.callCount(), 1);
  });

  test("a login isn't repeated after the handler has seen or changed its session", async (t) => {
    for (const use of [
      ({ curfew }) => curfew.sessionToken,
      ({ curfew }) => curfew.jwt,
      ({ sessionID }) => sessionID,
      ({ curfew }) => curfew.addFactor("otp"),
      ({ curfew }) => cluster.client.changeClaims(curfew.userId ?? "", { role: "admin" }),
    ] as Handler[]) {
      const [visitor, user] = [await open(t), randomUUID()];
      await visitor.run(async (request, response) => {
        await request.curfew.login(user);
        await use(request, response);
        await request.curfew.data.set("count", 1);
      });
      const all = [];
      for await (const { status } of cluster.client.list(user, { status: "all" })) all.push(status);
      assert.deepEqual([all, await visitor.values()], [["active"], { count: 1 }], String(use));
    }
  });

  test("a write that overlaps a step-up gets 409, and the user stays logged in", async (t) => {
    for (const write of [
      ({ session }) => void (session.cart = 1),
      ({ curfew }) => curfew.data.set("count", 1),
      ({ curfew }) => curfew.data.update("count", () => 1),
    ] as Handler[]) {
      const visitor = await open(t);
      await visitor.run(logIn("ada"));
      const earlier = visitor.thief();
      const during = await visitor.send(async (request, response) => {
        await visitor.run(({ curfew }) => curfew.addFactor("otp"));
        return write(request, response);
      });
      // This request left the browser before the new cookie arrived.
      const late = await earlier.send(write);
      assert.deepEqual([during.status, during.cookie, late.status, late.cookie], [409, null, 409, null]);
      assert.deepEqual([await visitor.run(identity), (await visitor.send(write)).status], [["ada", true], 200]);
    }
  });

  test("an impersonation's cookie has the lifetime of the staff member's", async (t) => {
    const impersonate: Handler = ({ curfew }) => curfew.login("ada", { actor: { reason: "ticket 4711" } });
    for (const remember of [true, false]) {
      const visitor = await open(t, { remember: !remember });
      await visitor.run(({ curfew }) => curfew.login("staff", { remember }));
      assert.equal((await visitor.send(impersonate)).cookie?.minutes !== undefined, remember);
    }
    for (const [maxAge, minutes] of [
      [null, undefined],
      [600_000, 10],
    ] as const) {
      const visitor = await open(t, { session: true, cookie: { maxAge: 1_800_000 } });
      await visitor.run(async (request, response) => {
        await logIn("staff")(request, response);
        request.session.cookie.maxAge = maxAge;
      });
      assert.equal((await visitor.send(impersonate)).cookie?.minutes, minutes);
      assert.equal(await visitor.run(({ session }) => session.cookie.originalMaxAge), maxAge);
    }
  });

  test("partitioned cookies work in another site's frame, which still can't forge a request", async (t) => {
    const visitor = await open(t, { partitioned: true });
    const user: Handler = ({ curfew }) => curfew.userId;
    const login = await visitor.send(({ curfew }) => curfew.login("ada"));
    const embedded = async (method: string, destination: string, mode = "navigate"): Promise<unknown> => {
      const cookie = login.headers
        .getSetCookie()
        .map((line) => line.split(";")[0])
        .join("; ");
      const headers = { cookie, "sec-fetch-site": "cross-site", "sec-fetch-mode": mode, "sec-fetch-dest": destination };
      const response = await sessions.fetch(new Request("https://shop.example", { method, headers }), ({ userId }) =>
        Response.json(userId),
      );
      return response.ok ? response.json() : response.status;
    };
    const sessions = new Sessions({ ...cluster.settings, partitioned: true });
    t.after(() => {
      sessions.close();
    });
    assert.deepEqual(
      [await embedded("GET", "iframe"), await embedded("GET", "script", "no-cors"), await embedded("POST", "iframe")],
      ["ada", null, 403],
    );
    const rotation = await visitor.send(({ curfew }) => curfew.login("ada", { rotation: "cookie" }));
    const logout = await visitor.send(({ curfew }) => curfew.logout());
    const lines = [login, rotation, logout].flatMap(({ headers }) => headers.getSetCookie());
    assert.deepEqual([lines.length, await visitor.run(user)], [6, null]);
    for (const line of lines) assert.match(line, /; Secure; SameSite=None; Partitioned$/);
  });

  test("Curfew's logout empties the object", async (t) => {
    for (const method of ["logout", "logoutEverywhere"] as const) {
      const [visitor, user] = [await open(t, { session: true, userKey: "user" }), randomUUID()];
      await visitor.store({ user, cart: 1 });
      const keys = await visitor.run(async ({ curfew, session }) => {
        session.user = user;
        await curfew[method]();
        return Object.keys(Object.assign(session, { ...session, flash: "Goodbye" }));
      });
      assert.deepEqual([keys, await visitor.values(), await sessionsOf(user)], [["flash"], { flash: "Goodbye" }, []]);
    }
  });

  test("a guessed user can log out only this device, and a revocation ends their stream", async (t) => {
    const [visitor, user] = [await open(t), randomUUID()];
    await visitor.store({ username: user });
    const message = await visitor.run(({ curfew }) => curfew.logoutEverywhere().catch(String));
    assert.match(String(message), /userKey/);
    assert.deepEqual(await visitor.values(), {});
    await visitor.store({ uid: user });
    const events = await visitor.run((_, response) => {
      response.type("text/event-stream").write("open");
      return cluster.revoke({ user_id: user });
    });
    assert.equal(events, "open");
  });

  test("a leftover username doesn't undo a logout", async (t) => {
    const visitor = await open(t);
    await visitor.store({ user: "ada", username: "ada" });
    await visitor.store({ user: undefined });
    assert.deepEqual(await visitor.values(), {});
  });

  test("login rejects another user in the object, and unknown options", async (t) => {
    collectWarnings(t);
    const visitor = await open(t, { session: true, userKey: "user" });
    const status = await visitor.run(({ curfew, session }) => {
      session.user = "ada";
      return curfew.login("bob");
    });
    assert.deepEqual([status, await visitor.run(identity)], [500, [null, false]]);
    const rejects: Handler = async ({ curfew }) => {
      await assert.rejects(curfew.login("ada", { rememberMe: true } as never), TypeError);
      await assert.rejects(curfew.addFactor("otp", {} as never), TypeError);
    };
    assert.equal(await visitor.run(rejects), null);
  });

  test("clearing the cookie is a logout", async (t) => {
    for (const values of [{ isAdmin: true }, { user: "ada" }]) {
      const visitor = await open(t, { session: true, name: "sid" });
      await visitor.store(values);
      const thief = visitor.thief();
      await visitor.run((_, response) => void response.clearCookie("theme"));
      assert.deepEqual(await visitor.values(), values);
      await visitor.run((_, response) => void response.clearCookie("sid"));
      assert.deepEqual([await visitor.values(), await thief.values()], [{}, {}]);
    }
  });

  test("a remember-me cookie becomes the lifetime of Curfew's cookie", async (t) => {
    const [visitor, user] = [await open(t), randomUUID()];
    const { headers, cookie } = await visitor.send(async (request, response) => {
      await logIn(user)(request, response);
      response.cookie("remember_me", "secret", { maxAge: 7_200_000 }).cookie("remember_theme", "dark");
    });
    assert.deepEqual(
      [
        cookie?.minutes,
        headers
          .getSetCookie()
          .join()
          .match(/remember_\w+/g),
      ],
      [120, ["remember_theme"]],
    );
    const sent = await visitor.send((request) => request.headers.cookie, { cookie: "a=1; remember_me=old; b=2" });
    assert.equal(sent.value, "a=1; b=2");
  });

  test("a login in another session library fails", async (t) => {
    const warnings = collectWarnings(t);
    const cookieSession = load("cookie-session") as (options: object) => express.RequestHandler;
    for (const other of [original(), cookieSession({ secret: "test" })]) {
      const middleware = onCurfew(t, cluster, {});
      for (const layers of [
        [other, middleware],
        [middleware, other],
      ]) {
        for (const values of [{ passport: { user: "ada" } }, { userId: 7 }]) {
          const visitor = await Visitor.of(t, layers);
          assert.equal((await visitor.store({ cart: 1, username: "ada" })).status, 200);
          assert.equal((await visitor.store(values)).status, 500);
          assert.doesNotMatch(JSON.stringify(await visitor.values()), /passport|userId|500/);
        }
      }
    }
    assert.match(warnings.join(), /another session library keeps a login in the key "userId"/);
    const both = await Visitor.of(t, [onCurfew(t, cluster, { session: true }), cookieSession({ secret: "test" })]);
    assert.equal(await both.values(), 500);
  });

  test("so does one in Fastify's or Koa's session object", async (t) => {
    collectWarnings(t);
    const app = fastify().decorateRequest("session", null);
    t.after(() => app.close());
    await app.register(fastifyCurfew, cluster.settings);
    app.get("/:key", (request) => Object.assign(request, { session: { [request.url.slice(1)]: "ada" } }).url);
    const [koa, sessions] = [new Koa(), new Sessions(cluster.settings)];
    Object.assign(koa.context, { session: null });
    koa.use((context, next) => sessions.handle(context.req, context.res, next, context));
    koa.use((context) => Object.assign(context, { session: { [context.path.slice(1)]: "ada" }, body: "ok" }));
    const handle = koa.callback();
    const { url, close } = await listen((request, response) => void handle(request, response));
    t.after(() => {
      close();
      sessions.close();
    });
    for (const [path, status] of [
      ["/theme", 200],
      ["/passport", 500],
    ] as const)
      assert.deepEqual([(await app.inject(path)).statusCode, (await fetch(url + path)).status], [status, status]);
  });

  test("the node enforces the application's lifetimes, up to the policy's", async (t) => {
    const day = 86_400;
    const remembered: (user: string) => Handler = (user) => async (request, response) => {
      await logIn(user)(request, response);
      request.session.cookie.maxAge = 2 * day * 1000;
    };
    const explicit: (user: string) => Handler = (user) => (request) => request.curfew.login(user);
    for (const [settings, handler, expected] of [
      [{ session: true, cookie: { maxAge: 3_600_000 } }, logIn, [30 * day, 3600, 60]],
      [{ session: true, cookie: { maxAge: 3_600_000 } }, explicit, [30 * day, 3600, 60]],
      [{ session: true, cookie: { maxAge: 3_600_000 } }, remembered, [30 * day, 2 * day, 2880]],
      [{ session: true, remember: true }, logIn, [30 * day, null, 43_200]],
      [{ lifetimeSeconds: 7200, idleTimeoutSeconds: 600 }, explicit, [7200, 600, 120]],
      [{ lifetimeSeconds: 31 * day, remember: false }, explicit, [30 * day, null, undefined]],
    ] as const) {
      const user = randomUUID();
      const { cookie } = await (await open(t, settings)).send(handler(user));
      const found = (await sessionsOf(user)).map((session) => [
        secondsUntil(session.expires_at, session),
        secondsUntil(session.idle_expires_at, session),
        cookie?.minutes,
      ]);
      assert.deepEqual(found, [expected]);
    }
  });

  test("a slow response doesn't restore the rolling cookie of a replaced login", async (t) => {
    const visitor = await open(t, { session: true, rolling: true, cookie: { maxAge: 3_600_000 } });
    await visitor.run(logIn("ada"));
    await visitor.run(() => visitor.run(logIn("bob")));
    assert.deepEqual(await visitor.run(identity), ["bob", true]);
  });

  test("a logged-in user's HTML isn't stored, unless the application says so", async (t) => {
    const visitor = await open(t);
    const cacheControl = async (handler: Handler): Promise<string | null> =>
      (await visitor.send(handler)).headers.get("cache-control");
    const page: Handler = (_, response) => response.send("<p>Hello</p>");
    assert.equal(await cacheControl(page), null);
    for (const login of [
      logIn("ada"),
      ({ session }) => void session.regenerate(),
      ({ session }) => void (session.userId = 7),
    ] as Handler[]) {
      await visitor.run(login);
      if (Object.keys((await visitor.values()) as object).length === 0) continue;
      assert.equal(await cacheControl(page), "private, no-store");
      const file: Handler = (_, response) =>
        call((done) => {
          response.type("html").sendFile(__filename, { dotfiles: "allow" }, done);
        });
      assert.equal(await cacheControl(file), "private, no-store");
      assert.equal(await cacheControl(() => "JSON"), "private");
      assert.equal(
        await cacheControl((_, response) => response.set("cache-control", "max-age=5").send("<p>")),
        "private, max-age=5",
      );
    }
  });

  test("a refusal of one user's data has its own code and the request's ID", async (t) => {
    collectWarnings(t);
    const visitor = await open(t, {});
    const groups = Array.from({ length: 150 }, () => randomUUID());
    for (const [code, user, options] of [
      ["claims_too_large", "ada", { claims: { groups } }],
      ["attributes_too_large", "ada", { attributes: { groups } }],
      ["user_id_invalid", "a".repeat(300), {}],
    ] as const) {
      const failure = ({ code, statusCode, requestId }: CurfewError): unknown => [code, statusCode, requestId];
      const { value } = await visitor.send(({ curfew }) => curfew.login(user, options).catch(failure), {
        "x-request-id": "order-17",
      });
      assert.deepEqual(value, [code, 500, "order-17"]);
    }
  });

  test("every call for a request carries its valid trace headers", async (t) => {
    const seen: unknown[] = [];
    const proxy = await listen((request, response) => {
      seen.push([request.headers.traceparent, request.headers["x-request-id"]]);
      const { method, headers } = request;
      request.pipe(
        httpRequest(`${cluster.urls[0] ?? ""}${request.url ?? ""}`, { method, headers }, (answer) =>
          answer.pipe(response.writeHead(answer.statusCode ?? 500, answer.headers)),
        ),
      );
    });
    t.after(proxy.close);
    const visitor = await open(t, { session: true, nodes: proxy.url, feed: false, issuer: "any" });
    await visitor.run(logIn("ada"));
    const traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const work: Handler = async ({ curfew }) => {
      await curfew.data.set("a", 1);
      await curfew.change({ claims: { role: "admin" } });
    };
    for (const [id, forwarded] of [
      ["order-17", "order-17"],
      ["not valid", undefined],
    ] as const) {
      seen.length = 0;
      assert.equal((await visitor.send(work, { traceparent, "x-request-id": id })).status, 200);
      assert.deepEqual(seen, Array<unknown>(6).fill([traceparent, forwarded]));
    }
  });

  test("the application can log why a session ended, and the user can't see it", async (t) => {
    const [visitor, user] = [await open(t, {}), randomUUID()];
    const sessionId = await visitor.run(({ curfew }) => curfew.login(user).then(() => curfew.sessionId));
    assert.equal(await visitor.run(({ curfew }) => curfew.endReason), null);
    await cluster.revoke({ user_id: user, reason: "suspected fraud" });
    // The second request uses the cached rejection.
    for (const thief of [visitor.thief(), visitor.thief()]) {
      const value = await thief.run(({ curfew }) => ({ ...curfew.endReason, at: typeof curfew.endReason?.at }));
      assert.deepEqual(value, {
        code: "session_revoked",
        cause: "revoked",
        reason: "suspected fraud",
        sessionId,
        userId: user,
        at: "string",
      });
    }
    const error = await visitor.run(({ curfew }) => curfew.logoutEverywhere().catch((thrown: unknown) => thrown));
    assert.deepEqual(JSON.stringify(error).match(/session_revoked|fraud/g), ["session_revoked"]);
  });

  test("a request with only a JWT sees its own change", async (t) => {
    const visitor = await open(t, {});
    for (const rotation of [false, true]) {
      const { session_jwt } = await cluster.client.start({ user_id: "ada", claims: { role: "buyer" }, rotation });
      const change: Handler = ({ curfew }) =>
        curfew.change({ claims: { role: "admin" } }).then(() => [curfew.claims?.role, curfew.jwt]);
      const [role, jwt] = (await visitor.send(change, { authorization: `Bearer ${session_jwt}` })).value as [
        string,
        string,
      ];
      const next = await visitor.send(({ curfew }) => curfew.claims?.role, { authorization: `Bearer ${jwt}` });
      assert.deepEqual([role, next.value], ["admin", "admin"]);
    }
  });
});
