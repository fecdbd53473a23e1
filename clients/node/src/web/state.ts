/** The states that a request can be in, and how its credentials determine the first one. */
import { type CurfewError, LoginRequired, type Unavailable } from "../errors.js";
import { CrossSiteRequest } from "../problem.js";
import type { CookieJar } from "./cookie-jar.js";
import { isSessionToken } from "./cookies.js";
import type { CrossSitePolicy } from "./cross-site.js";
import { type ActiveSession, peekClaims } from "./jwt.js";
import { isSafeMethod, type WebRequest } from "./request.js";

export type State =
  /** The request has no credential, or has logged out. */
  | { readonly kind: "anonymous" }
  | { readonly kind: "logged-in"; readonly credential: Credential; readonly session: ActiveSession }
  /** The user was only guessed, so the session has no JWT and satisfies no guard. */
  | { readonly kind: "provisional"; readonly credential: Credential; readonly session: SessionIds }
  /** The credential was rejected. */
  | { readonly kind: "ended"; readonly error: LoginRequired }
  /** No node could check the credential, and the application has chosen `onOutage: "continue"`. */
  | { readonly kind: "unchecked"; readonly error: Unavailable };

export type LoggedIn = Extract<State, { kind: "logged-in" }>;
/** The states in which the request has a session that can be revoked by user. */
export type Login = Extract<State, { kind: "logged-in" | "provisional" }>;
type Ended = Extract<State, { kind: "ended" }>;
export type SessionIds = Pick<ActiveSession, "userId" | "sessionId">;

export interface Credential {
  readonly kind: "token" | "jwt";
  readonly value: string;
  /** The hash of `value`, once it has been needed. */
  key?: string;
}

/** A credential for this application that was sent with a request, or that the request has obtained. */
export interface Presented {
  readonly credential: Credential;
  readonly isCookie: boolean;
  /** Missing if the credential hasn't been checked. */
  readonly result?: Login | Ended;
}

export const ANONYMOUS: State = { kind: "anonymous" };
/** The revocation reason for a session that a new login replaces. */
export const NEW_LOGIN_REASON = "new login in the same browser";
/** Distinguishes a token that this process has replaced from one whose session was revoked. */
export const STEP_UP_MESSAGE = "a step-up has replaced the session token";

const JWT_LENGTH_MAX = 16_384;
const NOT_LOGGED_OUT = "This request failed, and you are not logged out.";
const NEWER_LOGIN_WARNING = `${NOT_LOGGED_OUT} A newer login replaced this session. Try again.`;
const STEP_UP_WARNING = `${NOT_LOGGED_OUT} Your session is active, but its cookie was replaced. Try again, or log in again to end that session.`;

/** Throws `CrossSiteRequest` for a forged request with the user's cookie, and `Unavailable` if no node can check it. */
export async function identify(
  { request, cookies }: { request: WebRequest; cookies: CookieJar },
  crossSite: CrossSitePolicy,
  check: (credential: Credential) => Promise<Login | null>,
): Promise<{ state: State; presented: readonly Presented[] }> {
  const presented: Presented[] = [];
  const present = async (credential: Credential, isCookie: boolean): Promise<Login | Ended | null> => {
    const result = await check(credential).catch(toEnded);
    if (result !== null) presented.push({ credential, isCookie, result });
    return result;
  };
  // The first cookie with an active session wins.
  let cookie = ANONYMOUS;
  for (const { value } of cookies.found) {
    const credential = tokenCredential(value);
    if (!isLogin(cookie)) cookie = (await present(credential, true)) ?? cookie;
    else if (value !== cookie.credential.value) presented.push({ credential, isCookie: true });
  }
  const isDeletable = cookie.kind === "ended" && presented.every(({ result }) => hasNoSuccessor(result));
  const header = bearerCredential(request);
  const bearer = header && (await present(header, false));
  if (header && bearer && !isSameSession({ credential: header, isCookie: false, result: bearer }, cookie))
    return { state: bearer, presented };
  if (crossSite.isForged(request)) {
    // Keep the credentials, so that a login from an identity provider still replaces the previous session.
    if (crossSite.isExempt(request)) return { state: ANONYMOUS, presented };
    if (isLogin(cookie)) throw new CrossSiteRequest();
  } else if (cookies.found.length > 0 && crossSite.violatesLax(request)) return { state: ANONYMOUS, presented: [] };
  if (isDeletable) cookies.markSessionEnded();
  return { state: cookie.kind === "ended" ? explainNewerLogin(cookie, request) : cookie, presented };
}

