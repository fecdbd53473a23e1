import type { SessionShape } from "../../client/api.js";
import { CurfewError, LoginRequired } from "../../errors.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import type { WebResponse } from "./cookie-state.js";
import type { Cookie } from "./cookies.js";
import { type FoundCookie, LOGOUT_SUFFIX } from "./session-cookie.js";

/** The longest lifetime that browsers allow, so that no login cookie outlasts this one. */
const MAX_AGE_SECONDS = 400 * 86_400;
/** A session that is older than this at logout has no login response in transit. */
export const WINDOW_MS = 600_000;
/** How long a login may take from the browser to a node. */
const LOGIN_DELAY_MS = 60_000;
const CLOCK_TIMEOUT_MS = 1000;
/** Proxies limit the size of a response's headers. */
const DELETIONS_MAX = 8;

/** Stores the times of a browser's last login and logout, so that a delayed login can't undo the logout. */
export class LogoutCookie {
  changes: readonly Cookie[] = [];
  readonly #services: Services;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  #found: FoundCookie[] | null = null;
  /** Whether this response already dates a login. */
  #hasLoginTime = false;

  constructor(services: Services, request: WebRequest, response: WebResponse) {
    this.#services = services;
    this.#request = request;
    this.#response = response;
  }

  get #cookies(): FoundCookie[] {
    return (this.#found ??= this.#request.header("cookie")?.includes(LOGOUT_SUFFIX) === true ? this.#services.logoutCookie.find(this.#request) : []);
  }

  get isPresent(): boolean {
    return this.#cookies.length > 0;
  }

