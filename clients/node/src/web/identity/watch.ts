import { type CurfewError, LoginRequired } from "../../errors.js";
import type { Verifier } from "../../verifier/verifier.js";
import type { SessionChecker } from "./checker.js";
import type { ActiveSession, Login, ProvisionalLogin } from "./login.js";

/** How often a watch checks the verifier's local state. */
const POLL_INTERVAL_MS = 500;
const REMOTE_CHECK_INTERVAL_MS = 1000;
/** While the verifier is stale, every watch falls back to the nodes. This limit protects a struggling cluster. */
const MAX_CONCURRENT_CHECKS = 32;
let checksInFlight = 0;
/** How long a provisional session stays open during an outage, which matches a JWT's default lifetime. */
const MAX_UNCHECKED_MS = 300_000;

export interface WatchEvents {
  /** Called with the session's latest JWT, whose claims may have changed. */
  readonly onRenew: (session: ActiveSession) => void;
  readonly onEnd: (reason: CurfewError) => void;
}

/** Polls the nodes, because a provisional session has no JWT for the verifier to watch. */
export function watchProvisional(
  checker: SessionChecker,
  { credential }: ProvisionalLogin,
  onEnd: WatchEvents["onEnd"],
): Pick<SessionWatch, "close"> {
  let [isClosed, checkedMs] = [false, performance.now()];
  const poll = async (): Promise<void> => {
    try {
      await checker.check(credential, { kind: "passive" });
      checkedMs = performance.now();
    } catch (error) {
      if (!isClosed && (error instanceof LoginRequired || performance.now() - checkedMs > MAX_UNCHECKED_MS)) {
        isClosed = true;
        onEnd(error as CurfewError);
      }
    }
    if (!isClosed) timer.refresh();
  };
  const timer = setTimeout(() => void poll(), REMOTE_CHECK_INTERVAL_MS).unref();
  const close = (): void => {
    isClosed = true;
    clearTimeout(timer);
  };
  return { close };
}

/**
 * Tracks the session of a stream or WebSocket until it ends. The verifier reports revocations and changes, and the
 * watch also renews the JWT because nodes do not announce expirations. While no node responds, the session is treated
 * as active until its JWT expires. These checks don't reset the idle timeout.
 */
export class SessionWatch {
  readonly #checker: SessionChecker;
  readonly #verifier: Verifier;
  readonly #credential: Login["credential"];
  readonly #events: WatchEvents;
  #session: ActiveSession;
  #renewAtMs = 0;
  #unwatch: () => void = () => undefined;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(checker: SessionChecker, verifier: Verifier, { credential, session }: Login, events: WatchEvents) {
    this.#checker = checker;
    this.#verifier = verifier;
    this.#credential = credential;
    this.#session = session;
    this.#events = events;
    this.#track(session);
    this.#schedulePoll(POLL_INTERVAL_MS * Math.random());
  }

  /** Stops the watch without calling `onEnd`. */
  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    clearTimeout(this.#timer);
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
      // `verifier_stale` means that there are too many watches. Polling still detects a revocation.
      else if (code !== "verifier_stale") this.#renewAtMs = 0;
    });
  }

  #schedulePoll(delayMs: number): void {
    if (!this.#isClosed) this.#timer = setTimeout(() => void this.#poll(), delayMs).unref();
  }

  async #poll(): Promise<void> {
    const { core } = this.#verifier;
    const isRenewalDue = core.nowMs() >= this.#renewAtMs;
    const mayPollNode = checksInFlight < MAX_CONCURRENT_CHECKS || !this.#verifier.hasFeed;
    const needsCheck =
      isRenewalDue ||
      core.revocations.revocationReason(this.#session.claims) !== null ||
      (!core.isReady && mayPollNode);
    if (needsCheck) await this.#check(isRenewalDue);
    this.#schedulePoll(needsCheck ? REMOTE_CHECK_INTERVAL_MS : POLL_INTERVAL_MS);
  }

  async #check(isRenewalDue: boolean): Promise<void> {
    const { kind, value } = this.#credential;
    checksInFlight++;
    try {
      if (isRenewalDue && kind === "jwt")
        throw new LoginRequired("the JWT has expired", { code: "token_expired", status: 401 });
      const session = await (isRenewalDue
        ? this.#checker.renew(value, this.#session)
        : this.#checker.check(this.#credential, { kind: "passive" }));
      if (session === null || "isProvisional" in session)
        throw new LoginRequired("the session belongs to another application", { code: "token_invalid", status: 401 });
      if (this.#isClosed) return;
      this.#track(session);
      this.#events.onRenew(session);
    } catch (error) {
      // An outage must not keep an expired JWT or outdated claims in use.
      const { core } = this.#verifier;
      const isJwtInvalid =
        this.#session.expiresAt.getTime() < core.nowMs() ||
        core.revocations.revocationReason(this.#session.claims) !== null;
      if (isJwtInvalid || error instanceof LoginRequired) this.#end(error as CurfewError);
    } finally {
      checksInFlight--;
    }
  }

  #end(reason: CurfewError): void {
    if (this.#isClosed) return;
    this.close();
    this.#events.onEnd(reason);
  }
}
