import type { SessionAnswer, SessionShape } from "../../client/api.js";
import type { CookieState } from "../cookies/cookie-state.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import type { Entries } from "./entries.js";
import { markOf } from "./repeated-login.js";

/** Keeps track of the logins that have a browser's data. */
export class DisplacedLogins {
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
    const { dataCookie, loginDataCookie } = this.#services;
    const tokens = [dataCookie, loginDataCookie].flatMap((cookie) => cookie.read(this.#request, this.#owner(userId)) ?? []);
    return [...new Set(tokens)].filter((token) => token !== ownToken);
  }

  recordDataCall(token: string, { session, data }: SessionAnswer, entries: Entries): void {
    const { dataCookie } = this.#services;
    const owner = this.#owner(session.user_id);
    const recorded = dataCookie.read(this.#request, owner);
    const isNeeded = recorded === undefined ? entries.size > 0 || data != null : recorded !== token;
    if (isNeeded) this.#cookies.setDataCookie(dataCookie.create(this.#request, owner, token, session));
  }

  /** Lets a later login find the data that carried over to this token, even if no data call comes first. */
  recordNewToken(token: string, session: SessionShape, replacedToken: string | null = null): void {
    if (!this.#cookies.logout.isTracked || session.actor != null) return;
    const hasData = markOf(session) !== undefined || (replacedToken !== null && this.find(session.user_id, token).includes(replacedToken));
    if (hasData) this.#cookies.setDataCookie(this.#services.loginDataCookie.create(this.#request, this.#owner(session.user_id), token, session));
  }

  async revoke(userId: string, ownToken: string): Promise<void> {
    for (const session_token of this.find(userId, ownToken)) await this.#services.client.revoke({ session_token, reason: "logout" });
  }

  /** A cookie is valid for one user until the next logout. */
  #owner(userId: string | null): string {
    return `${this.#cookies.logout.latestMs};${userId ?? ""}`;
  }
}
