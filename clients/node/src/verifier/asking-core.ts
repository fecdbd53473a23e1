import { Refused } from "../errors.js";
import type { Clock } from "./clock.js";
import { Core, type Expected } from "./core.js";
import { checkSignature, type Claims, InvalidJwt, parseJwt, readClaims } from "./jwt.js";
import type { Keys } from "./keys.js";
import { strictObject } from "./json.js";
import { verifiedSession } from "./session.js";

/** Adds what the web part needs to ask a node about a JWT while the verifier is stale. Nothing here accepts a JWT. */
export class AskingCore extends Core {
  readonly #expected: Expected;
  #issuers: readonly string[];
  #keys: Keys = new Map();

  constructor(expected: Expected, clock: Clock) {
    super(expected, clock);
    this.#expected = expected;
    this.#issuers = expected.issuer === null ? [] : [expected.issuer];
  }

  override setKeys(keys: Keys): void {
    super.setKeys(keys);
    this.#keys = keys;
  }

  override setIssuer(issuer: string): void {
    super.setIssuer(issuer);
    if (this.#expected.issuer === null && this.#issuers[0] !== issuer) this.#issuers = [issuer, ...this.#issuers.slice(0, 1)];
  }

  /** Before a node has told the issuer, any may be the right one. */
  mayBeIssuer(issuer: string): boolean {
    return this.#issuers.length === 0 || this.#issuers.includes(issuer);
  }

  /** Throws {@link Refused} if what the verifier knows refuses the JWT. An unknown key or issuer is left to the node, which checks both. */
  checkWithoutLease(jwt: string): Claims {
    try {
      const parsed = parseJwt(jwt);
      if (this.memory.isWithdrawn(parsed.kid)) throw new InvalidJwt("its key was withdrawn");
      const key = this.#keys.get(parsed.kid);
      if (key !== undefined) checkSignature(parsed, key);
      const issuers = this.#issuers.length > 0 ? this.#issuers : [String(strictObject(parsed.payload, Infinity)?.members.iss)];
      const session = verifiedSession(readClaims(parsed.payload, issuers, this.#expected.audience), parsed.kid);
      if (this.hasExpired(session)) throw new Refused("token_expired", "the JWT has expired");
      const ending = this.memory.ending(session.claims);
      if (ending !== null) throw new Refused(ending, ending === "session_revoked" ? "the session was revoked" : "the session has changed");
      return session.claims;
    } catch (error) {
      throw error instanceof InvalidJwt ? new Refused("token_invalid", `the JWT is refused: ${error.message}`) : error;
    }
  }
}
