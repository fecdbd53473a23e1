import { LoginRequired, Unavailable } from "../../errors.js";
import type { RequestSession } from "../session.js";
import { warnOnce } from "../warn-once.js";
import { decodeValue, encodeEntries, encodeValue, type Entries } from "./entries.js";
import { throwDataError } from "./errors.js";
import type { Changes } from "./store.js";

type Values = Record<string, unknown>;

/** Keys under which applications commonly keep a login. */
const LOGIN_KEY = /^_?user_?(?:id)?$/i;

/** Keeps a framework's session object in step with the session's data. A change of its user is a login or a logout. */
export class SessionObject {
  values: Values = {};
  readonly #session: RequestSession;
  readonly #userPath: readonly string[];
  readonly #reservedKeys: readonly string[];
  readonly #continuesOnOutage: boolean;
  /** What the object contained when it was last loaded or saved. */
  #saved: Entries = new Map();
  #loaded: Values = {};
  #savedUser: string | null = null;
  #savedSessionId: string | undefined;
  #isReset = false;
  /** Why the object is empty although the session may have data. */
  #loadError: Error | null = null;
  /** Whether this request has logged out and stored nothing since. */
  #isLoggedOut = false;
  #queue: Promise<unknown> = Promise.resolve();
  #runningSaves = 0;
  #saveError: Error | null = null;

  constructor(session: RequestSession, userKey: string, reservedKeys: readonly string[], continuesOnOutage: boolean) {
    this.#session = session;
    this.#userPath = userKey.split(".");
    this.#reservedKeys = reservedKeys;
    this.#continuesOnOutage = continuesOnOutage;
  }

