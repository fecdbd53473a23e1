import assert from "node:assert/strict";
import { Client } from "../../../src/index.js";
import type { Browser } from "./browser.js";

/** Requests `/`, whose login page is `/login`, with a cookie that a step-up has replaced. */
export async function assertRedirectsOnlyAfterLogout(browser: Browser, method: "get" | "post"): Promise<void> {
  const client = new Client();
  const { session, session_token } = await client.start({ user_id: "ada" });
  await client.change(session.session_id, { add_factor: { method: "otp" } });
  browser.cookies.set("__Host-session", session_token);
  const { status, headers, text } = await browser[method]("/", { accept: "text/html" });
  assert.deepEqual([status, headers.refresh, headers["set-cookie"]], [401, "10; url=/login", undefined]);
  assert.equal(headers["content-type"]?.split(";")[0], "text/plain");
  assert.match(text, /you are not logged out/);
  assert.equal((await client.revoke({ session_token })).revoked, 1);
  assert.equal((await browser[method]("/", { accept: "text/html" })).headers.location, "/login");

  // A redirected POST may have been a logout, so it also ends a login whose response is delayed.
  const late = await client.start({ user_id: "ada" });
  browser.cookies.set("__Host-session", session_token);
  await browser[method]("/", { accept: "text/html", "sec-fetch-dest": "document" });
  browser.cookies.set("__Host-session", late.session_token);
  assert.equal((await browser.get("/", { accept: "text/html" })).status, method === "post" ? 303 : 200);
}
