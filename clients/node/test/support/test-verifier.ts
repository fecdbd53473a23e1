/** An offline verifier whose clock, JWTs, and feed are controlled by the test. */
import { generateKeyPairSync, sign } from "node:crypto";
import { Refused } from "../../src/errors.js";
import { Core } from "../../src/verifier/core.js";
import { parseJwks } from "../../src/verifier/tokens/keys.js";
import { Tracker } from "../../src/verifier/feed/tracker.js";
import { Watches } from "../../src/verifier/watches.js";

const START_MS = Date.parse("2026-01-01T10:00:00.000Z");
const CLUSTER = "7f3ac210";

export function sessionId(letter: string): string {
  return `ses_${letter.repeat(21)}A`;
}

export class TestVerifier {
  readonly clock = { bootMs: 5_000, wallMs: START_MS, suspendedMs: 0 };
  readonly core: Core;
  readonly watches: Watches;
  readonly tracker: Tracker;
  readonly #key = generateKeyPairSync("ec", { namedCurve: "P-256" });
  #index = 100;

  /** Starts with a valid lease and the signing key. */
  constructor(acceptSeconds = 0) {
    const { clock } = this;
    const clocks = {
      bootUs: () => clock.bootMs * 1000,
      wallMs: () => clock.wallMs,
      suspendedMs: () => [clock.suspendedMs, clock.suspendedMs] as const,
    };
    this.core = new Core(
      { issuers: ["https://id.example.com"], audience: "curfew", leewayMs: 5_000, acceptSeconds },
      clocks,
    );
    this.watches = new Watches(this.core);
    this.tracker = new Tracker(this.core, this.watches);
    this.core.keyFetch.beginFetch();
    this.core.setKeys(parseJwks(Buffer.from(JSON.stringify(this.jwks))));
    this.tracker.registerNonce("list");
    this.tracker.handleListPage(
      Buffer.from(
        JSON.stringify({
          ...this.#freshnessFields(),
          revocations: [],
          position: `${CLUSTER}.100`,
          nonce: "list",
          next_cursor: null,
        }),
      ),
    );
    this.tracker.registerNonce("stream");
    this.tracker.reset();
    this.send("hello", {
      ...this.#freshnessFields(),
      cluster: CLUSTER,
      subscriber: "1-a",
      heartbeat_ms: 250,
      nonce: "stream",
    });
  }

  get jwks(): { keys: object[] } {
    return { keys: [{ ...this.#key.publicKey.export({ format: "jwk" }), kid: "k1", alg: "ES256" }] };
  }

  #freshnessFields(): object {
    const { bootMs, wallMs } = this.clock;
    const now = new Date(wallMs).toISOString();
    return {
      index: this.#index,
      fresh: true,
      staleness_ms: 0,
      max_staleness_ms: 2_000,
      boot: "b",
      t_ms: bootMs + 86_000,
      now,
    };
  }

  /** Delivers a stream event. */
  send(event: string, data: object): void {
    this.tracker.read(Buffer.from(`id: ${CLUSTER}.${this.#index}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`));
  }

  /** Advances the clocks and delivers a heartbeat. */
  heartbeat(ms = 0): void {
    this.clock.bootMs += ms;
    this.clock.wallMs += ms;
    this.send("heartbeat", this.#freshnessFields());
  }

  /** Delivers a revocation event. */
  revoke(revocation: object): void {
    const [at, until] = [0, 310_000].map((ms) => new Date(this.clock.wallMs + ms).toISOString());
    this.#index++;
    this.send("revocation", {
      index: this.#index,
      revocations: [{ index: this.#index, reason: null, at, until, ...revocation }],
    });
  }

  sign(sid: string, claims: object = {}): string {
    const iat = Math.floor(this.clock.wallMs / 1000);
    const payload = {
      iss: "https://id.example.com",
      sub: "ada",
      aud: "curfew",
      client_id: "web",
      jti: "1",
      sid,
      rev: 10,
      iat,
      exp: iat + 300,
      ...claims,
    };
    const parts = [{ alg: "ES256", typ: "at+jwt", kid: "k1" }, payload].map((part) =>
      Buffer.from(JSON.stringify(part)).toString("base64url"),
    );
    const signature = sign("sha256", Buffer.from(parts.join(".")), {
      key: this.#key.privateKey,
      dsaEncoding: "ieee-p1363",
    });
    return [...parts, signature.toString("base64url")].join(".");
  }

  verdict(jwt: string): string {
    try {
      this.core.verify(jwt);
      return "accepted";
    } catch (error) {
      if (error instanceof Refused) return error.code;
      throw error;
    }
  }
}
