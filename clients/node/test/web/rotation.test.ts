/** The parts of refresh token rotation that clients/suite can't observe. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { Client, CurfewError, Unavailable } from "../../src/index.js";
import { type LoginOptions, type RequestSession, Sessions } from "../../src/web/index.js";
import { Cluster, missingBinary } from "../support/cluster.js";
import { Browser } from "./support/browser.js";
import { backdated, startExample } from "./support/single-page-app.js";

const sessions = new Sessions();

beforeEach(() => {
  cluster.reset();
});

function call(
  init: RequestInit,
  action: (session: RequestSession) => Promise<void>,
  target = sessions,
): Promise<Response> {
  return target.fetch(new Request("https://shop.example/", { method: "POST", ...init }), async (session) => {
    await action(session);
    return new Response(session.refreshToken);
  });
}

test("the fake cluster rotates tokens after 10 minutes and detects reuse", async (context) => {
  context.mock.timers.enable({ apis: ["Date"], now: Date.now() });
  const client = new Client();
  const refresh = async (refresh_token: string): Promise<string> =>
    (await client.refresh({ refresh_token })).refresh_token ?? "";
  const { refresh_token, session_jwt } = await client.start({ user_id: "ada", rotation: true });
  context.mock.timers.tick(599_999);
  assert.equal(await refresh(refresh_token), "");
  await assert.rejects(client.authenticate({ session_jwt }), { code: "jwt_too_old_to_refresh" });
  context.mock.timers.tick(1);
  const owner = await refresh(refresh_token);
  const copy = await refresh(refresh_token);
  context.mock.timers.tick(600_000);
  await refresh(owner);
  await assert.rejects(refresh(copy), { name: "LoginRequired", code: "refresh_token_reused" });
  assert.equal(cluster.isLoggedIn("ada"), false);
});

test("an outage returns 503 and keeps the cookie", async () => {
  const headers = { cookie: cluster.login("ada", { rotation: "cookie" }).cookie };
  cluster.setAvailable(false);
  for (const method of ["refresh", "logout"] as const) {
    const response = await call({ headers }, (session) => session[method]());
    assert.deepEqual([response.status, response.headers.get("set-cookie")], [503, null]);
  }
  cluster.setAvailable(true);
  assert.equal((await call({ headers }, (session) => session.refresh())).status, 200);
});

for (const state of ["active", "expired", "revoked"]) {
  for (const user of ["ada", "bob"]) {
    test(`a logout with ada's ${state} JWT and ${user}'s cookie ends only her sessions`, async (context) => {
      context.mock.timers.enable({ apis: ["Date"], now: Date.now() });
      const ada = cluster.login("ada", { rotation: "cookie" });
      const next = cluster.login(user, { rotation: "cookie" });
      if (state === "expired") context.mock.timers.tick(900_000);
      if (state === "revoked") cluster.revoke(ada);
      const response = await call(
        { headers: { ...ada.headers, cookie: next.cookie } },
        (session) => session.logout(),
        new Sessions(),
      );
      assert.deepEqual(
        [response.status, cluster.isLoggedIn("ada"), response.headers.has("set-cookie")],
        [200, false, user === "ada"],
      );
      assert.equal(
        (await call({ headers: { cookie: next.cookie } }, (session) => session.refresh())).ok,
        user === "bob",
      );
    });
  }
}

test("a logout with an invalid JWT and another user's cookie fails", async () => {
  const ada = cluster.login("ada", { rotation: "cookie" });
  const bob = cluster.login("bob", { rotation: "cookie" });
  const authorization = ada.headers.authorization.replace(/[^.]+$/, bob.jwt.split(".")[2] ?? "");
  const response = await call({ headers: { authorization, cookie: bob.cookie } }, (session) => session.logout());
  assert.deepEqual([response.status, cluster.isLoggedIn(bob)], [401, true]);
});

test("a logout identifies the cookie's user without the sessions:read scope", async (context) => {
  const ada = cluster.login("ada", { rotation: "cookie" });
  const bob = cluster.login("bob", { rotation: "cookie" });
  context.mock.method(
    sessions.client,
    "request",
    () => Promise.reject(new CurfewError("no scope", { code: "insufficient_scope", status: 403 })),
    { times: 1 },
  );
  const response = await call({ headers: { ...ada.headers, cookie: bob.cookie } }, (session) => session.logout());
  assert.deepEqual([response.status, cluster.isLoggedIn(ada), cluster.isLoggedIn(bob)], [200, false, true]);
});

test("a step-up delivers its token even if no node can issue the next JWT", async (context) => {
  const { headers } = cluster.login("ada", { rotation: "body" });
  context.mock.method(sessions.client, "refresh", () =>
    Promise.reject(new Unavailable("outage", { code: "no_answer", status: 503 })),
  );
  const response = await call({ headers }, (session) => session.addFactor("otp"));
  assert.equal(response.headers.get("cache-control"), "no-store");
  assert.equal((await new Client().refresh({ refresh_token: await response.text() })).session.user_id, "ada");
});

test("a GET route rejects a refresh from another origin", async () => {
  const headers = { cookie: cluster.login("ada", { rotation: "cookie" }).cookie, "sec-fetch-site": "same-site" };
  assert.equal((await call({ method: "GET", headers }, (session) => session.refresh())).status, 403);
});

test("the refresh cookie follows the cookie settings", async () => {
  const earlier = cluster.login("ada", { rotation: "cookie" });
  for (const [settings, expected] of [
    [{ domain: "shop.example" }, /^__Secure-session-refresh=.*Domain=shop/],
    [{ cookie: "sid" }, /^sid-refresh=/],
  ] as const) {
    const response = await call(
      { headers: { cookie: earlier.cookie } },
      (session) => session.login("ada", { rotation: "cookie" }),
      new Sessions(settings),
    );
    assert.match(response.headers.get("set-cookie") ?? "", expected);
    assert.equal(cluster.isLoggedIn(earlier), false);
  }
});

test("an invalid mode creates no session", async () => {
  await assert.rejects(
    call({}, (session) => session.login("ada", { rotation: true } as unknown as LoginOptions)),
    /"cookie" or "body"/,
  );
  assert.deepEqual(cluster.sessions(), []);
});

test("the manual's example serves browsers and native clients", { skip: missingBinary }, async (context) => {
  await using real = await Cluster.start();
  const example = await startExample("build/single-page-app", real);
  context.after(example.stop);
  for (const login of ["login", "mobile-login"]) {
    const client = new Browser(example.url);
    let tokens: { jwt?: string; refresh_token?: string | null } = {};
    const post = (route: string): ReturnType<Browser["post"]> => {
      const headers = { "content-type": "application/json", authorization: `Bearer ${tokens.jwt ?? ""}` };
      return client.post(
        `/auth/${route}`,
        headers,
        JSON.stringify({ refresh_token: tokens.refresh_token && backdated(tokens.refresh_token) }),
      );
    };
    for (const route of [login, "otp", "refresh"]) {
      tokens = JSON.parse((await post(route)).text) as typeof tokens;
      assert.equal(tokens.refresh_token === null, login === "login");
      assert.equal(
        (await client.get("/api/hello", { authorization: `Bearer ${tokens.jwt ?? ""}` })).text,
        '"Hello ada"',
      );
    }
    assert.equal((await post("logout")).status, 204);
    assert.equal((await post("refresh")).status, 401);
  }
});
