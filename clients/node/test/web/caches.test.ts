/** Tests that user-specific responses stay out of shared caches. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import express from "express";
import { curfew, requireLogin } from "../../src/express.js";
import { Sessions } from "../../src/web/index.js";
import { Browser } from "./support/browser.js";
import { listen } from "./support/server.js";

const sessions = new Sessions();
const loggedInRequest = (): Request => new Request("https://shop.example/", { headers: cluster.login("ada").headers });

test("page that fetches its own endpoint is private", async () => {
  const request = loggedInRequest();
  const { headers } = await sessions.fetch(request, async () => {
    const inner = await sessions.fetch(request, (session) => new Response(session.userId));
    return new Response(await inner.text());
  });
  assert.deepEqual([headers.get("cache-control"), headers.get("vary")], ["private", "Cookie, Authorization"]);
  assert.equal((await sessions.fetch(request, () => new Response(null))).headers.get("vary"), null);
});

test("a response with a copied session cookie is marked no-store", async () => {
  for (const [name, expected] of [
    ["__Host-session", "no-store"],
    ["session", "no-store"],
    ["my-session", null],
  ]) {
    const response = await sessions.fetch(
      loggedInRequest(),
      () =>
        new Response(null, {
          headers: [
            ["set-cookie", "a=b"],
            ["set-cookie", `${name}=x`],
          ],
        }),
    );
    assert.equal(response.headers.get("cache-control"), expected);
  }
});

test("a user's page is shared only if it sets s-maxage", async () => {
  for (const [original = "", expected = original] of [
    ["max-age=9, Public", "private, max-age=9"],
    ["private"],
    ["public, s-maxage=9"],
    ["no-store"],
  ]) {
    const response = await sessions.fetch(
      loggedInRequest(),
      (session) => new Response(session.userId, { headers: { "cache-control": original } }),
    );
    assert.equal(response.headers.get("cache-control"), expected);
  }
});

test("file behind a guard is private", async (t) => {
  const shop = await listen(express().use(curfew(), requireLogin(), express.static(".")));
  t.after(shop.close);
  const { status, headers } = await new Browser(shop.url).get("/LICENSE", cluster.login("ada").headers);
  assert.deepEqual([status, headers["cache-control"]], [200, "private, max-age=0"]);
});
