import { ApiKeyRefused, Unavailable, type CurfewError } from "../errors.js";
import { resolveSettings, type Settings } from "../settings.js";
import { standIn } from "../stand-in.js";
import { Caller, KeyRefused } from "./network/caller.js";
import { SystemClock } from "./clock.js";
import { Core } from "./core.js";
import { Follower } from "./network/follower.js";
import { KeyRefresher } from "./network/key-refresher.js";
import type { VerifiedSession } from "./session.js";
import { Tracker } from "./feed/tracker.js";
import { Watches, type WatchEndedCode } from "./watches.js";

export type { VerifiedSession };

/** The state of a verifier. */
export interface VerifierStatus {
  /** Whether the verifier currently accepts JWTs. If not, it rejects them all as `verifier_stale`. */
  readonly fresh: boolean;
  /** The node that the verifier follows, or `null` while it is looking for one. */
  readonly node: string | null;
  /** Why the verifier disconnected from the last node, or `null`. */
  readonly problem: string | null;
}

/**
 * Verifies JWTs in memory, and rejects those of revoked sessions within milliseconds.
 *
 * The verifier starts following the cluster in the background as soon as it is constructed, and does not keep the
 * process alive. While it cannot prove that it knows every revocation, it rejects every JWT as `verifier_stale`. In
 * that case, return 503 and do not log out the user.
 *
 * ```js
 * const verifier = new Verifier();
 * await verifier.ready();
 * const { userId } = verifier.verify(jwt);
 * ```
 */
export class Verifier {
  readonly #core: Core;
  readonly #watches: Watches;
  readonly #caller: Caller;
  readonly #follower: Follower;
  readonly #keyRefresher: KeyRefresher;
  readonly #closing = new AbortController();
  readonly #timeoutMs: number;
  readonly #waiting = new Set<() => void>();
  #problem: Error | null = null;
  #hasWarned = false;

  /** Throws if a setting is wrong, or if there is no API key. The key needs the scope `revocations:read`. */
  constructor(settings: Settings = {}) {
    const resolved = resolveSettings(settings);
    const { issuers, audience, leewaySeconds, timeoutMs, nodes } = resolved;
    const { signal } = this.#closing;
    const inMemory = standIn();
    this.#timeoutMs = timeoutMs;
    this.#core = new Core({ issuers, audience, leewayMs: leewaySeconds * 1000 }, inMemory?.clock ?? new SystemClock());
    this.#watches = new Watches(this.#core);
    this.#caller = new Caller(resolved, signal);
    const tracker = new Tracker(this.#core, this.#watches);
    const changed = (): void => {
      this.#changed();
    };
    const events = {
      connected: (): void => {
        this.#hasWarned = false;
        this.#keyRefresher.connected();
      },
      left: (error: Error): void => {
        this.#problem = error;
        this.#warnIfRefused();
        changed();
      },
    };
    this.#follower = new Follower({ core: this.#core, tracker, caller: this.#caller, heard: changed }, nodes, events, signal);
    this.#keyRefresher = new KeyRefresher(this.#core, this.#caller, () => this.#follower.nodes.all, issuers.length === 0, changed);
    if (inMemory !== null) {
      inMemory.addVerifier({ core: this.#core, watches: this.#watches, issuers, audience, changed }, signal);
      return;
    }
    void this.#follower.run();
    void this.#keyRefresher.run(signal);
  }

  /** @internal The web part asks a node while the verifier is stale. */
  get core(): Core {
    return this.#core;
  }

  /** The current status. */
  get status(): VerifierStatus {
    return { fresh: this.#core.isReady, node: this.#follower.following?.origin ?? null, problem: this.#problem?.message ?? null };
  }

  /**
   * Resolves once the verifier accepts JWTs. Rejects after `timeout` milliseconds (by default, the `timeoutMs` setting)
   * with `ApiKeyRefused` if no node accepts the API key, or with `Unavailable` otherwise.
   */
  async ready({ timeout = this.#timeoutMs }: { timeout?: number | undefined } = {}): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      const end = (error: CurfewError | null): void => {
        clearTimeout(timer);
        this.#waiting.delete(look);
        if (error === null) resolve();
        else reject(error);
      };
      const look = (): void => {
        if (this.#core.isReady) end(null);
        else if (this.#follower.nodes.isKeyRefused || this.#closing.signal.aborted) end(this.#whyStale(0));
      };
      const timer = setTimeout(() => {
        end(this.#whyStale(timeout));
      }, timeout);
      this.#waiting.add(look);
      look();
    });
  }

  /** Returns the JWT's session, or throws `Refused`. It never waits. */
  verify(jwt: string): VerifiedSession {
    try {
      return this.#core.verify(jwt);
    } finally {
      if (this.#core.keyRequests.isDue) this.#keyRefresher.wake();
    }
  }

  /**
   * Calls `callback` once, with the reason, when a session is revoked. Use it to close a WebSocket or a stream. Returns
   * a function that cancels the watch.
   *
   * The callback is not called when the session expires, when its claims change, or on `close`.
   */
  watch(session: VerifiedSession, callback: (code: WatchEndedCode) => void): () => void {
    return this.#watches.add(session, callback);
  }

  /** Closes all connections to the nodes. The verifier then rejects every JWT as stale. */
  close(): void {
    this.#closing.abort();
    this.#core.clear();
    this.#watches.close();
    this.#caller.close();
    this.#changed();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #changed(): void {
    this.#keyRefresher.wake();
    for (const look of this.#waiting) look();
  }

  /** An application may never call `ready`. Without the warning, it would not learn why no revocation arrives. */
  #warnIfRefused(): void {
    if (this.#hasWarned || !(this.#problem instanceof KeyRefused) || !this.#follower.nodes.isKeyRefused) return;
    this.#hasWarned = true;
    process.emitWarning(this.#whyStale(0));
  }

  #whyStale(afterMs: number): CurfewError {
    const problem = this.#problem;
    if (problem instanceof KeyRefused) {
      const [code, status] = problem.status === 403 ? ["insufficient_scope", 403] : ["api_key_invalid", 401];
      return new ApiKeyRefused(`the nodes rejected the API key: ${problem.message}`, { code, status, cause: problem });
    }
    const why = this.#closing.signal.aborted ? "the verifier is closed" : `the verifier is not fresh after ${afterMs} ms`;
    const last = problem === null ? "" : `; the last node failed because ${problem.message}`;
    return new Unavailable(why + last, { code: "verifier_stale", status: 503, retryAfter: 1, cause: problem ?? undefined });
  }
}
