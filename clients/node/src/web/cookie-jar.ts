import { randomBytes } from "../builtins.js";
import type { SessionShape } from "../client/api.js";
import { CurfewError } from "../errors.js";
import { type Cookie, type CookieFormat, DELIVERY_ATTRIBUTE, type FoundCookie, maxAgeOf } from "./cookies.js";
import type { CrossSitePolicy } from "./cross-site.js";
import type { WebRequest } from "./request.js";

/** A response that exceeds either limit must not delete the cookie, because the browser may have logged in again. */
const MAX_HANDLER_MS = 100;
const MAX_CHECK_MS = 1000;
const BROWSER_MAX_AGE_SECONDS = 365 * 86_400;

/** What the cookie jars of all requests share. */
export interface CookieRules {
  readonly formats: Readonly<Record<"session" | "refresh" | "browser", CookieFormat>>;
  readonly crossSite: CrossSitePolicy;
  readonly remember: boolean;
  /** The number of session cookies that this process has issued, which reveals concurrent logins. */
  loginCount: number;
}

/** A framework-independent view of a response. */
export interface WebResponse {
  /** Whether the headers have been sent, after which no cookie can be set. */
  readonly hasBegun?: () => boolean;
  /** Sets a cookie immediately, for frameworks that have no hook before the headers are sent. */
  readonly setCookie?: (cookie: Cookie) => void;
  /** Whether `setCookie` may throw, as it does while Next.js renders a page. */
  readonly mayBeReadOnly?: boolean;
}

/** The cookies that a request sent, and those that its response sets. Only the session cookie is parsed in advance. */
export class CookieJar {
  /** The request's cookies that look like session tokens. */
  readonly found: readonly FoundCookie[];
  /** The new refresh token that the handler must return in the response body. */
  bodyToken: string | null = null;
  /** Returns the lifetime that the framework's session object has, or `null` if it has none. */
  lifetimeSeconds: (() => number | null) | undefined;
  readonly #rules: CookieRules;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  readonly #openedMs = performance.now();
  readonly #initialLoginCount: number;
  #sentBrowserCookies: readonly FoundCookie[] | undefined;
  #browserChange: Cookie | null = null;
  #refreshChanges: readonly Cookie[] = [];
  #sessionChange: Cookie | null = null;
  /** When the cookies' sessions were confirmed to have ended. */
  #endedMs: number | null = null;
  #isFinal = false;

  constructor(rules: CookieRules, request: WebRequest, response: WebResponse) {
    this.#rules = rules;
    this.#request = request;
    this.#response = response;
    this.#initialLoginCount = rules.loginCount;
    this.found = rules.formats.session.find(request);
  }

  get hasBegun(): boolean {
    return this.#isFinal || this.#response.hasBegun?.() === true;
  }

  /** Whether new cookies outlast the browser. */
  get isRemembered(): boolean {
    return this.#rules.remember || this.lifetimeSeconds?.() != null;
  }

  /** Throws if the headers have been sent. Call it before changing the session. */
  assertWritable(action = "log in or out", hasBegun = this.#response.hasBegun?.()): void {
    const message = `the response has already started, so the cookie cannot be set; ${action} before you send anything`;
    if (hasBegun === true) throw new CurfewError(message, { code: "response_begun", status: 500 });
  }

