/**
 * The transitions between a request's states: logins, logouts, and replaced tokens. Callers check that the response can
 * still set cookies.
 */
import type { DataChanges, FactorRequest, RevokeRequest, SessionShape, StartRequest } from "../client/api.js";
import type { StartedSession, WriteOptions } from "../client/client.js";
import { idTokenField } from "../client/id-token.js";
import { SUPERSEDED_MESSAGE } from "../client/response.js";
import {
  CurfewError,
  hasCode,
  RequestRefused,
  SettingsError,
  toEndReason,
  unauthorized,
  Unavailable,
} from "../errors.js";
import { checkOptions } from "../options.js";
import { CrossSiteRequest } from "../problem.js";
import type { RequestContext } from "./context.js";
import { newBrowserId } from "./cookie-jar.js";
import { DELIVERY_ATTRIBUTE, lifetimeAttributes, maxAgeOf } from "./cookies.js";
import { type ActiveSession, peekClaims, readJwt } from "./jwt.js";
import { isThirdPartyScript, type WebRequest } from "./request.js";
import { keyOf } from "./session-cache.js";
import * as states from "./state.js";
import { type Credential, isRejected, NEW_LOGIN_REASON, type Presented, sessionIdOf } from "./state.js";

type DerivedField = "user_id" | "actor" | "factors" | "id_token" | "rotation" | "provisional";
type BrowserField = "replaces_token" | "browser_id" | "inherit_data" | "data_changes";

/** Options for a login: `claims`, `ttl_seconds`, and other HTTP API fields. */
export interface LoginOptions extends Omit<StartRequest, DerivedField | BrowserField> {
  /**
   * Enables refresh token rotation. Return `jwt` to the client. With `cookie`, the refresh token is stored in an
   * `HttpOnly` cookie. With `body`, you must also return `refreshToken`.
   */
  rotation?: "cookie" | "body" | undefined;
  /**
   * The ID token from your identity provider, which you must have verified. A logout at the provider then revokes the
   * session.
   */
  idToken?: string | undefined;
  /**
   * If `false`, the browser deletes the cookie when it closes. The session's TTL is unaffected. Default: the setting, or
   * in an impersonation, the choice of the staff member's login.
   */
  remember?: boolean | undefined;
  /** The authentication factors that you have verified, such as `["pwd", "otp"]`. */
  factors?: readonly (string | FactorRequest)[] | undefined;
  /** Makes the current session's user impersonate this user, for example for support. The node records the reason. */
  actor?: { reason: string } | undefined;
  /** Allows the login even if its user or a tag was revoked during this request, for example by a service that it called. */
  ignoreOverlap?: boolean | undefined;
}

/** The options of a login that the package makes itself. */
export type StartOptions = LoginOptions & Pick<StartRequest, "provisional">;

/** The token that has replaced a session's previous one. At most one field is set. */
export type NewTokens = Partial<Record<"session_token" | "refresh_token", string | null>>;

const LOGIN_OPTIONS = (
  "claims factors attributes remember rotation idToken actor audience data ttl_seconds idle_timeout_seconds tags " +
  "cap_lifetimes sessions_per_user_max sessions_per_user_tag session_token visitor_token max_age_seconds ignoreOverlap"
).split(" ");
const USER_AGENT_LENGTH_MAX = 512;

export function checkLogin(userId: unknown, options: LoginOptions): void {
  if (typeof userId !== "string" || userId === "") throw new TypeError("login: the user ID must be a non-empty string");
  checkOptions("login", options, LOGIN_OPTIONS);
  if (options.actor !== undefined) checkOptions("login: actor", options.actor, ["reason"]);
  if (![undefined, "cookie", "body"].includes(options.rotation))
    throw new TypeError('login: rotation must be "cookie" or "body"');
}

