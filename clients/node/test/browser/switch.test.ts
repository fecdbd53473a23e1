/** Tests `curfew/browser` with two tabs of a session that switches organizations. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { waitUntil } from "../support/cluster.js";
import { installBrowserGlobals } from "./globals.js";

const SITE = "https://shop.example";
const CHANGED = { name: "UserChangedError" };
const POST = { method: "POST" };

async function openTabs({ mock }: TestContext, hasCallback: boolean) {
  installBrowserGlobals();
  const { BrowserSession } = await import("../../src/browser.mjs");
  const session = { sub: "ada", sid: "1", curfew_tags: "acme", curfew_change: 0, iat: 0, exp: 300 };
  const jwt = (): string => `e30.${Buffer.from(JSON.stringify(session)).toString("base64url")}.e30`;
  /** The writes that the backend has applied, and the callbacks that the tabs have received. */
  const events: string[] = [];
  const respond = ({ url, headers }: Request): Response => {
    const [, route = "", organization = ""] = new URL(url).pathname.split("/");
    if (route === "logout") return Response.json(events.push(route));
    if (route !== "refresh" && headers.get("authorization") !== `Bearer ${jwt()}`)
      return new Response(null, { status: 401, headers: { "www-authenticate": 'Bearer error="invalid_token"' } });
    if (route === "switch") session.curfew_tags = organization;
    if (route === "switch" || route === "refresh") return Response.json({ jwt: jwt() });
    return Response.json(events.push(`${route} in ${session.curfew_tags}`));
  };
  mock.method(globalThis, "fetch", (request: Request) => Promise.resolve(respond(request)));
  mock.method(Date, "now", () => 0);
  const open = (name: string) =>
    new BrowserSession({
      refreshUrl: `${SITE}/refresh`,
      onSwitch: hasCallback ? () => events.push(`${name} is notified`) : undefined,
    });
  const [left, right] = [open("left"), open("right")];
  await Promise.all([left.jwt(), right.jwt()]);
  return { session, events, left, right };
}

test("a switch notifies the other tab, and the tab that made it continues", async (context) => {
  const { events, left, right } = await openTabs(context, true);
  assert.match(await (await right.fetch(`${SITE}/switch/globex`, POST)).text(), /jwt/);
  await right.fetch(`${SITE}/order`, POST);
  await left.fetch(`${SITE}/pay`, POST);
  assert.deepEqual(events, ["left is notified", "order in globex", "pay in globex"]);
});

test("a write that discovers a switch is not repeated", async (context) => {
  const { session, events, left } = await openTabs(context, true);
  session.curfew_tags = "globex";
  await assert.rejects(left.fetch(`${SITE}/pay`, POST), CHANGED);
  await waitUntil("both tabs are notified", () => events.length >= 2);
  assert.deepEqual(events, ["left is notified", "right is notified"]);
});

test("a page without onSwitch can only log out until the session switches back", async (context) => {
  const { events, left, right } = await openTabs(context, false);
  await right.fetch(`${SITE}/switch/globex`, POST);
  await right.fetch(`${SITE}/order`, POST);
  for (const method of ["fetch", "jwt", "stepUp"] as const)
    await assert.rejects(left[method](`${SITE}/pay`, POST), CHANGED);
  await right.fetch(`${SITE}/switch/acme`, POST);
  await left.fetch(`${SITE}/pay`, POST);
  await right.fetch(`${SITE}/switch/globex`, POST);
  await left.logout(`${SITE}/logout`);
  assert.deepEqual(events, ["order in globex", "pay in acme", "logout"]);
});

test("a write is repeated after an ordinary change of claims", async (context) => {
  const { session, events, left } = await openTabs(context, true);
  session.curfew_change++;
  assert.equal((await left.fetch(`${SITE}/pay`, POST)).status, 200);
  assert.deepEqual(events, ["pay in acme"]);
});
