import type { SessionShape } from "../../client/api.js";
import type { CookieState } from "../cookies/cookie-state.js";
import type { Login } from "../identity/checker.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { markOf } from "./repeated-login.js";

const KEPT_MAX = 3;

/** Keeps track of the logins that have a browser's data. */
export class DisplacedLogins {
  /** The token that this response puts in the browser's login cookie. */
  newToken: string | undefined;
  /** The last token that this request found to have data. */
  #tokenWithData: string | undefined;
  readonly #services: Services;
  readonly #request: WebRequest;
  readonly #cookies: CookieState;

  constructor(services: Services, request: WebRequest, cookies: CookieState) {
    this.#services = services;
    this.#request = request;
    this.#cookies = cookies;
  }

  /** Returns the tokens of the user's other logins in this browser. */
  find(userId: string | null, ownToken: string): string[] {
    return this.#services.dataCookie.find(this.#request, this.#owner(userId)).flatMap(({ token }) => (token === undefined || token === ownToken ? [] : token));
  }

  record(token: string, session: SessionShape, { hasData, keepsOthers }: { hasData: boolean; keepsOthers: boolean }): void {
    const { dataCookie } = this.#services;
    const owner = this.#owner(session.user_id);
    const found = dataCookie.find(this.#request, owner);
    const kept = new Set<string | undefined>([token, ...(keepsOthers ? this.find(session.user_id, token).slice(0, KEPT_MAX) : [])]);
    for (const { name } of found.filter((cookie) => !kept.has(cookie.token))) this.#cookies.setDataCookie(dataCookie.remove(this.#request, name));
    if (hasData) this.#tokenWithData = token;
    if (hasData && !found.some((cookie) => cookie.token === token)) this.#cookies.setDataCookie(dataCookie.create(this.#request, owner, token, session));
  }

  /** Whether the request or its response has a cookie for this token. */
  hasCookie(userId: string, token: string): boolean {
    return token === this.#tokenWithData || this.find(userId, "").includes(token);
  }

  /** Lets a later login find the data that carried over to this token, even if no data call comes first. */
  recordNewToken(token: string, session: SessionShape, hadData: boolean): void {
    if (!this.#cookies.logout.isTracked || session.actor != null) return;
    this.newToken = token;
    this.record(token, session, { hasData: hadData || markOf(session) !== undefined, keepsOthers: true });
  }

  /** Revokes the other logins that the browser has for this login's user. */
  async revoke(login: Login | null, reason: string): Promise<void> {
    if (login === null || this.#cookies.found.length === 0 || login.session.claims.act !== undefined) return;
    for (const session_token of this.find(login.session.userId, login.credential.value)) await this.#services.client.revoke({ session_token, reason });
  }

  /** A cookie is valid for one user until the next logout. */
  #owner(userId: string | null): string {
    return `${this.#cookies.logout.latestMs};${userId ?? ""}`;
  }
}
