import type { SessionShape } from "../../client/api.js";
import { CurfewError } from "../../errors.js";
import { BrowserCookie } from "./browser-cookie.js";
import type { Cookie, WebResponse } from "./cookies.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { RefreshTokens } from "./refresh-tokens.js";
import type { FoundCookie, SessionCookie } from "./session-cookie.js";

/** A response that exceeds either limit must not delete the cookie, because the browser may have logged in again. */
const MAX_HANDLER_MS = 100;
const MAX_CHECK_MS = 1000;

/** Decides which cookie a response sets. */
export class CookieState {
  readonly #cookie: SessionCookie;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  /** The request's cookies that look like session tokens. */
  readonly found: readonly FoundCookie[];
  /** Tokens under the cookie's previous name. They never authenticate a request, but a login or logout revokes them. */
  readonly retired: readonly string[];
  readonly refresh: RefreshTokens;
  /** Returns the lifetime that the framework's session object has, or `null` if it has none. */
  lifetimeSeconds: (() => number | null) | undefined;
  readonly #services: Services;
  #browser: BrowserCookie | null = null;
  #browserChange: Cookie | null = null;
  #pendingCookie: Cookie | null = null;
  #hasBegun = false;
  readonly #openedMs = performance.now();
  readonly #initialLoginCount: number;
  /** When the cookies' sessions were confirmed to have ended. */
  #endedMs: number | null = null;

  constructor(services: Services, request: WebRequest, response: WebResponse) {
    const { cookie, refreshCookie } = services;
    this.#services = services;
    this.refresh = new RefreshTokens(refreshCookie, request, response);
    this.#cookie = cookie;
    this.#request = request;
    this.#response = response;
    this.found = cookie.find(request);
    const retired = cookie.findRetired(request).map(({ token }) => token);
    this.retired = retired.filter((token) => !this.found.some((candidate) => candidate.token === token));
    this.#initialLoginCount = cookie.loginCount;
  }

  /** Whether new cookies outlast the browser. */
  get isRemembered(): boolean {
    return this.#services.lifetimes.remember || this.lifetimeSeconds?.() != null;
  }

  /** Parsed on first use, because most requests don't need it. */
  get browser(): BrowserCookie {
    return (this.#browser ??= new BrowserCookie(
      this.#services,
      this.#request,
      () => this.isRemembered,
      (cookie) => {
        this.#response.setCookie?.(cookie);
        this.#browserChange = cookie;
      },
    ));
  }

  /** The cookies that the response sets before the session cookie. */
  get otherChanges(): Cookie[] {
    return [this.#browserChange, ...this.refresh.changes.values()].filter((cookie) => cookie !== null);
  }

  /** Next.js can't set cookies while it renders a page. */
  get isWritable(): boolean {
    return !this.hasBegun && this.#response.mayBeReadOnly !== true;
  }

  get hasBegun(): boolean {
    return this.#hasBegun || this.#response.hasBegun();
  }

  /** Only navigations delete an ended session's cookie, because scripts send concurrent requests. */
  get isNavigation(): boolean {
    const { header } = this.#request;
    return header("sec-fetch-site") === null || header("sec-fetch-mode") === "navigate";
  }

  markSessionEnded(): void {
    this.#endedMs = performance.now();
  }

  /** Throws if the headers have been sent. Call it before changing the session. */
  assertWritable(): void {
    if (!this.#response.hasBegun()) return;
    const message =
      "the response has already started, so the cookie cannot be set; log in or out before you send anything";
    throw new CurfewError(message, { code: "response_begun", status: 500 });
  }

  warnIfLate(): void {
    if (this.#hasBegun)
      process.emitWarning(
        "the response began before its cookie was ready; add `await` to `login`, `refresh`, `addFactor`, or `extend`",
      );
  }

  set(token: string, session: SessionShape): void {
    this.warnIfLate();
    this.#cookie.loginCount++;
    this.#change(this.#cookie.create(this.#request, token, session));
  }

  /** Extends the cookie's lifetime, unless the response already changes the cookie. */
  extend(token: string, takePendingMaxAge: () => number | null): void {
    const found = this.found.find((candidate) => candidate.token === token);
    if (found === undefined || this.#pendingCookie !== null) return;
    const seconds = takePendingMaxAge();
    if (seconds !== null) this.#pendingCookie = this.#cookie.withMaxAge(this.#request, found, seconds);
  }

  remove(): void {
    const found = this.found[0];
    this.#pendingCookie = null;
    if (found !== undefined) this.#change(this.#cookie.remove(this.#request, found.name));
  }

  /**
   * Returns the cookie to set, if any. Public responses skip automatic deletion, because caches serve them to other
   * browsers.
   */
  finalize(isPublic: boolean): Cookie | null {
    this.#hasBegun = true;
    const [pending, found] = [this.#pendingCookie, this.found[0]];
    if (pending !== null)
      return { ...pending, maxAgeSeconds: Math.min(pending.maxAgeSeconds, this.lifetimeSeconds?.() ?? Infinity) };
    if (this.#endedMs === null || isPublic || found === undefined) return null;
    const isTimely =
      this.#endedMs - this.#openedMs <= MAX_CHECK_MS && performance.now() - this.#endedMs <= MAX_HANDLER_MS;
    return isTimely && this.#cookie.loginCount === this.#initialLoginCount
      ? this.#cookie.remove(this.#request, found.name)
      : null;
  }

  #change(cookie: Cookie): void {
    this.#pendingCookie = cookie;
    this.#response.setCookie?.(cookie);
  }
}
