/** Notifies callers when the session of an accepted JWT is revoked. */
import type { RefusedCode } from "../errors.js";
import type { RevocationStore, Revocation } from "./revocation-store.js";
import { kidOf, type VerifiedSession } from "./session.js";
import type { FeedListener } from "./feed/tracker.js";

/** The maximum number of open watches. Additional watches end immediately. */
const WATCHES_MAX = 200_000;

/**
 * Why a watch has ended.
 *
 * - `session_revoked`: the session was revoked.
 * - `token_invalid`: the key that signed the JWT was withdrawn. The session is still active and can get a new JWT.
 * - `token_expired`: the JWT has expired, and the verifier missed some messages, perhaps the revocation. Ask a node.
 * - `verifier_stale`: the verifier is stale or closed, or there are too many watches. Have the client retry.
 */
export type WatchEndedCode = Exclude<RefusedCode, "session_changed">;

interface Watch {
  readonly session: VerifiedSession;
  readonly callback: (code: WatchEndedCode) => void;
}

export interface VerifierState {
  readonly revocations: RevocationStore;
  hasExpired(session: VerifiedSession): boolean;
}

export class Watches implements FeedListener {
  readonly #core: VerifierState;
  readonly #watches = new Set<Watch>();
  readonly #bySession = new Map<string, Set<Watch>>();
  readonly #byUser = new Map<string, Set<Watch>>();
  #isClosed = false;

  constructor(core: VerifierState) {
    this.#core = core;
  }

  /** Returns a function that cancels the watch. */
  add(session: VerifiedSession, callback: (code: WatchEndedCode) => void): () => void {
    const watch: Watch = { session, callback };
    const isFull = this.#isClosed || this.#watches.size >= WATCHES_MAX;
    this.#watches.add(watch);
    addTo(this.#bySession, session.sessionId, watch);
    addTo(this.#byUser, session.userId, watch);
    if (isFull) this.#end(watch, "verifier_stale");
    else this.#check(watch);
    return () => {
      this.#remove(watch);
    };
  }

  onRevocations(revocations: readonly Revocation[]): void {
    for (const revocation of revocations) {
      const code = revocation.scope === "key" ? "token_invalid" : "session_revoked";
      for (const watch of this.#candidates(revocation))
        if (appliesTo(revocation, watch.session)) this.#end(watch, code);
    }
  }

  #candidates(revocation: Revocation): Iterable<Watch> {
    if (revocation.scope === "session") return this.#bySession.get(revocation.sessionId) ?? [];
    if (revocation.scope === "user") return this.#byUser.get(revocation.userId) ?? [];
    return revocation.scope === "change" ? [] : this.#watches;
  }

  /** Rechecks every watch, because the list omits revocations whose JWTs have expired. */
  onListComplete(): void {
    for (const watch of this.#watches) this.#check(watch);
  }

  /** All sessions from the previous cluster are now invalid. */
  onClusterChange(): void {
    this.endAll("session_revoked");
  }

  endAll(code: WatchEndedCode): void {
    for (const watch of this.#watches) this.#end(watch, code);
  }

  get isEmpty(): boolean {
    return this.#watches.size === 0;
  }

  /** Removes all watches without invoking their callbacks. */
  close(): void {
    this.#isClosed = true;
    for (const watch of this.#watches) this.#remove(watch);
  }

  /** Ends the watch if its JWT is already revoked or expired, or its key was withdrawn. */
  #check(watch: Watch): void {
    const { revocations } = this.#core;
    if (revocations.revocationReason(watch.session.claims) === "session_revoked") this.#end(watch, "session_revoked");
    else if (revocations.isWithdrawn(kidOf(watch.session.claims) ?? "")) this.#end(watch, "token_invalid");
    else if (this.#core.hasExpired(watch.session)) this.#end(watch, "token_expired");
  }

  /** Defers the callback, so that an exception in it can't interrupt the verifier. */
  #end(watch: Watch, code: WatchEndedCode): void {
    if (!this.#remove(watch)) return;
    queueMicrotask(() => {
      watch.callback(code);
    });
  }

  #remove(watch: Watch): boolean {
    removeFrom(this.#bySession, watch.session.sessionId, watch);
    removeFrom(this.#byUser, watch.session.userId, watch);
    return this.#watches.delete(watch);
  }
}

function appliesTo(revocation: Revocation, { claims }: VerifiedSession): boolean {
  switch (revocation.scope) {
    case "session":
      return claims.sid === revocation.sessionId;
    case "user":
      return claims.sub === revocation.userId && claims.rev < revocation.revBelow && claims.sid !== revocation.except;
    case "application":
      return claims.client_id === revocation.application && claims.rev < revocation.revBelow;
    case "all":
      return claims.rev < revocation.revBelow;
    case "key":
      return (kidOf(claims) ?? revocation.kid) === revocation.kid;
    case "change":
      return false;
  }
}

function addTo(index: Map<string, Set<Watch>>, key: string, watch: Watch): void {
  const watches = index.get(key) ?? new Set();
  index.set(key, watches.add(watch));
}

function removeFrom(index: Map<string, Set<Watch>>, key: string, watch: Watch): void {
  const watches = index.get(key);
  if (watches?.delete(watch) === true && watches.size === 0) index.delete(key);
}
