import assert from "node:assert/strict";
import { test } from "node:test";
import { cookieValues, serializeCookie } from "../../src/web/cookies/cookies.js";
import { CrossSitePolicy } from "../../src/web/cookies/cross-site.js";
import { JwtCache } from "../../src/web/identity/jwt-cache.js";
import type { WebRequest } from "../../src/web/request.js";
import { SessionCookie } from "../../src/web/cookies/session-cookie.js";
import type { WebSettings } from "../../src/web/sessions.js";

const TOKEN = `cft_${"a".repeat(43)}`;
const SESSION = {
  attributes: {},
  last_seen_at: "2026-01-01T10:00:00.000Z",
  expires_at: "2026-01-01T11:00:00.000Z",
} as Parameters<SessionCookie["create"]>[2];

function cookieOf(settings: WebSettings): SessionCookie {
  return new SessionCookie(settings, new CrossSitePolicy(settings));
}

function request(headers: Record<string, string> = {}, overrides: Partial<WebRequest> = {}): WebRequest {
  return {
    method: "GET",
    secure: true,
    host: "shop.example",
    ip: null,
    header: (name) => headers[name] ?? null,
    ...overrides,
  };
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
  assert.deepEqual(found, [{ name: "__Host-session", token: TOKEN }]);
  const many = Array.from({ length: 100 }, () => `__Host-session=${TOKEN}`).join("; ");
  assert.ok(cookie.find(request({ cookie: many })).length <= 4);
});

test("the cookie is Secure except over plain HTTP on localhost", () => {
  const cookieHeader = (settings: WebSettings, webRequest: WebRequest): string =>
    serializeCookie(cookieOf(settings).create(webRequest, TOKEN, SESSION));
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
    { sameSite: "none", secure: false },
    { crossSitePaths: ["callback"] },
  ]) {
    assert.throws(() => cookieOf(settings as WebSettings), { name: "SettingsError" });
  }
});

test("cross-site requests are detected", () => {
  const trusted = new CrossSitePolicy({ trustedOrigins: ["https://admin.example/", "capacitor://localhost"] });
  const post = (headers: Record<string, string>, overrides: Partial<WebRequest> = {}): boolean =>
    trusted.isForged(request(headers, { method: "POST", ...overrides }));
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

test("the JWT cache is bounded and keeps recently used entries", () => {
  const cache = new JwtCache(10_000);
  cache.set("used", "x".repeat(800));
  for (let index = 0; index < 1000; index += 1) {
    cache.set(String(index), "x".repeat(800));
    assert.ok(cache.get("used") !== undefined);
    assert.ok(cache.bytes <= 10_000);
  }
  assert.equal(cache.get("0"), undefined);
  cache.set("huge", "x".repeat(20_000));
  assert.equal(cache.bytes, 0);
});

test("a lookup doesn't reorder the JWT cache, and a new entry displaces the oldest used one", (t) => {
  const cache = new JwtCache(3000);
  for (const key of ["a", "b", "c"]) cache.set(key, "x".repeat(800));
  const remove = t.mock.method(Map.prototype, "delete");
  for (const key of ["a", "b", "c"]) cache.get(key);
  remove.mock.restore();
  assert.equal(remove.mock.callCount(), 0);
  cache.set("d", "x".repeat(800));
  assert.deepEqual(
    ["a", "b", "c", "d"].filter((key) => cache.get(key) !== undefined),
    ["b", "c", "d"],
  );
});