export function isLogin(state: State | undefined): state is Login {
  return state?.kind === "logged-in" || state?.kind === "provisional";
}

export function loggedIn(session: ActiveSession, credential: Credential): LoggedIn {
  return { kind: "logged-in", credential, session };
}

/** Rethrows every error except a rejection. */
export function toEnded(error: unknown): Ended {
  if (error instanceof LoginRequired) return { kind: "ended", error };
  throw error;
}

export function tokenCredential(value: string): Credential {
  return { kind: "token", value };
}

/** Returns the field in which the HTTP API takes a credential. */
export function credentialField({ kind, value }: Credential): { session_token: string } | { session_jwt: string } {
  return kind === "jwt" ? { session_jwt: value } : { session_token: value };
}

/** Returns the ID of a credential's session, if it is known to be active. */
export function sessionIdOf({ result }: Presented): string | undefined {
  return isLogin(result) ? result.session.sessionId : undefined;
}

/** An outdated JWT doesn't count, because its session may be active. */
export function isRejected({ result }: Presented): boolean {
  return result?.kind === "ended" && !["token_expired", "session_changed"].includes(result.error.code);
}

/** If the token was replaced or is unknown, the browser may have received a newer cookie in the meantime. */
export function hasNoSuccessor(state: State | undefined): boolean {
  const { code, isReplaced } = state?.kind === "ended" ? state.error : {};
  return code === "session_expired" || (code === "session_revoked" && isReplaced === false);
}

/** Nodes report a token that a step-up has replaced as unknown, like that of a deleted session. */
export function isUnknownToken({ code, message }: CurfewError): boolean {
  return code === "session_not_found" || message === STEP_UP_MESSAGE;
}

export function isSteppedUp(error: CurfewError): boolean {
  return error.isReplaced === true && isUnknownToken(error);
}

/** Returns the message for a rejected cookie whose browser is still logged in. A failed logout would look successful. */
export function activeLoginWarning(state: State): string | undefined {
  if (state.kind !== "ended") return undefined;
  if (state.error.message === NEWER_LOGIN_WARNING) return NEWER_LOGIN_WARNING;
  return isSteppedUp(state.error) ? STEP_UP_WARNING : undefined;
}

/** Rewords the rejection if a newer login caused it, and if the request could be a logout. */
function explainNewerLogin(ended: Ended, { method, header }: WebRequest): Ended {
  const userAction = isSafeMethod(method) ? header("sec-fetch-user") : (header("origin") ?? header("sec-fetch-dest"));
  if (ended.error.isReplaced !== true || isUnknownToken(ended.error) || userAction === null) return ended;
  return toEnded(new LoginRequired(NEWER_LOGIN_WARNING, ended.error));
}

/** Detects a bearer credential that a gateway derived from the cookie, even if it is an outdated JWT. */
function isSameSession(bearer: Presented, cookie: State): boolean {
  if (cookie.kind !== "logged-in" || isRejected(bearer)) return false;
  return (sessionIdOf(bearer) ?? peekClaims(bearer.credential.value)?.sid) === cookie.session.sessionId;
}

/** Ignores bearer values that don't look like a session token or a JWT. */
function bearerCredential({ header }: WebRequest): Credential | null {
  const value = /^Bearer +(\S+) *$/i.exec(header("authorization") ?? "")?.[1];
  if (value === undefined || value.length > JWT_LENGTH_MAX) return null;
  if (isSessionToken(value)) return tokenCredential(value);
  return /^eyJ[\w-]*\.[\w-]+\.[\w-]+$/.test(value) ? { kind: "jwt", value } : null;
}