/** Starts a session in place of the browser's previous ones. The node applies `changes` in the same log entry. */
export async function logIn(
  context: RequestContext,
  userId: string,
  options: StartOptions,
  changes: DataChanges | null,
): Promise<void> {
  const { application, request, cookies, scope, state } = context;
  const { checker, crossSite } = application;
  if (crossSite.isForged(request) && !crossSite.isExempt(request)) throw new CrossSiteRequest();
  context.requireChecked();
  const { actor, factors = [], idToken, ignoreOverlap = false, remember: chosen, rotation, ...fields } = options;
  if (!ignoreOverlap) await refuseRevival(context, userId);
  const staff = actor && (await checker.readLatest(requireToken(context), context.client));
  const remember = chosen ?? (staff ? maxAgeOf(staff) !== undefined : cookies.isRemembered);
  const cookieSeconds = cookies.lifetimeSeconds?.();
  const delivery = rotation && { [DELIVERY_ATTRIBUTE]: rotation };
  const cookieAttributes = { ...lifetimeAttributes(remember), ...delivery };
  // A partitioned refresh cookie applies to one site, but the browser ID applies to all of them.
  const hasBrowser = rotation === undefined || (rotation === "cookie" && !isThirdPartyScript(request));
  const browserId = hasBrowser && cookies.expectsBrowserId ? cookies.ensureBrowserId(true) : undefined;
  const body = {
    ...application.loginDefaults(cookieSeconds),
    ...fields,
    ...idTokenField(idToken),
    ...(rotation && { rotation: true }),
    ...(browserId !== undefined && { browser_id: browserId }),
    ...(changes && { data_changes: changes }),
    ...(!fields.provisional && {
      factors: factors.map((method) => (typeof method === "string" ? { method } : method)),
    }),
    user_id: userId,
    attributes: { ...deviceAttributes(request), ...fields.attributes, ...cookieAttributes },
  };
  const previous = [...context.presented, ...cookies.revocableRefreshTokens.map(unchecked)];
  // A login is checked even if its request looks like a WebSocket handshake, because any client can claim that.
  const overlap = { scope, ignoreOverlap };
  const asActor = actor && { ...body, actor: { ...actor, session_token: requireToken(context).value } };
  const started = await context.withoutWatch(() =>
    asActor ? context.client.start(asActor, overlap) : replaceSessions(context, previous, body, overlap),
  );
  if (fields.audience == null) checkAudience(checker.audience, started.session);
  if (state.kind === "ended" && states.isUnknownToken(state.error)) {
    const rejected = previous.filter(({ isCookie }) => isCookie);
    await revokeRejected(context, rejected, NEW_LOGIN_REASON).catch((error: unknown) => {
      // First logins don't require the `sessions:revoke` scope.
      if (!hasCode(error, "insufficient_scope")) throw error;
    });
  }
  await revokePresented(context, cookies.retiredTokens.map(unchecked), NEW_LOGIN_REASON);
  if (hasBrowser && !remember) cookies.setBrowserId(cookies.browserId, false);
  if (actor === undefined) cookies.clearRefreshTokens();
  enterNewSession(context, userId, started);
  if (actor ?? rotation ?? fields.session_token ?? fields.visitor_token) return;
  const repeat = logIn.bind(null, context, userId, { ...options, data: null });
  context.newLogin = { cookieSeconds, writeCount: scope.writeCount, isExposed: false, repeat };
}

/** Undoes this request's login. Its token is never sent, so it is useless even if no node can revoke it. */
export async function abandonLogin(context: RequestContext): Promise<void> {
  const { presented, lastAction } = context;
  if (lastAction !== "login") return;
  context.stopWatch();
  enterLoggedOut(context);
  await revokePresented(context, presented, "the login's data could not be saved").catch(() => undefined);
}

/** Applies `revocation`, if any, and then revokes the request's sessions and logs its browser out. */
export async function logOut(context: RequestContext, revocation?: RevokeRequest): Promise<void> {
  const { application, request, cookies, presented, state } = context;
  const { crossSite } = application;
  context.requireChecked();
  const [refreshTokens, retired] = [cookies.revocableRefreshTokens, cookies.retiredTokens];
  const hasToken = cookies.found.length + retired.length + refreshTokens.length > 0;
  const isCrossSite = crossSite.isForged(request) || crossSite.violatesLax(request) || !cookies.mayUseBrowserId;
  // Nothing but a bearer credential makes a request from another site legitimate.
  if (isCrossSite && (hasToken || (cookies.sentBrowserCookie && presented.length === 0))) throw new CrossSiteRequest();
  // A refresh cookie stays if its user is not the one in the request's JWT.
  const jwt = presented.find(({ credential }) => credential.kind === "jwt");
  const caller = jwt && peekClaims(jwt.credential.value)?.sub;
  const kept: string[] = [];
  for (const token of refreshTokens) if (caller && (await belongsToOtherUser(context, token, caller))) kept.push(token);
  // A client that sends only a bearer credential orders its logins itself.
  const isForBrowser = !isCrossSite && kept.length === 0 && (hasToken || presented.length === 0);
  // Even with an unused ID, a node finds the browser's other sessions through the presented one.
  const browserId = isForBrowser ? (cookies.browserId ?? (hasToken ? newBrowserId() : undefined)) : undefined;
  await context.withoutWatch(async () => {
    const tokens = [...refreshTokens.filter((token) => !kept.includes(token)), ...retired];
    if (revocation !== undefined) await context.client.revoke(revocation);
    await revokePresented(context, [...presented, ...tokens.map(unchecked)], "logout", browserId);
    await revokeRejected(context, presented);
    // The logout now depends on the JWT alone, and an invalid one has revoked nothing.
    const error = kept.length > 0 && jwt && isRejected(jwt) && state.kind === "ended" ? state.error : null;
    if (error !== null && !hasCode(error, "session_revoked", "session_expired")) throw error;
  });
  if (isForBrowser && cookies.expectsBrowserId) cookies.setBrowserId(newBrowserId());
  enterLoggedOut(context, kept);
  context.endConnection();
}

