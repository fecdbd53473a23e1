import assert from "node:assert/strict";
import { Client } from "../../../src/index.js";
import type { Browser } from "./browser.js";

/** Requests `/`, whose login page is `/login`, with a cookie that a step-up or a new login has replaced. */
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

  const previous = await client.start({ user_id: "ada" });
  const current = await client.start({ user_id: "ada", replaces_token: previous.session_token });
  browser.cookies.set("__Host-session", previous.session_token);
  const overlap = await browser[method]("/", { accept: "text/html", "sec-fetch-dest": "document" });
  assert.deepEqual([overlap.status, overlap.headers["set-cookie"]], [method === "post" ? 401 : 303, undefined]);
  if (method === "post") assert.match(overlap.text, /you are not logged out. A newer login/);
  browser.cookies.set("__Host-session", current.session_token);
  assert.equal((await browser.get("/", { accept: "text/html" })).status, 200);
}