  /** The time of the last logout that the request knows about, or 0. */
  get latestMs(): number {
    return Math.max(0, ...this.#cookies.map(({ token }) => Number(token)));
  }

  /** Whether the client gets these cookies. Browsers omit `Sec-Fetch-Dest` over plain HTTP. */
  get isTracked(): boolean {
    const { header } = this.#request;
    return header("sec-fetch-dest") !== null || (this.#services.cookie.allowsPlainHttp && header("user-agent")?.startsWith("Mozilla/") === true);
  }

  /** Another site's request may lack a cookie that the browser does have. */
  get isFromOwnPage(): boolean {
    const { header } = this.#request;
    const site = header("sec-fetch-site");
    // Over plain HTTP, only `Referer` shows where a link was.
    const origin = header("origin") ?? header("referer")?.split("/", 3).join("/") ?? null;
    // A link carries `SameSite=Lax` cookies even if it hides its source.
    if ((site ?? origin) === null) return this.#request.method === "GET";
    if (site === "cross-site") return false;
    return !this.#services.crossSite.isForged({ ...this.#request, method: "POST", header: (name) => (name === "origin" ? origin : header(name)) });
  }

  /** The session of the browser's last login, if that login was still in progress at a logout. */
  get lateSessionId(): string | undefined {
    if (!this.isPresent) return undefined;
    const [time, sessionId] = this.#services.loginTimeCookie.find(this.#request)[0]?.token.split(".") ?? [];
    return this.#cookies.some(({ token }) => Number(time) <= Number(token) && Number(token) <= Number(time) + WINDOW_MS) ? sessionId : undefined;
  }

  /** Records a logout. `token` is from the request's login cookie, and the request must not be forged. */
  async record(token: string | undefined): Promise<void> {
    if (!this.isTracked || (token === undefined && !this.isFromOwnPage)) return;
    for (const cookie of this.#create(Math.max(await this.#clusterTimeMs(token), this.latestMs + 1))) this.#change(cookie);
    // A response that doesn't delete the login cookie must not delete its time.
    if (token === undefined) return;
    const { loginTimeCookie } = this.#services;
    for (const { name } of loginTimeCookie.find(this.#request)) this.#change(loginTimeCookie.remove(this.#request, name));
  }

  /** Dates a login after every logout that its request carried. If it carried all cookies, any other logout came later. */
  recordLogin(session: SessionShape, requestAgeMs: number): void {
    if (!this.isTracked) return;
    const delayMs = Math.max(Math.floor(requestAgeMs), this.isPresent || this.isFromOwnPage ? LOGIN_DELAY_MS : 0);
    const own = this.#cookies.filter(({ name, token }) => this.#response.hasAddedCookie?.({ name, token }) === true || this.changes.some((cookie) => cookie.name === name && cookie.value !== ""));
    this.#found = this.#cookies.filter((cookie) => !own.includes(cookie));
    let timeMs = Math.max(Date.parse(session.started_at) - delayMs, this.latestMs + 1);
    // This request's own logout is as old as its login, and must not hide another tab's.
    for (const { name } of own) this.#change(this.#services.logoutCookie.remove(this.#request, name));
    if (own.length > 0) for (const cookie of this.#create(timeMs++)) this.#change(cookie);
    this.#hasLoginTime = true;
    this.#change(this.#services.loginTimeCookie.create(this.#request, `${timeMs}.${session.session_id}`, session));
  }

  /** Dates a response that sends a session's cookie again, because it can arrive after a logout just like a login. */
  recordResend(sessionId: string, lifetime: SessionShape | number): void {
    const { loginTimeCookie, verifier } = this.#services;
    if (!this.isTracked || this.#hasLoginTime || loginTimeCookie.find(this.#request).some((cookie) => this.#response.hasAddedCookie?.(cookie))) return;
    const value = `${Math.max(Math.floor(verifier.core.nowMs()) - LOGIN_DELAY_MS, this.latestMs + 1)}.${sessionId}`;
    this.#change(typeof lifetime === "number" ? loginTimeCookie.createWithMaxAge(this.#request, value, lifetime) : loginTimeCookie.create(this.#request, value, lifetime));
  }

  /** Revokes a cookie's session and throws `LoginRequired` if the logout should have ended that session. */
  async rejectLateLogin(token: string, sessionId: string): Promise<void> {
    if (sessionId !== this.lateSessionId) return;
    const { checker, client } = this.#services;
    try {
      await checker.breaker.runWrite((options) => client.revoke({ session_id: sessionId, reason: "logout" }, options));
    } catch (error) {
      if (!(error instanceof CurfewError && error.code === "insufficient_scope")) throw error;
    }
    for (const key of [token, sessionId]) checker.recordRevocation(key, "logout");
    throw new LoginRequired("the session was revoked", { code: "session_revoked", status: 401 });
  }

  /** A delayed response can't overwrite or delete a newer cookie that has its time in its name. */
  #create(timeMs: number): Cookie[] {
    const { logoutCookie } = this.#services;
    const value = String(Math.floor(timeMs));
    const cookie = logoutCookie.createWithMaxAge(this.#request, value, MAX_AGE_SECONDS, `-${value}`);
    const previous = this.#cookies.filter(({ name }) => name !== cookie.name);
    this.#found = [...this.#cookies, { name: cookie.name, token: value }];
    return [cookie, ...previous.slice(0, DELETIONS_MAX).map(({ name }) => logoutCookie.remove(this.#request, name))];
  }

  /** Falls back to the verifier's estimate, because the logout itself has succeeded. */
  async #clusterTimeMs(session_token: string | undefined): Promise<number> {
    const { client, verifier } = this.#services;
    const call = { method: "POST", path: "/v1/sessions/explain?consistency=strict", body: { session_token }, timeoutMs: CLOCK_TIMEOUT_MS } as const;
    const explanation = session_token === undefined ? null : await client.request<{ clock?: { now: string } }>(call).catch(() => null);
    return explanation?.clock === undefined ? verifier.core.nowMs() : Date.parse(explanation.clock.now);
  }

  #change(cookie: Cookie): void {
    this.changes = [...this.changes.filter(({ name }) => name !== cookie.name), cookie];
    this.#response.setCookie?.(cookie);
  }
}
