/** Recognizes a request that overlapped a new login. Otherwise, a failed logout or a lost write would look successful. */
import { CurfewError, LoginRequired } from "../../errors.js";
import type { CookieState } from "../cookies/cookie-state.js";
import { WINDOW_MS } from "../cookies/logout-cookie.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { cacheKey } from "./jwt-cache.js";
import { NEW_LOGIN_REASON } from "./rejection-cache.js";

const REPLACED_MESSAGE = "This request failed, and you are not logged out. A newer login replaced this session. Try again.";
const UNCHECKED_MESSAGE = "This request failed, and you may still be logged in. Try again.";
const UNSAVED_MESSAGE = "The data was not saved, because a login is in progress. Try again.";
const TIMEOUT_MS = 1000;
/** How long a login prevents its previous cookies from starting an anonymous session. */
const TRANSIT_SECONDS = 60;

interface Explanation {
  readonly status: string;
  readonly revoked?: { readonly at: string; readonly reason: string | null } | null;
  readonly clock?: { readonly now: string };
}

/** Returns the rejection for a request that could be a logout if a recent login may have revoked its session. */
export async function checkNewerLogin(services: Services, request: WebRequest, { found, logout }: CookieState): Promise<LoginRequired | null> {
  const mayBeLink = logout.isTracked && logout.isFromOwnPage && (request.header("sec-fetch-user") !== null || request.header("sec-fetch-dest") === null);
  if (!(["GET", "HEAD", "OPTIONS"].includes(request.method) ? mayBeLink : isBrowser(request))) return null;
  for (const { token } of found) {
    try {
      if (wasReplacedWithin(await explain(services, token, { timeoutMs: TIMEOUT_MS }), WINDOW_MS)) return warning(REPLACED_MESSAGE);
    } catch (error) {
      if (!(error instanceof CurfewError)) throw error;
      return warning(UNCHECKED_MESSAGE);
    }
  }
  return null;
}

/** Throws if a login's response may be in transit, because its cookie would hide a new anonymous session. */
export async function requireNoPendingLogin(services: Services, request: WebRequest, revokedToken?: string, anonymousToken?: string): Promise<void> {
  if (!isBrowser(request)) return;
  if (revokedToken !== undefined && wasReplacedWithin(await explain(services, revokedToken), TRANSIT_SECONDS * 1000)) throw warning(UNSAVED_MESSAGE);
  if (anonymousToken !== undefined && (await explain(services, placeholderToken(anonymousToken)))?.status === "active") throw warning(UNSAVED_MESSAGE);
}

/** Nodes keep no record of an ended anonymous session, so a login leaves a short-lived, empty one in its place. */
export async function leavePlaceholder({ client, loginDefaults }: Services, request: WebRequest, anonymousToken: string): Promise<void> {
  if (!isBrowser(request)) return;
  try {
    await client.start({ ...loginDefaults, session_token: placeholderToken(anonymousToken), ttl_seconds: TRANSIT_SECONDS });
  } catch (error) {
    if (!(error instanceof CurfewError)) throw error;
    // Users must be able to log in even at the limit on anonymous sessions.
    if (error.code !== "session_token_taken") process.emitWarning(`Curfew cannot record a login, so an overlapping write may be lost: ${error.message}`);
  }
}

export function isNewerLoginWarning({ message }: CurfewError): boolean {
  return [REPLACED_MESSAGE, UNCHECKED_MESSAGE, UNSAVED_MESSAGE].includes(message);
}

async function explain({ client }: Services, token: string, options?: { timeoutMs: number }): Promise<Explanation | null> {
  try {
    return await client.request<Explanation>({ method: "POST", path: "/v1/sessions/explain?consistency=strict", body: { session_token: token }, ...options });
  } catch (error) {
    if (error instanceof CurfewError && ["insufficient_scope", "session_not_found"].includes(error.code)) return null;
    throw error;
  }
}

function wasReplacedWithin(explanation: Explanation | null, windowMs: number): boolean {
  const { revoked, clock } = explanation ?? {};
  return revoked?.reason === NEW_LOGIN_REASON && (clock === undefined || Date.parse(clock.now) - Date.parse(revoked.at) <= windowMs);
}

function placeholderToken(anonymousToken: string): string {
  return `pending-login-${cacheKey(anonymousToken)}`;
}

function isBrowser({ header }: WebRequest): boolean {
  return (header("origin") ?? header("sec-fetch-dest")) !== null;
}

function warning(message: string): LoginRequired {
  return new LoginRequired(message, { code: "session_revoked", status: 401 });
}
