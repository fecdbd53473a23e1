import type { AuthenticateRequest, SessionShape } from "../../client/api.js";
import type { AuthenticatedSession, Client } from "../../client/client.js";
import { CurfewError, LoginRequired, Refused, SettingsError, toEndReason, Unavailable } from "../../errors.js";
import { fromRefused } from "../../problem.js";
import { isServerless } from "../../runtime.js";
import { checkNodeVerdict } from "../../verifier/node-verdict.js";
import type { Verifier } from "../../verifier/verifier.js";
import { CookieExpiryTracker } from "../cookies/cookie-expiry.js";
import { CircuitBreaker } from "./circuit-breaker.js";
import { type InFlightRequest, InFlightRequests } from "./in-flight.js";
import { JwtCache, cacheKey, keyOf } from "./jwt-cache.js";
import { peekClaims, readJwt } from "./jwt.js";
import type { ActiveSession, Credential, Login, ProvisionalLogin, ProvisionalSession } from "./login.js";
import { OutageFallback } from "./outage-fallback.js";
import { RejectionCache } from "./rejection-cache.js";
import {
  DEFAULT_TOUCH_INTERVAL_MS,
  firstTouchMs,
  nextTouchMs,
  renewalMs,
  Schedule,
  usableUntilMs,
} from "./schedule.js";

/** Checks don't need a leader, so there is no reason to stall a page for an entire election. */
const CHECK_TIMEOUT_MS = 3000;

/** A node's message suggests that the session is gone, but it stays active after a step-up. */
const UNKNOWN_TOKEN_MESSAGE = "the session token is unknown or was replaced; log in again";

/** What caused a check. */
export interface Trigger {
  /** Only `request` counts as activity. Streams and passive paths use `passive`. */
  readonly kind: "request" | "passive" | "handler";
  /** The client that sends the request's trace headers. */
  readonly client?: Client;
}

/** `null` means that the session is anonymous or belongs to another application. */
type Checked = ActiveSession | ProvisionalSession | null;

/** The result of a refresh. `successor` is `null` if the client must keep its current token. */
export interface RefreshResult {
  readonly active: ActiveSession;
  readonly session: SessionShape;
  readonly successor: string | null;
}

/**
 * Resolves a credential to its session: in memory if its JWT is cached and valid, and otherwise with one request to a
 * node. Concurrent requests for the same session share that request. Requests that are checked in memory periodically
 * call a node in the background, which resets the idle timeout and renews the JWT before it expires.
 */
export class SessionChecker {
  readonly cookieExpiries = new CookieExpiryTracker();
  readonly breaker: CircuitBreaker;
  readonly #client: Client;
  readonly #verifier: Verifier;
  readonly #audience: string;
  readonly #jwts = new JwtCache();
  readonly #rejections = new RejectionCache();
  readonly #pending = new Map<string, Promise<Checked>>();
  /** Keyed by the hash of a session token, or by the session ID of a bearer JWT. */
  readonly #schedule = new Schedule();
  readonly #fallback: OutageFallback;
  /** A serverless platform would freeze a call that outlasts its request. */
  readonly #awaitsBackgroundCalls = isServerless();
  readonly #inFlight = new InFlightRequests((login) => this.#renewIfDue(login));
  #canReportJwts = true;

  constructor(
    client: Client,
    verifier: Verifier,
    settings: { audience: string; timeoutMs: number; acceptSeconds: number },
  ) {
    this.#client = client;
    this.#verifier = verifier;
    this.#audience = settings.audience;
    this.#fallback = new OutageFallback(verifier.core, settings.acceptSeconds > 0);
    this.breaker = new CircuitBreaker(Math.min(settings.timeoutMs, CHECK_TIMEOUT_MS), () => verifier.core.isReady);
  }