  /** Returns the stored values. They contain a user only if that user is logged in. */
  async load(): Promise<Values> {
    this.#loadError = null;
    const entries = await this.#session
      .withStore((store) => {
        store.clearCache();
        return store.read();
      }, true)
      .catch((error: unknown) => {
        if (!(error instanceof LoginRequired || (error instanceof Unavailable && this.#continuesOnOutage))) throw error;
        this.#loadError = error;
        return new Map<string, string>();
      });
    const own = [...entries].filter(([key]) => !this.#reservedKeys.includes(key));
    const values = Object.fromEntries(own.map(([key, text]) => [key, decodeValue(text)]));
    const login = this.#session.currentLogin;
    const holder = this.#userHolder(values);
    const name = this.#userPath.at(-1) ?? "";
    if (holder !== undefined && idOf(holder[name]) !== login?.userId) Reflect.deleteProperty(holder, name);
    this.#loaded = { ...values };
    this.#saved = encodeValues(values);
    this.#savedUser = this.#userIn(this.#saved);
    this.#savedSessionId = login?.sessionId;
    this.#isReset = false;
    return values;
  }

  /** Empties the object. The next save replaces the session, or ends it if no user has been stored. */
  reset(): void {
    this.values = {};
    this.#isReset = true;
  }

  save(): Promise<void> {
    this.#runningSaves++;
    const result = this.#queue.then(() => this.#save()).finally(() => this.#runningSaves--);
    this.#queue = result.catch((error: unknown) => (this.#saveError = error as Error));
    return result;
  }

  /**
   * Saves what is left, or returns `null` if there is nothing to wait for. It rejects if any save has failed, unless the
   * response already reports an error, because many applications ignore the error of `destroy` or `logout`.
   */
  finish(status: number): Promise<void> | null {
    const isSaved =
      this.#runningSaves === 0 && !this.#isReset && changesBetween(this.#saved, encodeValues(this.values)).size === 0;
    if (isSaved && (this.#saveError === null || status >= 400)) return null;
    return this.save().then(() => {
      if (this.#saveError !== null && status < 400) throw this.#saveError;
    });
  }

  /** A failed save is not repeated. */
  async #save(): Promise<void> {
    const session = this.#session;
    this.#dropValuesOfPreviousUser();
    const entries = encodeValues(this.values);
    const isReset = this.#isReset;
    const changes = changesBetween(isReset ? new Map() : this.#saved, entries);
    const previousUser = this.#savedUser;
    this.#saved = entries;
    this.#isReset = false;
    if (changes.size === 0 && !isReset) return;
    const user = (this.#savedUser = this.#userIn(entries));
    if (this.#loadError instanceof Unavailable) throw this.#loadError;
    // The application may have called `login` or `logout` itself.
    const isDone =
      session.currentLogin?.sessionId !== this.#savedSessionId && (user === null || session.userId === user);
    if ((user === previousUser && !isReset) || isDone) await this.#write(changes, isReset);
    else if (user === null) await this.#logOut(changes);
    else if (isReset) await session.login(user, { data: encodeEntries(entries) }).catch(throwDataError);
    else await session.login(user).then(() => this.#write(changes));
    this.#savedSessionId = session.currentLogin?.sessionId;
  }

  /** After a change of user, removes what the object still holds from the previous one, even in a list or a copy. */
  #dropValuesOfPreviousUser(): void {
    if (this.#savedUser === null || this.#savedUser === this.#userIn(encodeValues(this.values))) return;
    const kept = new Map(this.#saved);
    for (const [key, text] of this.#saved) {
      if (key === this.#userPath[0]) continue;
      const value = this.values[key];
      if (encodeValue(value) === text) Reflect.deleteProperty(this.values, key);
      else if (value === this.#loaded[key]) this.values[key] = withoutStored(value, decodeValue(text));
      kept.delete(key);
    }
    this.#saved = kept;
  }

  /** Keeps only the values that this request has changed, such as a farewell message. */
  async #logOut(changes: Map<string, string | undefined>): Promise<void> {
    if (!this.#isLoggedOut || this.#session.hasUser) await this.#session.logout();
    this.#isLoggedOut = true;
    const [key = ""] = this.#userPath;
    if (changes.get(key) === "{}") changes.delete(key);
    await this.#write(new Map([...changes].filter(([, text]) => text !== undefined)));
  }

  async #write(changes: Changes, clear = false): Promise<void> {
    const loginKey = this.#session.hasUser
      ? undefined
      : [...changes].find(([key, text]) => LOGIN_KEY.test(key) && text !== undefined && text !== "null")?.[0];
    if (loginKey !== undefined)
      warnOnce(
        `the session's key "${loginKey}" looks like a login, which Curfew cannot revoke; set userKey: "${loginKey}"`,
      );
    if (changes.size === 0 && !clear) return;
    this.#isLoggedOut = false;
    await this.#session.withStore((store) => store.write(changes, { clear }));
  }

  #userHolder(values: Values): Values | undefined {
    const holder = this.#userPath
      .slice(0, -1)
      .reduce<unknown>((parent, name) => (parent as Values | null | undefined)?.[name], values);
    return typeof holder === "object" && holder !== null ? (holder as Values) : undefined;
  }

  #userIn(entries: Entries): string | null {
    const [key = ""] = this.#userPath;
    const user = this.#userHolder({ [key]: decodeValue(entries.get(key)) })?.[this.#userPath.at(-1) ?? ""];
    if (user == null || user === false || user === "") return null;
    const id = idOf(user);
    if (id === null)
      throw new TypeError(
        `the session's ${this.#userPath.join(".")} must be a user ID, or an object with id, _id, or sub`,
      );
    return id;
  }
}

function idOf(user: unknown): string | null {
  const fields = typeof user === "object" ? (user as Values | null) : null;
  const id = fields === null ? user : (fields.id ?? fields._id ?? fields.sub);
  return typeof id === "string" || typeof id === "number" ? String(id) : null;
}

/** Returns the part of an array or object that was added to `stored`. */
function withoutStored(value: unknown, stored: unknown): unknown {
  if (typeof value !== "object" || value === null || typeof stored !== "object" || stored === null) return value;
  if (Array.isArray(value)) {
    const storedItems = new Set(Object.values(stored).map(encodeValue));
    return value.filter((item) => !storedItems.has(encodeValue(item)));
  }
  const before = new Map<string, unknown>(Object.entries(stored));
  const added = Object.entries(value).filter(([key, item]) => encodeValue(item) !== encodeValue(before.get(key)));
  return Object.fromEntries(added.map(([key, item]) => [key, withoutStored(item, before.get(key))]));
}

function encodeValues(values: Values): Entries {
  const entries = new Map<string, string>();
  for (const [key, value] of Object.entries(values)) {
    const text = encodeValue(value);
    if (text !== undefined) entries.set(key, text);
  }
  return entries;
}

function changesBetween(before: Entries, after: Entries): Map<string, string | undefined> {
  const changed = [...before.keys(), ...after.keys()].filter((key) => before.get(key) !== after.get(key));
  return new Map(changed.map((key) => [key, after.get(key)]));
}
