/** The fake cluster's rules for browser IDs, which are the same as a real node's. */
import type { SessionShape } from "../client/api.js";
import type { SessionRecord } from "./record.js";
import { apiError } from "./requests.js";

const TRANSIT_MS = 60_000;

type BrowserId = string | null | undefined;

export class Browsers {
  readonly #active: () => SessionRecord[];
  readonly #logoutsMs = new Map<BrowserId, number>();

  constructor(active: () => SessionRecord[]) {
    this.#active = active;
  }

  anonymous(id: BrowserId): SessionRecord | undefined {
    return this.#sessions(id).find(({ session }) => session.user_id === null);
  }

  check(id: BrowserId): void {
    if (Date.now() - (this.#logoutsMs.get(id) ?? -Infinity) < TRANSIT_MS)
      throw apiError(409, "browser_logged_out", "this browser has just logged out");
  }

  /** Retires the ID, and returns the sessions to revoke. */
  logOut(id: string, presented: SessionRecord | undefined): SessionRecord[] {
    const ids = [id, presented?.browserId ?? id];
    for (const each of ids) this.#logoutsMs.set(each, Date.now());
    return this.#active().filter((record) => record === presented || ids.includes(record.browserId ?? ""));
  }

  /** Returns the sessions that a new session replaces, and the one whose data it takes if the request presents none. */
  enter(
    id: BrowserId,
    session: SessionShape,
    hasActiveToken: boolean,
  ): { replaced: SessionRecord[]; source?: SessionRecord | undefined } {
    this.check(id);
    const sessions = this.#sessions(id);
    const logins = sessions.filter((record) => record.session.user_id !== null);
    const recent = logins.filter(
      (record) => Date.now() - Date.parse(record.session.factors.at(-1)?.at ?? record.session.started_at) < TRANSIT_MS,
    );
    if (session.user_id === null && recent.length > 0)
      throw apiError(409, "browser_logged_in", "this browser has just logged in");
    if (session.user_id === null || session.actor != null) return { replaced: [] };
    const repeated = recent.filter((record) => !hasActiveToken && record.session.user_id === session.user_id);
    const login = repeated[0] ?? logins[0];
    const hasAllFactors = login?.session.factors.every(({ method }) =>
      session.factors.some((factor) => factor.method === method),
    );
    return {
      replaced: sessions.filter((record) => !repeated.includes(record)),
      source: this.anonymous(id) ?? (hasAllFactors ? login : undefined),
    };
  }

  clear(): void {
    this.#logoutsMs.clear();
  }

  /** Returns the newest session first. */
  #sessions(id: BrowserId): SessionRecord[] {
    return id == null
      ? []
      : this.#active()
          .filter(({ browserId }) => browserId === id)
          .reverse();
  }
}
