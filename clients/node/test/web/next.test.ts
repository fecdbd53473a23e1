/** Builds and runs the Next.js example from docs/use/node.md and README.md. */
import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { freePorts } from "../../src/testing/node.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";
import { Browser, type Page } from "./support/browser.js";
import { isNextExample, writeExamples } from "./support/examples.js";
import { startProxy } from "./support/proxy.js";

const FOLDER = resolve("build/next");
const NEXT = resolve("node_modules/next/dist/bin/next");
const LAYOUT = `export default function Layout({ children }) {
  return <html lang="en"><body>{children}</body></html>;
}`;

const DEVICES = `import { devices } from "curfew/next";
export const { GET, POST } = devices();`;

const UNWRAPPED_ROUTE = `import { curfew, route } from "curfew/next";
export const GET = async () => new Response((await curfew()).userId);
export const POST = route(GET);`;

const UNAWAITED_ROUTE = `import { curfew } from "curfew/next";
export function POST() {
  try {
    return new Response(curfew().userId === null ? "refused" : "secret");
  } catch (error) {
    return new Response(error.message);
  }
}`;

const REPEATED_PAGE = `import { curfew } from "curfew/next";
const User = async () => <p>{(await curfew()).userId}</p>;
export default async function Page() {
  await curfew();
  return <><User /><User /></>;
}`;

const CART_PAGE = `import { curfew } from "curfew/next";
async function add() {
  "use server";
  for (const item of ["tea", "milk"]) await (await curfew()).data.update("cart", (cart = []) => [...cart, item]);
}
export default async function Page() {
  return <form action={add}>{"cart:" + await (await curfew()).data.get("cart")}</form>;
}`;

const BRIEF_LOGIN_PAGE = `import { curfew } from "curfew/next";
async function login() {
  "use server";
  await (await curfew()).login("ada", { remember: false });
}
export default async function Page() {
  return <form action={login}>{"user:" + (await curfew()).userId}</form>;
}`;

const LEAVE_PAGE = `import { curfew } from "curfew/next";
async function leave() {
  "use server";
  await (await curfew()).logoutEverywhere();
  await (await curfew()).data.set("flash", "Goodbye");
}
export default async function Page() {
  return <form action={leave}>{"flash:" + await (await curfew()).data.get("flash")}</form>;
}`;

/** Skips build work that no test depends on. */
const CONFIG = "export default { experimental: { cpus: 1, turbopackMinify: false, turbopackSourceMaps: false } };";

const INSTRUMENTATION = `import { configure } from "curfew/next";
export const register = () => configure({ cookie: "sid", feed: process.env.FEED !== "off" });`;

/** Only catches a hang. The two builds are CPU-bound, so a busy machine needs many times as long as an idle one. */
const SUITE_TIMEOUT_MS = 900_000;
const START_TIMEOUT_MS = 120_000;

