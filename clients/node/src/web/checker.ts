import type { AuthenticateRequest, SessionShape } from "../client/api.js";
import type { AuthenticatedSession, Client } from "../client/client.js";
import { hasCode, isOutage, LoginRequired, Refused, toEndReason, unauthorized, Unavailable } from "../errors.js";
import { fromRefused } from "../problem.js";
import { isServerless } from "../runtime.js";
import type { ResolvedSettings } from "../settings.js";
import { checkNodeVerdict } from "../verifier/node-verdict.js";
import type { Verifier } from "../verifier/verifier.js";
import { CircuitBreaker } from "./circuit-breaker.js";
import { type ActiveSession, peekClaims, readJwt } from "./jwt.js";
import { firstTouchMs, keyOf, nextTouchMs, renewalMs, SessionCache, usableUntilMs } from "./session-cache.js";
import { type Credential, credentialField, isSteppedUp, type LoggedIn, loggedIn, type Login } from "./state.js";

/** How often nodes record the use of a session that has no idle timeout. */
const DEFAULT_TOUCH_INTERVAL_MS = 600_000;
const REVOKED_MESSAGE = "the session was revoked";

/** What caused a check. */
export interface Trigger {
  /** Only `request` counts as activity. Streams and passive paths use `passive`. */
  readonly kind: "request" | "passive" | "handler";
  /** The request, whose client sends its trace headers. */
  readonly source?: { readonly client: Client };
}

/**
 * Resolves a credential to its session: in memory if its JWT is cached and valid, and otherwise with one request to a
 * node. Concurrent requests for the same session share that request. Requests that are checked in memory periodically
 * call a node in the background, which resets the idle timeout and renews the JWT before it expires.
 */
export class SessionChecker {
  readonly cache = new SessionCache();
  readonly breaker: CircuitBreaker;
  readonly verifier: Verifier;
  readonly audience: string;
  readonly #client: Client;
  readonly #pending = new Map<string, Promise<Login | null>>();
  /** A serverless platform would freeze a call that outlasts its request. */
  readonly #awaitsBackgroundCalls = isServerless();
  #canReportJwts = true;

  constructor(client: Client, verifier: Verifier, { audience, timeoutMs }: ResolvedSettings) {
    this.#client = client;
    this.verifier = verifier;
    this.audience = audience;
    this.breaker = new CircuitBreaker(timeoutMs, () => verifier.core.isReady);
  }

