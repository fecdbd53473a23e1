/** Tests that API misuse either fails closed or emits a warning. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, IncomingMessage } from "node:http";
import { createRequire } from "node:module";
import { connect, Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import express from "express";
import Fastify, { type FastifyInstance } from "fastify";
import * as forExpress from "../../src/express.js";
import { curfew, requireLogin } from "../../src/fastify.js";
import { type RequestSession, Sessions } from "../../src/web/index.js";
import { waitUntil } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { listen } from "./support/server.js";
import { collectWarnings } from "./support/warnings.js";

const FRAMEWORKS = [express, createRequire(__filename)("express4") as typeof express];
const sendSecret = (_: unknown, res: express.Response): void => void res.send("secret");
const secret = (): string => "secret";

async function fastifyWith(options: object): Promise<FastifyInstance> {
  const app = Fastify();
  await app.register(curfew);
  return app.get("/", options, secret);
}

test("a misplaced Express guard fails closed", async (t) => {
  const { curfew, requireLogin } = forExpress;
  const orders = [
    [requireLogin()],
    [requireLogin(), curfew()],
    [curfew(), requireLogin as unknown as forExpress.Middleware],
  ];
  for (const order of orders) {
    const shop = await listen(
      express()
        .set("env", "test")
        .use(...order, (_, res) => void res.send("secret")),
    );
    t.after(shop.close);
    assert.equal((await new Browser(shop.url).get("/", cluster.login("ada").headers)).status, 500);
  }
});

test("an Express guard placed after its handler causes an error", async (t) => {
  for (const framework of FRAMEWORKS) {
    const wrong = framework.Router();
    const right = framework.Router();
    wrong.get("/account", sendSecret, forExpress.requireLogin());
    right.route("/account").get(sendSecret).post(forExpress.requireLogin(), sendSecret);
    for (const [router, expected] of [
      [wrong, /does not guard \/account; put it before/],
      [right, /^secret$/],
    ] as const) {
      const shop = await listen(framework().set("env", "test").use(forExpress.curfew(), router));
      t.after(shop.close);
      assert.match((await new Browser(shop.url).get("/account")).text, expected);
    }
  }
});

test("an unreachable Express guard is detected even if added after startup", async (t) => {
  const guard = forExpress.requireLogin();
  const mistakes: ((app: express.Express, router: express.Router) => unknown)[] = [
    (app) => app.get("/", sendSecret, guard),
    (_, router) => router.get("/", sendSecret, forExpress.requireLogin()),
    (app) => app.use(sendSecret, guard),
  ];
  for (const framework of FRAMEWORKS) {
    for (const add of mistakes) {
      const router = framework.Router();
      const app = framework().set("env", "test").use(forExpress.curfew(), router);
      const shop = await listen(app);
      t.after(shop.close);
      assert.equal((await new Browser(shop.url).get("/")).status, 404);
      add(app, router);
      assert.match((await new Browser(shop.url).get("/")).text, /put it before the handler/);
    }
  }
});

test("an Express guard may follow any middleware that calls next", async (t) => {
  const withDefault = (_: unknown, __: unknown, done = (): void => undefined): void => {
    done();
  };
  const callsRequestNext = (req: express.Request): void => req.next?.();
  for (const framework of FRAMEWORKS) {
    const app = framework().use(forExpress.curfew(), callsRequestNext).use("/open", sendSecret);
    const shop = await listen(
      app.get("/", withDefault, forExpress.requireLogin(), sendSecret).use(forExpress.requireLogin()),
    );
    t.after(shop.close);
    const browser = new Browser(shop.url);
    const responses = [
      await browser.get("/open"),
      await browser.get("/"),
      await browser.get("/", cluster.login("ada").headers),
    ];
    assert.deepEqual(
      responses.map((response) => response.status),
      [200, 401, 200],
    );
  }
});

test("unreachable Fastify guards are detected even if register isn't awaited", async () => {
  const preHandler = requireLogin();
  for (const options of [
    { prehandler: preHandler },
    { prehandler: requireLogin },
    { config: { preHandler } },
    { hooks: { preHandler: [preHandler] } },
  ]) {
    const app = Fastify();
    void app.register(curfew);
    app.get("/", options as object, secret);
    await assert.rejects(async () => app.ready(), /does not guard \/ in the option/);
  }
});

test("a guard in Fastify's onSend hook fails with a warning", async (t) => {
  const warnings = collectWarnings(t);
  const app = Fastify().addHook("onSend", requireLogin() as () => void);
  await app.register(curfew);
  assert.equal((await app.get("/", secret).inject("/")).statusCode, 500);
  await waitUntil("the process warns", () => warnings.some((warning) => warning.includes("after the response")));
});

test("a misplaced Fastify guard fails closed", async () => {
  const early = Fastify().addHook("onRequest", requireLogin());
  await early.register(curfew);
  for (const app of [
    Fastify().get("/", { preHandler: requireLogin() }, secret),
    early.get("/", secret),
    await fastifyWith({ preHandler: requireLogin }),
  ]) {
    assert.equal((await app.inject({ url: "/", headers: cluster.login("ada").headers })).statusCode, 500);
  }
});

test("an unreachable guard prevents Fastify from starting", async () => {
  for (const name of ["prehandler", "beforeHandler", "onResponse", "onSend", "preSerialization"]) {
    const app = await fastifyWith({ [name]: [requireLogin()] });
    await assert.rejects(async () => app.ready(), new RegExp(`does not guard / in the option ${name}`));
  }
  for (const name of ["onRequest", "preValidation", "preHandler"]) {
    assert.equal((await (await fastifyWith({ [name]: requireLogin() })).inject("/")).statusCode, 401);
  }
});

test("a guard in Fastify's onResponse hook emits a warning", async (t) => {
  const warnings = collectWarnings(t);
  const app = Fastify().addHook("onResponse", requireLogin());
  await app.register(curfew);
  await app.get("/", secret).inject("/");
  await waitUntil("the process warns", () => warnings.some((warning) => warning.includes("after the response")));
});

test("reading userId throws if upgrade isn't awaited", async () => {
  const socket = new Socket();
  const promise = new Sessions().upgrade(new IncomingMessage(socket), socket);
  assert.throws(() => (promise as unknown as RequestSession).userId, /write `await sessions.upgrade/);
  assert.equal(await promise, null);
});

test("login without await warns", async (t) => {
  const warnings = collectWarnings(t);
  let login: Promise<void> | undefined;
  const app = express().use(forExpress.curfew(), (req, res) => {
    login = req.curfew.login("ada");
    res.end();
  });
  const shop = await listen(app);
  t.after(shop.close);
  await new Browser(shop.url).post("/");
  await login;
  assert.match(warnings.join(), /add `await` to `login`/);
});

test("a server that can't abort downloads warns once", async (t) => {
  const warnings = collectWarnings(t);
  const app = express().use(forExpress.curfew());
  const folder = await mkdtemp(join(tmpdir(), "curfew-"));
  const tcpServer = await listen(app);
  const unixServer = createServer(app).listen(join(folder, "s"));
  t.after(async () => {
    tcpServer.close();
    unixServer.close();
    await rm(folder, { recursive: true });
  });
  await once(unixServer, "listening");
  const countWarningsAfterRequest = async (socket: Socket, version: string): Promise<number> => {
    socket.write(`GET / HTTP/${version}\r\nHost: localhost\r\nConnection: close\r\n\r\n`);
    await once(socket.resume(), "close");
    return warnings.length;
  };
  assert.equal(await countWarningsAfterRequest(connect(Number(new URL(tcpServer.url).port), "127.0.0.1"), "1.0"), 0);
  for (const [version, count] of [
    ["1.1", 0],
    ["1.0", 1],
    ["1.0", 1],
  ] as const)
    assert.equal(await countWarningsAfterRequest(connect(join(folder, "s")), version), count);
  assert.match(warnings.join(), /Unix socket.*looks complete/);
});

test("fetch behind a proxy with HTTP/1.0 warns", async (t) => {
  const warnings = collectWarnings(t);
  const nginxRequest = new Request("http://localhost/", { headers: { connection: "close" } });
  await new Sessions().fetch(nginxRequest, () => new Response(), { httpVersion: "1.1" });
  assert.deepEqual(warnings, []);
  await new Sessions().fetch(nginxRequest, () => new Response());
  assert.match(warnings.join(), /Fetch API cannot reset/);
});

test("running on Bun emits a warning at startup", (t) => {
  const warnings = collectWarnings(t);
  process.versions.bun = "1.3.0";
  t.after(() => delete process.versions.bun);
  new Sessions().close();
  assert.match(warnings.join(), /^Bun .* looks complete/);
});
