import type { SessionShape } from "../../client/api.js";
import type { WebRequest } from "../request.js";
import type { WebResponse } from "./cookie-state.js";
import type { Cookie } from "./cookies.js";
import { type FoundCookie, generationOf, type SessionCookie } from "./session-cookie.js";

/**
 * Tracks the cookie of a request's anonymous session. It is separate from the session cookie, so it never authenticates
 * a request, and a slow response can't overwrite a login with it.
 */
export class AnonymousCookie {
  /** The cookies that the response must set or delete, by name. */
  readonly changes = new Map<string, Cookie>();
  readonly #cookie: SessionCookie;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  #found: FoundCookie[];

  constructor(cookie: SessionCookie, request: WebRequest, response: WebResponse) {
    this.#cookie = cookie;
    this.#request = request;
    this.#response = response;
    this.#found = cookie.find(request);
  }

  get token(): string | undefined {
    return this.#found[0]?.token;
  }

  /**
   * A delayed login deletes the cookie that its request had, so each later cookie gets a higher number in its name.
   * `logoutMs` is `null` for clients other than browsers, which keep one name.
   */
  set(token: string, session: SessionShape, logoutMs: number | null): void {
    const previous = this.#found[0]?.name;
    const generation = logoutMs === null ? 0 : Math.max(logoutMs, previous === undefined ? 0 : generationOf(previous) + 1);
    const cookie = this.#cookie.create(this.#request, token, session);
    const name = generation === 0 ? cookie.name : `${cookie.name}-${generation}`;
    this.remove();
    this.#send({ ...cookie, name });
    this.#found = [{ name, token }];
  }

  /** Uses a separate cookie, so that a late response replaces no token. */
  allowRetry(marker: string): void {
    this.#send(this.#cookie.createRetry(this.#request, marker));
  }

  remove(): void {
    for (const { name } of this.#found) this.#send(this.#cookie.remove(this.#request, name));
    this.#found = [];
  }

  #send(cookie: Cookie): void {
    this.#response.setCookie?.(cookie);
    this.changes.set(cookie.name, cookie);
  }
}