  /**
   * Returns `null` if the session is anonymous or belongs to another application. Throws `LoginRequired` if it has
   * ended, and `Unavailable` if no node can check it.
   */
  check(credential: Credential, trigger: Trigger): Promise<Login | null> {
    const login = (credential.kind === "jwt" ? this.#checkJwt : this.#checkToken).call(this, credential, trigger);
    if (this.verifier.hasFeed) return login;
    return login.catch(async (error: unknown) => {
      // An API key without `sessions:read` can check JWTs only with the feed.
      if (!hasCode(error, "insufficient_scope") || !this.verifier.requestFeed()) throw error;
      await this.verifier.ready();
      return this.check(credential, trigger);
    });
  }

  /** Checks a credential with a quorum, because the cache may hold a replaced token. Returns its session. */
  async readLatest(credential: Credential, client: Client): Promise<SessionShape> {
    const request = { ...credentialField(credential), consistency: "strict" } as const;
    const response = this.breaker.runWrite((options) => client.authenticate(request, options));
    return (await response.catch((error: unknown) => this.#recordRejection(credential, error))).session;
  }

  /** Renews a stream's JWT even if it is valid, unless a request or another stream has already replaced it. */
  renew({ credential, session }: LoggedIn): Promise<Login | null> {
    const isCurrent = this.cache.jwts.get(keyOf(credential)) === session.jwt;
    return isCurrent ? this.#renewShared(credential, { kind: "passive" }) : this.check(credential, { kind: "passive" });
  }

  /** Keeps the cached JWT of a request current while its handler runs. */
  async renewIfDue({ credential, session }: LoggedIn): Promise<void> {
    const [nowMs, key] = [this.verifier.core.nowMs(), keyOf(credential)];
    if (credential.kind === "jwt" || nowMs < renewalMs(session.claims) || this.cache.rejection(key) !== null) return;
    if (nowMs < renewalMs(readJwt(this.cache.jwts.get(key) ?? session.jwt).claims)) return;
    await this.#coalesce(`handler${key}`, () => this.#renew(credential, { kind: "handler" }));
  }

  /** Returns a login's JWT, or its cached replacement if the handler has outlasted it. */
  currentJwt({ credential, session }: LoggedIn): string {
    if (credential.kind === "jwt" || this.verifier.core.nowMs() < usableUntilMs(session.claims)) return session.jwt;
    return this.cache.jwts.get(keyOf(credential)) ?? session.jwt;
  }

  /**
   * Exchanges a refresh token. The result is never cached or shared, because an attacker and the owner must get
   * different successors.
   */
  async refresh(refresh_token: string, client: Client): Promise<AuthenticatedSession & { active: ActiveSession }> {
    const response = await this.breaker.runWrite((options) => client.refresh({ refresh_token }, options));
    const active = this.#requireCurrent(response.session_jwt);
    if (active === null) throw unauthorized("token_invalid", "the session belongs to another application");
    return { ...response, active };
  }

  /** Caches the JWT that a node has just issued for a token. */
  adopt(credential: Credential, response: AuthenticatedSession): LoggedIn {
    this.cache.jwts.set(keyOf(credential), response.session_jwt);
    this.#scheduleRenewal(credential, response);
    return loggedIn(readJwt(response.session_jwt), credential);
  }

  /** Fetches a new JWT with a quorum read after the session has changed. */
  async reload(credential: Credential, source: { client: Client }): Promise<LoggedIn> {
    return this.adopt(credential, await this.#authenticate(credential, { kind: "request", source }, "strict"));
  }

  /** Records a local revocation or token replacement, which the verifier would learn about late or not at all. */
  recordRevocation(target: Credential | string, reason: "logout" | "replaced", message = REVOKED_MESSAGE): void {
    const [key, code] = [typeof target === "string" ? target : keyOf(target), "session_revoked"];
    const endReason = toEndReason(code, { cause: "revoked", reason });
    this.#exclude(key);
    this.cache.reject(key, { code, status: 401, message, isReplaced: reason === "replaced", endReason });
  }

  /** Whether this process has learned since the request's check that its token is no longer valid. */
  isRejected(login: Login): boolean {
    return this.cache.rejection(keyOf(login.credential)) !== null || this.revocationReason(login) !== null;
  }

  /** Returns why the verifier would now reject the login's JWT, if it would. */
  revocationReason(login: Login): string | null {
    return login.kind === "logged-in" ? this.verifier.core.revocations.revocationReason(login.session.claims) : null;
  }

  async #checkToken(credential: Credential, trigger: Trigger): Promise<Login | null> {
    const key = keyOf(credential);
    const rejection = this.cache.rejection(key);
    if (rejection !== null) throw rejection;
    const jwt = this.cache.jwts.get(key);
    const session = jwt === undefined ? null : this.#verify(jwt);
    const nowMs = this.verifier.core.verifiedAtMs;
    if (session === null || session instanceof Refused || nowMs >= usableUntilMs(session.claims))
      return this.#renewShared(credential, trigger);
    if (trigger.kind === "request" && this.cache.claimCall(key, nowMs)) {
      // A later request retries. It also reports a rejection, which `#renew` has cached.
      const call = this.#renew(credential, trigger).catch(this.#reschedule.bind(this, key, 0));
      if (this.#awaitsBackgroundCalls) await call;
    }
    return loggedIn(session, credential);
  }

  async #checkJwt(credential: Credential, trigger: Trigger): Promise<Login | null> {
    const jwt = credential.value;
    if (!this.#isForThisApplication(jwt)) return null;
    const session = this.#verify(jwt);
    if (session instanceof Refused && session.code !== "verifier_stale") throw fromRefused(session);
    const { sessionId, claims } = session instanceof Refused ? readJwt(jwt) : session;
    if (this.cache.rejection(sessionId) !== null) throw unauthorized("session_revoked", REVOKED_MESSAGE);
    if (session instanceof Refused) {
      const check = this.#coalesce(trigger.kind + keyOf(credential), () => this.#verifyRemotely(credential, trigger));
      // The verifier may have learned the issuer meanwhile.
      return check.catch((error: unknown) =>
        this.#isForThisApplication(jwt) ? loggedIn(this.#acceptDuringOutage(jwt, error), credential) : null,
      );
    }
    const isActivity = trigger.kind === "request" && this.#canReportJwts;
    if (isActivity && this.cache.claimCall(sessionId, this.verifier.core.verifiedAtMs, firstTouchMs(claims))) {
      const call = this.#reportJwt(credential, sessionId, trigger);
      if (this.#awaitsBackgroundCalls) await call;
    }
    return loggedIn(session, credential);
  }

  /** Resets the idle timeout for a request that carries only a JWT. */
  async #reportJwt(credential: Credential, sessionId: string, trigger: Trigger): Promise<void> {
    const laterMs = this.verifier.core.nowMs() + DEFAULT_TOUCH_INTERVAL_MS;
    try {
      this.#reschedule(sessionId, nextTouchMs((await this.#authenticate(credential, trigger)).session) ?? laterMs);
    } catch (error) {
      if (hasCode(error, "insufficient_scope")) this.#canReportJwts = false;
      // The API key may have no access to the application that owns the session.
      this.#reschedule(sessionId, hasCode(error, "session_not_found") ? laterMs : 0);
    }
  }

  /** Implements "Ask a node" in verifier/docs/feed-protocol.md. */
  async #verifyRemotely(credential: Credential, trigger: Trigger): Promise<Login> {
    const { core } = this.verifier;
    try {
      checkNodeVerdict(core.checkWithoutLease(credential.value), await this.#authenticate(credential, trigger));
      core.checkWithoutLease(credential.value);
      return loggedIn(readJwt(credential.value), credential);
    } catch (error) {
      return this.#recordRejection(credential, error instanceof Refused ? fromRefused(error) : error);
    }
  }

  /** Each trigger has its own shared call, because only some calls count as activity. */
  #renewShared(credential: Credential, trigger: Trigger): Promise<Login | null> {
    const key = keyOf(credential);
    return this.#coalesce(trigger.kind + key, () => this.#renew(credential, trigger)).catch((error: unknown) => {
      const session = this.#acceptDuringOutage(this.cache.jwts.get(key), error);
      if (this.verifier.core.nowMs() >= session.expiresAt.getTime()) throw error;
      return loggedIn(session, credential);
    });
  }

  /** Exchanges a token for a JWT. */
  async #renew(credential: Credential, trigger: Trigger): Promise<Login | null> {
    const [{ jwts }, key] = [this.cache, keyOf(credential)];
    const previousJwt = jwts.get(key);
    try {
      const { session: found, session_jwt } = await this.#authenticate(credential, trigger);
      const { provisional_user_id: userId, session_id: sessionId, audience } = found;
      if (!audience.includes(this.audience)) return null;
      if (userId != null) return { kind: "provisional", credential, session: { userId, sessionId } };
      let session = this.#checkIssued(session_jwt);
      // The verifier already knows of a revocation or a change that has not reached this node.
      if (session instanceof Refused)
        session = this.#requireCurrent((await this.#authenticate(credential, trigger, "strict")).session_jwt);
      // Don't overwrite the result of a concurrent change or logout.
      if (session !== null && jwts.get(key) === previousJwt) jwts.set(key, session.jwt);
      return session && loggedIn(session, credential);
    } catch (error) {
      return this.#recordRejection(credential, error);
    }
  }

