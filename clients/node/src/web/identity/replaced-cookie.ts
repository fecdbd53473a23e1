/** Explains a rejected cookie whose browser is still logged in. Otherwise, a failed logout would look successful. */
import { type CurfewError, LoginRequired } from "../../errors.js";
import type { WebRequest } from "../request.js";
import { STEP_UP_MESSAGE } from "./rejection-cache.js";

const NEWER_LOGIN_WARNING =
  "This request failed, and you are not logged out. A newer login replaced this session. Try again.";
const STEP_UP_WARNING =
  "This request failed, and you are not logged out. Your session is active, but its cookie was replaced. Try again, or log in again to end that session.";

/** Rewords the rejection if a newer login caused it, and if the request could be a logout. */
export function explainNewerLogin(rejection: LoginRequired, { method, header }: WebRequest): LoginRequired {
  const isFromBrowser = (header("origin") ?? header("sec-fetch-dest")) !== null;
  const mayBeLogout = ["GET", "HEAD", "OPTIONS"].includes(method) ? header("sec-fetch-user") !== null : isFromBrowser;
  if (rejection.isReplaced !== true || isUnknownToken(rejection) || !mayBeLogout) return rejection;
  return new LoginRequired(NEWER_LOGIN_WARNING, rejection);
}

/** Nodes report a token that a step-up has replaced as unknown, like that of a deleted session. */
export function isUnknownToken({ code, message }: CurfewError): boolean {
  return code === "session_not_found" || message === STEP_UP_MESSAGE;
}

/** Returns the message to show instead of the login page, if there is one. */
export function activeLoginWarning(rejection: CurfewError): string | undefined {
  if (rejection.message === NEWER_LOGIN_WARNING) return NEWER_LOGIN_WARNING;
  return rejection.isReplaced === true && isUnknownToken(rejection) ? STEP_UP_WARNING : undefined;
}
