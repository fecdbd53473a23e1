import assert from "node:assert/strict";
import { test } from "node:test";
import { GenerationalCache } from "../../src/verifier/tokens/cache.js";
import { CookieFormat, cookieValues, serializeCookie } from "../../src/web/cookies.js";
import { CrossSitePolicy } from "../../src/web/cross-site.js";
import type { Connection, WebRequest } from "../../src/web/request.js";
import { SessionCache } from "../../src/web/session-cache.js";
import type { WebSettings } from "../../src/web/sessions.js";

const TOKEN = `cft_${"a".repeat(43)}`;

function cookieOf(settings: WebSettings): CookieFormat {
  return new CookieFormat(settings, new CrossSitePolicy(settings));
}

function request(
  headers: Record<string, string> = {},
  overrides: Partial<Connection> = {},
  method = "GET",
): WebRequest {
  const connection = { secure: true, host: "shop.example", ip: null, ...overrides };
  return { method, header: (name) => headers[name] ?? null, connection: () => connection };
}

test("parses quoted, empty, and repeated cookies", () => {
  assert.deepEqual(cookieValues('a=1; session="x y"; b; session = 2;session=; sessions=3', "session"), [
    "x y",
    "2",
    "",
  ]);
  assert.deepEqual(cookieValues(null, "session"), []);
  assert.deepEqual(cookieValues('session="', "session"), ['"']);
});

test("ignores values that don't look like session tokens", () => {
  const cookie = cookieOf({});
  const found = cookie.find(
    request({ cookie: `__Host-session=s%3Aabc.def; session=${TOKEN}; __Host-session="${TOKEN}"` }),
  );
  assert.deepEqual(found, [{ name: "__Host-session", value: TOKEN }]);
  const many = Array.from({ length: 100 }, () => `__Host-session=${TOKEN}`).join("; ");
  assert.ok(cookie.find(request({ cookie: many })).length <= 4);
});

test("the cookie is Secure except over plain HTTP on localhost", () => {
  const cookieHeader = (settings: WebSettings, webRequest: WebRequest): string =>
    serializeCookie(cookieOf(settings).create(webRequest, TOKEN, 3600));
  const attributes = `${TOKEN}; Path=/; Max-Age=3600; HttpOnly`;
  assert.equal(cookieHeader({}, request()), `__Host-session=${attributes}; Secure; SameSite=Lax`);
  for (const host of ["localhost:3000", "127.0.0.1", "shop.localhost:80", "[::1]:3000"]) {
    assert.equal(cookieHeader({}, request({}, { secure: false, host })), `session=${attributes}; SameSite=Lax`);
    assert.equal(
      cookieHeader({}, request({}, { secure: true, host })),
      `__Host-session=${attributes}; Secure; SameSite=Lax`,
    );
  }
  for (const host of ["shop.example", "localhost.example", "127.0.0.1.example", ""]) {
    assert.match(cookieHeader({}, request({}, { secure: false, host })), /^__Host-session=.*; Secure/);
  }
  const proxied = request({ origin: "https://shop.example" }, { secure: false, host: "127.0.0.1:3000" });
  assert.match(cookieHeader({}, proxied), /^__Host-session=/, "a proxy hides the address, but the browser tells it");
  assert.match(cookieHeader({ domain: "shop.example" }, request()), /^__Secure-session=.*; Domain=shop\.example;/);
  assert.match(cookieHeader({ cookie: "sid" }, request()), /^sid=.*; Secure/);
  const local = { secure: false, host: "localhost" };
  assert.match(cookieHeader({ secure: true }, request({}, local)), /^__Host-session=.*; Secure/);
  assert.equal(cookieHeader({ secure: false }, request()), `session=${attributes}; SameSite=Lax`);
  assert.equal(
    cookieHeader({ domain: "shop.example" }, request({ "user-agent": "Firefox/130.0" }, local)),
    `__Secure-session=${attributes}; Secure; SameSite=Lax`,
  );
  assert.match(cookieHeader({ trustedOrigins: ["https://admin.shop.example"] }, request()), /SameSite=Lax$/);
  assert.match(
    cookieHeader({ trustedOrigins: ["https://friend.example"], sameSite: "lax" }, request()),
    /SameSite=Lax$/,
  );
  assert.match(cookieHeader({ sameSite: "none" }, request()), /SameSite=None$/);
});

