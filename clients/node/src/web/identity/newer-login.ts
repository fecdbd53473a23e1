/** Recognizes a request that overlapped a new login. An ordinary rejection would make a failed logout look successful. */
import { CurfewError, LoginRequired } from "../../errors.js";
import type { FoundCookie } from "../cookies/session-cookie.js";
import { WINDOW_MS } from "../cookies/logout-cookie.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { NEW_LOGIN_REASON } from "./rejection-cache.js";

const REPLACED_MESSAGE = "This request failed, and you are not logged out. A newer login replaced this session. Try again.";
const UNCHECKED_MESSAGE = "This request failed, and you may still be logged in. Try again.";
const TIMEOUT_MS = 1000;

interface Explanation {
  readonly revoked?: { readonly at: string; readonly reason: string | null } | null;
  readonly clock?: { readonly now: string };
}

/** Returns the rejection for a browser's state-changing request if a recent login may have revoked its session. */
export async function checkNewerLogin({ client }: Services, { method, header }: WebRequest, cookies: readonly FoundCookie[]): Promise<LoginRequired | null> {
  if (["GET", "HEAD", "OPTIONS"].includes(method) || (header("origin") ?? header("sec-fetch-dest")) === null) return null;
  for (const { token } of cookies) {
    try {
      const { revoked, clock } = await client.request<Explanation>({ method: "POST", path: "/v1/sessions/explain?consistency=strict", body: { session_token: token }, timeoutMs: TIMEOUT_MS });
      if (revoked?.reason === NEW_LOGIN_REASON && (clock === undefined || Date.parse(clock.now) - Date.parse(revoked.at) <= WINDOW_MS)) return warning(REPLACED_MESSAGE);
    } catch (error) {
      if (!(error instanceof CurfewError)) throw error;
      if (!["insufficient_scope", "session_not_found"].includes(error.code)) return warning(UNCHECKED_MESSAGE);
    }
  }
  return null;
}

export function isNewerLoginWarning({ message }: CurfewError): boolean {
  return message === REPLACED_MESSAGE || message === UNCHECKED_MESSAGE;
}

function warning(message: string): LoginRequired {
  return new LoginRequired(message, { code: "session_revoked", status: 401 });
}
