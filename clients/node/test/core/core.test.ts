import assert from "node:assert/strict";
import { test } from "node:test";
import { Core } from "../../src/verifier/core.js";
import { RevocationStore } from "../../src/verifier/revocation-store.js";
import { sessionId, TestVerifier } from "../support/test-verifier.js";

const ADA = sessionId("a");

test("a change event with an invalid session ID is rejected", () => {
  const verifier = new TestVerifier();
  assert.throws(() => {
    verifier.revoke({ scope: "change", session_id: "ada", user_id: "ada" });
  }, /session_id/);
});

test("every revocation scope except change ends a matching watch", async () => {
  const cases = {
    session: [{ scope: "session", session_id: ADA, user_id: "ada" }, "session_revoked"],
    user: [{ scope: "user", user_id: "ada", rev_below: 11 }, "session_revoked"],
    all: [{ scope: "all", rev_below: 11 }, "session_revoked"],
    key: [{ scope: "key", kid: "k1" }, "token_invalid"],
    application: [{ scope: "application", application: "shop", rev_below: 11 }, "session_revoked"],
    "another application": [{ scope: "application", application: "blog", rev_below: 11 }, null],
    "the application's later session": [{ scope: "application", application: "shop", rev_below: 10 }, null],
    "another user": [{ scope: "user", user_id: "bob", rev_below: 11 }, null],
    "a later session": [{ scope: "all", rev_below: 10 }, null],
    "the excepted session": [{ scope: "user", user_id: "ada", rev_below: 11, except_session_id: ADA }, null],
    change: [{ scope: "change", session_id: ADA, user_id: "ada" }, null],
  } as const;
  for (const [name, [revocation, code]] of Object.entries(cases)) {
    const verifier = new TestVerifier();
    const calls: string[] = [];
    const session = verifier.core.verify(verifier.sign(ADA, { client_id: "shop" }));
    verifier.watches.add({ ...session }, (reason) => calls.push(reason));
    verifier.revoke(revocation);
    await Promise.resolve();
    assert.deepEqual(calls.splice(0), code === null ? [] : [code], name);
    verifier.watches.add(session, (reason) => calls.push(reason));
    await Promise.resolve();
    assert.deepEqual(calls, code === null ? [] : [code], `${name}, watched afterwards`);
  }
});

test("an issuer mismatch reports the expected issuer", () => {
  const verifier = new TestVerifier();
  const foreign = verifier.sign(ADA, { iss: "https://other.example" });
  assert.throws(() => verifier.core.verify(foreign), {
    code: "token_invalid",
    message: /its issuer is not https:\/\/id\.example\.com$/,
  });
});

test("cached claims are deeply frozen", () => {
  const verifier = new TestVerifier();
  const { claims } = verifier.core.verify(verifier.sign(ADA, { role: { name: "reader" } }));
  assert.throws(() => Object.assign(claims, { role: "admin" }), TypeError);
  assert.throws(() => Object.assign(claims.role as object, { name: "admin" }), TypeError);
});

test("a full revocation store evicts only expired entries", () => {
  const clock = { bootUs: 0 };
  const clocks = { bootUs: () => clock.bootUs, wallMs: () => clock.bootUs / 1000, suspendedMs: () => [0, 0] as const };
  const core = new Core({ issuers: [""], audience: "", leewayMs: 5_000 }, clocks, new RevocationStore(2));
  const add = (letters: string): boolean => {
    const revocations = letters
      .split(" ")
      .map((letter) => ({ scope: "session", sessionId: sessionId(letter), retentionMs: 1_000 }) as const);
    return core.addRevocations(revocations, core.clock.read());
  };
  assert.deepEqual([add("a b"), add("a"), add("c"), core.revocations.size], [true, true, false, 2]);
  clock.bootUs = 6_001_000;
  assert.deepEqual([add("c"), core.revocations.size], [true, 1]);
});

test("a verifier is stale after a suspend that the wall clock hides", () => {
  const verifier = new TestVerifier();
  const jwt = verifier.sign(ADA);
  verifier.heartbeat(250);
  assert.equal(verifier.verdict(jwt), "accepted");
  // Simulate a one-minute suspend, with the wall clock set back by the same amount.
  verifier.clock.suspendedMs += 60_000;
  verifier.clock.bootMs += 100;
  verifier.clock.wallMs += 100;
  assert.equal(verifier.verdict(jwt), "verifier_stale");
  verifier.heartbeat(250);
  assert.equal(verifier.verdict(jwt), "verifier_stale", "the anchors are void too");
});

test("login age uses a fast wall clock only while the verifier is stale", () => {
  const { core, clock } = new TestVerifier();
  const correctMs = clock.wallMs;
  clock.wallMs += 50;
  assert.deepEqual([core.estimatedClusterTimeMs(), core.nowMs()], [correctMs, correctMs + 50]);
  clock.bootMs += 10_000;
  clock.wallMs += 10_000;
  assert.equal(core.estimatedClusterTimeMs(), clock.wallMs);
});