describe("Next.js", { skip: missingBinary, timeout: SUITE_TIMEOUT_MS }, () => {
  let cluster: Cluster;
  let server: ChildProcess;
  let browser: Browser;

  before(async () => {
    await writeExamples(FOLDER, isNextExample);
    await writeFile(join(FOLDER, "app/layout.js"), LAYOUT);
    await writeFile(join(FOLDER, "next.config.mjs"), CONFIG);
    await writeFile(join(FOLDER, "instrumentation.js"), INSTRUMENTATION);
    await mkdir(join(FOLDER, "app/devices"));
    await writeFile(join(FOLDER, "app/devices/route.js"), DEVICES);
    await mkdir(join(FOLDER, "app/plain"));
    await writeFile(join(FOLDER, "app/plain/route.js"), UNWRAPPED_ROUTE);
    await mkdir(join(FOLDER, "app/guard"));
    await writeFile(
      join(FOLDER, "app/guard/route.js"),
      'import { protect } from "curfew/next";\nexport const POST = protect();',
    );
    await mkdir(join(FOLDER, "app/odd"));
    await writeFile(join(FOLDER, "app/odd/route.js"), UNAWAITED_ROUTE);
    for (const [name, page] of Object.entries({
      repeated: REPEATED_PAGE,
      cart: CART_PAGE,
      brief: BRIEF_LOGIN_PAGE,
      leave: LEAVE_PAGE,
    })) {
      await mkdir(join(FOLDER, "app", name));
      await writeFile(join(FOLDER, "app", name, "page.js"), page);
    }
    cluster = await Cluster.start();
    const build = next(["build"]);
    assert.equal(await new Promise((exited) => build.on("exit", exited)), 0, "next build");
    const [port = 0] = await freePorts(1);
    server = next(["start", "--hostname", "127.0.0.1", "--port", String(port)]);
    browser = new Browser(`http://127.0.0.1:${port}`);
    await waitUntil(
      "the server answers",
      async () => (await browser.get("/").catch(() => null))?.status === 200,
      START_TIMEOUT_MS,
    );
  });
  after(async () => {
    server.kill();
    await cluster.stop();
  });

  function next(args: string[], variables: Record<string, string> = {}): ChildProcess {
    const env = {
      ...process.env,
      CURFEW_URL: cluster.urls[0] ?? "",
      CURFEW_API_KEY: cluster.apiKey,
      NEXT_TELEMETRY_DISABLED: "1",
      ...variables,
    };
    return spawn(process.execPath, [NEXT, ...args], { cwd: FOLDER, env, stdio: ["ignore", "ignore", "inherit"] });
  }

  /** Submits the page's form, which calls a server action. */
  async function submitForm(path: string): Promise<Page> {
    const action = /name="(\$ACTION_ID_\w+)"/.exec((await browser.get(path)).text)?.[1] ?? "";
    const body = `--edge\r\nContent-Disposition: form-data; name="${action}"\r\n\r\n\r\n--edge--\r\n`;
    return browser.post(path, { "content-type": "multipart/form-data; boundary=edge", origin: browser.origin }, body);
  }

  test("logins and logouts in server actions apply to pages, routes, and the proxy", async () => {
    assert.equal((await browser.get("/account")).headers.location, "/");
    assert.equal((await browser.get("/api/me")).code, "token_missing");
    assert.equal((await submitForm("/")).headers.location, "/account");
    assert.match((await browser.get("/account")).text, /Hello.*ada/);
    assert.equal((await browser.get("/api/me")).text, '{"userId":"ada"}');
    assert.match((await browser.get("/devices")).text, /This device/);
    const ended = await browser.post("/devices?end=others", { "content-type": "text/plain", origin: browser.origin });
    assert.equal(new URL(ended.headers.location ?? "", `${browser.origin}/devices`).pathname, "/devices");
    assert.equal((await browser.post("/devices?end=others", { origin: "https://evil.example" })).status, 403);
    assert.equal((await submitForm("/account")).headers.location, "/");
    assert.equal((await browser.get("/api/me")).status, 401);
  });

  test("a page shows the data and the login that its server action has just stored", async () => {
    assert.match((await submitForm("/cart")).text, /cart:tea,milk</);
    const { text, headers } = await submitForm("/brief");
    assert.match(text, /user:ada</);
    assert.doesNotMatch(
      headers["set-cookie"]?.find((line) => line.startsWith("sid=cft_")) ?? assert.fail("no cookie"),
      /max-age|expires/i,
    );
    assert.match((await submitForm("/cart")).text, /cart:tea,milk,tea,milk</);
    await submitForm("/account");
    assert.match((await browser.get("/cart")).text, /cart:undefined</);
  });

  test("another cookie's value never chooses the user", async () => {
    const cookieOf = async (user_id: string): Promise<string> =>
      `sid=${(await cluster.client.start({ user_id })).session_token}`;
    const [own, planted] = [await cookieOf("bob"), `lang=${encodeURIComponent(`en; ${await cookieOf("mallory")}`)}`];
    const userOf = async (cookie: string): Promise<string> =>
      (await fetch(`${browser.origin}/plain`, { headers: { cookie } })).text();
    assert.deepEqual(
      [await userOf(`${planted}; ${own}`), await userOf(`${own}; ${planted}`), await userOf(planted)],
      ["bob", "bob", ""],
    );
  });

  test("after a revocation, a server action sends the router to the login page", async () => {
    await submitForm("/");
    const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/account")).text)?.[1] ?? "";
    await cluster.revoke({ user_id: "ada" });
    const { status, headers, text } = await browser.post(
      "/account",
      { origin: browser.origin, "next-action": action },
      "[]",
    );
    assert.deepEqual(
      [status, headers["x-action-redirect"], headers.location, text],
      [401, `${browser.origin}/;replace`, undefined, ""],
    );
  });

  for (const hasJavaScript of [true, false]) {
    test(`a guarded action with a replaced cookie fails until the session has ended, ${hasJavaScript ? "with" : "without"} JavaScript`, async () => {
      await submitForm("/");
      const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/account")).text)?.[1] ?? "";
      const { session, session_token } = await cluster.client.start({ user_id: "ada" });
      const changed = await cluster.client.change(session.session_id, { add_factor: { method: "otp" } });
      const authenticate = (): Promise<unknown> =>
        cluster.client.authenticate({ session_token: changed.session_token ?? "" });
      browser.cookies.set("sid", session_token);
      const script = { origin: browser.origin, "sec-fetch-mode": "cors" };
      const logout = hasJavaScript ? { ...script, "next-action": action } : { ...script, "sec-fetch-mode": "navigate" };

      assert.match((await browser.get("/account")).text, /you are not logged out/);
      assert.equal((await browser.post("/account", script)).status, 401);
      await browser.post("/account", { ...logout, origin: "https://evil.example" }, "[]");
      const failure = await browser.post("/account", { ...logout, "sec-fetch-dest": "empty" }, "[]");
      assert.deepEqual(
        [
          failure.status,
          failure.headers["content-type"],
          failure.headers["x-action-redirect"],
          failure.headers["set-cookie"],
        ],
        [401, "text/plain", undefined, undefined],
      );
      assert.match(failure.text, /you are not logged out/);
      await assert.doesNotReject(authenticate);

      browser.cookies.set("sid", changed.session_token ?? "");
      await submitForm("/account");
      browser.cookies.set("sid", session_token);
      const { status, headers } = await browser.post("/account", logout, "[]");
      assert.deepEqual(
        [status, headers["x-action-redirect"] ?? headers.location],
        hasJavaScript ? [401, `${browser.origin}/;replace`] : [303, "/"],
      );
      await assert.rejects(authenticate, { code: "session_revoked" });
    });
  }

  test("a delayed login can't undo a logout action", async () => {
    await submitForm("/");
    const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/account")).text)?.[1] ?? "";
    const browser_id = browser.cookies.get("sid-browser") ?? "";
    const { session_token } = await cluster.client.start({ user_id: "ada", browser_id });
    await browser.post("/account", { origin: browser.origin, "next-action": action, "sec-fetch-dest": "empty" }, "[]");
    assert.notEqual(browser.cookies.get("sid-browser"), browser_id);
    browser.cookies.set("sid", session_token);
    assert.equal((await browser.get("/api/me", { "sec-fetch-site": "same-origin" })).code, "session_revoked");
  });

  test("an unguarded action can set a flash message at logout, and redirects after a revocation", async () => {
    await submitForm("/");
    assert.match((await submitForm("/leave")).text, /flash:Goodbye</);
    await submitForm("/");
    const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/leave")).text)?.[1] ?? "";
    await cluster.revoke({ user_id: "ada" });
    const { headers } = await browser.post("/leave", { origin: browser.origin, "next-action": action }, "[]");
    assert.equal(headers["x-action-redirect"], "/;replace");
  });

  test("an action that overlaps a new login fails without a redirect and keeps the new session", async () => {
    const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/leave")).text)?.[1] ?? "";
    const previous = await cluster.client.start({ user_id: "ada" });
    const current = await cluster.client.start({ user_id: "ada", replaces_token: previous.session_token });
    browser.cookies.set("sid", previous.session_token);
    for (const [path, expected] of [
      ["/account", 401],
      ["/guard", 401],
      ["/leave", 500],
    ] as const) {
      const { status, headers, text } = await browser.post(
        path,
        { origin: browser.origin, "next-action": action, "sec-fetch-dest": "empty" },
        "[]",
      );
      assert.deepEqual([status, headers["x-action-redirect"], headers["set-cookie"]], [expected, undefined, undefined]);
      if (expected === 401) assert.match(text, /you are not logged out. A newer login/);
    }
    browser.cookies.set("sid", current.session_token);
    assert.equal((await browser.get("/api/me")).status, 200);
  });

  test("a write that overlaps a first login fails without a redirect", async () => {
    browser.cookies.clear();
    await submitForm("/cart");
    const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/cart")).text)?.[1] ?? "";
    const previous = [...browser.cookies];
    await submitForm("/");
    browser.cookies.clear();
    for (const [name, value] of previous) browser.cookies.set(name, value);
    const { status, headers } = await browser.post("/cart", { origin: browser.origin, "next-action": action }, "[]");
    browser.cookies.clear();
    assert.deepEqual([status, headers["x-action-redirect"], headers["set-cookie"]], [500, undefined, undefined]);
  });

  test("an unguarded action that fails with a replaced cookie doesn't redirect", async () => {
    const action = /name="\$ACTION_ID_(\w+)"/.exec((await browser.get("/leave")).text)?.[1] ?? "";
    const { session, session_token } = await cluster.client.start({ user_id: "ada" });
    await cluster.client.change(session.session_id, { add_factor: { method: "otp" } });
    browser.cookies.set("sid", session_token);
    const { status, headers } = await browser.post("/leave", { origin: browser.origin, "next-action": action }, "[]");
    assert.deepEqual([status, headers["x-action-redirect"]], [500, undefined]);
  });

  test("without a login page, the guard sends a server action to the home page", async () => {
    await cluster.revoke({ user_id: "ada" });
    const { headers } = await browser.post("/guard", { origin: browser.origin, "next-action": "0".repeat(42) }, "[]");
    assert.equal(headers["x-action-redirect"], `${browser.origin}/;replace`);
    const form = await browser.post("/guard", {
      origin: browser.origin,
      "sec-fetch-mode": "navigate",
      "content-type": "multipart/form-data",
    });
    assert.deepEqual([form.status, new URL(form.headers.location ?? "", browser.origin).pathname], [303, "/"]);
  });

  test("without the feed, each page makes one node request", async (t) => {
    const proxy = await startProxy(cluster.urls[0] ?? "");
    const [port = 0] = await freePorts(1);
    const feedless = next(["start", "--hostname", "127.0.0.1", "--port", String(port)], {
      CURFEW_URL: proxy.url,
      FEED: "off",
    });
    t.after(() => {
      feedless.kill();
      proxy.close();
    });
    const client = new Browser(`http://127.0.0.1:${port}`);
    await waitUntil(
      "the server answers",
      async () => (await client.get("/").catch(() => null))?.status === 200,
      START_TIMEOUT_MS,
    );
    client.cookies.set("sid", (await cluster.client.start({ user_id: "bob" })).session_token);
    for (const count of [1, 2]) {
      assert.match((await client.get("/repeated")).text, /<p>bob<\/p><p>bob<\/p>/);
      assert.equal(proxy.authenticateCount(), count);
    }
  });

  test("a route handler that calls curfew() sets a cookie to prevent caching", async () => {
    await submitForm("/");
    const plain = await browser.get("/plain");
    assert.match(`${plain.text} ${String(plain.headers["set-cookie"])}`, /^ada curfew-private=;/);
    const { text, headers } = await browser.post("/plain", { origin: browser.origin });
    assert.deepEqual([text, headers["cache-control"], headers["set-cookie"]], ["ada", "private", undefined]);
  });

  test("the anti-caching cookie is omitted for pages and requests with a body", async () => {
    assert.doesNotMatch(String((await submitForm("/")).headers["set-cookie"]), /curfew-private/);
    assert.equal((await browser.get("/account")).headers["set-cookie"], undefined);
    const actionHeaders = { origin: browser.origin, "content-type": "multipart/form-data", "content-length": "0" };
    assert.match(String((await browser.get("/plain", actionHeaders)).headers["set-cookie"]), /^curfew-private=;/);
  });

  test("reading userId throws if curfew() isn't awaited", async () => {
    assert.match((await browser.post("/odd", { origin: browser.origin })).text, /write `await curfew\(\)`/);
  });

  test("the cookie is deleted after a revocation but kept during an outage", async () => {
    await submitForm("/");
    await cluster.revoke({ user_id: "ada" });
    await waitUntil(
      "the browser is logged out",
      async () => (await browser.get("/account")).headers.location === "/" && !browser.cookies.has("sid"),
    );
    await submitForm("/");
    await cluster.nodes[0]?.kill();
    await waitUntil("the verifier is stale", async () => (await browser.get("/account")).status === 503);
    assert.deepEqual([...browser.cookies.keys()].sort(), ["sid", "sid-browser"]);
  });

  test("an edge runtime build fails with instructions", async () => {
    // The error doesn't depend on the pages, which are slow to compile.
    for (const name of ["proxy.js", "instrumentation.js", "app"]) await rm(join(FOLDER, name), { recursive: true });
    await mkdir(join(FOLDER, "app"));
    await writeFile(
      join(FOLDER, "middleware.js"),
      'import { protect } from "curfew/next";\nexport const middleware = protect();',
    );
    const build = promisify(execFile)(process.execPath, [NEXT, "build"], {
      cwd: FOLDER,
      env: { ...process.env, NEXT_TELEMETRY_DISABLED: "1" },
    });
    await assert.rejects(build, /Rename middleware\.js to proxy\.js/);
  });
});
