import type { SessionShape } from "../../client/api.js";
import type { WebRequest } from "../request.js";
import type { WebResponse } from "./cookie-state.js";
import type { Cookie } from "./cookies.js";
import type { FoundCookie, SessionCookie } from "./session-cookie.js";

/**
 * Tracks the cookie of a request's anonymous session. It is separate from the session cookie, so it never authenticates
 * a request, and a slow response can't overwrite a login with it.
 */
export class AnonymousCookie {
  /** The cookie that the response must set or delete. */
  change: Cookie | null = null;
  readonly #cookie: SessionCookie;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  #current: FoundCookie | undefined;

  constructor(cookie: SessionCookie, request: WebRequest, response: WebResponse) {
    this.#cookie = cookie;
    this.#request = request;
    this.#response = response;
    [this.#current] = cookie.find(request);
  }

  get token(): string | undefined {
    return this.#current?.token;
  }

  /** Keeps the name of an ended session's cookie, which would otherwise hide the new one. */
  set(token: string, session: SessionShape): void {
    const name = this.#current?.name;
    this.#send(name === undefined ? this.#cookie.create(this.#request, token, session) : this.#cookie.replace(this.#request, name, token, session));
  }

  /** Uses a separate cookie, so that a late response replaces no token. */
  allowRetry(marker: string): void {
    this.change = this.#cookie.createRetry(this.#request, marker);
    this.#response.setCookie?.(this.change);
  }

  remove(): void {
    if (this.#current !== undefined) this.#send(this.#cookie.remove(this.#request, this.#current.name));
  }

  #send(cookie: Cookie): void {
    this.#response.setCookie?.(cookie);
    this.change = cookie;
    this.#current = cookie.value === "" ? undefined : { name: cookie.name, token: cookie.value };
  }
}
