import { randomBytes } from "../../builtins.js";
import { hasCode, LoginRequired, Unavailable } from "../../errors.js";
import { decodeValue, encodeEntries, encodeValue, type Entries } from "../data/entries.js";
import { throwDataError } from "../data/errors.js";
import type { Changes } from "../data/store.js";
import type { RequestSession } from "../session.js";
import { type CookieAttributes, ExpressCookie } from "./express-cookie.js";
import { TrackedValues } from "./tracked-values.js";
import { type User, type UserKeys, type Values, WEAK_KEYS } from "./users.js";

/** The data key of the {@link CookieRecord}. */
const RECORD_KEY = "curfew:cookie";
/** A rolling lifetime is written again after this part of it has passed. */
const ROLLING_FRACTION = 0.1;

/** What is stored about the object itself. Without a record, the settings apply. */
interface CookieRecord {
  readonly lifetimeMs: number | null;
  readonly expiresMs: number | null;
  /** The ID that `regenerate` chose. */
  readonly id?: string | undefined;
}

interface Plan {
  readonly action: "login" | "logout" | "replace" | "write";
  readonly user: User | null;
  readonly changes: Changes;
  /** Whether `changes` contains all of the values. */
  readonly isWhole: boolean;
  readonly isLifetimeChanged: boolean;
}

export interface ObjectSettings {
  readonly userKeys: UserKeys;
  readonly attributes: CookieAttributes;
  readonly lifetimeMs: number | null;
  readonly rolling: boolean;
  readonly continuesOnOutage: boolean;
}

/** Keeps a framework's session object in step with the session's data. A change of its user is a login or a logout. */
export class SessionObject {
  readonly #session: RequestSession;
  readonly #settings: ObjectSettings;
  readonly #newValues: () => Values;
  #tracked: TrackedValues;
  #cookie: ExpressCookie | null = null;
  /** What was last loaded or saved. */
  #saved = new Map<string, string>();
  #loaded: Entries = new Map();
  #savedUser: User | null = null;
  #savedSessionId: string | undefined;
  #record: CookieRecord | null = null;
  #id: string | undefined;
  #reset: "regenerate" | "destroy" | null = null;
  /** Whether the previous user's values have been removed since the last save. */
  #isDropped = false;
  /** Why the object is empty although the session may have data. */
  #loadError: Error | null = null;
  #isStored = false;
  #isRolled = false;
  /** Whether this request has logged out and stored nothing since. */
  #isLoggedOut = false;
  #queue: Promise<unknown> = Promise.resolve();
  #queuedCount = 0;
  #saveError: Error | null = null;