/** Revokes the request's sessions. Unlike `logOut`, this neither retires the browser ID nor needs a response. */
export async function revokeLogin(context: RequestContext, reason: string): Promise<void> {
  const { sessionId: session_id, userId: user_id } = context.login?.session ?? {};
  await revokePresented(context, context.presented, reason);
  context.endReason = toEndReason("session_revoked", { cause: "revoked", reason, session_id, user_id });
  enterAnonymous(context);
}

/** Revokes the rejected tokens' sessions, because a session stays active after `addFactor` replaces its token. */
export async function revokeRejected(context: RequestContext, all: readonly Presented[], reason = "logout") {
  for (const { credential } of all.filter(isRejected))
    if (credential.kind === "token") await context.client.revoke({ session_token: credential.value, reason });
}

/** Switches to the token that has replaced the session's previous one. Returns `false` if there is none. */
export async function adoptTokens(context: RequestContext, tokens: NewTokens, session: SessionShape): Promise<boolean> {
  const [{ checker }, previous] = [context.application, context.login?.credential];
  if (tokens.refresh_token != null) await adoptRefreshToken(context, tokens.refresh_token, session);
  if (tokens.session_token == null) return tokens.refresh_token != null;
  const credential = states.tokenCredential(tokens.session_token);
  if (previous?.kind === "token") checker.recordRevocation(previous, "replaced", states.STEP_UP_MESSAGE);
  // The old token is now invalid, so set the cookie before the reload, which can fail.
  updateCookie(context, credential, session);
  context.presented = context.presented.map((entry) =>
    sessionIdOf(entry) === session.session_id ? { ...entry, credential } : entry,
  );
  context.enter(await checker.reload(credential, context));
  return true;
}

/** Continues with the JWT of a session that has no session token. */
export function adoptJwt(context: RequestContext, session: ActiveSession): void {
  const login = states.loggedIn(session, { kind: "jwt", value: session.jwt });
  context.cookies.warnIfLate();
  context.hasIssuedTokens = true;
  context.presented = [...context.presented, { credential: login.credential, isCookie: false, result: login }];
  context.enter(login);
}

/** Sets the session cookie, unless the client sends the session as a bearer credential. */
export function updateCookie(context: RequestContext, credential: Credential, session: SessionShape): void {
  if (!isInCookie(context, session.session_id)) return;
  context.application.checker.cache.observeExpiry(keyOf(credential), session, true);
  context.cookies.setSession(credential.value, session);
}

export function isInCookie({ presented }: RequestContext, sessionId: string): boolean {
  return presented.some((entry) => entry.isCookie && sessionIdOf(entry) === sessionId);
}

export function requireToken(context: RequestContext): Credential {
  const { credential } = context.requireLogin();
  if (credential.kind === "token") return credential;
  throw unauthorized("token_missing", "this needs the session token; the request has only a JWT");
}

/** Describes an unchecked token as a credential to revoke. For that purpose, nodes also accept a refresh token. */
export function unchecked(token: string): Presented {
  return { credential: states.tokenCredential(token), isCookie: true };
}

/** Keeps a slow request from restoring its own login after someone else has revoked that one session. */
async function refuseRevival({ application, client, login, scope }: RequestContext, userId: string): Promise<void> {
  if (login?.session.userId !== userId || scope.mayHaveRevoked) return;
  await application.checker.readLatest(login.credential, client).catch((error: unknown) => {
    if (!(error instanceof CurfewError) || error instanceof Unavailable) throw error;
    if (error.code !== "session_revoked" || error.isReplaced === true) return;
    const code = error.endReason?.reason === "logout" ? "browser_logged_out" : "request_superseded";
    throw new RequestRefused(SUPERSEDED_MESSAGE, { code, status: 409 });
  });
}

function enterNewSession(context: RequestContext, userId: string, started: StartedSession): void {
  const { session, session_token, refresh_token } = started;
  context.lastAction = "login";
  context.presented = [];
  if (refresh_token != null) {
    context.cookies.removeSession();
    context.cookies.deliverRefreshToken(refresh_token, session);
    adoptJwt(context, readJwt(started.session_jwt));
    return;
  }
  const credential = states.tokenCredential(session_token);
  const provisional = { kind: "provisional", credential, session: { userId, sessionId: session.session_id } } as const;
  const login = session.provisional_user_id ? provisional : context.application.checker.adopt(credential, started);
  context.presented = [{ credential, isCookie: true, result: login }];
  context.enter(login);
  updateCookie(context, credential, session);
}

