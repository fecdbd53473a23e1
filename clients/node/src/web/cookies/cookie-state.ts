import type { SessionShape } from "../../client/api.js";
import { CurfewError } from "../../errors.js";
import type { Cookie } from "./cookies.js";
import type { WebRequest } from "../request.js";
import { RefreshTokens } from "./refresh-tokens.js";
import type { FoundCookie, SessionCookie } from "./session-cookie.js";

/** @hidden Internal. What the web part must know about the response. */
export interface WebResponse {
  /** Whether the response has begun: then it takes no cookie. */
  readonly hasBegun: () => boolean;
  /** Sets a cookie at once, in frameworks that do not ask for it when the response begins. */
  readonly setCookie?: (cookie: Cookie) => void;
}

/** After these times, a response is late: the browser may have the cookie of a newer login. */
const MAX_HANDLER_MS = 100;
const MAX_CHECK_MS = 1000;

/** Decides which cookie a response sets. */
export class CookieState {
  readonly #cookie: SessionCookie;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  readonly #found: readonly FoundCookie[];
  /** The tokens under an earlier name of the cookie. They log nobody in, and end at a login or a logout. */
  readonly retired: readonly string[];
  readonly refresh: RefreshTokens;
  #pendingCookie: Cookie | null = null;
  #hasBegun = false;
  readonly #openedMs = performance.now();
  readonly #initialLoginCount: number;
  /** When it was certain that the session of the cookies has ended. */
  #endedMs: number | null = null;

  constructor(cookie: SessionCookie, refreshCookie: SessionCookie, request: WebRequest, response: WebResponse) {
    this.refresh = new RefreshTokens(refreshCookie, request, response);
    this.#cookie = cookie;
    this.#request = request;
    this.#response = response;
    this.#found = cookie.find(request);
    this.retired = cookie.findRetired(request).flatMap(({ token }) => (this.#found.some((candidate) => candidate.token === token) ? [] : token));
    this.#initialLoginCount = cookie.loginCount;
  }

  /** The cookies of the request that may hold a session token. */
  get found(): readonly FoundCookie[] {
    return this.#found;
  }

  /** Scripts send many requests at once, so theirs leave a dead cookie to the next page. */
  get isNavigation(): boolean {
    const { header } = this.#request;
    return header("sec-fetch-site") === null || header("sec-fetch-mode") === "navigate";
  }

  /** Notes that the session of the cookies has ended. */
  markSessionEnded(): void {
    this.#endedMs = performance.now();
  }

  /** Throws if the response takes no cookie any more. Call it before the session changes. */
  assertWritable(): void {
    if (!this.#response.hasBegun()) return;
    const message = "the response has already started, so the cookie cannot be set; log in or out before you send anything";
    throw new CurfewError(message, { code: "response_begun", status: 500 });
  }

  warnIfLate(): void {
    if (this.#hasBegun) process.emitWarning("the response began before its cookie was ready; add `await` to `login`, `refresh`, `addFactor` or `extend`");
  }

  set(token: string, session: SessionShape): void {
    this.warnIfLate();
    this.#cookie.loginCount++;
    this.#change(this.#cookie.create(this.#request, token, session));
  }

  /** Gives the cookie with this token a later end, unless the response changes the cookie anyway. */
  extend(token: string, takePendingMaxAge: () => number | null): void {
    const found = this.#found.find((candidate) => candidate.token === token);
    if (found === undefined || this.#pendingCookie !== null) return;
    const seconds = takePendingMaxAge();
    if (seconds !== null) this.#pendingCookie = this.#cookie.extend(this.#request, found, seconds);
  }

  remove(): void {
    const found = this.#found[0];
    if (found !== undefined) this.#change(this.#cookie.remove(this.#request, found.name));
  }

  /** The cookie that the response must set now, or `null`. A cache gives a public response to other browsers too. */
  finalize(isPublic: boolean): Cookie | null {
    this.#hasBegun = true;
    const [found] = this.#found;
    if (this.#pendingCookie !== null || this.#endedMs === null || isPublic || found === undefined) return this.#pendingCookie;
    const isTimely = this.#endedMs - this.#openedMs <= MAX_CHECK_MS && performance.now() - this.#endedMs <= MAX_HANDLER_MS;
    return isTimely && this.#cookie.loginCount === this.#initialLoginCount ? this.#cookie.remove(this.#request, found.name) : null;
  }

  #change(cookie: Cookie): void {
    this.#pendingCookie = cookie;
    this.#response.setCookie?.(cookie);
  }
}
