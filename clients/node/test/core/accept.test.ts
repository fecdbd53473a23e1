import assert from "node:assert/strict";
import { test } from "node:test";
import { Sessions } from "../../src/web/index.js";
import { sessionId, TestVerifier } from "../support/test-verifier.js";

test("the accept mode ends with its period or the JWT, even if the machine was suspended", () => {
  for (const [acceptSeconds, bootMs, wallMs, verdict] of [
    [0, 3000, 3000, "verifier_stale"],
    [60, 61_000, 61_000, "accepted"],
    [60, 62_000, 62_000, "verifier_stale"],
    [60, 0, 59_000, "accepted"],
    [60, 0, 60_000, "verifier_stale"],
    [600, 305_000, 305_000, "token_expired"],
  ] as const) {
    const verifier = new TestVerifier(acceptSeconds);
    const jwt = verifier.sign(sessionId("a"));
    verifier.clock.bootMs += bootMs;
    verifier.clock.wallMs += wallMs;
    assert.deepEqual([verifier.verdict(jwt), verifier.core.isReady], [verdict, false]);
    verifier.core.clear();
    assert.equal(verifier.verdict(jwt), "verifier_stale");
  }
});

test("invalid or ineffective outage settings are rejected", () => {
  const periods = [undefined, 0, 1.5, 86_401].map((acceptSeconds) => ({ stale: "accept", acceptSeconds }));
  const invalid: object[] = [
    ...periods,
    { stale: "open" },
    { acceptSeconds: 60 },
    { stale: "accept", acceptSeconds: 60, feed: false },
    { feed: "no" },
    { onOutage: true },
  ];
  for (const settings of invalid)
    assert.throws(() => new Sessions({ nodes: "http://127.0.0.1:0", apiKey: "cfk_1", ...settings }), {
      name: "SettingsError",
    });
});
