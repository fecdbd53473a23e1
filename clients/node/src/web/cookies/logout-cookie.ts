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
const WINDOW_MS = 600_000;
const CLOCK_TIMEOUT_MS = 1000;

/** Stores the time of a browser's last logout, so that a delayed login response can't undo it. */
export class LogoutCookie {
  change: Cookie | null = null;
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
    (await this.prepare(token))?.();
  }

  /** Like `record`, but sets the cookie only when the returned function is called. */
  async prepare(token: string | undefined): Promise<(() => void) | null> {
    const { header } = this.#request;
    // Another site's request may lack a login cookie that the browser does have.
    if (header("sec-fetch-dest") === null || (token === undefined && header("sec-fetch-site") !== "same-origin")) return null;
    const value = String(Math.floor(await this.#clusterTimeMs(token)));
    const cookie = this.#services.logoutCookie.createWithMaxAge(this.#request, value, MAX_AGE_SECONDS);
    return () => {
      this.#change(cookie);
      this.#found = [...this.#cookies, { name: cookie.name, token: value }];
    };
  }

  /** Deletes the cookie only if it would reject this new login, because a delayed deletion could erase a later logout. */
  allowLogin({ started_at }: SessionShape): void {
    const cookie = this.#findCovering(Date.parse(started_at));
    if (cookie !== undefined) this.#change(this.#services.logoutCookie.remove(this.#request, cookie.name));
  }

  /** Whether the user last authenticated before the logout. If not, `rejectLateLogin` is unnecessary. */
  mayCover({ claims }: ActiveSession): boolean {
    return this.#cookies.some(({ token }) => Number(claims.auth_time ?? 0) * 1000 <= Number(token));
  }

  /** Revokes a cookie's session and throws `LoginRequired` if the logout should have ended that session. */
  async rejectLateLogin(token: string, sessionId: string, startedAtMs: number): Promise<void> {
    if (this.#findCovering(startedAtMs) === undefined) return;
    const { checker, client } = this.#services;
    try {
      await checker.breaker.runWrite((options) => client.revoke({ session_id: sessionId, reason: "logout" }, options));
    } catch (error) {
      if (!(error instanceof CurfewError && error.code === "insufficient_scope")) throw error;
    }
    for (const key of [token, sessionId]) checker.recordRevocation(key, "logout");
    throw new LoginRequired("the session was revoked", { code: "session_revoked", status: 401 });
  }

  #findCovering(startedAtMs: number): FoundCookie | undefined {
    return this.#cookies.find(({ token }) => startedAtMs <= Number(token) && Number(token) <= startedAtMs + WINDOW_MS);
  }

  /** Falls back to the verifier's estimate, because the logout itself has succeeded. */
  async #clusterTimeMs(session_token: string | undefined): Promise<number> {
    const { client, verifier } = this.#services;
    const call = { method: "POST", path: "/v1/sessions/explain?consistency=strict", body: { session_token }, timeoutMs: CLOCK_TIMEOUT_MS } as const;
    const explanation = session_token === undefined ? null : await client.request<{ clock?: { now: string } }>(call).catch(() => null);
    return explanation?.clock === undefined ? verifier.core.nowMs() : Date.parse(explanation.clock.now);
  }

  #change(cookie: Cookie): void {
    this.change = cookie;
    this.#response.setCookie?.(cookie);
  }
}
