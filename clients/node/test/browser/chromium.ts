/** Tests `curfew/browser` in Chromium, with the manual's example and a real node. Run it with `npm run test:browser`. */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after, afterEach, before, beforeEach, describe, test } from "node:test";
import { type Browser, type BrowserContext, chromium, type Page } from "playwright-core";
import { readJwt } from "../../src/web/jwt.js";
import { Sessions } from "../../src/web/index.js";
import { Cluster, waitUntil } from "../support/cluster.js";
import { listen, type TestServer } from "../web/support/server.js";
import { backdated, type Example, startExample } from "../web/support/single-page-app.js";
import { drop, Network, respond } from "./network.js";

const REFRESH = "/auth/refresh";
const INVALID_TOKEN = { "www-authenticate": 'Bearer error="invalid_token"' };
const ORDER = 'session.fetch("/order", { method: "POST", body: "one book" }).then((response) => response.status)';

describe("curfew/browser", { timeout: 900_000 }, () => {
  const cleanups: (() => unknown)[] = [];
  let cluster: Cluster;
  let example: Example;
  let browser: Browser;
  let profile: BrowserContext;
  let network: Network;
  let site: TestServer;

  before(async () => {
    const executablePath = process.env.PATH?.split(delimiter)
      .map((folder) => join(folder, "chromium"))
      .find(existsSync);
    assert.ok(executablePath, "chromium is not on PATH; install it");
    cluster = await Cluster.start();
    cleanups.push(() => cluster.stop());
    example = await startExample("build/browser-example", cluster);
    cleanups.push(example.stop);
    browser = await chromium.launch({
      executablePath,
      args: ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"],
    });
    cleanups.push(() => browser.close());
  });
  after(async () => {
    for (const cleanup of cleanups.reverse()) await cleanup();
  });
  beforeEach(async () => {
    network = new Network(example.url);
    site = await listen(network.listener);
    profile = await browser.newContext();
  });
  afterEach(async () => {
    for (const context of browser.contexts()) await context.close();
    site.close();
  });

  /** Opens an empty page with the globals `session` and `logouts`, and a clock that `skewMs` shifts. */
  async function openTab(context = profile, origins: string[] = [], refreshUrl = REFRESH): Promise<Page> {
    const tab = await context.newPage();
    network.inject("/empty", respond(200, { "content-type": "text/html" }));
    await tab.goto(`${site.url}/empty`, { timeout: 0 });
    await tab.evaluate(`import("/curfew.js").then(({ BrowserSession }) => {
      const now = Date.now;
      Object.assign(window, { skewMs: 0, logouts: [] });
      Date.now = () => now() + skewMs;
      window.session = new BrowserSession({ refreshUrl: "${refreshUrl}", origins: ${JSON.stringify(origins)}, onLogout: (reason) => logouts.push(reason) });
    })`);
    return tab;
  }

  async function login(tab: Page): Promise<Page> {
    assert.equal(await tab.evaluate('session.login("/auth/login").then((response) => response.status)'), 200);
    return tab;
  }

  /** Simulates 10 minutes passing: the JWT needs a refresh, and that refresh rotates the token. */
  async function advanceTenMinutes(context = profile): Promise<void> {
    await context.addCookies(
      (await context.cookies()).map((cookie) => ({ ...cookie, value: backdated(cookie.value) })),
    );
    for (const tab of context.pages()) await tab.evaluate("skewMs += 600_000");
  }

  const hello = (tab: Page): Promise<number> =>
    tab.evaluate('session.fetch("/api/hello").then((response) => response.status)');
  const logouts = (tab: Page): Promise<string> => tab.evaluate("logouts.join()");
  const claims = async (tab: Page): Promise<Record<string, unknown>> =>
    readJwt(await tab.evaluate("session.jwt()")).claims;
  const lockWaiters = (tab: Page): Promise<number> =>
    tab.evaluate("navigator.locks.query().then(({ pending }) => pending.length)");
  const token = async (): Promise<string | undefined> => (await profile.cookies())[0]?.value;

  test("the example works as the manual describes", async () => {
    profile.setDefaultTimeout(120_000);
    const first = await profile.newPage();
    const second = await profile.newPage();
    const expectText = (text: string): Promise<unknown> =>
      Promise.all([first, second].map((tab) => tab.getByText(text).waitFor()));
    for (const tab of [first, second]) await tab.goto(site.url);
    await expectText("Not logged in");
    await first.click("#login");
    await expectText("Logged in as ada");
    await second.reload();
    await expectText("Logged in as ada");
    for (const tab of [first, second]) await tab.click("#hello");
    await expectText("Hello ada");
    assert.deepEqual(await first.evaluate("[document.cookie, localStorage.length, sessionStorage.length]"), ["", 0, 0]);
    await second.click("#logout");
    await expectText("Logged out (logout)");
    assert.deepEqual(await profile.cookies(), []);
  });

  test("four tabs share one refresh", async () => {
    const first = await login(await openTab());
    const tabs = [first, await openTab(), await openTab(), await openTab()];
    for (let round = 1; round <= 20; round++) {
      await advanceTenMinutes();
      const previous = await token();
      const held = network.hold(REFRESH);
      const statuses = Promise.all([...tabs, ...tabs].map(hello));
      await waitUntil("three tabs wait for the lock", async () => (await lockWaiters(first)) === 3);
      (await held)();
      assert.deepEqual(new Set(await statuses), new Set([200]));
      assert.equal(network.bodies(REFRESH).length, round);
      assert.notEqual(await token(), previous);
    }
  });

  test("dropped responses and outages don't log the user out", async () => {
    const tab = await login(await openTab());
    await advanceTenMinutes();
    const previous = await token();
    network.inject(REFRESH, drop, respond(503), drop, respond(503));
    await assert.rejects(hello(tab), /status 503/);
    assert.equal(await token(), previous);
    for (let round = 0; round < 3; round++) {
      network.inject(REFRESH, drop);
      assert.equal(await hello(tab), 200);
      await advanceTenMinutes();
    }
    assert.deepEqual([network.bodies(REFRESH).length, await logouts(tab)], [10, ""]);
  });

  test("another tab takes over when the refreshing tab closes", async () => {
    const closing = await login(await openTab());
    const other = await openTab();
    await advanceTenMinutes();
    const held = network.hold(REFRESH);
    await closing.evaluate("void session.jwt()");
    await held;
    const status = hello(other);
    await closing.close();
    assert.equal(await status, 200);
  });

  test("another tab takes over from a frozen tab, which can't undo a logout when it thaws", async () => {
    const frozen = await login(await openTab());
    const other = await openTab();
    await advanceTenMinutes();
    const held = network.hold(REFRESH);
    await frozen.evaluate("void (window.pending = session.jwt())");
    const release = await held;
    // Playwright keeps pages visible, and Chromium freezes only hidden ones. The debugger also stops all of a page's tasks.
    const devtools = await profile.newCDPSession(frozen);
    await devtools.send("Debugger.enable");
    await new Promise(
      (resolve) => void devtools.once("Debugger.paused", resolve).send("Runtime.evaluate", { expression: "debugger" }),
    );
    release();
    assert.equal(await hello(other), 200);
    await other.evaluate('session.logout("/auth/logout")');
    await devtools.send("Debugger.resume");
    assert.equal(await frozen.evaluate("pending"), null);
    assert.deepEqual([await other.evaluate("session.jwt()"), await logouts(other)], [null, "logout"]);
    // A paused page can miss messages, in which case its own refresh reports the logout.
    assert.match(await logouts(frozen), /^(logout|token_missing)$/);
  });

  test("a hanging refresh doesn't block requests while the JWT is valid", async () => {
    const tab = await login(await openTab());
    await tab.evaluate("skewMs = 125_000");
    const held = network.hold(REFRESH);
    assert.deepEqual([await hello(tab), await hello(tab)], [200, 200]);
    await held;
    assert.equal(network.bodies(REFRESH).length, 1);
  });

  test("a cross-site session survives while third-party cookies are blocked", async () => {
    const sessions = new Sessions({ ...cluster.settings, secure: true, feed: false, trustedOrigins: [site.url] });
    const backend = await listen(
      (request, response) =>
        void sessions.handle(request, response, async (session) => {
          const route = request.method === "POST" ? request.url : null;
          if (route === "/login") await session.login("ada", { rotation: "cookie" });
          if (route === REFRESH) await session.refresh();
          if (route === "/logout") await session.logout();
          const headers = {
            "access-control-allow-headers": "authorization",
            "set-cookie": "control=1; Secure; SameSite=None",
          };
          response
            .writeHead(200, { ...sessions.corsHeaders(site.url), ...headers })
            .end(JSON.stringify({ jwt: session.jwt }));
        }),
    );
    cleanups.push(backend.close);
    const api = backend.url.replace("127.0.0.1", "localhost");
    const tab = await openTab(profile, [], api + REFRESH);
    const devtools = await profile.newCDPSession(tab);
    await devtools.send("Network.enable");
    await devtools.send("Network.setCookieControls", { enableThirdPartyCookieRestriction: true });
    await tab.evaluate(`session.login("${api}/login")`);
    for (let round = 0; round < 3; round++) {
      assert.deepEqual(
        (await profile.cookies()).map(({ name }) => name),
        ["__Host-session-partitioned-refresh"],
      );
      await advanceTenMinutes();
      assert.equal((await claims(tab)).sub, "ada");
    }
    await tab.evaluate(`session.logout("${api}/logout")`);
    assert.deepEqual(await profile.cookies(), []);
  });

  test("a copied cookie revokes the session, and every tab reports it", async () => {
    const owner = await login(await openTab());
    const idle = await openTab();
    const copy = await browser.newContext();
    await copy.addCookies(await profile.cookies());
    const attacker = await openTab(copy);
    for (const tab of [owner, attacker, attacker]) {
      await advanceTenMinutes(tab.context());
      assert.equal(await hello(tab), 200);
    }
    await advanceTenMinutes();
    assert.equal(await hello(owner), 401);
    for (const tab of [owner, idle])
      await waitUntil("the tab reports the reuse", async () => (await logouts(tab)) === "refresh_token_reused");
    await waitUntil("the thief's JWT is rejected", async () => (await hello(attacker)) === 401);
    assert.equal(await logouts(attacker), "session_revoked");
  });

  test("only safe requests are retried after a network error", async () => {
    const tab = await login(await openTab());
    network.inject("/api/hello", drop);
    assert.equal(await hello(tab), 200);
    network.inject("/order", drop);
    await assert.rejects(tab.evaluate(ORDER), /Failed to fetch/);
    assert.deepEqual([network.bodies("/api/hello").length, network.bodies("/order").length], [2, 1]);
  });

  test("a POST is repeated once, and only if its JWT was rejected", async () => {
    const tab = await login(await openTab());
    network.inject("/order", respond(401), respond(401, INVALID_TOKEN), respond(401, INVALID_TOKEN));
    for (const total of [1, 3]) {
      assert.equal(await tab.evaluate(ORDER), 401);
      assert.deepEqual(network.bodies("/order"), Array<string>(total).fill("one book"));
    }
    await cluster.client.change(String((await claims(tab)).sid), {
      claims: { role: "admin" },
      apply: "now",
      confirm: "everywhere",
    });
    assert.deepEqual([await hello(tab), (await claims(tab)).role, await logouts(tab)], [200, "admin", ""]);
  });

  test("a request is not repeated under a different session", async () => {
    const tab = await login(await openTab());
    await tab.evaluate('fetch("/auth/login", { method: "POST" })');
    network.inject("/order", respond(401, INVALID_TOKEN));
    assert.deepEqual([await tab.evaluate(ORDER), network.bodies("/order").length], [401, 1]);
  });

  test("only listed origins receive the JWT, even after a redirect", async () => {
    const cors = { "access-control-allow-origin": "*", "access-control-allow-headers": "authorization" };
    const other = await listen((request, response) =>
      response.writeHead(200, cors).end(request.headers.authorization ?? "none"),
    );
    cleanups.push(other.close);
    const received = (tab: Page, url: string): Promise<string> =>
      tab.evaluate(`session.fetch("${url}").then((response) => response.text())`);
    const tab = await login(await openTab());
    network.inject("/redirect", respond(307, { location: other.url }));
    for (const url of [other.url, other.url.replace("http:", ""), "/redirect"])
      assert.equal(await received(tab, url), "none");
    assert.match(await received(await openTab(profile, [other.url]), other.url), /^Bearer eyJ/);
  });

  test("a slow refresh can't overwrite the cookie from a step-up", async () => {
    const first = await login(await openTab());
    const second = await openTab();
    await advanceTenMinutes();
    await first.evaluate("skewMs = 0");
    const held = network.hold(REFRESH);
    await second.evaluate("void session.jwt()");
    const release = await held;
    const stepUp = first.evaluate('session.stepUp("/auth/otp").then((response) => response.status)');
    await waitUntil("the step-up waits for the lock", async () => (await lockWaiters(first)) === 1);
    release();
    assert.equal(await stepUp, 200);
    for (const tab of [first, second])
      await waitUntil("the JWT includes the factor", async () => (await claims(tab)).acr === "aal2");
  });

  test("aborting one request doesn't cancel the shared refresh", async () => {
    const tab = await login(await openTab());
    await advanceTenMinutes();
    const held = network.hold(REFRESH);
    assert.equal(
      await tab.evaluate(
        'session.fetch("/api/hello", { signal: AbortSignal.timeout(1) }).catch((error) => error.name)',
      ),
      "TimeoutError",
    );
    (await held)();
    assert.deepEqual([await hello(tab), network.bodies(REFRESH).length], [200, 1]);
  });

  test("a logout revokes the session even without the cookie", async () => {
    const tab = await login(await openTab());
    const sessionId = String((await claims(tab)).sid);
    await profile.clearCookies();
    await advanceTenMinutes();
    await tab.evaluate('session.logout("/auth/logout")');
    assert.equal((await cluster.client.get(sessionId)).session.status, "revoked");
  });

  test("a logout is reported only after the backend confirms it", async () => {
    const tab = await login(await openTab());
    network.inject("/auth/logout", respond(403), drop);
    await assert.rejects(tab.evaluate('session.logout("/auth/logout")'), /status 403/);
    assert.equal(await logouts(tab), "");
    await tab.evaluate('session.logout("/auth/logout")');
    assert.deepEqual([await hello(tab), await logouts(tab)], [401, "logout"]);
  });
});
