import { ApiKeyRefused, Refused, Unavailable, type CurfewError } from "../errors.js";
import { resolveSettings, type Settings } from "../settings.js";
import { activeFakeCluster } from "../fake-cluster-hook.js";
import { checkBlocking } from "./network/blocking-check.js";
import { FeedClient, ApiKeyRejected } from "./network/feed-client.js";
import { SystemClock } from "./clock.js";
import { Core } from "./core.js";
import { Follower } from "./network/follower.js";
import { KeyRefresher } from "./network/key-refresher.js";
import type { VerifiedSession } from "./session.js";
import { POLL_INTERVAL_MS, StaleDeadline } from "./stale-deadline.js";
import { Tracker } from "./feed/tracker.js";
import { Watches, type WatchEndedCode } from "./watches.js";

export type { VerifiedSession };

export interface VerifierStatus {
  /** Whether the verifier is up to date. If not, it rejects every JWT as `verifier_stale`, unless `stale` is `accept`. */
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
  /** @internal Without the feed, the verifier is always stale, and the web integrations ask a node instead. */
  hasFeed: boolean;
  /** @internal Whether `verify` can succeed without a lease. */
  readonly mayAcceptWhileStale: boolean;
  /** A deferred feed starts on first use, so a node checks JWTs until it is ready. */
  #checkDuringStartup: ((jwt: string) => VerifiedSession | null) | null = null;
  #startDeferredFeed: (() => void) | null = null;
  readonly #core: Core;
  readonly #watches: Watches;
  readonly #client: FeedClient;
  readonly #follower: Follower;
  readonly #keyRefresher: KeyRefresher;
  readonly #closing = new AbortController();
  readonly #timeoutMs: number;
  readonly #readyWaiters = new Set<() => void>();
  readonly #staleDeadline = new StaleDeadline(
    () => this.#core.isReady || this.#core.acceptsWhileStale(),
    () => {
      this.#watches.endAll("verifier_stale");
    },
  );
  /** Runs only while there are watches. */
  #watchPoll: NodeJS.Timeout | undefined;
  #lastError: Error | null = null;
  #hasWarned = false;

  /** Throws if a setting is invalid or the API key is missing. The key needs the `revocations:read` scope. */
  constructor(settings?: Settings);
  /** @internal */
  constructor(settings: Settings, feed: boolean | "deferred"); // eslint-disable-line @typescript-eslint/unified-signatures -- Only the first is public.
  constructor(settings: Settings = {}, feed: boolean | "deferred" = true) {
    const resolved = resolveSettings(settings);
    const { issuers, audience, leewaySeconds, timeoutMs, nodes, acceptSeconds } = resolved;
    const { signal } = this.#closing;
    const fakeCluster = activeFakeCluster();
    this.hasFeed = feed === true || (feed === "deferred" && fakeCluster !== null);
    this.mayAcceptWhileStale = acceptSeconds > 0 || feed === "deferred";
    this.#timeoutMs = timeoutMs;
    this.#core = new Core(
      { issuers, audience, leewayMs: leewaySeconds * 1000, acceptSeconds },
      fakeCluster?.clock ?? new SystemClock(),
    );
    this.#watches = new Watches(this.#core);
    this.#client = new FeedClient(resolved, signal);
    const tracker = new Tracker(this.#core, this.#watches);
    const onChange = (): void => {
      this.#onChange();
    };
    const events = {
      onConnect: (): void => {
        this.#hasWarned = false;
        this.#keyRefresher.onConnect();
      },
      onDisconnect: (error: Error): void => {
        this.#lastError = error;
        this.#warnIfApiKeyRejected();
        onChange();
      },
    };
    this.#follower = new Follower(
      { core: this.#core, tracker, client: this.#client, onRead: onChange },
      nodes,
      events,
      signal,
    );
    this.#keyRefresher = new KeyRefresher(
      this.#core,
      this.#client,
      () => this.#follower.nodes.all,
      issuers.length === 0,
      onChange,
    );
    if (fakeCluster !== null) {
      fakeCluster.addVerifier({ core: this.#core, watches: this.#watches, issuers, audience, onChange }, signal);
      return;
    }
    const start = (): void => {
      this.hasFeed = true;
      void this.#follower.run();
      void this.#keyRefresher.run(signal);
    };
    if (feed === "deferred") {
      this.#startDeferredFeed = start;
      this.#checkDuringStartup = (jwt) => checkBlocking(jwt, this.#core, resolved);
    } else if (feed) {
      start();
    }
  }

  /** @internal Starts the feed if it was deferred, and returns whether it is on. */
  requestFeed(): boolean {
    if (!this.hasFeed && !this.#closing.signal.aborted) this.#startDeferredFeed?.();
    return this.hasFeed;
  }

  /** @internal Lets the web integrations fall back to a node while the verifier is stale. */
  get core(): Core {
    return this.#core;
  }

  get status(): VerifierStatus {
    return {
      fresh: this.#core.isReady,
      node: this.#follower.currentNode?.origin ?? null,
      problem: this.#lastError?.message ?? null,
    };
  }

  /**
   * Resolves once the verifier accepts JWTs. Rejects after `timeout` milliseconds (by default, the `timeoutMs` setting)
   * with `ApiKeyRefused` if no node accepts the API key, or with `Unavailable` otherwise.
   */
  async ready({ timeout = this.#timeoutMs }: { timeout?: number | undefined } = {}): Promise<void> {
    if (!this.hasFeed) return;
    await new Promise<void>((resolve, reject) => {
      const settle = (error: CurfewError | null): void => {
        clearTimeout(timer);
        this.#readyWaiters.delete(checkReady);
        if (error === null) resolve();
        else reject(error);
      };
      const checkReady = (): void => {
        if (this.#core.isReady) settle(null);
        else if (this.#follower.nodes.isApiKeyRejected || this.#closing.signal.aborted) settle(this.#notReadyError(0));
      };
      const timer = setTimeout(() => {
        settle(this.#notReadyError(timeout));
      }, timeout);
      this.#readyWaiters.add(checkReady);
      checkReady();
    });
  }

  /** Returns the JWT's session, or throws `Refused`. It never waits, except while the middleware's feed starts on AWS Lambda. */
  verify(jwt: string): VerifiedSession {
    if (!this.hasFeed)
      throw new Refused(
        "verifier_stale",
        "verifying a JWT in memory requires the revocation feed; set `feed: true`",
        1,
      );
    try {
      const checked = this.#checkDuringStartup?.(jwt);
      // If no node could decide, don't block again, because that would also keep the feed from starting.
      if (checked === null) this.#checkDuringStartup = null;
      return checked ?? this.#core.verify(jwt);
    } finally {
      if (this.#core.keyFetch.isDue) this.#keyRefresher.wake();
    }
  }

  /**
   * Calls `callback` once, with the reason, when a session is revoked or the verifier has gone stale. Use it to close a
   * WebSocket or a stream. Returns a function that cancels the watch.
   *
   * The callback is not called when the session expires, when its claims change, or on `close`.
   */
  watch(session: VerifiedSession, callback: (code: WatchEndedCode) => void): () => void {
    this.#watchPoll ??= setInterval(() => {
      this.#staleDeadline.update();
      if (!this.#watches.isEmpty) return;
      clearInterval(this.#watchPoll);
      this.#watchPoll = undefined;
    }, POLL_INTERVAL_MS).unref();
    return this.#watches.add(session, callback);
  }

  /** Closes all connections to the nodes. The verifier then rejects every JWT as stale. */
  close(): void {
    this.#closing.abort();
    this.#core.clear();
    this.#watches.close();
    this.#client.close();
    this.#onChange();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #onChange(): void {
    if (this.#checkDuringStartup !== null && (this.#core.isReady || this.#closing.signal.aborted))
      this.#checkDuringStartup = null;
    this.#keyRefresher.wake();
    for (const checkReady of this.#readyWaiters) checkReady();
  }

  /** Without this warning, an application that never calls `ready` wouldn't see the error. */
  #warnIfApiKeyRejected(): void {
    if (this.#hasWarned || !(this.#lastError instanceof ApiKeyRejected) || !this.#follower.nodes.isApiKeyRejected)
      return;
    this.#hasWarned = true;
    process.emitWarning(this.#notReadyError(0));
  }

  #notReadyError(afterMs: number): CurfewError {
    const problem = this.#lastError;
    if (problem instanceof ApiKeyRejected) {
      const [code, status] = problem.status === 403 ? ["insufficient_scope", 403] : ["api_key_invalid", 401];
      return new ApiKeyRefused(`the nodes rejected the API key: ${problem.message}`, { code, status, cause: problem });
    }
    const reason = this.#closing.signal.aborted
      ? "the verifier is closed"
      : `the verifier is not fresh after ${afterMs} ms`;
    const detail = problem === null ? "" : `; the last node failed because ${problem.message}`;
    return new Unavailable(reason + detail, {
      code: "verifier_stale",
      status: 503,
      retryAfter: 1,
      cause: problem ?? undefined,
    });
  }
}
