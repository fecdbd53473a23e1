/** Keeps other libraries from holding a login that a revocation wouldn't end. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { SettingsError } from "../../errors.js";
import { holdResponse } from "../hold-response.js";
import { guessUser, isObject, type Values } from "./users.js";

const REMEMBER_COOKIE = /^\s*remember[-_]?(?:me|token)?=/i;

/**
 * Fails the request if `holder.session` has a login, now or when the response starts. That is the session object of
 * express-session, cookie-session, koa-session, or a Fastify plugin.
 */
export function refuseOtherLogins(response: ServerResponse, holder: object): void {
  const check = (): null => {
    takeRememberCookies(response);
    const { session } = holder as Values;
    const key = isObject(session) ? loginKey(session) : undefined;
    if (!isObject(session) || key === undefined) return null;
    Reflect.deleteProperty(session, key);
    if (typeof session.destroy === "function") session.destroy.call(session, () => undefined);
    if (!response.headersSent) response.removeHeader("set-cookie");
    const problem = `another session library keeps a login in the key "${key}", where a revocation can't end it`;
    const advice = "remove that library, and use `curfew({ session: true })` in Express, or Curfew's `login` elsewhere";
    throw new SettingsError(`${problem}; ${advice}`);
  };
  check();
  holdResponse(response, check);
}

function loginKey(session: Values): string | undefined {
  const values = typeof session.data === "function" ? (session.data.call(session) as Values) : session;
  const passportUsers = isObject(values.passport) ? Object.values(values.passport) : [values.passport];
  return passportUsers.some((user) => user != null) ? "passport" : guessUser(values)?.key;
}

/** Hides remember-me cookies from the application, which would use them to log a revoked user in again. */
export function hideRememberCookies(request: IncomingMessage & { cookies?: object; signedCookies?: object }): void {
  const { headers, cookies = {}, signedCookies = {} } = request;
  if (headers.cookie === undefined || !/remember/i.test(headers.cookie)) return;
  const kept = headers.cookie.split(";").filter((pair) => !REMEMBER_COOKIE.test(pair));
  headers.cookie = kept.join(";");
  for (const parsed of [cookies, signedCookies])
    for (const name of Object.keys(parsed)) if (REMEMBER_COOKIE.test(`${name}=`)) Reflect.deleteProperty(parsed, name);
}

/** Removes the remember-me cookies that a response sets, and returns the lifetime that they had in milliseconds. */
export function takeRememberCookies(response: ServerResponse): number | null {
  const lines = pendingCookies(response);
  const taken = lines.filter((line) => REMEMBER_COOKIE.test(line) && (lifetimeMs(line) ?? 1) > 0);
  if (taken[0] === undefined) return null;
  const kept = lines.filter((line) => !taken.includes(line));
  response.setHeader("set-cookie", kept);
  return lifetimeMs(taken[0]);
}

/** Returns the `Set-Cookie` headers by which the application deletes a cookie. */
export function deletedCookies(response: ServerResponse): string[] {
  return pendingCookies(response).filter((line) => (lifetimeMs(line) ?? 1) <= 0);
}

function pendingCookies(response: ServerResponse): string[] {
  const lines = response.getHeader("set-cookie");
  return lines === undefined || response.headersSent ? [] : [lines].flat().map(String);
}

function lifetimeMs(line: string): number | null {
  const [, maxAge] = /;\s*max-age=(-?\d+)/i.exec(line) ?? [];
  const [, expires = ""] = /;\s*expires=([^;]+)/i.exec(line) ?? [];
  const ms = maxAge === undefined ? Date.parse(expires) - Date.now() : Number(maxAge) * 1000;
  return Number.isNaN(ms) ? null : ms;
}
