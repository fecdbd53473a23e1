import { CurfewError, Refused, Unavailable } from "../../errors.js";
import type { Core } from "../../verifier/core.js";
import type { ActiveSession } from "./login.js";
import { cacheKey } from "./jwt-cache.js";
import { readJwt } from "./jwt.js";

const REJECTIONS_MAX = 100_000;

/** Lets the verifier decide after a call to a node has failed. Only then does the `accept` mode apply to a request. */
export class OutageFallback {
  readonly #core: Core;
  /** Hashes of the session IDs and JWTs that nodes have rejected. Only the `accept` mode could revive them. */
  readonly #rejected: Set<string> | null;

  constructor(core: Core, acceptsWhileStale: boolean) {
    this.#core = core;
    this.#rejected = acceptsWhileStale ? new Set() : null;
  }

  /** Returns the JWT's session if the nodes are unavailable, or the API key may not ask them. Otherwise, throws `error`. */
  accept(jwt: string | undefined, error: unknown): ActiveSession {
    const cannotAsk =
      error instanceof Unavailable
        ? error.status !== 429
        : error instanceof CurfewError && error.code === "insufficient_scope";
    if (jwt === undefined || !cannotAsk) throw error;
    try {
      const session = this.#core.verify(jwt);
      if (![session.sessionId, jwt].some((name) => this.#rejected?.has(cacheKey(name)))) return { ...session, jwt };
    } catch (rejection) {
      if (!(rejection instanceof Refused)) throw rejection;
    }
    throw error;
  }

  /** Remembers a node's verdict, which the stale verifier has not received. */
  recordRejection(jwt: string | undefined, error: unknown): void {
    if (jwt === undefined || !(error instanceof CurfewError)) return;
    if (error.code === "session_revoked") this.exclude(readJwt(jwt).sessionId);
    if (error.code === "session_changed") this.exclude(jwt);
  }

  exclude(sessionIdOrJwt: string): void {
    if (this.#rejected === null) return;
    for (const oldest of this.#rejected.add(cacheKey(sessionIdOrJwt))) {
      if (this.#rejected.size <= REJECTIONS_MAX) break;
      this.#rejected.delete(oldest);
    }
  }
}
