/** Tests that streams close when their session ends. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { after, before, describe, mock, test, type TestContext } from "node:test";
import express from "express";
import { WebSocket, WebSocketServer } from "ws";
import { curfew, requireLogin } from "../../src/express.js";
import type { CurfewError, StartRequest } from "../../src/index.js";
import { InFlightRequests } from "../../src/web/watch.js";
import { Sessions, type WebSettings } from "../../src/web/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { startProxy } from "./support/proxy.js";
import { listen, type TestServer } from "./support/server.js";

describe("streams", { skip: missingBinary, timeout: 180_000 }, () => {
  let cluster: Cluster;
  let shop: TestServer;
  let sessions: Sessions;
  let afterLogout: Promise<unknown> = Promise.resolve();

  before(async () => {
    cluster = await Cluster.start();
    const middleware = curfew({ nodes: cluster.urls, apiKey: cluster.apiKey });
    ({ sessions } = middleware);
    const app = express();
    app.use(middleware);
    app.post("/login", async (req, res) => {
      await req.curfew.login("ada", req.query.ttl === undefined ? {} : { ttl_seconds: Number(req.query.ttl) });
      res.send("done");
    });
    app.post("/logout", async (req, res) => {
      await req.curfew.logout();
      await afterLogout;
      res.send("bye");
    });
    app.get("/events", requireLogin(), (req, res) => {
      res.set("content-type", "text/event-stream").write(`data: ${req.curfew.userId ?? ""}\n\n`);
    });
    app.get("/download", requireLogin(), (_, res) => void res.write("part 1"));
    shop = await listen(app);
    await sessions.verifier.ready();
  });
  after(async () => {
    sessions.close();
    shop.close();
    await cluster.stop();
  });

  async function login(query = ""): Promise<Browser> {
    const browser = new Browser(shop.url);
    assert.equal((await browser.post(`/login${query}`)).status, 200);
    return browser;
  }

  test("logout closes the session's streams but not its own response", async () => {
    const browser = await login();
    const streams = await Promise.all([browser.open("GET", "/events"), browser.open("GET", "/download")]);
    const other = await (await login()).open("GET", "/events");
    afterLogout = Promise.all(streams.map(waitForClose));
    assert.equal((await browser.post("/logout")).text, "bye");
    assert.equal(other.closed, false);
    other.destroy();
  });

  test("Fetch API streams close when their session is revoked", async () => {
    const { session_token } = await cluster.client.start({ user_id: "eve" });
    const request = new Request("http://localhost/", { headers: { cookie: `session=${session_token}` } });
    const open = async (type: string): Promise<{ read: () => Promise<boolean>; wasCancelled: () => boolean }> => {
      let wasCancelled = false;
      const body = new ReadableStream<Uint8Array>({
        start: (controller) => {
          controller.enqueue(Buffer.from("part 1"));
        },
        cancel: () => {
          wasCancelled = true;
        },
      });
      const response = await sessions.fetch(request, () => new Response(body, { headers: { "content-type": type } }));
      const reader = response.body?.getReader();
      return { read: async () => (await reader?.read())?.done === true, wasCancelled: () => wasCancelled };
    };
    const events = await open("text/event-stream");
    const download = await open("application/json");
    assert.deepEqual([await events.read(), await download.read()], [false, false]);
    const broken = assert.rejects(download.read(), { code: "session_revoked" });
    await cluster.revoke({ user_id: "eve" });
    assert.equal(await events.read(), true, "an event stream just ends");
    await broken;
    assert.deepEqual([events.wasCancelled(), download.wasCancelled()], [true, true]);
  });

  /** Opens a session through a proxy, which the test can close to cut the server off. */
  async function openBehindProxy(t: TestContext, settings: WebSettings, fields: StartRequest = {}) {
    const proxy = await startProxy(cluster.urls[0] ?? "");
    const remote = new Sessions({ ...settings, nodes: proxy.url, apiKey: cluster.apiKey });
    t.after(() => {
      remote.close();
      proxy.close();
    });
    await remote.verifier.ready();
    const { session_token } = await cluster.client.start({ ...fields, user_id: "remote" });
    const headers = { authorization: `Bearer ${session_token}` };
    return { proxy, remote, headers, session: await remote.open(new Request("http://localhost/", { headers })) };
  }

  test("a server that has lost the cluster closes its connections with errors that invite a retry", async (t) => {
    const { proxy, remote, headers, session } = await openBehindProxy(t, {});
    const [chat, sockets] = [await listen(() => undefined), new WebSocketServer({ noServer: true })];
    t.after(chat.close);
    chat.server.on("upgrade", (request, socket, head) => {
      void remote.upgrade(request, socket).then(() => {
        sockets.handleUpgrade(request, socket, head, () => undefined);
      });
    });
    const socket = new WebSocket(chat.url, { headers });
    await once(socket, "open");
    const verified = remote.verifier.verify(session.jwt ?? "");
    const endings = Promise.all([
      once(socket, "close").then(([code]) => code as number),
      once(session.ended, "abort").then(() => (session.ended.reason as CurfewError).status),
      new Promise((resolve) => remote.verifier.watch(verified, resolve)),
    ]);
    proxy.close();
    assert.deepEqual([await endings, session.endReason], [[1013, 503, "verifier_stale"], null]);
  });

  for (const [name, settings, fields] of [
    ["without the feed", { feed: false }, {}],
    ["of a provisional session", {}, { provisional: true }],
  ] as const) {
    test(`a stream ${name} lasts as long as a node confirms it`, async (t) => {
      const { proxy, session } = await openBehindProxy(t, settings, fields);
      const { ended } = session;
      await waitUntil("a node has confirmed it repeatedly", () => ended.aborted || proxy.authenticateCount() > 4);
      assert.equal(ended.aborted, false);
      proxy.close();
      await waitUntil("the stream ends", () => ended.aborted);
      assert.equal((ended.reason as CurfewError).status, 503);
    });
  }

  test("a stream that accepts stale checks ends only after that allowance", async (t) => {
    const { proxy, remote, session } = await openBehindProxy(t, { stale: "accept", acceptSeconds: 3 });
    const { ended } = session;
    proxy.close();
    await waitUntil("the stream ends", () => ended.aborted);
    assert.deepEqual([(ended.reason as CurfewError).status, remote.verifier.core.acceptsWhileStale()], [503, false]);
  });

  test("a stream closes when its session expires", async () => {
    const events = await (await login("?ttl=3")).open("GET", "/events");
    await waitForClose(events);
  });

  test("a slow wall clock affects neither stream expiration nor login age", async (t) => {
    const now = Date.now.bind(Date);
    t.mock.method(Date, "now", () => now() - 3_600_000);
    const factors = [{ method: "pwd" }];
    const { session_token } = await cluster.client.start({ user_id: "late", factors });
    const session = await sessions.open(
      new Request("http://localhost/", { headers: { cookie: `session=${session_token}` } }),
    );
    await waitForClose(await (await login("?ttl=3")).open("GET", "/events"));
    session.require({ maxAgeSeconds: 60 });
    assert.throws(
      () => {
        session.require({ maxAgeSeconds: 1 });
      },
      { code: "reauthentication_required" },
    );
  });

  test("finished and failed handlers leave no renewal behind", async (t) => {
    const added = t.mock.method(InFlightRequests.prototype, "add").mock;
    const deleted = t.mock.method(InFlightRequests.prototype, "delete").mock;
    await login();
    await assert.rejects(
      sessions.fetch(new Request("http://localhost/"), () => Promise.reject(new Error("failed"))),
      /failed/,
    );
    const finished = new Set(deleted.calls.map((call) => call.arguments[0]));
    assert.deepEqual(
      added.calls.map((call) => finished.has(call.arguments[0])),
      [true, true],
    );
  });

  test("finished requests leave no watch behind", async () => {
    const browser = await login();
    const open = new Set<object>();
    const watch = sessions.verifier.watch.bind(sessions.verifier);
    mock.method(sessions.verifier, "watch", (...args: Parameters<typeof watch>) => {
      const key = {};
      open.add(key);
      const unwatch = watch(...args);
      return () => {
        open.delete(key);
        unwatch();
      };
    });
    const events = await browser.open("GET", "/events");
    await Promise.all(Array.from({ length: 20 }, () => browser.get("/")));
    await waitUntil("the stream is open", () => open.size === 1);
    events.destroy();
    await waitUntil("the stream is closed", () => open.size === 0);
  });
});

/** Resolves when the response closes, even with an error. */
function waitForClose(response: IncomingMessage): Promise<void> {
  response.on("error", () => undefined).resume();
  return new Promise((resolve) => response.on("close", resolve));
}
