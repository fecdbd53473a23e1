/** Tests whose JWT `curfew/browser` sends. It uses fakes of the browser and the backend, so it doesn't need Chromium. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { installBrowserGlobals } from "./globals.js";

const SITE = "https://shop.example";
const USER_CHANGED = { name: "UserChangedError" };
const ANONYMOUS = { sub: "nobody", exp: 0 };
const LIFETIME_SECONDS = 300;

class Backend {
  now = 0;
  refreshCount = 0;
  isRefreshDown = false;
  /** The user in the refresh cookie. A page on another origin can change it without notifying the tabs. */
  cookie: string | null = "ada";
  /** The route and user of every request except logins and refreshes. */
  readonly received: string[] = [];

  respond({ url, headers }: Request): Response {
    const [, route = "", user = null] = new URL(url).pathname.split("/");
    if (route === "refresh") this.refreshCount++;
    if (route === "refresh" && this.isRefreshDown) return new Response(null, { status: 429 });
    if (route === "login") this.cookie = user;
    if (route === "login" || route === "refresh") {
      const claims = { sub: this.cookie, sid: crypto.randomUUID(), iat: this.now, exp: this.now + LIFETIME_SECONDS };
      const jwt = `e30.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.e30`;
      return this.cookie === null ? new Response(null, { status: 401 }) : Response.json({ jwt });
    }
    const payload = headers.get("authorization")?.split(".")[1];
    const { sub, exp } =
      payload === undefined
        ? ANONYMOUS
        : (JSON.parse(Buffer.from(payload, "base64url").toString()) as typeof ANONYMOUS);
    this.received.push(`${route} ${sub}`);
    return new Response(null, { status: route === "logout" || exp > this.now ? 200 : 401 });
  }
}

/** Opens two tabs that restored the session of `user`, whose JWT has since expired. */
async function openTabs({ mock }: TestContext, user: string | null = "ada") {
  installBrowserGlobals();
  const { BrowserSession } = await import("../../src/browser.mjs");
  const backend = new Backend();
  mock.method(globalThis, "fetch", (request: Request) => Promise.resolve(backend.respond(request)));
  mock.method(Date, "now", () => backend.now * 1000);
  const open = () => new BrowserSession({ refreshUrl: `${SITE}/refresh` });
  const tab = open();
  const other = open();
  backend.cookie = user;
  await other.jwt();
  backend.now += LIFETIME_SECONDS;
  return { backend, tab, other, open };
}

for (const method of ["fetch", "jwt", "stepUp", "logout"] as const) {
  test(`${method} is canceled if it waited for another user's login`, async (context) => {
    const { backend, tab, other } = await openTabs(context);
    await Promise.all([other.login(`${SITE}/login/bob`), assert.rejects(tab[method](`${SITE}/action`), USER_CHANGED)]);
    await tab.fetch(`${SITE}/next`);
    assert.deepEqual(backend.received, ["next bob"]);
  });

  test(`${method} is canceled if a refresh finds another user`, async (context) => {
    const { backend, tab } = await openTabs(context);
    backend.cookie = "bob";
    await assert.rejects(tab[method](`${SITE}/action`), USER_CHANGED);
    assert.ok(!backend.received.includes("action bob"));
  });
}

for (const method of ["stepUp", "logout"] as const) {
  test(`${method} from a logged-out page is not sent with the next user's cookie`, async (context) => {
    const { backend, tab } = await openTabs(context);
    await tab.logout(`${SITE}/logout`);
    backend.cookie = "bob";
    await assert.rejects(tab[method](`${SITE}/action`), USER_CHANGED);
    assert.deepEqual(backend.received, ["logout ada"]);
  });
}

test("a step-up with a valid JWT is not sent with the next user's cookie", async (context) => {
  const { backend, tab, other } = await openTabs(context);
  await tab.jwt();
  await Promise.all([other.login(`${SITE}/login/bob`), assert.rejects(tab.stepUp(`${SITE}/otp`), USER_CHANGED)]);
  assert.deepEqual(backend.received, []);
});

test("a tab remembers its user after it discards the JWT", async (context) => {
  const { backend, tab } = await openTabs(context);
  await tab.stepUp(`${SITE}/otp`);
  backend.cookie = "bob";
  await assert.rejects(tab.fetch(`${SITE}/order`), USER_CHANGED);
});

test("an anonymous request stays anonymous", async (context) => {
  const { backend, tab } = await openTabs(context, null);
  backend.cookie = "bob";
  for (const route of ["order", "next"]) await tab.fetch(`${SITE}/${route}`);
  assert.deepEqual(backend.received, ["order nobody", "next bob"]);
});

test("requests continue after a page load or a new login by the same user", async (context) => {
  const { backend, tab, other, open } = await openTabs(context);
  await Promise.all([other.login(`${SITE}/login/ada`), tab.fetch(`${SITE}/order`)]);
  await open().fetch(`${SITE}/order`);
  assert.deepEqual(backend.received, ["order ada", "order ada"]);
});

test("a logout identifies the session even if the cookie was blocked", async (context) => {
  const { backend, tab } = await openTabs(context);
  backend.cookie = null;
  assert.equal(await tab.jwt(), null);
  await tab.logout(`${SITE}/logout`);
  assert.deepEqual(backend.received, ["logout ada"]);
});

test("a logout refreshes the JWT if its route requires a login", async (context) => {
  const { backend, open } = await openTabs(context);
  await open().logout(`${SITE}/everywhere`);
  assert.deepEqual(backend.received, ["everywhere nobody", "everywhere ada"]);
});

test("a logout doesn't send the JWT to an unlisted origin", async (context) => {
  const { backend, tab } = await openTabs(context);
  await tab.logout("https://other.example/logout");
  assert.deepEqual(backend.received, ["logout nobody"]);
});

test("a failed refresh blocks requests only after the JWT has expired", async (context) => {
  const { backend, tab } = await openTabs(context);
  await tab.jwt();
  backend.isRefreshDown = true;
  backend.now += LIFETIME_SECONDS - 1;
  for (let round = 0; round < 2; round++) assert.equal((await tab.fetch(`${SITE}/order`)).status, 200);
  backend.now += 1;
  await assert.rejects(tab.fetch(`${SITE}/order`), { status: 429 });
});

for (const isRefreshDown of [false, true]) {
  test(`anonymous requests share one ${isRefreshDown ? "failed" : "rejected"} refresh`, async (context) => {
    const { backend, tab } = await openTabs(context, null);
    Object.assign(backend, { isRefreshDown, refreshCount: 0 });
    for (let round = 0; round < 5; round++) await tab.fetch(`${SITE}/catalog`);
    assert.deepEqual([backend.refreshCount, backend.received.length], [1, 5]);
  });
}
