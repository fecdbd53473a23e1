import type { SessionShape } from "../../client/api.js";
import { LoginRequired } from "../../errors.js";
import type { WebRequest } from "../request.js";
import type { Cookie, WebResponse } from "./cookies.js";
import { type FoundCookie, isRefreshToken, type SessionCookie } from "./session-cookie.js";

/** The session attribute that records a login's `rotation` option. */
export const DELIVERY_ATTRIBUTE = "refresh_token_delivery";

/** Tracks the refresh cookies in a request and the refresh token that its response delivers. */
export class RefreshTokens {
  /** The new token that the handler must return in the response body. */
  bodyToken: string | null = null;
  /** The cookies that the response must set or delete, by name. */
  readonly changes = new Map<string, Cookie>();
  readonly #cookie: SessionCookie;
  readonly #request: WebRequest;
  readonly #response: WebResponse;

  constructor(cookie: SessionCookie, request: WebRequest, response: WebResponse) {
    this.#cookie = cookie;
    this.#request = request;
    this.#response = response;
  }

  get found(): FoundCookie[] {
    return this.#cookie.find(this.#request);
  }

  /** The tokens that a login or logout must revoke, including those under the cookie's previous name. */
  get revocable(): string[] {
    return [...this.found, ...this.#cookie.findRetired(this.#request)].map(({ token }) => token);
  }

  /** Delivers a token in the mode that the login chose, so that a script can't obtain it by omitting the cookie. */
  deliver(token: string, session: SessionShape): void {
    const mode = session.attributes[DELIVERY_ATTRIBUTE] ?? (this.found.length > 0 ? "cookie" : "body");
    if (mode === "body") {
      this.bodyToken = token;
      return;
    }
    this.clear();
    this.#change(this.#cookie.create(this.#request, token, session));
  }

  /** Overwrites the cookie under the same name, because a leftover token would later look like a stolen copy. */
  replace(name: string, token: string, session: SessionShape): void {
    this.#change(this.#cookie.replace(this.#request, name, token, session));
  }

  clear(keptTokens: readonly string[] = []): void {
    this.bodyToken = null;
    const found = this.found.filter(({ token }) => !keptTokens.includes(token));
    for (const { name } of [...found, ...this.changes.values()]) this.#change(this.#cookie.remove(this.#request, name));
  }

  #change(cookie: Cookie): void {
    this.changes.set(cookie.name, cookie);
    this.#response.setCookie?.(cookie);
  }
}

/** Validates a token from a request body, which can contain any JSON value. */
export function readRefreshToken(value: unknown): string {
  if (isRefreshToken(value)) return value;
  throw new LoginRequired("the refresh token is malformed; log in again", { code: "token_invalid", status: 401 });
}
