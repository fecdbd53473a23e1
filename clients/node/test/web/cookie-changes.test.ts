/** Tests the cookie after `domain` changes or its session is extended. */
import assert from "node:assert/strict";
import { after, before, describe, test, type TestContext } from "node:test";
import { Client } from "../../src/index.js";
import { type RequestSession, Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary, waitUntil } from "../support/cluster.js";

type SendRequest = (
  action: keyof typeof ACTIONS,
  cookie?: string,
  headers?: Record<string, string>,
) => Promise<Response>;

const ACTIONS = {
  me: (session) => new Response(`${String(session.userId)} ${String(session.claims?.role)}`),
  shared: (session) => new Response(session.userId, { headers: { "cache-control": "s-maxage=60" } }),
  login: (session) => session.login("bob", { ttl_seconds: 600 }),
  logout: (session) => session.logout(),
  everywhere: (session) => session.logoutEverywhere(),
  extend: (session) => session.extend(7200),
} satisfies Record<string, (session: RequestSession) => unknown>;

const cookieOf = ({ headers }: Response): string => headers.get("set-cookie")?.split(";")[0] ?? "";
const maxAgeOf = ({ headers }: Response): number => Number(/Max-Age=(\d+)/.exec(headers.get("set-cookie") ?? "")?.[1]);

describe("cookie changes", { skip: missingBinary, timeout: 60_000 }, () => {
  let cluster: Cluster;
  let client: Client;

  before(async () => {
    cluster = await Cluster.start();
    client = new Client({ nodes: cluster.urls, apiKey: cluster.apiKey });
  });
  after(() => cluster.stop());

  /** Simulates a newly started application process. */
  function startShop(t: TestContext, domain?: string, secure?: boolean): SendRequest {
    const sessions = new Sessions({ nodes: cluster.urls, apiKey: cluster.apiKey, domain, secure });
    t.after(() => {
      sessions.close();
    });
    return (action, cookie = "", headers = {}) =>
      sessions.fetch(
        new Request("https://shop.example/", { method: "POST", headers: { cookie, ...headers } }),
        async (session) => {
          const result = await ACTIONS[action](session);
          return result instanceof Response ? result : new Response();
        },
      );
  }

  test("a delayed login can't undo a logout over plain HTTP", async (t) => {
    const send = startShop(t, undefined, false);
    const browser = { referer: "http://shop.example/cart", "user-agent": "Mozilla/5.0" };
    const id = cookieOf(await send("logout", "", browser));
    const login = (await send("login", id, browser)).headers
      .getSetCookie()
      .map((line) => line.split(";")[0])
      .join("; ");
    assert.equal(await (await send("me", login)).text(), "bob undefined");
    const logout = cookieOf(await send("logout", id, browser));
    await waitUntil("the login is rejected", async () => (await (await send("me", login)).text()) !== "bob undefined");
    assert.equal(await (await send("me", `${logout}; ${login}`)).text(), "null undefined");
  });

  test("a session under the old cookie name is revocable but never authenticates", async (t) => {
    for (const [domain, oldName] of [
      ["shop.example", "__Host-session"],
      [undefined, "__Secure-session"],
    ] as const) {
      const send = startShop(t, domain);
      for (const action of ["login", "logout", "everywhere"] as const) {
        const old = await client.start({ user_id: "ada" });
        const status = async (): Promise<string> => (await client.get(old.session.session_id)).session.status;
        const cookie = `${oldName}=${old.session_token}; ${oldName}=cft_${"x".repeat(20)}`;
        assert.equal(await (await send("me", cookie)).text(), "null undefined");
        assert.equal((await send(action, cookie, { origin: "https://other.example" })).ok, false);
        assert.equal(await status(), "active");
        assert.equal(
          (await send(action, action === "everywhere" ? `${cookie}; ${cookieOf(await send("login"))}` : cookie)).status,
          200,
        );
        assert.equal(await status(), "revoked");
      }
    }
  });

  test("extend updates the cookie's Max-Age", async (t) => {
    const send = startShop(t);
    const login = await send("login");
    const extended = await send("extend", cookieOf(login));
    assert.deepEqual([maxAgeOf(login), maxAgeOf(extended), cookieOf(extended)], [600, 7200, cookieOf(login)]);
    assert.equal(cookieOf(await send("me", cookieOf(login))), "");
  });

  test("the cookie is updated when another client extends the session", async (t) => {
    const send = startShop(t);
    const cookie = cookieOf(await send("login"));
    assert.equal(cookieOf(await startShop(t)("me", cookie)), "");
    let sessionId = "";
    await waitUntil("the extension has a millisecond of its own", async () => {
      const { session } = await client.authenticate({
        session_token: cookie.split("=")[1] ?? "",
        extend_seconds: 7200,
      });
      sessionId = session.session_id;
      return session.expires_at.slice(-4) !== session.started_at.slice(-4);
    });
    // Force the application to renew its JWT.
    await client.change(sessionId, { claims: { role: "admin" }, apply: "now", confirm: "everywhere" });
    for (const shop of [send, startShop(t)]) {
      assert.equal(cookieOf(await shop("shared", cookie)), "");
      const page = await shop("me", cookie);
      assert.deepEqual(
        [await page.text(), cookieOf(page), page.headers.get("cache-control")],
        ["bob admin", cookie, "no-store"],
      );
      assert.ok(maxAgeOf(page) > 7100 && maxAgeOf(page) <= 7200);
      assert.equal(cookieOf(await shop("me", cookie)), "");
    }
  });
});
