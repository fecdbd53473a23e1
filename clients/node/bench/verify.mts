/**
 * Measures how many JWTs one core verifies per second, compared with the `jose` library in the same run. It uses the
 * CPU time of all threads, so other processes on the machine have little effect.
 *
 *     npm run bench
 */
import { createLocalJWKSet, jwtVerify } from "jose";
import { sessionId, TestVerifier } from "../test/support/test-verifier.js";

const ROUNDS = 9;
const ROUND_MS = 250;
const SESSIONS = 1_000;
/** Must exceed the number of JWTs that one core can verify in a round. */
const NEW_JWTS_PER_ROUND = 6_000;

const test = new TestVerifier();
const keys = createLocalJWKSet(test.jwks);
const options = {
  algorithms: ["ES256"],
  typ: "at+jwt",
  issuer: "https://id.example.com",
  audience: "curfew",
  currentDate: new Date(test.clock.wallMs),
};
let counter = 0;

/** Allocates a new string each time, as parsing a real request would. */
function nextJwt(jwts: readonly Buffer[]): string {
  return jwts[counter++ % jwts.length]?.toString("latin1") ?? "";
}

function sign(count: number): Buffer[] {
  return Array.from({ length: count }, () =>
    Buffer.from(test.sign(sessionId("a"), { jti: String(counter++), role: "admin" })),
  );
}

function cpuTimeMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

/** Returns the number of verifications per second of CPU time. */
async function measure(verify: () => unknown): Promise<number> {
  const startMs = cpuTimeMs();
  let count = 0;
  while (cpuTimeMs() - startMs < ROUND_MS) {
    for (let index = 0; index < 20; index++) {
      const result = verify();
      // Awaiting a synchronous result would take longer than the verification.
      if (result instanceof Promise) await result;
    }
    count += 20;
  }
  return (count * 1000) / (cpuTimeMs() - startMs);
}

function median(values: readonly number[]): number {
  return [...values].sort((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN;
}

const seen = sign(SESSIONS);
const rates = { seen: [] as number[], new: [] as number[], jose: [] as number[] };
for (let round = 0; round <= ROUNDS; round++) {
  const fresh = sign(NEW_JWTS_PER_ROUND).values();
  const results = {
    jose: await measure(() => jwtVerify(nextJwt(seen), keys, options)),
    new: await measure(() => test.core.verify(fresh.next().value?.toString("latin1") ?? "")),
    seen: await measure(() => test.core.verify(nextJwt(seen))),
  };
  // The first round warms up.
  if (round > 0) for (const name of ["jose", "new", "seen"] as const) rates[name].push(results[name]);
}

const jose = median(rates.jose);
for (const [name, rate] of Object.entries({
  jose: jose,
  "curfew, a new JWT": median(rates.new),
  "curfew, a JWT seen before": median(rates.seen),
})) {
  console.log(
    `${name.padEnd(26)} ${Math.round(rate).toLocaleString("en").padStart(10)} in a second ${(rate / jose).toFixed(2).padStart(8)} times jose`,
  );
}
