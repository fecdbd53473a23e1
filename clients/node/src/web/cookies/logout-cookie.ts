import type { SessionShape } from "../../client/api.js";
import { CurfewError, LoginRequired } from "../../errors.js";
import type { ActiveSession } from "../identity/checker.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import type { WebResponse } from "./cookie-state.js";
import type { Cookie } from "./cookies.js";
import { type FoundCookie, LOGOUT_SUFFIX } from "./session-cookie.js";

/** The longest lifetime that browsers allow, so that no login cookie outlasts this one. */
const MAX_AGE_SECONDS = 400 * 86_400;
/** A session that is older than this at logout has no login response in transit. */
export const WINDOW_MS = 600_000;
const CLOCK_TIMEOUT_MS = 1000;
/** Proxies limit the size of a response's headers. */
const DELETIONS_MAX = 8;

/** Stores the time of a browser's last logout, so that a delayed login response can't undo it. */
export class LogoutCookie {
  changes: readonly Cookie[] = [];
  readonly #services: Services;
  readonly #request: WebRequest;
  readonly #response: WebResponse;
  #found: FoundCookie[] | null = null;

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

  /** Sets the cookie if a browser sent the request. `token` is from its login cookie, and the request must not be forged. */
  async record(token: string | undefined): Promise<void> {
    const { header } = this.#request;
    // Another site's request may lack a login cookie that the browser does have.
    if (header("sec-fetch-dest") === null || (token === undefined && header("sec-fetch-site") !== "same-origin")) return;
    for (const cookie of this.#create(await this.#clusterTimeMs(token))) this.#change(cookie);
  }

  /** Deletes only the cookies that would reject this new login, because the others may still block an earlier one. */
  allowLogin({ started_at }: SessionShape): void {
    for (const { name } of this.#findCovering(Date.parse(started_at))) this.#change(this.#services.logoutCookie.remove(this.#request, name));
  }

  /** Whether the user last authenticated before the logout. If not, `rejectLateLogin` is unnecessary. */
  mayCover({ claims }: ActiveSession): boolean {
    return this.#cookies.some(({ token }) => Number(claims.auth_time ?? 0) * 1000 <= Number(token));
  }

  /** Revokes a cookie's session and throws `LoginRequired` if the logout should have ended that session. */
  async rejectLateLogin(token: string, sessionId: string, startedAtMs: number): Promise<void> {
    if (this.#findCovering(startedAtMs).length === 0) return;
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

  #findCovering(startedAtMs: number): FoundCookie[] {
    return this.#cookies.filter(({ token }) => startedAtMs <= Number(token) && Number(token) <= startedAtMs + WINDOW_MS);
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
