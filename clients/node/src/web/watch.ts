/** Keeps the logins of long requests current. */
import { type CurfewError, LoginRequired, unauthorized, Unavailable } from "../errors.js";
import { POLL_INTERVAL_MS, StaleDeadline } from "../verifier/stale-deadline.js";
import type { SessionChecker } from "./checker.js";
import type { LoggedIn, Login, State } from "./state.js";

const REMOTE_CHECK_INTERVAL_MS = 1000;
const SWEEP_INTERVAL_MS = 1000;
/** How long a node's confirmation takes the place of a lease, counted from the start of the check. */
const CONFIRMATION_MS = 1500;
/** While the verifier is stale, every watch falls back to the nodes. This limit protects a struggling cluster. */
const MAX_CONCURRENT_CHECKS = 32;
let checksInFlight = 0;

/** Keeps the JWTs of slow handlers current, with one timer for all requests. */
export class InFlightRequests {
  /** When to give up on each request's handler, by `performance.now()`. */
  readonly #deadlines = new Map<{ readonly state: State }, number>();
  readonly #checker: SessionChecker;
  #timer: NodeJS.Timeout | undefined;

  constructor(checker: SessionChecker) {
    this.#checker = checker;
  }

  add(request: { readonly state: State }, deadlineMs: number): void {
    this.#deadlines.set(request, deadlineMs);
    if (this.#timer !== undefined) return;
    this.#timer = setInterval(this.#sweep, SWEEP_INTERVAL_MS);
    // In some runtimes, a timer is a number.
    (this.#timer as Partial<NodeJS.Timeout>).unref?.();
  }

  delete(request: { readonly state: State }): void {
    this.#deadlines.delete(request);
  }

  clear(): void {
    this.#deadlines.clear();
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  readonly #sweep = (): void => {
    for (const [request, deadlineMs] of this.#deadlines) {
      const { state } = request;
      if (performance.now() >= deadlineMs) this.delete(request);
      else if (state.kind === "logged-in") {
        this.#checker.renewIfDue(state).catch((error: unknown) => {
          if (!(error instanceof Unavailable) && request.state === state) this.delete(request);
        });
      }
    }
    if (this.#deadlines.size === 0) this.clear();
  };
}

/**
 * Tracks the session of a stream or WebSocket until it ends. The verifier reports revocations and changes, and the
 * watch also renews the JWT because nodes do not announce expirations. While the verifier is stale, the watch ends with
 * `Unavailable` unless a node keeps confirming the session. Only nodes can check a provisional session, which has no
 * JWT. These checks don't reset the idle timeout.
 */
export class SessionWatch {
  /** The login with its latest JWT, whose claims may have changed. */
  login: Login;
  readonly #checker: SessionChecker;
  readonly #onEnd: (reason: CurfewError) => void;
  readonly #timer = setInterval(this.#poll.bind(this), POLL_INTERVAL_MS).unref();
  readonly #deadline = new StaleDeadline(
    () =>
      this.#isVerified || this.#checker.verifier.core.acceptsWhileStale() || performance.now() < this.#confirmedUntilMs,
    () => {
      const details = { code: "verifier_stale", status: 503, retryAfter: 1 };
      this.#end(new Unavailable("no node has confirmed the session; connect again", details));
    },
  );
  #renewAtMs = Infinity;
  #nextCheckMs = 0;
  #confirmedUntilMs = 0;
  #unwatch: (() => void) | undefined;
  #isClosed = false;

  constructor(checker: SessionChecker, login: Login, onEnd: (reason: CurfewError) => void) {
    this.login = login;
    this.#checker = checker;
    this.#onEnd = onEnd;
    if (login.kind === "logged-in") this.#track(login);
  }

  /** Stops the watch without calling `onEnd`. */
  close(): void {
    this.#isClosed = true;
    this.#unwatch?.();
    this.#deadline.cancel();
    clearInterval(this.#timer);
  }

  get #isVerified(): boolean {
    return this.login.kind === "logged-in" && this.#checker.verifier.core.isReady;
  }

  #track(login: LoggedIn): void {
    const { verifier } = this.#checker;
    this.#unwatch?.();
    this.login = login;
    // Add jitter, so that clients that reconnect together after a restart don't renew together.
    const lifetimeFraction = login.credential.kind === "jwt" ? 1 : 0.6 + Math.random() * 0.2;
    const nowMs = verifier.core.nowMs();
    this.#renewAtMs = nowMs + (login.session.expiresAt.getTime() - nowMs) * lifetimeFraction;
    this.#unwatch = verifier.watch(login.session, (code) => {
      if (code === "session_revoked") this.#end(unauthorized(code, "the session was revoked"));
      // After `verifier_stale`, polling still detects a revocation.
      else if (code !== "verifier_stale") this.#renewAtMs = 0;
    });
  }

  #poll(): void {
    const { verifier } = this.#checker;
    this.#deadline.update();
    if (performance.now() < this.#nextCheckMs) return;
    const isRenewalDue = verifier.core.nowMs() >= this.#renewAtMs;
    const needsNode = !this.#isVerified && (checksInFlight < MAX_CONCURRENT_CHECKS || !verifier.hasFeed);
    if (isRenewalDue || needsNode || this.#checker.revocationReason(this.login)) void this.#check(isRenewalDue);
  }

  async #check(isRenewalDue: boolean): Promise<void> {
    const [checker, current, startMs] = [this.#checker, this.login, performance.now()];
    this.#nextCheckMs = Infinity;
    checksInFlight++;
    try {
      if (isRenewalDue && current.credential.kind === "jwt") throw unauthorized("token_expired", "the JWT has expired");
      const login = await (isRenewalDue && current.kind === "logged-in"
        ? checker.renew(current)
        : checker.check(current.credential, { kind: "passive" }));
      if (login === null) throw unauthorized("token_invalid", "the session belongs to another application");
      this.#confirmedUntilMs = startMs + CONFIRMATION_MS;
      if (!this.#isClosed && login.kind === "logged-in") this.#track(login);
    } catch (error) {
      // An outage must not keep an expired JWT or outdated claims in use.
      const isExpired =
        current.kind === "logged-in" && current.session.expiresAt.getTime() < checker.verifier.core.nowMs();
      if (isExpired || checker.revocationReason(current) || error instanceof LoginRequired)
        this.#end(error as CurfewError);
    } finally {
      checksInFlight--;
      this.#nextCheckMs = startMs + REMOTE_CHECK_INTERVAL_MS;
    }
  }

  #end(reason: CurfewError): void {
    if (this.#isClosed) return;
    this.close();
    this.#onEnd(reason);
  }
}