  /** `newValues` creates an empty object with the framework's methods. */
  constructor(session: RequestSession, settings: ObjectSettings, newValues: () => Values) {
    this.#session = session;
    this.#settings = settings;
    this.#newValues = newValues;
    this.#tracked = this.#track(undefined);
    session.followLifetime(() => toSeconds(this.#lifetimeMs));
    session.onLogout = () => {
      this.#isStored = false;
      this.#adopt(new Map());
    };
  }

  get values(): Values {
    return this.#tracked.proxy;
  }

  get cookie(): ExpressCookie {
    return (this.#cookie ??= new ExpressCookie(this.#settings.attributes, this.#lifetimeMs, this.#record?.expiresMs));
  }

  /** The ID since the last `regenerate`, which stays the same through that request's login. */
  get regeneratedId(): string | undefined {
    if (this.#reset === "regenerate") this.#id ??= newId();
    return this.#id;
  }

  get #lifetimeMs(): number | null {
    if (this.#cookie !== null) return this.#cookie.originalMaxAge;
    return this.#reset === null ? this.#savedLifetimeMs : this.#settings.lifetimeMs;
  }

  get #savedLifetimeMs(): number | null {
    return (this.#record ?? this.#settings).lifetimeMs;
  }

  get #isLifetimeChanged(): boolean {
    return toSeconds(this.#lifetimeMs) !== toSeconds(this.#savedLifetimeMs);
  }

  get #sessionId(): string | undefined {
    return this.#session.anyLogin?.session.sessionId;
  }

  /** Loads the stored values. They contain a user only if that user is logged in. */
  async load({ isFirst }: { isFirst: boolean }): Promise<void> {
    this.#loadError = null;
    this.#isStored = false;
    const entries = await this.#read().catch((error: unknown) => {
      if (!(error instanceof LoginRequired || (error instanceof Unavailable && this.#settings.continuesOnOutage)))
        throw error;
      this.#loadError = error;
      return new Map<string, string>();
    });
    // A handler must not start with a user but without the values that restrict that user.
    if (isFirst) this.#session.dropRejectedLogin();
    this.#adopt(entries);
  }

  /** Throws if the object is empty because of an outage. */
  requireLoaded(): void {
    if (this.#loadError instanceof Unavailable) throw this.#loadError;
  }

  #adopt(entries: Entries): void {
    const session = this.#session;
    const prototype = Object.getPrototypeOf(this.#tracked.values) as object;
    const [loaded, values] = [new Map<string, string>(), Object.create(null) as Values];
    for (const [key, text] of entries) {
      if (key.startsWith("curfew:") || Object.hasOwn(prototype, key)) continue;
      loaded.set(key, text);
      values[key] = decodeValue(text);
    }
    [this.#loaded, this.#saved] = [loaded, new Map(loaded)];
    this.#savedUser = this.#settings.userKeys.retain(values, session.anyLogin?.session.userId, !session.hasUser);
    this.#savedSessionId = this.#sessionId;
    this.#record = readRecord(entries);
    this.#id = this.#record?.id;
    this.#tracked.load(values);
    this.#cookie = this.#reset = null;
    this.#isDropped = false;
  }

  /** Like `load`, but fails if the session has ended or was never saved. */
  reload(): Promise<void> {
    return this.#enqueue(async () => {
      // A load would cancel the logout of `regenerate`.
      if (this.#reset === null) await this.load({ isFirst: false });
      if (this.#reset === null && this.#isStored) return;
      throw this.#loadError ?? new LoginRequired("failed to load session", { code: "session_not_found", status: 401 });
    });
  }

  /** Starts an empty object. The next save replaces the session, or ends it if no user has been stored. */
  reset(kind: "regenerate" | "destroy"): void {
    this.#tracked = this.#track(this.#tracked);
    this.#reset = kind;
    this.#cookie = null;
    this.#id = undefined;
    this.#isDropped = false;
  }

  save(): Promise<void> {
    return this.#enqueue(async () => {
      try {
        await this.#save();
      } catch (error) {
        throw (this.#saveError = error as Error);
      } finally {
        // The values that were lost may restrict the login, as `needsCode` does.
        if (this.#saveError !== null) await this.#session.abandonLogin();
      }
    });
  }

  /**
   * Saves what is left, or returns `null` if there is nothing to wait for. It rejects if any save has failed, unless the
   * response already reports an error, because many applications ignore the error of `destroy` or `logout`.
   */
  finish(status: number, isCookieDeleted: boolean): Promise<unknown> | null {
    const isFailed = this.#saveError !== null && (status < 400 || this.#session.lastAction === "login");
    const saving = isFailed || this.#isModified() ? this.save() : this.#queuedCount > 0 ? this.#queue : null;
    if (saving === null) return this.#finishUnmodified(isCookieDeleted);
    return saving.then(() => {
      if (this.#saveError !== null && status < 400) throw this.#saveError;
      return this.#finishUnmodified(isCookieDeleted);
    });
  }

  #finishUnmodified(isCookieDeleted: boolean): Promise<void> | null {
    if (isCookieDeleted && this.#isStored && this.#session.lastAction === null && this.#saveError === null) {
      this.reset("destroy");
      return this.save();
    }
    const isDue = this.#settings.rolling && this.#isStored && !this.#isRolled && !this.#session.isPassive;
    return isDue ? this.#roll() : null;
  }

  #track(previous: TrackedValues | undefined): TrackedValues {
    return new TrackedValues(this.#newValues(), previous, (key) => {
      // From here on, code such as `session.needsCode ??= true` must not find the previous user's value.
      if (this.#savedUser === null || this.#reset !== null || !this.#settings.userKeys.includes(key)) return;
      const user = this.#settings.userKeys.find(this.#tracked.values, true);
      if (user !== null && user.id !== this.#savedUser.id) this.#dropPreviousUser(user);
    });
  }

  /** Starts at once if it can, so that a save omits what the handler assigns after its response. */
  #enqueue(action: () => Promise<void>): Promise<void> {
    const result = (this.#queuedCount++ === 0 ? action() : this.#queue.then(action)).finally(() => this.#queuedCount--);
    this.#queue = result.catch(() => undefined);
    return result;
  }

  /** Ends a session whose lifetime has passed. A node knows only a login's lifetime, and only as an idle timeout. */
  async #read(): Promise<Entries> {
    const session = this.#session;
    return session.withStore(async (store) => {
      store.clearCache();
      const entries = await store.read();
      this.#isStored = store.session !== null;
      if ((readRecord(entries)?.expiresMs ?? Infinity) > Date.now()) return entries;
      this.#isStored = false;
      if (session.anyLogin !== null) await session.revoke("the cookie's lifetime has passed");
      else {
        const expect = { [RECORD_KEY]: entries.get(RECORD_KEY) ?? null };
        await store.write(new Map(), { clear: true, expect }).catch((error: unknown) => {
          if (!hasCode(error, "version_mismatch")) throw error;
        });
      }
      return new Map();
    }, true);
  }

  /** Restarts the lifetime. A failure only makes the session end sooner, so it doesn't fail the response. */
  #roll(): Promise<void> | null {
    const lifetimeMs = this.#lifetimeMs;
    if (lifetimeMs === null) return null;
    this.#isRolled = true;
    this.#session.rollCookie();
    if ((this.#record?.expiresMs ?? 0) > Date.now() + lifetimeMs * (1 - ROLLING_FRACTION)) return null;
    return this.#write(this.#updateRecord(new Map())).catch(() => undefined);
  }

  #isModified(): boolean {
    const { assigned } = this.#tracked;
    return (
      this.#reset !== null ||
      this.#isDropped ||
      this.#sessionId !== this.#savedSessionId ||
      this.#isLifetimeChanged ||
      // During an outage, the object is empty, but the session may have the user that the handler removed.
      (this.#loadError instanceof Unavailable && [...assigned].some((key) => this.#settings.userKeys.includes(key))) ||
      this.#tracked.differsFrom(this.#saved)
    );
  }

  #findUser(): User | null {
    const user = this.#settings.userKeys.find(this.#tracked.values);
    const isData = user?.isGuess === true && this.#session.hasUser && this.#savedUser === null && this.#reset === null;
    return isData && user.id !== this.#session.anyLogin?.session.userId ? null : user;
  }

  /** Removes the previous user's values, unless `user` is that user, or is a better name for a guessed one. */
  #dropPreviousUser(user: User | null): void {
    const previous = this.#savedUser;
    if (previous === null || this.#isDropped) return;
    const isLeftover = user?.isGuess === true && user.key !== previous.key && WEAK_KEYS.includes(user.key);
    const isSame = user?.id === previous.id && (previous.isGuess || !user.isGuess) && !isLeftover;
    const isRenamed =
      previous.isGuess && user !== null && user.key !== previous.key && !this.#tracked.assigned.has(previous.key);
    if (isSame || isRenamed) return;
    const isNew = user !== null && (!user.isGuess || this.#tracked.assigned.has(user.key));
    this.#tracked.dropInherited(isNew ? this.#loaded : this.#saved, isNew ? user.key : undefined);
    this.#isDropped = true;
  }

  async #save(): Promise<void> {
    if (!this.#isModified()) return;
    if ((this.#lifetimeMs ?? 1) <= 0) this.reset("destroy");
    const session = this.#session;
    const hasOwnLogin = session.hasUser && this.#sessionId !== this.#savedSessionId;
    const { action, user, changes, isWhole, isLifetimeChanged } = this.#plan();
    try {
      this.requireLoaded();
      if (action === "logout") await this.#logOut();
      if (action === "login" && user !== null) {
        if (hasOwnLogin && user.id !== session.userId)
          throw new TypeError(`the session's ${user.key} holds a different user from the one passed to login`);
        const options = isWhole ? { data: encodeEntries(changes as Entries) } : {};
        await session.start(user.id, options, user.isGuess).catch(throwDataError);
        this.#isLoggedOut = false;
      }
      if (action !== "login" || !isWhole) await this.#write(changes, action === "replace");
      if (isLifetimeChanged) await session.changeLifetime();
      else if (this.#lifetimeMs !== null) session.rollCookie();
    } finally {
      this.#savedSessionId = this.#sessionId;
    }
  }

  /** Decides what to save, and records it as saved, because a failed save is not repeated. */
  #plan(): Plan {
    const [reset, previous, tracked] = [this.#reset, this.#savedUser, this.#tracked];
    const isReplaced = this.#sessionId !== this.#savedSessionId && reset !== "destroy";
    this.#dropPreviousUser(this.#findUser());
    const user = this.#findUser();
    const isLogin = user !== null && this.#needsLogin(user, isReplaced);
    // A node doesn't give a new user the previous one's data, even if that one was only guessed.
    const hasSource =
      previous === null ? this.#session.hasBrowserId || this.#isStored || isReplaced : previous.id === user?.id;
    const isWhole = reset !== null || this.#isDropped || (isLogin && !hasSource);
    const isLogout = user === null && isWhole && !isReplaced;
    if (isWhole) tracked.assignAll();
    const changes = tracked.changesFrom(isWhole ? new Map() : this.#saved);
    if (isWhole) this.#saved.clear();
    for (const [key, text] of changes) {
      if (text === undefined) this.#saved.delete(key);
      else this.#saved.set(key, text);
    }

    const isAfterLogout = isLogout || (isReplaced && this.#sessionId === undefined);
    if (reset !== null || this.#isDropped || isAfterLogout) this.#record = null;
    if (reset === null && (isLogin || isAfterLogout || isReplaced)) this.#id = undefined;
    // A lifetime alone doesn't create a session.
    const exists = !isAfterLogout && (this.#isStored || this.#sessionId !== undefined);
    const isKept = exists || changes.size > 0 || this.#id !== undefined;
    const isLifetimeChanged = isKept && this.#isLifetimeChanged;
    this.#updateRecord(isKept ? changes : new Map<string, string>());

    tracked.markSaved();
    this.#savedUser = user;
    this.#reset = null;
    this.#isDropped = false;
    const action = isLogin ? "login" : isLogout ? "logout" : reset === null ? "write" : "replace";
    return { action, user, changes, isWhole, isLifetimeChanged };
  }

  /** `isReplaced` means that the application has called `login` or `logout` itself. */
  #needsLogin(user: User, isReplaced: boolean): boolean {
    const session = this.#session;
    const isCurrent = session.anyLogin?.session.userId === user.id && (session.hasUser || user.isGuess);
    if (isReplaced && (isCurrent || (user.isGuess && session.hasUser))) return false;
    if (this.#reset !== null || this.#isDropped) return true;
    const isSaved = user.id === this.#savedUser?.id && user.isGuess === this.#savedUser.isGuess;
    return isSaved ? !isCurrent && this.#tracked.assigned.has(user.key) : !(isCurrent && user.isGuess);
  }

  /** Restarts the lifetime, and adds the record to `changes` if the settings alone don't describe the object. */
  #updateRecord(changes: Map<string, string | undefined>): Changes {
    const lifetimeMs = this.#lifetimeMs;
    const record = { lifetimeMs, expiresMs: lifetimeMs === null ? null : Date.now() + lifetimeMs, id: this.#id };
    const isNeeded = lifetimeMs !== null || this.#settings.lifetimeMs !== null || this.#id !== undefined;
    const text = isNeeded ? JSON.stringify(record) : undefined;
    if (text !== encodeValue(this.#record ?? undefined)) changes.set(RECORD_KEY, text);
    this.#record = isNeeded ? record : null;
    return changes;
  }

  async #logOut(): Promise<void> {
    const session = this.#session;
    if (this.#isLoggedOut && session.anyLogin === null) return;
    if (session.canLogOutBrowser) await session.logOutBrowser();
    else if (session.anyLogin !== null) await session.revoke("logout");
    else await this.#write(new Map(), true);
    this.#isLoggedOut = true;
    this.#isStored = false;
  }

  async #write(changes: Changes, clear = false): Promise<void> {
    if (changes.size === 0 && !clear) return;
    this.#isLoggedOut = false;
    await this.#session.withStore((store) => store.write(changes, { clear }));
    this.#isStored = true;
  }
}

function readRecord(entries: Entries): CookieRecord | null {
  return (decodeValue(entries.get(RECORD_KEY)) ?? null) as CookieRecord | null;
}

function toSeconds(ms: number | null): number | null {
  return ms === null ? null : Math.max(Math.round(ms / 1000), Math.sign(ms));
}

function newId(): string {
  return randomBytes(24).toString("base64url");
}
