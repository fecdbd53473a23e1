/** The values that are stored with a session. */
import { sleep } from "../builtins.js";
import type { KeysResponse } from "../client/api.js";
import { READ_DATA_PATH, WRITE_DATA_PATH } from "../client/batch.js";
import { CurfewError, hasCode, LoginRequired, RequestRefused, Unavailable } from "../errors.js";
import { CrossSiteRequest } from "../problem.js";
import type { RequestContext } from "./context.js";
import * as entries from "./entries.js";
import { type Changes, decodeValue, encodeValue, type Entries, NO_ENTRIES } from "./entries.js";
import { credentialField, isSteppedUp, type Login } from "./state.js";

const CONFLICT_TIMEOUT_MS = 10_000;
const BACKOFF_MS = { min: 5, max: 250 };
const OVERTAKEN_CODES = ["browser_logged_in", "browser_logged_out"];

/**
 * The types of the values in session data. They aren't checked at run time. To declare your keys, write:
 *
 *     declare module "curfew/web" {
 *       interface SessionValues { cart: string[] }
 *     }
 */
// eslint-disable-next-line @typescript-eslint/consistent-indexed-object-style -- Only an interface can be augmented.
export interface SessionValues {
  [key: string]: unknown;
}

interface WriteOptions {
  readonly clear?: boolean;
  readonly expect?: Readonly<Record<string, string | null>>;
}

/** JSON values that are stored with the session, even before login. Each change is saved before its promise resolves. */
export class SessionData {
  readonly #store: DataStore;

  /** @internal */
  constructor(store: DataStore) {
    this.#store = store;
    // In strict mode, `data.cart = []` then throws instead of being lost.
    Object.freeze(this);
  }

  /** Returns a copy of the value, or `undefined` if there is none. */
  get<Key extends string>(key: Key): Promise<SessionValues[Key] | undefined> {
    return this.#run(key, async () => (await this.#store.read()).get(key));
  }

  /** Stores a value. If the request has no session, this creates an anonymous one. */
  async set<Key extends string>(key: Key, value: SessionValues[Key]): Promise<void> {
    await this.#run(key, () => this.#store.write(new Map([[key, encodeValue(value)]])).then(() => undefined));
  }

  /** Removes a value and returns it. If several requests remove it concurrently, only one receives it. */
  remove<Key extends string>(key: Key): Promise<SessionValues[Key] | undefined> {
    return this.#run(key, async () => (await this.#store.update(key, () => undefined)).before);
  }

  /** Replaces a value atomically, and returns the new one. `change` runs again if another request changes this key first. */
  update<Key extends string>(
    key: Key,
    change: (value: SessionValues[Key] | undefined) => SessionValues[Key],
  ): Promise<SessionValues[Key]> {
    const changeText = (text: string | undefined): string => {
      const changed = encodeValue(change(decodeValue(text)));
      if (changed === undefined) throw new TypeError("update: the function must return the new value");
      return changed;
    };
    return this.#run(key, async () => (await this.#store.update(key, changeText)).after);
  }

  #run<Value>(key: unknown, action: () => Promise<string | undefined>): Promise<Value> {
    const { context } = this.#store;
    return context.perform(async () => {
      if (typeof key !== "string") throw new TypeError("a session data key must be a string");
      context.usage = "data";
      return decodeValue(await action()) as Value;
    });
  }
}

/** Reads and writes one request's session data, which belongs to its login or otherwise to its browser. */
export class DataStore {
  readonly context: RequestContext;
  /** What the last read found, or `null` if there was no session. */
  found: KeysResponse | null = null;
  /** Why a node has refused the login whose data this request read. */
  rejection: LoginRequired | null = null;
  readonly calls = new CallQueue();
  #cache: { readonly owner: string | undefined; entries: Entries } | null = null;

  constructor(context: RequestContext) {
    this.context = context;
  }

  read(isFresh = false): Promise<Entries> {
    return this.#enqueue(async (login) => (isFresh ? undefined : this.#cached(login)) ?? (await this.#load(login)));
  }

  /** Applies all changes in one call. */
  write(changes: Changes, options: WriteOptions = {}): Promise<void> {
    return this.#enqueue((login) => this.#save(login, changes, options));
  }

