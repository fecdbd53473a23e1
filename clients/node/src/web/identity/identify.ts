/** Decides who is logged in, from the cookies and the header `Authorization`. */
import { LoginRequired } from "../../errors.js";
import { CrossSiteRequest } from "../../problem.js";
import type { Credential, Login, SessionChecker } from "./checker.js";
import type { CookieState } from "../cookies/cookie-state.js";
import { peekClaims } from "./jwt.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { isSessionToken } from "../cookies/session-cookie.js";

const JWT_LENGTH_MAX = 16_384;

/** A credential of this application that a request shows. */
export interface Shown {
  readonly credential: Credential;
  readonly isCookie: boolean;
  /** `unknown`: its session may be active. The credential was not checked, or is a JWT that is only outdated. */
  readonly state: "active" | "unknown" | "refused";
  /** Only that of an active session. */
  readonly sessionId: string | null;
}

export interface Identity {
  readonly login: Login | null;
  /** Why nobody is logged in, if the request has brought a credential. */
  readonly refusal: LoginRequired | null;
  /** The cookies first. */
  readonly shown: readonly Shown[];
}

/** What a check has found. */
interface Checked extends Identity {
  readonly shown: readonly [] | readonly [Shown];
}

const NOBODY: Checked = { login: null, refusal: null, shown: [] };

/** Throws `CrossSiteRequest` for a forged request with the user's cookie, and `Unavailable` if no node can tell. */
export async function identify({ checker, crossSite }: Services, request: WebRequest, cookies: CookieState): Promise<Identity> {
  const isForged = crossSite.isForged(request);
  const [bearer, cookie] = await Promise.all([check(checker, bearerCredential(request), false), checkCookies(checker, cookies)]);
  const shown = [...cookie.shown, ...bearer.shown];
  if (bearer.shown[0] !== undefined && !isCopyOf(bearer.shown[0], cookie.login)) return { ...bearer, shown };
  // The login of a provider still replaces the earlier session.
  if (isForged && crossSite.isExempt(request)) return { ...NOBODY, shown };
  if (!isForged && cookies.found.length > 0 && crossSite.isBeyondLax(request)) return NOBODY;
  if (cookie.login !== null && isForged) throw new CrossSiteRequest();
  if (cookie.refusal !== null && cookies.isOfPage) {
    const areOver = await Promise.all(cookies.found.map(({ token }) => checker.isOver(token)));
    if (areOver.every(Boolean)) cookies.noteEnd();
  }
  return { ...cookie, shown };
}

/** The first cookie with an active session counts. */
async function checkCookies(checker: SessionChecker, { found }: CookieState): Promise<Identity> {
  const shown: Shown[] = [];
  let last = NOBODY;
  for (const { token } of found) {
    const credential = { kind: "token", value: token } as const;
    if (last.login !== null) {
      if (token !== last.login.credential.value) shown.push({ credential, isCookie: true, state: "unknown", sessionId: null });
      continue;
    }
    const checked = await check(checker, credential, true);
    shown.push(...checked.shown);
    if (checked !== NOBODY) last = checked;
  }
  return { ...last, shown };
}

async function check(checker: SessionChecker, credential: Credential | null, isCookie: boolean): Promise<Checked> {
  if (credential === null) return NOBODY;
  try {
    const session = await checker.check(credential);
    if (session === null) return NOBODY;
    return { login: { credential, session }, refusal: null, shown: [{ credential, isCookie, state: "active", sessionId: session.sessionId }] };
  } catch (error) {
    if (!(error instanceof LoginRequired)) throw error;
    const state = error.code === "token_expired" || error.code === "session_changed" ? "unknown" : "refused";
    return { login: null, refusal: error, shown: [{ credential, isCookie, state, sessionId: null }] };
  }
}

/** Whether the header has a credential of the cookie's session, as a gateway adds it. Its JWT may be an older one. */
function isCopyOf({ credential, state, sessionId }: Shown, cookie: Login | null): boolean {
  return cookie !== null && (state === "unknown" ? peekClaims(credential.value)?.sid : sessionId) === cookie.session.sessionId;
}

/** The credential in `Authorization`, if it looks like one of Curfew. */
function bearerCredential(request: WebRequest): Credential | null {
  const value = /^Bearer +(\S+) *$/i.exec(request.header("authorization") ?? "")?.[1] ?? "";
  if (isSessionToken(value)) return { kind: "token", value };
  const isJwt = value.length <= JWT_LENGTH_MAX && /^eyJ[\w-]*\.[\w-]+\.[\w-]+$/.test(value);
  return isJwt ? { kind: "jwt", value } : null;
}
