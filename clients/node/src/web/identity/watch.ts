import { type CurfewError, LoginRequired, Unavailable } from "../../errors.js";
import { POLL_INTERVAL_MS, StaleDeadline } from "../../verifier/stale-deadline.js";
import type { Verifier } from "../../verifier/verifier.js";
import type { SessionChecker } from "./checker.js";
import type { ActiveSession, Login, ProvisionalLogin } from "./login.js";

const REMOTE_CHECK_INTERVAL_MS = 1000;
/** How long a node's confirmation takes the place of a lease, counted from the start of the check. */
const CONFIRMATION_MS = 1500;
/** While the verifier is stale, every watch falls back to the nodes. This limit protects a struggling cluster. */
const MAX_CONCURRENT_CHECKS = 32;
let checksInFlight = 0;

export interface WatchEvents {
  /** Called with the session's latest JWT, whose claims may have changed. */
  readonly onRenew: (session: ActiveSession) => void;
  readonly onEnd: (reason: CurfewError) => void;
}

/**
 * Tracks the session of a stream or WebSocket until it ends. The verifier reports revocations and changes, and the
 * watch also renews the JWT because nodes do not announce expirations. While the verifier is stale, the watch ends with
 * `Unavailable` unless a node keeps confirming the session. These checks don't reset the idle timeout.
 */
export class SessionWatch {
  readonly #checker: SessionChecker;
  readonly #verifier: Verifier;
  readonly #credential: Login["credential"];
  readonly #events: WatchEvents;
  readonly #timer: NodeJS.Timeout;
  readonly #deadline = new StaleDeadline(
    () => this.#isVerified || this.#verifier.core.acceptsWhileStale() || performance.now() < this.#confirmedUntilMs,
    () => {
      const details = { code: "verifier_stale", status: 503, retryAfter: 1 };
      this.#end(new Unavailable("no node has confirmed the session; connect again", details));
    },
  );
  /** `null` for a provisional session, which has no JWT, so that only nodes can check it. */
  #session: ActiveSession | null = null;
  #renewAtMs = Infinity;
  #nextCheckMs = 0;
  #confirmedUntilMs = 0;
  #unwatch: () => void = () => undefined;
  #isClosed = false;

  constructor(checker: SessionChecker, verifier: Verifier, login: Login | ProvisionalLogin, events: WatchEvents) {
    this.#checker = checker;
    this.#verifier = verifier;
    this.#credential = login.credential;
    this.#events = events;
    if ("jwt" in login.session) this.#track(login.session);
    this.#timer = setInterval(() => {
      this.#poll();
    }, POLL_INTERVAL_MS).unref();
  }

  /** Stops the watch without calling `onEnd`. */
  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    this.#deadline.cancel();
    clearInterval(this.#timer);
  }

  get #isVerified(): boolean {
    return this.#session !== null && this.#verifier.core.isReady;
  }

  get #isOutdated(): boolean {
    return this.#session !== null && this.#verifier.core.revocations.revocationReason(this.#session.claims) !== null;
  }

  #track(session: ActiveSession): void {
    this.#unwatch();
    this.#session = session;
    // Add jitter, so that clients that reconnect together after a restart don't renew together.
    const lifetimeFraction = this.#credential.kind === "jwt" ? 1 : 0.6 + Math.random() * 0.2;
    const nowMs = this.#verifier.core.nowMs();
    this.#renewAtMs = nowMs + (session.expiresAt.getTime() - nowMs) * lifetimeFraction;
    this.#unwatch = this.#verifier.watch(session, (code) => {
      if (code === "session_revoked") this.#end(new LoginRequired("the session was revoked", { code, status: 401 }));
      // After `verifier_stale`, polling still detects a revocation.
      else if (code !== "verifier_stale") this.#renewAtMs = 0;
    });
  }

  #poll(): void {
    this.#deadline.update();
    if (performance.now() < this.#nextCheckMs) return;
    const isRenewalDue = this.#verifier.core.nowMs() >= this.#renewAtMs;
    const mayPollNode = checksInFlight < MAX_CONCURRENT_CHECKS || !this.#verifier.hasFeed;
    if (isRenewalDue || this.#isOutdated || (!this.#isVerified && mayPollNode)) void this.#check(isRenewalDue);
  }

  async #check(isRenewalDue: boolean): Promise<void> {
    const [{ kind, value }, current, startMs] = [this.#credential, this.#session, performance.now()];
    this.#nextCheckMs = Infinity;
    checksInFlight++;
    try {
      if (isRenewalDue && kind === "jwt")
        throw new LoginRequired("the JWT has expired", { code: "token_expired", status: 401 });
      const session = await (isRenewalDue && current !== null
        ? this.#checker.renew(value, current)
        : this.#checker.check(this.#credential, { kind: "passive" }));
      if (session === null)
        throw new LoginRequired("the session belongs to another application", { code: "token_invalid", status: 401 });
      this.#confirmedUntilMs = startMs + CONFIRMATION_MS;
      if (this.#isClosed || "isProvisional" in session) return;
      this.#track(session);
      this.#events.onRenew(session);
    } catch (error) {
      // An outage must not keep an expired JWT or outdated claims in use.
      const isExpired = current !== null && current.expiresAt.getTime() < this.#verifier.core.nowMs();
      if (isExpired || this.#isOutdated || error instanceof LoginRequired) this.#end(error as CurfewError);
    } finally {
      checksInFlight--;
      this.#nextCheckMs = startMs + REMOTE_CHECK_INTERVAL_MS;
    }
  }

  #end(reason: CurfewError): void {
    if (this.#isClosed) return;
    this.close();
    this.#events.onEnd(reason);
  }
}
