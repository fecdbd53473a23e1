import { sleep } from "../../builtins.js";
import type { AuthenticateRequest, SessionAnswer, SessionShape } from "../../client/api.js";
import { CurfewError, hasCode, LoginRequired } from "../../errors.js";
import { CrossSiteRequest } from "../../problem.js";
import type { CookieState } from "../cookies/cookie-state.js";
import type { Credential } from "../identity/login.js";
import type { Services } from "../services.js";
import { decodeEntries, type Entries } from "./entries.js";
import { conflictError, throwDataError } from "./errors.js";

const CONFLICT_TIMEOUT_MS = 10_000;
const BACKOFF_MS = { min: 5, max: 250 };

/** Maps each key to its new JSON text, or to `undefined` to remove it. */
export type Changes = ReadonlyMap<string, string | undefined>;

interface WriteOptions {
  readonly clear?: boolean;
  readonly expect?: Readonly<Record<string, string | null>>;
}

/** Reads and writes one request's session data, which belongs to its login or otherwise to its browser. */
export class DataStore {
  /** The session that the last read found, or `null` if it found none. */
  session: SessionShape | null = null;
  /** Why a node has refused the login whose data this request read. */
  rejection: LoginRequired | null = null;
  readonly #services: Services;
  readonly #cookies: CookieState;
  readonly #isPassive: boolean;
  readonly #currentLogin: () => Credential | null;
  #cache: { readonly owner: string | undefined; readonly entries: Map<string, string> } | null = null;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(services: Services, cookies: CookieState, isPassive: boolean, currentLogin: () => Credential | null) {
    this.#services = services;
    this.#cookies = cookies;
    this.#isPassive = isPassive;
    this.#currentLogin = currentLogin;
  }

  /** Resolves after the calls that have already started. */
  get settled(): Promise<unknown> {
    return this.#queue;
  }

  clearCache(): void {
    this.#cache = null;
  }

  read(): Promise<Entries> {
    return this.#enqueue(async (login) => this.#cached(login) ?? this.#load(login));
  }

  /** Applies all changes in one call. */
  write(changes: Changes, options: WriteOptions = {}): Promise<void> {
    return this.#enqueue((login) => this.#save(login, changes, options));
  }

  /** Changes one entry, and starts over if another request has changed it first. */
  update(
    key: string,
    change: (text: string | undefined) => string | undefined,
  ): Promise<Record<"before" | "after", string | undefined>> {
    return this.#enqueue(async (login) => {
      const deadlineMs = performance.now() + CONFLICT_TIMEOUT_MS;
      for (let attempt = 0; performance.now() < deadlineMs; attempt++) {
        const cached = attempt === 0 ? this.#cached(login) : undefined;
        const before = (cached ?? (await this.#load(login))).get(key);
        const after = change(before);
        try {
          if (after !== before || cached !== undefined)
            await this.#save(login, new Map([[key, after]]), { expect: { [key]: before ?? null } });
          return { before, after };
        } catch (error) {
          if (!hasCode(error, "version_mismatch")) throw error;
        }
        await sleep(Math.random() * Math.min(BACKOFF_MS.min * 2 ** attempt, BACKOFF_MS.max));
      }
      throw conflictError();
    });
  }

  /** Runs a request's calls in order. Each keeps the login that it started with. */
  #enqueue<Result>(action: (login: Credential | null) => Promise<Result>): Promise<Result> {
    const login = this.#currentLogin();
    const result = this.#queue.then(() => action(login));
    this.#queue = result.catch(() => undefined);
    return result;
  }

  #owner(login: Credential | null): string | undefined {
    return login?.value ?? this.#cookies.browser.id;
  }

  #cached(login: Credential | null): Map<string, string> | undefined {
    return this.#cache?.owner === this.#owner(login) ? this.#cache?.entries : undefined;
  }

  async #load(login: Credential | null): Promise<Map<string, string>> {
    const owner = this.#owner(login);
    const request =
      login === null
        ? { browser_id: owner ?? null }
        : { ...credentialField(login), ...(this.#isPassive && { touch: false }) };
    const stored = owner === undefined ? null : await this.#fetch(request, login !== null);
    this.session = stored?.session ?? null;
    this.#cache = { owner, entries: decodeEntries(stored?.data) };
    return this.#cache.entries;
  }

  /** Returns `null` if the browser has no session. Throws if the login has ended, because its values may restrict it. */
  async #fetch(request: AuthenticateRequest, isLogin: boolean): Promise<SessionAnswer | null> {
    const { checker, client } = this.#services;
    try {
      return await checker.breaker.run((options) => client.authenticate({ with_data: true, ...request }, options));
    } catch (error) {
      if (!(error instanceof LoginRequired)) throwDataError(error);
      if (!isLogin) return null;
      throw (this.rejection = error);
    }
  }

  async #save(login: Credential | null, changes: Changes, options: WriteOptions): Promise<void> {
    const { checker, client } = this.#services;
    const set = [...changes].filter(([, text]) => text !== undefined);
    const remove = [...changes.keys()].filter((key) => changes.get(key) === undefined);
    if (login === null && set.length > 0) this.#requireBrowserId();
    if (this.#owner(login) === undefined) return;
    const body = {
      browser_id: this.#cookies.browser.id,
      set: Object.fromEntries(set),
      remove,
      ...(login && credentialField(login)),
      ...options,
    };
    await checker.breaker
      .runWrite((call) => client.request({ method: "POST", path: "/v1/sessions/data", body, ...call }))
      .catch(throwDataError);
    const entries = this.#cached(login);
    if (options.clear === true) entries?.clear();
    for (const [key, text] of changes) {
      if (text === undefined) entries?.delete(key);
      else entries?.set(key, text);
    }
  }

  #requireBrowserId(): void {
    const { browser, hasBegun } = this.#cookies;
    if (!browser.isUsable) throw new CrossSiteRequest();
    if (browser.id !== undefined) return;
    if (hasBegun) {
      throw new CurfewError(
        "the response has already started, so the cookie cannot be set; store session data before you send anything",
        { code: "response_begun", status: 500 },
      );
    }
    browser.ensure();
  }
}

function credentialField({ kind, value }: Credential): AuthenticateRequest {
  return kind === "jwt" ? { session_jwt: value } : { session_token: value };
}