  /** Changes one entry, and starts over if another request has changed it first. */
  update<Text extends string | undefined>(key: string, change: (text: string | undefined) => Text) {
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
      const details = { code: "session_data_conflict", status: 503, retryAfter: 1 };
      throw new Unavailable("other requests keep changing the session's data; try again", details);
    });
  }

  /** Each call keeps the login that it started with, unless an earlier call repeats that login. */
  #enqueue<Result>(action: (login: Login | null) => Promise<Result>): Promise<Result> {
    const { state, login, presented, newLogin } = this.context;
    // A client with an outdated JWT must refresh it instead of writing to an anonymous session.
    if (state.kind === "unchecked" || (state.kind === "ended" && presented.some(({ isCookie }) => !isCookie)))
      return Promise.reject(state.error);
    return this.calls.run(() => action(newLogin === null ? login : this.context.login));
  }

  #owner(login: Login | null): string | undefined {
    return login?.credential.value ?? this.context.cookies.browserId;
  }

  #cached(login: Login | null): Entries | undefined {
    return !this.context.isLongLived && this.#cache?.owner === this.#owner(login) ? this.#cache?.entries : undefined;
  }

  /** Throws if the login has ended, because its values may restrict it. */
  async #load(login: Login | null): Promise<Entries> {
    const [{ application, request }, owner] = [this.context, this.#owner(login)];
    const touch = application.isPassive(request.path) ? false : undefined;
    const body = login === null ? { browser_id: owner } : { touch, ...credentialField(login.credential) };
    const [read, { breaker }] = [{ method: "POST", path: READ_DATA_PATH, body } as const, application.checker];
    this.found = null;
    try {
      if (owner !== undefined)
        this.found = await breaker.run((call) => this.context.client.request({ ...read, ...call }));
    } catch (error) {
      if (!(error instanceof LoginRequired)) throwDataError(error);
      if (login !== null) throw isSteppedUp((this.rejection = error)) ? sessionChanged() : error;
    }
    this.#cache = { owner, entries: entries.toEntries(this.found?.values ?? {}) };
    return this.#cache.entries;
  }

  async #save(login: Login | null, changes: Changes, { clear = false, expect }: WriteOptions): Promise<void> {
    const { application, cookies, state, newLogin, scope } = this.context;
    const fields = entries.toDataChanges(changes, clear);
    // A follower that is cut off between two log entries would serve a new login without the values that restrict it.
    const mayRepeat = newLogin?.isExposed === false && newLogin.writeCount === scope.writeCount && !cookies.hasBegun;
    if (mayRepeat && ![...changes.keys()].every(entries.isReserved))
      return newLogin.repeat(fields).catch(throwDataError);
    if (login === null && fields.remove?.length !== changes.size) {
      if (!cookies.mayUseBrowserId) throw new CrossSiteRequest();
      cookies.assertWritable("store session data", cookies.browserId === undefined && cookies.hasBegun);
      cookies.ensureBrowserId(true);
    }
    if (this.#owner(login) === undefined) return;
    const body = { browser_id: cookies.browserId, expect, ...fields, ...(login && credentialField(login.credential)) };
    const write = { method: "POST", path: WRITE_DATA_PATH, body } as const;
    try {
      await application.checker.breaker.runWrite((call) => this.context.client.request({ ...write, ...call }));
    } catch (error) {
      // The write was anonymous only because a step-up had replaced its token.
      if (hasCode(error, "browser_logged_in") && state.kind === "ended" && isSteppedUp(state.error))
        throw sessionChanged();
      throwDataError(error);
    }
    if (this.#cache !== null && this.#cache.owner === this.#owner(login))
      this.#cache.entries = entries.applyChanges(clear ? NO_ENTRIES : this.#cache.entries, changes);
  }
}

/** Runs calls in order. A call starts at once if none is running, so a request with only one waits for nothing. */
export class CallQueue {
  /** Resolves after the calls that have already started, or is `null` if there are none. */
  pending: Promise<void> | null = null;

  run<Result>(call: () => Promise<Result>): Promise<Result> {
    const result = this.pending?.then(call) ?? call();
    const release = (): void => {
      if (this.pending === pending) this.pending = null;
    };
    const pending = (this.pending = result.then(release, release));
    return result;
  }
}

/** Converts a node's error to the one that a data method throws. */
export function throwDataError(error: unknown): never {
  if (!(error instanceof CurfewError)) throw error;
  const { code, requestId, endReason } = error;
  if (isSteppedUp(error)) throw sessionChanged();
  if (hasCode(error, ...OVERTAKEN_CODES, "session_revoked", "session_expired", "session_not_found")) {
    const isReplaced = error.isReplaced === true || OVERTAKEN_CODES.includes(code);
    const details = { code: "session_revoked", status: 401, isReplaced, requestId, endReason };
    const message = "The data was not saved, because the session has ended or was replaced. Try again.";
    throw new LoginRequired(message, details);
  }
  if (hasCode(error, "body_too_large", "session_data_too_large")) {
    const details = { code: "session_data_too_large", status: 500, requestId, cause: error };
    throw new CurfewError("the session's data is too large; store less, or raise session_data_max_bytes", details);
  }
  throw code === "conflict" ? entries.invalidDataError() : error;
}

/** A step-up in another tab has replaced the token. The user is still logged in, so this is not a 401. */
function sessionChanged(): CurfewError {
  const message = "Your session changed while this request was in progress. Try again.";
  return new RequestRefused(message, { code: "session_changed", status: 409 });
}
