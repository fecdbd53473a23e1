/** Authenticates a request from its cookies and `Authorization` header. */
import { LoginRequired, type Unavailable } from "../../errors.js";
import { CrossSiteRequest } from "../../problem.js";
import type { SessionChecker, Trigger } from "./checker.js";
import type { Credential, Login, ProvisionalLogin } from "./login.js";
import type { CookieState } from "../cookies/cookie-state.js";
import { peekClaims } from "./jwt.js";
import { explainNewerLogin } from "./replaced-cookie.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { isSessionToken } from "../cookies/session-cookie.js";

const JWT_LENGTH_MAX = 16_384;

/** A credential for this application that was sent with a request. */
export interface PresentedCredential {
  readonly credential: Credential;
  readonly isCookie: boolean;
  /** `unknown` means that the session may be active: the credential is unchecked, or is an outdated JWT. */
  readonly state: "active" | "unknown" | "rejected";
  /** Set only if the session is active. */
  readonly sessionId: string | null;
  /** Whether the session has ended and has no successor, so that its cookie is safe to delete. */
  readonly isDeletable?: boolean;
}

export interface Identity {
  readonly login: Login | null;
  readonly provisional?: ProvisionalLogin;
  /** Why the request's credential was rejected or couldn't be checked. */
  readonly rejection: LoginRequired | Unavailable | null;
  /** Cookies come before the bearer credential. */
  readonly presented: readonly PresentedCredential[];
}

interface CheckResult extends Identity {
  readonly rejection: LoginRequired | null;
}

const ANONYMOUS: CheckResult = { login: null, rejection: null, presented: [] };

/** Throws `CrossSiteRequest` for a forged request with the user's cookie, and `Unavailable` if no node can check it. */
export async function identify(services: Services, request: WebRequest, cookies: CookieState): Promise<Identity> {
  const { checker, client, crossSite } = services;
  const isForged = crossSite.isForged(request);
  const trigger = { kind: services.isPassive(request.path) ? "passive" : "request", client } as const;
  const [credential, pending] = [bearerCredential(request), checkCookies(checker, cookies, trigger)];
  const [cookie, bearer] =
    credential === null
      ? [await pending, ANONYMOUS]
      : await Promise.all([pending, check(checker, credential, trigger, false)]);
  const presented = [...cookie.presented, ...bearer.presented];
  if (bearer.presented[0] !== undefined && !isSameSession(bearer.presented[0], cookie.login))
    return { ...bearer, presented };
  // Keep the credentials, so that a login from an identity provider still replaces the previous session.
  if (isForged && crossSite.isExempt(request)) return { ...ANONYMOUS, presented };
  if (!isForged && cookies.found.length > 0 && crossSite.violatesLax(request)) return ANONYMOUS;
  if ((cookie.login ?? cookie.provisional) !== undefined && isForged) throw new CrossSiteRequest();
  if (cookie.rejection === null) return { ...cookie, presented };
  if (cookies.isNavigation && cookie.presented.every(({ isDeletable }) => isDeletable)) cookies.markSessionEnded();
  return { login: null, rejection: explainNewerLogin(cookie.rejection, request), presented };
}

/** The first cookie with an active session wins. */
async function checkCookies(checker: SessionChecker, { found }: CookieState, trigger: Trigger): Promise<CheckResult> {
  const presented: PresentedCredential[] = [];
  let last = ANONYMOUS;
  for (const { token } of found) {
    const credential = { kind: "token", value: token } as const;
    const winner = last.login ?? last.provisional;
    if (winner !== undefined) {
      if (token !== winner.credential.value)
        presented.push({ credential, isCookie: true, state: "unknown", sessionId: null });
      continue;
    }
    const checked = await check(checker, credential, trigger, true);
    presented.push(...checked.presented);
    if (checked !== ANONYMOUS) last = checked;
  }
  return { ...last, presented };
}

async function check(
  checker: SessionChecker,
  credential: Credential,
  trigger: Trigger,
  isCookie: boolean,
): Promise<CheckResult> {
  try {
    const session = await checker.check(credential, trigger);
    if (session === null) return ANONYMOUS;
    const presented = [{ credential, isCookie, state: "active", sessionId: session.sessionId } as const];
    if ("isProvisional" in session)
      return { login: null, provisional: { credential, session }, rejection: null, presented };
    return { login: { credential, session }, rejection: null, presented };
  } catch (error) {
    if (!(error instanceof LoginRequired)) throw error;
    const state = error.code === "token_expired" || error.code === "session_changed" ? "unknown" : "rejected";
    return {
      login: null,
      rejection: error,
      presented: [{ credential, isCookie, state, sessionId: null, isDeletable: isDeletable(error) }],
    };
  }
}

/** If the token was replaced or is unknown, the browser may have received a newer cookie in the meantime. */
export function isDeletable(error: unknown): boolean {
  if (!(error instanceof LoginRequired)) return false;
  return error.code === "session_expired" || (error.code === "session_revoked" && error.isReplaced === false);
}

/** Detects a bearer credential that a gateway derived from the cookie, even if it is an outdated JWT. */
function isSameSession({ credential, state, sessionId }: PresentedCredential, cookie: Login | null): boolean {
  return (
    cookie !== null &&
    (state === "unknown" ? peekClaims(credential.value)?.sid : sessionId) === cookie.session.sessionId
  );
}

/** Ignores bearer values that don't look like a session token or a JWT. */
function bearerCredential(request: WebRequest): Credential | null {
  const value = /^Bearer +(\S+) *$/i.exec(request.header("authorization") ?? "")?.[1] ?? "";
  if (isSessionToken(value)) return { kind: "token", value };
  const isJwt = value.length <= JWT_LENGTH_MAX && /^eyJ[\w-]*\.[\w-]+\.[\w-]+$/.test(value);
  return isJwt ? { kind: "jwt", value } : null;
}
