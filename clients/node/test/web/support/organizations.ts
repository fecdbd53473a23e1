/** Tests of tags and overlapping requests, which the fake cluster and a real node must both pass. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import type { Client, StartRequest } from "../../../src/index.js";
import type { RequestSession, Sessions } from "../../../src/web/index.js";
import { waitUntil } from "../../support/cluster.js";

export function testOrganizations(getSessions: () => Sessions): void {
  const client = (): Client => getSessions().client;
  const open = (credential?: string | null): Promise<RequestSession> => {
    const headers = credential == null ? {} : { authorization: `Bearer ${credential}` };
    return getSessions().open(new Request("https://shop.example/", { headers }));
  };
  const start = (fields: StartRequest) => client().start({ ...fields, user_id: fields.user_id ?? randomUUID() });
  const newTag = (): string => `org:${randomUUID()}`;

  test("switchTo replaces the claims, whereas change merges them", async () => {
    const [tag, claims] = [newTag(), { isOwner: true, may: { pay: true } }];
    for (const kind of ["session_token", "session_jwt"] as const) {
      const session = await open((await start({ tags: [newTag()], claims }))[kind]);
      const digest = session.claims?.curfew_tags;
      await session.change({ claims: { may: { read: true } } });
      assert.deepEqual([session.claims?.may, session.claims?.curfew_tags], [{ pay: true, read: true }, digest]);
      await session.switchTo({ tags: [tag], claims: { may: { read: true } }, max_age_seconds: 600 });
      for (const { claims: current } of [session, await open(session.jwt)]) {
        assert.deepEqual([current?.isOwner, current?.may], [undefined, { read: true }]);
        assert.ok(typeof current?.curfew_tags === "string" && current.curfew_tags !== digest);
      }
      await assert.rejects(session.switchTo({ tags: [tag] } as never), /requires both/);
    }
    assert.equal((await client().revoke({ tag })).revoked, 2);
  });

  test("an added claim invalidates the earlier JWT, and the request continues with the new one", async () => {
    const { session_token, session_jwt } = await start({});
    const session = await open(session_token);
    await session.change({ claims: { suspended: true } });
    await waitUntil("the JWT is rejected", async () => (await open(session_jwt)).endReason?.code === "session_changed");
    for (const credential of [session.jwt, session_token])
      assert.equal((await open(credential)).claims?.suspended, true);
  });

  test("a login, a switch, and an update include only the changes that began after their request", async () => {
    const [tag, other] = [newTag(), newTag()];
    const [member, guest] = [await start({ tags: [tag] }), await start({ tags: [other] })];
    await client().changeClaims({ tag }, { isStale: true });
    // A node records times in whole milliseconds.
    const changedMs = performance.now();
    await waitUntil("the change is in the past", () => performance.now() - changedMs > 5);
    const [login, update, move] = [await open(), await open(member.session_token), await open(guest.session_token)];
    await client().changeClaims({ tag }, { plan: "max" });
    await client().changeClaims({ tag }, { seats: 9 });
    const claims = { plan: "free", isStale: false };
    await login.login(randomUUID(), { tags: [tag], claims });
    await update.change({ claims });
    await move.switchTo({ tags: [tag], claims });
    for (const session of [login, update, move])
      assert.deepEqual([session.claims?.plan, session.claims?.seats, session.claims?.isStale], ["max", 9, false]);
  });

  test("a change refuses no step-up, and a revocation refuses a login in words for the user", async () => {
    const tag = newTag();
    const stepUp = await open((await start({ tags: [tag], factors: [{ method: "pwd" }] })).session_token);
    const login = await open();
    await client().changeClaims({ tag }, { plan: "max" });
    assert.throws(() => {
      stepUp.require({ acr: "aal2" });
    }, /reaches aal1 with pwd, but not aal2/);
    await stepUp.addFactor("totp");
    stepUp.require({ acr: "aal2" });
    assert.equal(stepUp.claims?.plan, "max");
    await client().revoke({ tag });
    await assert.rejects(login.login("ada", { tags: [tag] }), {
      code: "request_superseded",
      message: "Your access changed while this request was in progress. Try again.",
    });
  });

  test("claims that don't fit fail a bulk change or a login, and end no session", async () => {
    const [tag, text] = [newTag(), "x".repeat(2500)];
    const [small, large] = [await start({ tags: [tag] }), await start({ tags: [tag], claims: { own: text } })];
    await assert.rejects(client().changeClaims({ tag }, { shared: text }), { code: "claims_too_large" });
    for (const { session } of [small, large]) {
      const { status, claims } = (await client().get(session.session_id)).session;
      assert.deepEqual([status, claims], ["active", session.claims]);
    }
    await client().revoke({ session_id: large.session.session_id });
    const login = await open();
    await client().changeClaims({ tag }, { shared: text });
    await assert.rejects(login.login("ada", { tags: [tag], claims: { own: text } }), { code: "claims_too_large" });
  });

  test("a login's limit can be confined to one of its tags", async () => {
    const [user_id, tag] = [randomUUID(), newTag()];
    const elsewhere = await start({ user_id, tags: [newTag()] });
    await start({ user_id, tags: [tag] });
    const [login, limit] = [await open(), { sessions_per_user_max: 1, sessions_per_user_tag: tag }];
    await login.login(user_id, { tags: [tag], ...limit });
    const active = [];
    for await (const { session_id } of client().list(user_id)) active.push(session_id);
    assert.deepEqual(active.sort(), [elsewhere.session.session_id, login.sessionId].sort());
    await assert.rejects(start({ user_id, ...limit }), { code: "invalid_field" });
  });

  test("a login whose limit has a tag without a value fails and evicts nobody", async () => {
    const user_id = randomUUID();
    const { session } = await start({ user_id, tags: [newTag()] });
    const error = { name: "TypeError", message: /^sessions_per_user_tag has no value/ };
    for (const tag of [null, undefined, ""]) {
      const limit = { sessions_per_user_max: 1, sessions_per_user_tag: tag as never };
      await assert.rejects(start({ user_id, ...limit }), error);
      await assert.rejects((await open()).login(user_id, limit), error);
    }
    assert.equal((await client().get(session.session_id)).session.status, "active");
  });

  test("a malformed session ID is an error", async () => {
    for (const selector of [{ session_id: "undefined" }, { user_id: "ada", except_session_id: "ses_1" }])
      await assert.rejects(client().revoke(selector), { code: "invalid_field" });
  });
}