function enterAnonymous(context: RequestContext): void {
  context.enter(states.ANONYMOUS);
  context.presented = [];
  context.read();
}

function enterLoggedOut(context: RequestContext, keptRefreshTokens?: readonly string[]): void {
  enterAnonymous(context);
  context.lastAction = "logout";
  context.cookies.clearRefreshTokens(keptRefreshTokens);
  context.cookies.removeSession();
}

/** The old refresh token is now invalid, so the client must receive the new one even if no node can issue a JWT. */
async function adoptRefreshToken(context: RequestContext, token: string, session: SessionShape): Promise<void> {
  context.hasIssuedTokens = true;
  context.cookies.deliverRefreshToken(token, session);
  try {
    const { active, refresh_token } = await context.application.checker.refresh(token, context.client);
    if (refresh_token != null) context.cookies.deliverRefreshToken(refresh_token, session);
    adoptJwt(context, active);
  } catch (error) {
    if (!(error instanceof Unavailable)) throw error;
  }
}

/** Starts a session, and revokes the browser's previous sessions only if that succeeds. */
async function replaceSessions(
  context: RequestContext,
  presented: readonly Presented[],
  body: StartRequest & { user_id: string },
  overlap: WriteOptions,
): Promise<StartedSession> {
  const cookies = presented.filter((entry) => entry.isCookie && !isRejected(entry));
  const previous = cookies.length > 0 ? cookies : presented.filter(sessionIdOf);
  const first = previous[0]?.credential.kind === "token" ? previous.shift() : undefined;
  const inherits = body.browser_id == null && body.data == null && { inherit_data: true };
  const request = { ...body, ...(first && { replaces_token: first.credential.value, ...inherits }) };
  const { breaker } = context.application.checker;
  const started = await breaker.runWrite((options) => context.client.start(request, { ...options, ...overlap }));
  await revokePresented(context, previous, NEW_LOGIN_REASON);
  // This also keeps in-flight requests that carry a rejected cookie from deleting the new one.
  for (const entry of presented)
    if (entry === first || (entry.isCookie && isRejected(entry))) recordRevocation(context, entry, "replaced");
  return started;
}

/** Revokes every presented session that may still be active. With `browserId`, also logs that browser out. */
async function revokePresented(
  context: RequestContext,
  presented: readonly Presented[],
  reason: string,
  browserId?: string,
): Promise<void> {
  const entries = presented.filter((entry) => !isRejected(entry));
  const bySession = new Map(entries.map((entry) => [sessionIdOf(entry) ?? entry.credential.value, entry]));
  const selectors = [...bySession.values()].map((entry): RevokeRequest => {
    const session_id = sessionIdOf(entry);
    return session_id === undefined ? states.credentialField(entry.credential) : { session_id };
  });
  if (browserId !== undefined) selectors[0] = { ...selectors[0], browser_id: browserId };
  for (const selector of selectors) await context.client.revoke({ ...selector, reason });
  for (const entry of entries) recordRevocation(context, entry, reason === NEW_LOGIN_REASON ? "replaced" : "logout");
}

function recordRevocation({ application }: RequestContext, entry: Presented, reason: "logout" | "replaced"): void {
  for (const target of [entry.credential.kind === "token" && entry.credential, sessionIdOf(entry)])
    if (target) application.checker.recordRevocation(target, reason);
}

async function belongsToOtherUser({ client }: RequestContext, token: string, userId: string): Promise<boolean> {
  const call = { method: "POST", path: "/v1/sessions/explain", body: { session_token: token } } as const;
  try {
    const session = await client.request<SessionShape>(call).catch(async (error: unknown) => {
      if ((error as CurfewError).status !== 404 && !hasCode(error, "insufficient_scope")) throw error;
      // The node may lag, or the API key may lack `sessions:read`. Discarding the token's successor is safe.
      return (await client.refresh({ refresh_token: token })).session;
    });
    return session.status === "active" && session.user_id !== userId;
  } catch (error) {
    // Any error other than a rejection is thrown again.
    states.toEnded(error);
    return false;
  }
}

/** Throws if this application would reject the session. */
function checkAudience(expected: string, { audience }: SessionShape): void {
  if (audience.includes(expected)) return;
  const problem = `sessions of this API key have the audience ${audience[0] ?? ""}, not ${expected}`;
  throw new SettingsError(`${problem}; set CURFEW_AUDIENCE to ${audience[0] ?? ""}`);
}

/** Returns the session attributes that describe the device. */
function deviceAttributes({ header, connection }: WebRequest): Record<string, string | undefined> {
  const ip_address = connection().ip?.replace(/^::ffff:(?=\d+\.)/, "");
  return { user_agent: header("user-agent")?.slice(0, USER_AGENT_LENGTH_MAX), ip_address };
}