  /**
   * Throws `LoginRequired` if the session has ended, and `Unavailable` if no node can check it.
   */
  check(credential: Credential, trigger: Trigger): Promise<Checked> {
    if (this.#verifier.hasFeed) return this.#check(credential, trigger);
    return this.#check(credential, trigger).catch(async (error: unknown) => {
      // An API key without `sessions:read` can check JWTs only with the feed.
      if (!(error instanceof CurfewError && error.code === "insufficient_scope" && this.#verifier.requestFeed()))
        throw error;
      await this.#verifier.ready();
      return this.#check(credential, trigger);
    });
  }

  /** Checks a token with a quorum before a write by session ID or user ID, because the cache may hold a replaced token. */
  async confirm(credential: Credential, client: Client): Promise<void> {
    if (credential.kind === "token") await this.readLatest(credential, client);
  }

  /** Checks a token or a JWT with a quorum, and returns its session. */
  async readLatest({ kind, value }: Credential, client: Client): Promise<SessionShape> {
    const credential = kind === "token" ? { session_token: value } : { session_jwt: value };
    try {
      const { session } = await this.breaker.runWrite((options) =>
        client.authenticate({ ...credential, consistency: "strict" }, options),
      );
      return session;
    } catch (error) {
      if (kind === "token") this.#recordRejection(cacheKey(value), error);
      throw error;
    }
  }

  #recordRejection(key: string, error: unknown): void {
    if (!(error instanceof LoginRequired) || this.#rejections.get(key) !== null) return;
    this.#fallback.recordRejection(this.#jwts.get(key), error);
    this.#jwts.delete(key);
    // After a step-up, the session is still active, so this rejection can change.
    if (error.code === "session_not_found" && error.isReplaced === true) return;
    const { code, status, message, isReplaced, endReason } = error;
    this.#rejections.add(key, { code, status, message, isReplaced, endReason });
  }

  async #check(credential: Credential, trigger: Trigger): Promise<Checked> {
    if (credential.kind === "jwt") return this.#checkJwt(credential.value, trigger);
    const key = keyOf(credential);
    const rejection = this.#rejections.get(key);
    if (rejection !== null) throw new LoginRequired(rejection.message, rejection);
    const jwt = this.#jwts.get(key);
    const result = jwt === undefined ? null : this.#verify(jwt);
    const nowMs = this.#verifier.core.verifiedAtMs;
    if (result === null || result instanceof Refused || nowMs >= usableUntilMs(result.claims))
      return this.#renewShared(key, credential.value, trigger);
    if (trigger.kind === "request" && this.#schedule.claim(key, nowMs)) {
      // A later request retries. It also reports a rejection, which `#renew` has cached.
      const call = this.#renew(key, credential.value, trigger).catch(() => {
        this.#reschedule(key, 0);
      });
      if (this.#awaitsBackgroundCalls) await call;
    }
    return result;
  }

  /** Renews a stream's JWT even if it is valid, unless a request or another stream has already replaced `current`. */
  async renew(token: string, current: ActiveSession): Promise<Checked> {
    const key = cacheKey(token);
    return this.#jwts.get(key) === current.jwt
      ? this.#renewShared(key, token, { kind: "passive" })
      : this.check({ kind: "token", value: token }, { kind: "passive" });
  }

  /** Keeps the cached JWT of a request current while its handler runs. */
  track(login: Login | null): InFlightRequest {
    // Workers cancel a timer when the request that created it ends, so requests can't share one.
    const owner = this.#awaitsBackgroundCalls
      ? new InFlightRequests((current) => this.#renewIfDue(current))
      : this.#inFlight;
    const request = { owner, login, deadlineMs: Infinity };
    owner.add(request);
    return request;
  }

  untrack(request: InFlightRequest): void {
    if (request.owner === this.#inFlight) request.owner.delete(request);
    else request.owner.clear();
  }

  close(): void {
    this.#inFlight.clear();
  }

  async #renewIfDue({ credential, session }: Login): Promise<void> {
    const nowMs = this.#verifier.core.nowMs();
    if (credential.kind === "jwt" || nowMs < renewalMs(session.claims)) return;
    const key = keyOf(credential);
    if (this.#rejections.get(key) !== null || nowMs < renewalMs(readJwt(this.#jwts.get(key) ?? session.jwt).claims))
      return;
    await this.#coalesce(`handler${key}`, () => this.#renew(key, credential.value, { kind: "handler" }));
  }

  /** Returns a login's JWT, or its cached replacement if the handler has outlasted it. */
  currentJwt({ credential, session }: Login): string {
    if (credential.kind === "jwt" || this.#verifier.core.nowMs() < usableUntilMs(session.claims)) return session.jwt;
    return this.#jwts.get(keyOf(credential)) ?? session.jwt;
  }

  /** Exchanges a refresh token. The result is never cached or shared, because an attacker and the owner must get different successors. */
  async refresh(token: string, client: Client): Promise<RefreshResult> {
    const { session, session_jwt, refresh_token } = await this.breaker.runWrite((options) =>
      client.refresh({ refresh_token: token }, options),
    );
    const active = this.#requireCurrent(session_jwt);
    if (active === null)
      throw new LoginRequired("the session belongs to another application", { code: "token_invalid", status: 401 });
    return { active, session, successor: refresh_token ?? null };
  }

  /** Throws if this application would reject a session with this audience. */
  checkAudience(audience: readonly string[]): void {
    if (audience.includes(this.#audience)) return;
    const actual = audience[0] ?? "";
    throw new SettingsError(
      `sessions of this API key have the audience ${actual}, not ${this.#audience}; set CURFEW_AUDIENCE to ${actual}`,
    );
  }

  cacheJwt(token: string, response: AuthenticatedSession): ActiveSession {
    const key = cacheKey(token);
    this.#jwts.set(key, response.session_jwt);
    this.#scheduleRenewal(key, response);
    return readJwt(response.session_jwt);
  }

  /** Fetches a new JWT with a quorum read after the session has changed. */
  async reload(token: string, client: Client): Promise<ActiveSession> {
    return this.cacheJwt(
      token,
      await this.#authenticate({ session_token: token, consistency: "strict" }, { kind: "request", client }),
    );
  }

  /** Records a local revocation or token replacement, which the verifier would learn about late or not at all. */
  recordRevocation(tokenOrSessionId: string, reason: "logout" | "replaced", message = "the session was revoked"): void {
    const key = cacheKey(tokenOrSessionId);
    this.#jwts.delete(key);
    this.#fallback.exclude(tokenOrSessionId);
    this.cookieExpiries.forget(key);
    const code = "session_revoked";
    const endReason = toEndReason(code, { cause: "revoked", reason });
    this.#rejections.add(key, { code, status: 401, message, isReplaced: reason === "replaced", endReason });
  }

  /** Whether this process has learned since the request's check that its token is no longer valid. */
  isRejected({ credential, session }: Login | ProvisionalLogin): boolean {
    return (
      this.#rejections.get(keyOf(credential)) !== null ||
      ("claims" in session && this.#verifier.core.revocations.revocationReason(session.claims) !== null)
    );
  }

  async #checkJwt(jwt: string, trigger: Trigger): Promise<Checked> {
    if (!this.#isForThisApplication(jwt)) return null;
    const result = this.#verify(jwt);
    if (result instanceof Refused && result.code !== "verifier_stale") throw fromRefused(result);
    if (this.#rejections.size > 0 && this.#rejections.get(cacheKey(readJwt(jwt).sessionId)) !== null) {
      throw fromRefused(new Refused("session_revoked", "the session was revoked"));
    }
    if (result instanceof Refused) {
      return this.#coalesce(trigger.kind + cacheKey(jwt), () => this.#verifyRemotely(jwt, trigger)).catch(
        (error: unknown) => {
          this.#fallback.recordRejection(jwt, error);
          // The verifier may have learned the issuer meanwhile.
          return this.#isForThisApplication(jwt) ? this.#fallback.accept(jwt, error) : null;
        },
      );
    }
    if (
      trigger.kind === "request" &&
      this.#canReportJwts &&
      this.#schedule.claim(result.sessionId, this.#verifier.core.verifiedAtMs, firstTouchMs(result.claims))
    ) {
      const call = this.#reportJwt(result, trigger);
      if (this.#awaitsBackgroundCalls) await call;
    }
    return result;
  }

  /** Resets the idle timeout for a request that carries only a JWT. */
  async #reportJwt({ jwt, sessionId }: ActiveSession, trigger: Trigger): Promise<void> {
    const laterMs = this.#verifier.core.nowMs() + DEFAULT_TOUCH_INTERVAL_MS;
    try {
      const { session } = await this.#authenticate({ session_jwt: jwt }, trigger);
      this.#reschedule(sessionId, nextTouchMs(session) ?? laterMs);
    } catch (error) {
      const code = error instanceof CurfewError ? error.code : null;
      if (code === "insufficient_scope") this.#canReportJwts = false;
      // The API key may have no access to the application that owns the session.
      this.#reschedule(sessionId, code === "session_not_found" ? laterMs : 0);
    }
  }

  #scheduleRenewal(key: string, { session, session_jwt }: AuthenticatedSession): void {
    if (session.user_id !== null)
      this.#reschedule(key, Math.min(nextTouchMs(session) ?? Infinity, renewalMs(readJwt(session_jwt).claims)));
  }

  #reschedule(key: string, dueMs: number): void {
    this.#schedule.set(key, dueMs, this.#verifier.core.nowMs());
  }

  /** Checks the issuer and audience without verifying the signature. */
  #isForThisApplication(jwt: string): boolean {
    const claims = peekClaims(jwt);
    return (
      claims !== null && [claims.aud].flat().includes(this.#audience) && this.#verifier.core.mayBeIssuer(claims.iss)
    );
  }

  /** Implements "Ask a node" in verifier/docs/feed-protocol.md. */
  async #verifyRemotely(jwt: string, trigger: Trigger): Promise<ActiveSession> {
    const { core } = this.#verifier;
    try {
      const claims = core.checkWithoutLease(jwt);
      checkNodeVerdict(claims, await this.#authenticate({ session_jwt: jwt }, trigger));
      core.checkWithoutLease(jwt);
      return readJwt(jwt);
    } catch (error) {
      throw error instanceof Refused ? fromRefused(error) : error;
    }
  }

  /** Each trigger has its own shared call, because only some calls count as activity. */
  #renewShared(key: string, token: string, trigger: Trigger): Promise<Checked> {
    return this.#coalesce(trigger.kind + key, () => this.#renew(key, token, trigger)).catch((error: unknown) => {
      const session = this.#fallback.accept(this.#jwts.get(key), error);
      if (this.#verifier.core.nowMs() >= session.expiresAt.getTime()) throw error;
      return session;
    });
  }

  async #renew(key: string, token: string, trigger: Trigger): Promise<Checked> {
    const previousJwt = this.#jwts.get(key);
    const session = await this.#exchange(token, trigger).catch((error: unknown) => {
      this.#recordRejection(key, error);
      throw error;
    });
    // Don't overwrite the result of a concurrent change or logout.
    if (session !== null && "jwt" in session && this.#jwts.get(key) === previousJwt) this.#jwts.set(key, session.jwt);
    return session;
  }

  async #exchange(token: string, trigger: Trigger): Promise<Checked> {
    const first = await this.#authenticate({ session_token: token }, trigger);
    const { provisional_user_id: userId, session_id: sessionId, audience } = first.session;
    if (userId != null) return audience.includes(this.#audience) ? { isProvisional: true, userId, sessionId } : null;
    const result = this.#checkIssued(first.session_jwt);
    if (!(result instanceof Refused)) return result;
    // The verifier already knows of a revocation or a change that has not reached this node.
    const strict = await this.#authenticate({ session_token: token, consistency: "strict" }, trigger);
    return this.#requireCurrent(strict.session_jwt);
  }

  /** Throws if the verifier knows that a newly issued JWT is already revoked or outdated. */
  #requireCurrent(jwt: string): ActiveSession | null {
    const result = this.#checkIssued(jwt);
    if (!(result instanceof Refused)) return result;
    if (result.code === "session_revoked") throw fromRefused(result);
    throw new Unavailable("the session is changing; try again", {
      code: "session_changed",
      status: 503,
      retryAfter: 1,
    });
  }

  /**
   * Checks a JWT that a node has just issued, trusting the node if the verifier is stale or lacks the signing key.
   * Anonymous sessions have no JWT.
   */
  #checkIssued(jwt: string | undefined): ActiveSession | Refused | null {
    if (jwt === undefined) return null;
    const result = this.#verify(jwt);
    if (!(result instanceof Refused)) return result;
    return result.code === "session_revoked" || result.code === "session_changed"
      ? result
      : this.#decodeIfAudienceMatches(jwt);
  }

  #verify(jwt: string): ActiveSession | Refused {
    try {
      if (this.#verifier.mayAcceptWhileStale && !this.#verifier.core.isReady) {
        this.#verifier.core.checkWithoutLease(jwt);
        return new Refused("verifier_stale", "the verifier may have missed revocations", 1);
      }
      return { jwt, ...this.#verifier.verify(jwt) };
    } catch (error) {
      if (error instanceof Refused) return error;
      throw error;
    }
  }

  /** Skips verification, so the JWT must come from a node. */
  #decodeIfAudienceMatches(jwt: string): ActiveSession | null {
    const session = readJwt(jwt);
    return [session.claims.aud].flat().includes(this.#audience) ? session : null;
  }

  async #authenticate(request: AuthenticateRequest, trigger: Trigger): Promise<AuthenticatedSession> {
    const body = trigger.kind === "request" ? request : { ...request, touch: false };
    const response = await this.breaker
      .run((options) => (trigger.client ?? this.#client).authenticate(body, options))
      .catch((error: unknown) => {
        if (error instanceof LoginRequired && error.code === "session_not_found" && request.session_token != null)
          error.message = UNKNOWN_TOKEN_MESSAGE;
        throw error;
      });
    if (request.session_token != null) {
      const key = cacheKey(request.session_token);
      this.cookieExpiries.observe(key, response.session);
      if (trigger.kind === "request") this.#scheduleRenewal(key, response);
    }
    return response;
  }

  #coalesce(key: string, load: () => Promise<Checked>): Promise<Checked> {
    // Without the feed, a shared response could predate a revocation. Workers also can't share I/O between requests.
    if (!this.#verifier.hasFeed) return load();
    const pending = this.#pending.get(key);
    if (pending !== undefined) return pending;
    const promise = load().finally(() => this.#pending.delete(key));
    this.#pending.set(key, promise);
    return promise;
  }
}