  /** Remembers a node's verdict, which a stale verifier has not received, and rethrows it. */
  #recordRejection(credential: Credential, error: unknown): never {
    const key = keyOf(credential);
    if (!(error instanceof LoginRequired) || this.cache.rejection(key) !== null) throw error;
    const jwt = credential.kind === "jwt" ? credential.value : this.cache.jwts.get(key);
    if (jwt !== undefined && error.code === "session_revoked") this.#exclude(readJwt(jwt).sessionId);
    if (jwt !== undefined && error.code === "session_changed") this.#exclude(keyOf({ kind: "jwt", value: jwt }));
    this.cache.jwts.delete(key);
    // After a step-up, the session is still active, so that rejection can change.
    if (credential.kind === "token" && !isSteppedUp(error)) this.cache.reject(key, error);
    throw error;
  }

  #exclude(sessionIdOrJwtHash: string): void {
    if (this.verifier.mayAcceptWhileStale) this.cache.excluded.set(sessionIdOrJwtHash, true);
  }

  /** Lets the verifier decide if no node can be asked. Only then does the `accept` mode apply. Otherwise, throws `error`. */
  #acceptDuringOutage(jwt: string | undefined, error: unknown): ActiveSession {
    if (jwt === undefined || !(isOutage(error) || hasCode(error, "insufficient_scope"))) throw error;
    const session = catchRefusal(() => ({ jwt, ...this.verifier.core.verify(jwt) }));
    const isExcluded = (key: string): boolean => this.cache.excluded.get(key) === true;
    if (session instanceof Refused || [session.sessionId, keyOf({ kind: "jwt", value: jwt })].some(isExcluded))
      throw error;
    return session;
  }

  /** Checks the issuer and audience without verifying the signature. */
  #isForThisApplication(jwt: string): boolean {
    const claims = peekClaims(jwt);
    return claims !== null && [claims.aud].flat().includes(this.audience) && this.verifier.core.mayBeIssuer(claims.iss);
  }

  /** Throws if the verifier knows that a newly issued JWT is already revoked or outdated. */
  #requireCurrent(jwt: string): ActiveSession | null {
    const result = this.#checkIssued(jwt);
    if (!(result instanceof Refused)) return result;
    if (result.code === "session_revoked") throw fromRefused(result);
    throw new Unavailable("the session is changing; try again", { code: result.code, status: 503, retryAfter: 1 });
  }

  /**
   * Checks a JWT that a node has just issued, trusting the node if the verifier is stale or lacks the signing key.
   * Anonymous sessions have no JWT.
   */
  #checkIssued(jwt: string | undefined): ActiveSession | Refused | null {
    if (jwt === undefined) return null;
    const result = this.#verify(jwt);
    if (!(result instanceof Refused) || hasCode(result, "session_revoked", "session_changed")) return result;
    const session = readJwt(jwt);
    return [session.claims.aud].flat().includes(this.audience) ? session : null;
  }

  #verify(jwt: string): ActiveSession | Refused {
    const { verifier } = this;
    return catchRefusal(() => {
      if (!verifier.mayAcceptWhileStale || verifier.core.isReady) return { jwt, ...verifier.verify(jwt) };
      verifier.core.checkWithoutLease(jwt);
      throw new Refused("verifier_stale", "the verifier may have missed revocations", 1);
    });
  }

  async #authenticate(credential: Credential, trigger: Trigger, consistency?: "strict"): Promise<AuthenticatedSession> {
    const [isActivity, client] = [trigger.kind === "request", trigger.source?.client ?? this.#client];
    const request: AuthenticateRequest = { ...credentialField(credential), ...(consistency && { consistency }) };
    if (!isActivity) request.touch = false;
    const call = this.breaker.run((options) => client.authenticate(request, options));
    if (credential.kind === "jwt") return call;
    const response = await call.catch((error: unknown) => {
      // A node's message suggests that the session is gone, but it stays active after a step-up.
      if (error instanceof LoginRequired && error.code === "session_not_found")
        error.message = "the session token is unknown or was replaced; log in again";
      throw error;
    });
    this.cache.observeExpiry(keyOf(credential), response.session);
    if (isActivity) this.#scheduleRenewal(credential, response);
    return response;
  }

  #scheduleRenewal(credential: Credential, { session, session_jwt }: AuthenticatedSession): void {
    if (session.user_id === null) return;
    const dueMs = Math.min(nextTouchMs(session) ?? Infinity, renewalMs(readJwt(session_jwt).claims));
    this.#reschedule(keyOf(credential), dueMs);
  }

  #reschedule(key: string, dueMs: number): void {
    this.cache.scheduleCall(key, dueMs, this.verifier.core.nowMs());
  }

  #coalesce(key: string, load: () => Promise<Login | null>): Promise<Login | null> {
    // Without the feed, a shared response could predate a revocation. Workers also can't share I/O between requests.
    if (!this.verifier.hasFeed) return load();
    const pending = this.#pending.get(key) ?? load().finally(() => this.#pending.delete(key));
    this.#pending.set(key, pending);
    return pending;
  }
}

function catchRefusal(verify: () => ActiveSession): ActiveSession | Refused {
  try {
    return verify();
  } catch (error) {
    if (error instanceof Refused) return error;
    throw error;
  }
}