test("invalid cookie settings are rejected", () => {
  const cookieSettings = [
    { cookie: "a b" },
    { cookie: "" },
    { domain: "https://a.example" },
    { cookie: "__Host-a", domain: "a.example" },
    { secure: "true" },
  ];
  const origins = [["shop.example"], "https://shop.example", ["https://*.shop.example"]].map((trustedOrigins) => ({
    trustedOrigins,
  }));
  for (const settings of [
    ...cookieSettings,
    ...origins,
    { sameSite: "Lax" },
    { partitioned: true, sameSite: "lax", secure: false },
    { sameSite: "none", secure: false },
    { crossSitePaths: ["callback"] },
  ]) {
    assert.throws(() => cookieOf(settings as WebSettings), { name: "SettingsError" });
  }
});

test("cross-site requests are detected", () => {
  const trusted = new CrossSitePolicy({ trustedOrigins: ["https://admin.example/", "capacitor://localhost"] });
  const post = (headers: Record<string, string>, overrides: Partial<Connection> = {}): boolean =>
    trusted.isForged(request(headers, overrides, "POST"));
  assert.equal(post({ "sec-fetch-site": "same-origin" }), false);
  assert.equal(post({ "sec-fetch-site": "none" }), false);
  assert.equal(post({ "sec-fetch-site": "same-site" }), true);
  assert.equal(post({ "sec-fetch-site": "cross-site", origin: "https://admin.example" }), false);
  assert.equal(post({ "sec-fetch-site": "same-origin", origin: "https://rewritten.example" }), false);
  assert.equal(post({}), false, "no browser");
  assert.equal(post({ origin: "https://shop.example" }), false);
  assert.equal(post({ origin: "https://shop.example" }, { host: "shop.example:443" }), false);
  assert.equal(
    post({ origin: "https://shop.example" }, { host: "shop.example:443", secure: false }),
    false,
    "a proxy ends TLS",
  );
  assert.equal(post({ origin: "https://shop.example" }, { host: "shop.example:80", secure: false }), true);
  assert.equal(post({ "sec-fetch-site": "cross-site", origin: "capacitor://localhost" }), false);
  assert.equal(post({ origin: "https://shop.example:8443" }), true);
  assert.equal(post({ origin: "https://evil.example" }), true);
  assert.equal(post({ origin: "null" }), true);
  assert.equal(trusted.isForged(request({ "sec-fetch-site": "cross-site" })), false, "a link to the shop");
  assert.equal(trusted.isForged(request({ upgrade: "WebSocket", origin: "https://evil.example" })), true);
});

test("the JWT cache is bounded by size and keeps recently used entries", () => {
  const { jwts } = new SessionCache();
  const [jwt, keys] = ["x".repeat(1024 * 1024), Array.from({ length: 1000 }, (_, index) => String(index))];
  jwts.set("used", jwt);
  for (const key of keys) {
    jwts.set(key, jwt);
    assert.ok(jwts.get("used") !== undefined);
  }
  assert.ok(keys.slice(0, -64).every((key) => jwts.get(key) === undefined));
  jwts.delete("used");
  assert.equal(jwts.get("used"), undefined);
});

test("a lookup doesn't reorder a cache, and new entries displace the oldest ones", (t) => {
  const cache = new GenerationalCache<string>(3);
  for (const key of ["a", "b", "c"]) cache.set(key, key);
  const remove = t.mock.method(Map.prototype, "delete");
  for (const key of ["a", "b", "c"]) cache.get(key);
  remove.mock.restore();
  assert.equal(remove.mock.callCount(), 0);
  for (const key of ["d", "e", "f", "g"]) cache.set(key, key);
  assert.deepEqual(
    ["a", "f", "g"].filter((key) => cache.get(key) !== undefined),
    ["f", "g"],
  );
});
