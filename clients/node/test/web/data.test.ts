/** What is specific to this package. clients/suite tests the behavior that all SDKs share. */
import { cluster } from "../../src/testing.js";
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { type RequestSession, returnPath, Sessions } from "../../src/web/index.js";

declare module "../../src/web/index.js" {
  interface SessionValues {
    cart: string[];
  }
}

const sessions = new Sessions();
after(() => {
  sessions.close();
});

function open(headers: Record<string, string> = {}): Promise<RequestSession> {
  return sessions.open(new Request("https://shop.example/", { headers }));
}

test("parallel writes in one request create one session", async () => {
  cluster.reset();
  const { data } = await open();
  await Promise.all(["tea", "milk"].map((item) => data.update("cart", (cart = []) => [...cart, item])));
  (await data.get("cart"))?.push("not saved");
  assert.deepEqual([await data.get("cart"), cluster.sessions().length], [["tea", "milk"], 1]);
});

test("mistakes that would lose a value throw", async () => {
  const { data } = await open();
  await data.set("cart", ["tea"]);
  await assert.rejects(
    // @ts-expect-error The function must be synchronous.
    data.update("cart", () => Promise.resolve([])),
    TypeError,
  );
  await assert.rejects(
    // @ts-expect-error The function must return the value.
    data.update("cart", () => undefined),
    TypeError,
  );
  // @ts-expect-error The value must have the declared type.
  await assert.rejects(data.set("cart", new Set(["milk"])), TypeError);
  assert.throws(() => Object.assign(data, { cart: [] }), TypeError);
  assert.deepEqual(await data.get("cart"), ["tea"]);
});

test("no session is created after the response has started", async () => {
  const session = await open();
  session.context.finalizeCookies();
  await assert.rejects(session.data.set("cart", []), { code: "response_begun" });
});

test("a logout between reading and saving fails the save", async () => {
  const { data } = await open(cluster.login("ada").headers);
  const revokeAndChange = (): string[] => {
    cluster.revoke("ada");
    return [];
  };
  await assert.rejects(data.update("cart", revokeAndChange), { code: "session_revoked", status: 401 });
});

test("data passes neither into nor out of an impersonation", async () => {
  const session = await open(cluster.login("staff").headers);
  for (const options of [{ actor: { reason: "ticket 4711" } }, {}]) {
    await session.data.set("cart", ["tea"]);
    await session.login("ada", options);
    assert.equal(await session.data.get("cart"), undefined);
  }
});

test("a long-lived connection sees later changes", async () => {
  const { headers } = cluster.login("ada");
  const connection = await open(headers);
  connection.context.isLongLived = true;
  assert.equal(await connection.data.get("cart"), undefined);
  await (await open(headers)).data.set("cart", ["tea"]);
  assert.deepEqual(await connection.data.get("cart"), ["tea"]);
});

test("oversized data has its own error in new and existing sessions", async () => {
  for (const { data } of [await open(), await open(cluster.login("ada").headers)]) {
    await assert.rejects(data.set("note", "x".repeat(70_000)), { code: "session_data_too_large" });
  }
});

test("a return path stays on the site", () => {
  for (const value of [
    undefined,
    ["/a"],
    "https://a.example",
    "//a.example",
    "/\\a.example",
    "/\t/a.example",
    "/.//a.example",
    "/\ud800",
  ]) {
    assert.equal(returnPath(value), "/");
  }
  assert.equal(returnPath("/thé?from=//a%20b"), "/th%C3%A9?from=//a%20b");
});