  warnIfLate(): void {
    const advice = "add `await` to `login`, `refresh`, `addFactor`, or `extend`";
    if (this.#isFinal) process.emitWarning(`the response began before its cookie was ready; ${advice}`);
  }

  /** Returns the cookies to set. The session cookie comes last, because some gateways keep only the last one. */
  finalize(isPublic: boolean): Cookie[] {
    this.#isFinal = true;
    let session = this.#sessionChange;
    if (session?.maxAge !== undefined)
      session = { ...session, maxAge: Math.min(session.maxAge, this.lifetimeSeconds?.() ?? Infinity) };
    // Caches serve a public response to other browsers.
    if (session === null && !isPublic && this.#mayDeleteEnded) session = this.#deletion("session", this.found[0]);
    return [this.#browserChange, ...this.#refreshChanges, session].filter((cookie) => cookie !== null);
  }

  // The session cookie

  /** Tokens under the cookie's previous name. They never authenticate a request, but a login or logout revokes them. */
  get retiredTokens(): string[] {
    const retired = this.#rules.formats.session.findRetired(this.#request).map(({ value }) => value);
    return retired.filter((token) => !this.found.some(({ value }) => value === token));
  }

  setSession(token: string, session: SessionShape): void {
    this.warnIfLate();
    this.#rules.loginCount++;
    this.#sessionChange = this.#send(this.#rules.formats.session.create(this.#request, token, maxAgeOf(session)));
  }

  /** Extends the cookie's lifetime, unless the response already changes the cookie. */
  extendSession(token: string, maxAge: number | undefined): void {
    const found = maxAge === undefined ? undefined : this.found.find(({ value }) => value === token);
    if (found !== undefined) this.#sessionChange ??= this.#rules.formats.session.build(this.#request, found, maxAge);
  }

  removeSession(): void {
    this.#sessionChange = this.#deletion("session", this.found[0]);
  }

  /** Only navigations delete an ended session's cookie, because scripts send concurrent requests. */
  markSessionEnded(): void {
    const { header } = this.#request;
    if (header("sec-fetch-site") === null || header("sec-fetch-mode") === "navigate") this.#endedMs = performance.now();
  }

  get #mayDeleteEnded(): boolean {
    if (this.#endedMs === null || this.#rules.loginCount !== this.#initialLoginCount) return false;
    return this.#endedMs - this.#openedMs <= MAX_CHECK_MS && performance.now() - this.#endedMs <= MAX_HANDLER_MS;
  }

  // The refresh cookie

  get refreshCookies(): FoundCookie[] {
    return this.#rules.formats.refresh.find(this.#request);
  }

  /** The refresh tokens that a login or logout must revoke, including those under the cookie's previous name. */
  get revocableRefreshTokens(): string[] {
    const retired = this.#rules.formats.refresh.findRetired(this.#request);
    return [...this.refreshCookies, ...retired].map(({ value }) => value);
  }

  /** Delivers a token in the mode that the login chose, so that a script can't obtain it by omitting the cookie. */
  deliverRefreshToken(token: string, session: SessionShape): void {
    if ((session.attributes[DELIVERY_ATTRIBUTE] ?? (this.refreshCookies.length > 0 ? "cookie" : "body")) === "body") {
      this.bodyToken = token;
      return;
    }
    this.clearRefreshTokens();
    this.#changeRefresh(this.#send(this.#rules.formats.refresh.create(this.#request, token, maxAgeOf(session))));
  }

  /** Overwrites the cookie under the same name, because a leftover token would later look like a stolen copy. */
  replaceRefreshToken(cookie: FoundCookie, session: SessionShape): void {
    this.#changeRefresh(this.#send(this.#rules.formats.refresh.build(this.#request, cookie, maxAgeOf(session))));
  }

  clearRefreshTokens(kept: readonly string[] = []): void {
    this.bodyToken = null;
    const found = this.refreshCookies.filter(({ value }) => !kept.includes(value));
    for (const cookie of [...found, ...this.#refreshChanges]) this.#changeRefresh(this.#deletion("refresh", cookie));
  }

  #changeRefresh(cookie: Cookie | null): void {
    if (cookie !== null)
      this.#refreshChanges = [...this.#refreshChanges.filter(({ name }) => name !== cookie.name), cookie];
  }

  // The browser ID, by which nodes order a browser's logins, logouts, and writes. It never authenticates a user.

  /** The request's cookie, even if it may not use it. */
  get sentBrowserCookie(): FoundCookie | undefined {
    return (this.#sentBrowserCookies ??= this.#rules.formats.browser.find(this.#request))[0];
  }

  /** If `false`, another site sent the request, so it must neither use nor overwrite the ID. */
  get mayUseBrowserId(): boolean {
    return this.#rules.crossSite.mayActForBrowser(this.#request);
  }

  get browserId(): string | undefined {
    return this.mayUseBrowserId ? (this.#browserChange ?? this.sentBrowserCookie)?.value : undefined;
  }

  /** Whether logins and logouts set the ID. Clients other than browsers often expect only the session cookie. */
  get expectsBrowserId(): boolean {
    const { header } = this.#request;
    const sign = this.browserId ?? header("origin") ?? header("sec-fetch-site") ?? header("sec-fetch-dest");
    return sign !== null || header("user-agent")?.startsWith("Mozilla/") === true;
  }

  /** Returns the ID, and creates it if it is missing and the response can still set cookies. */
  ensureBrowserId(isRequired = false): string | undefined {
    const isWritable = isRequired || (!this.hasBegun && this.#response.mayBeReadOnly !== true);
    if (this.browserId === undefined && isWritable) this.setBrowserId(newBrowserId());
    return this.browserId;
  }

  setBrowserId(value: string | undefined, isRemembered = this.isRemembered): void {
    if (value === undefined || !this.mayUseBrowserId) return;
    const [{ browser }, sent] = [this.#rules.formats, this.sentBrowserCookie];
    const cookie = browser.create(this.#request, value, isRemembered ? BROWSER_MAX_AGE_SECONDS : undefined);
    this.#browserChange = this.#send(sent ? browser.build(this.#request, { ...sent, value }, cookie.maxAge) : cookie);
  }

  #deletion(kind: "session" | "refresh", cookie: FoundCookie | undefined): Cookie | null {
    return cookie ? this.#send(this.#rules.formats[kind].build(this.#request, { ...cookie, value: "" }, 0)) : null;
  }

  #send(cookie: Cookie): Cookie {
    this.#response.setCookie?.(cookie);
    return cookie;
  }
}

export function newBrowserId(): string {
  return randomBytes(16).toString("hex");
}
