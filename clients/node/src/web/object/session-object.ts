import { randomBytes } from "../../builtins.js";
import { hasCode, LoginRequired, RequestRefused, unauthorized, Unavailable } from "../../errors.js";
import type { RequestContext } from "../context.js";
import { lifetimeAttributes } from "../cookies.js";
import { CallQueue, throwDataError } from "../data.js";
import { applyChanges, type Changes, decodeValue, type Entries, NO_ENTRIES } from "../entries.js";
import { abandonLogin, isInCookie, logOut, revokeLogin, updateCookie } from "../login.js";
import type { RequestSession } from "../session.js";
import { type SessionIds, toEnded } from "../state.js";
import { warnOnce } from "../warnings.js";
import { type CookieAttributes, expiryOf, ExpressCookie } from "./express-cookie.js";
import { TrackedValues } from "./tracked-values.js";
import { type User, type UserKeys, type Values, WEAK_KEYS } from "./users.js";

/** The data key of the {@link CookieRecord}. */
const RECORD_KEY = "curfew:cookie";
/** A rolling lifetime is written again after this part of it has passed. */
const ROLLING_FRACTION = 0.1;

/** What is stored about the object itself. Without a record, the settings apply. */
interface CookieRecord {
  readonly lifetimeMs: number | null;
  readonly expiresMs?: number | null;
  /** The ID that `regenerate` chose. */
  readonly id?: string | undefined;
}

export interface ObjectSettings {
  readonly userKeys: UserKeys;
  readonly attributes: CookieAttributes;
  readonly lifetimeMs: number | null;
  readonly rolling: boolean;
}

/** Keeps a framework's session object in step with the session's data. A change of its user is a login or a logout. */
export class SessionObject {
  readonly context: RequestContext;
  /** Whether the handler has removed the object from the request. */
  isDestroyed = false;
  /** The ID since the last `regenerate`, which stays the same through that request's login. */
  regeneratedId: string | undefined;
  readonly #session: RequestSession;
  readonly #settings: ObjectSettings;
  readonly #newValues: (object: SessionObject) => Values;
  readonly #calls = new CallQueue();
  #tracked: TrackedValues;
  #cookie: ExpressCookie | null = null;
  /** What was last loaded or saved. */
  #saved: { entries: Entries; record: CookieRecord; user: User | null; login: SessionIds | undefined };
  /** How the handler has emptied the object since the last save. */
  #reset: "regenerate" | "destroy" | null = null;
  /** Whether the previous user's values have been removed since the last save. */
  #isDropped = false;
  /** Whether a node has the object. `logged-out` means that this request has logged out and stored nothing since. */
  #storage: "none" | "stored" | "logged-out" = "none";
  #isRolled = false;
  /** Why the object is empty although the session may have data. */
  #loadError: Error | null = null;
  #saveError: Error | null = null;

  /** `newValues` creates an empty object with the framework's methods. */
  constructor(session: RequestSession, settings: ObjectSettings, newValues: (object: SessionObject) => Values) {
    this.context = session.context;
    this.#session = session;
    this.#settings = settings;
    this.#newValues = newValues;
    this.#tracked = new TrackedValues(newValues(this), this.#onAssign);
    this.#saved = { entries: NO_ENTRIES, record: settings, user: null, login: undefined };
    this.context.cookies.lifetimeSeconds = () => toSeconds(this.#lifetimeMs);
    session.onLogout = () => {
      this.#storage = "none";
      this.#adopt(NO_ENTRIES);
    };
    session.onLogin = (userId) => {
      // A node passes no data to another user or to an impersonation.
      if ((this.#saved.login?.userId ?? userId) === userId && session.actor === null) return;
      this.#tracked.dropInherited(this.#tracked.loaded, true);
      // After `regenerate`, the handler may still copy the previous object.
      this.#isDropped = this.#reset === null;
    };
  }

  get values(): Values {
    return this.#tracked.proxy;
  }

  get cookie(): ExpressCookie {
    const { lifetimeMs, expiresMs } = this.#saved.record;
    return (this.#cookie ??= new ExpressCookie(this.#settings.attributes, lifetimeMs, expiresMs));
  }

  get #lifetimeMs(): number | null {
    return this.#cookie === null ? this.#saved.record.lifetimeMs : this.#cookie.originalMaxAge;
  }

  get #isLifetimeChanged(): boolean {
    return toSeconds(this.#lifetimeMs) !== toSeconds(this.#saved.record.lifetimeMs);
  }

  /** Whether the application has called `login` or `logout` itself since the last save. */
  get #isReplaced(): boolean {
    return this.context.login?.session.sessionId !== this.#saved.login?.sessionId;
  }

  /** Loads the stored values. They contain a user only if that user is logged in. */
  async load(isFirst: boolean): Promise<void> {
    const [{ context }, { store }] = [this, this.#session];
    let entries = NO_ENTRIES;
    this.#loadError = null;
    this.#storage = "none";
    try {
      const stored = await store.read(true);
      if ((this.#readRecord(stored).expiresMs ?? Infinity) <= Date.now()) await this.#expire(stored);
      else if (store.found !== null) [entries, this.#storage] = [stored, "stored"];
    } catch (error) {
      const reason = store.rejection ?? error;
      const isTolerated = reason instanceof Unavailable && context.application.continuesOnOutage;
      this.#loadError = context.recordError(error) as Error;
      if (!isTolerated && !(reason instanceof LoginRequired)) throw this.#loadError;
    }
    // A handler must not start with a user but without the values that restrict that user.
    if (isFirst && store.rejection !== null) context.enter(toEnded(store.rejection));
    this.#adopt(entries);
  }

  /** Like `load`, but fails if the session has ended or was never saved. */
  reload(): Promise<void> {
    return this.#calls.run(async () => {
      // A load would cancel the logout of `regenerate`.
      if (this.#reset === null) await this.load(false);
      if (this.#reset === null && this.#storage === "stored") return;
      throw this.#loadError ?? unauthorized("session_not_found", "failed to load session");
    });
  }

  /** Throws if the object is empty because of an outage. */
  requireLoaded(): void {
    if (this.#loadError instanceof Unavailable) throw this.#loadError;
  }

  /** Starts an empty object. The next save replaces the session, or ends it if no user has been stored. */
  reset(kind: "regenerate" | "destroy"): void {
    this.#tracked = new TrackedValues(this.#newValues(this), this.#onAssign, this.#tracked);
    this.#reset = kind;
    this.#cookie = null;
    this.#saved.record = this.#settings;
    this.#isDropped = false;
    this.regeneratedId = undefined;
  }

  /** Gives the object an ID if `regenerate` has just emptied it, and returns that ID. */
  chooseId(): string | undefined {
    if (this.#reset === "regenerate") this.regeneratedId ??= randomBytes(24).toString("base64url");
    return this.regeneratedId;
  }

  /** Starts at once if it can, so that the save omits what the handler assigns after its response. */
  save(): Promise<void> {
    return this.#calls.run(async () => {
      try {
        if (this.#isModified()) await this.#save();
      } catch (error) {
        throw (this.#saveError = this.context.recordError(error) as Error);
      } finally {
        // The values that were lost may restrict the login, as `needsCode` does.
        if (this.#saveError !== null) await abandonLogin(this.context);
      }
    });
  }

  /**
   * Saves what is left, or returns `null` if there is nothing to wait for. It rejects if any save has failed, unless the
   * response already reports an error, because many applications ignore the error of `destroy` or `logout`.
   */
  finish(status: number, isCookieDeleted: boolean): Promise<unknown> | null {
    const isFailed = this.#saveError !== null && (status < 400 || this.context.lastAction === "login");
    const saving = isFailed || this.#isModified() ? this.save() : this.#calls.pending;
    if (saving === null) return this.#finishUnmodified(isCookieDeleted);
    return saving.then(() => {
      if (this.#saveError !== null && status < 400) throw this.#saveError;
      return this.#finishUnmodified(isCookieDeleted);
    });
  }

  #finishUnmodified(isCookieDeleted: boolean): Promise<void> | null {
    const [{ lastAction, application, request }, lifetimeMs] = [this.context, this.#lifetimeMs];
    if (this.#storage !== "stored") return null;
    if (isCookieDeleted && lastAction === null && this.#saveError === null) {
      this.reset("destroy");
      return this.save();
    }
    if (!this.#settings.rolling || lifetimeMs === null || this.#isRolled || application.isPassive(request.path))
      return null;
    this.#isRolled = true;
    this.#rollCookie();
    if ((this.#saved.record.expiresMs ?? 0) > Date.now() + lifetimeMs * (1 - ROLLING_FRACTION)) return null;
    // A failure only makes the session end sooner, so it doesn't fail the response.
    return this.#write(new Map([[RECORD_KEY, this.#restartLifetime()]])).catch(() => undefined);
  }

  #readRecord(entries: Entries): CookieRecord {
    return (decodeValue(entries.get(RECORD_KEY)) ?? this.#settings) as CookieRecord;
  }

  #adopt(entries: Entries): void {
    const [{ login }, { userKeys }] = [this.context, this.#settings];
    this.#tracked.load(entries, (key) => userKeys.includes(key));
    const user = userKeys.retain(this.#tracked.values, login?.session.userId, login?.kind !== "logged-in");
    this.#saved = { entries, record: this.#readRecord(entries), user, login: login?.session };
    this.regeneratedId = this.#saved.record.id;
    this.#cookie = this.#reset = null;
    this.#isDropped = false;
  }

  /** Ends a session whose lifetime has passed. A node knows only a login's lifetime, and only as an idle timeout. */
  async #expire(entries: Entries): Promise<void> {
    if (this.context.login !== null) return revokeLogin(this.context, "the cookie's lifetime has passed");
    const expect = { [RECORD_KEY]: entries.get(RECORD_KEY) ?? null };
    await this.#session.store.write(NO_ENTRIES, { clear: true, expect }).catch((error: unknown) => {
      if (!hasCode(error, "version_mismatch")) throw error;
    });
  }

  /** Once another user is assigned, code such as `session.needsCode ??= true` must not find the previous user's value. */
  readonly #onAssign = (key: string): void => {
    if (this.#reset !== null || !this.#settings.userKeys.includes(key)) return;
    const [user, previousId] = [this.#findUser(true), this.#saved.user?.id ?? this.#saved.login?.userId];
    if (user !== null && user.id !== previousId) this.#dropPreviousUser(user);
  };

  #isModified(): boolean {
    if (this.#reset !== null || this.#isDropped || this.#isReplaced || this.#isLifetimeChanged) return true;
    // During an outage, the object is empty, but the session may have the user that the handler removed.
    if (this.#loadError instanceof Unavailable && this.#usesUserKey()) return true;
    return this.#tracked.differsFrom(this.#saved.entries);
  }

  #usesUserKey(): boolean {
    return [...this.#tracked.uses.keys()].some((key) => this.#settings.userKeys.includes(key));
  }

  /** With a full login, a guessed key that holds someone else is only data. */
  #findUser(mayBeIncomplete = false): User | null {
    const [user, { login }] = [this.#settings.userKeys.find(this.#tracked.values, mayBeIncomplete), this.context];
    const isData = user?.isGuess && login?.kind === "logged-in" && this.#saved.user === null && this.#reset === null;
    return isData && user.id !== login.session.userId ? null : user;
  }

  #dropPreviousUser(user: User | null): void {
    if (this.#isDropped || !this.#hasLeft(user)) return;
    const tracked = this.#tracked;
    const isNew = user !== null && (!user.isGuess || tracked.isAssigned(user.key));
    tracked.dropInherited(isNew ? tracked.loaded : this.#saved.entries, isNew, isNew ? user.key : undefined);
    this.#isDropped = true;
  }

  /** Whether there was a user, and `user` is neither that user nor a better name for a guessed one. */
  #hasLeft(user: User | null): boolean {
    const { user: previous, login } = this.#saved;
    // After an explicit `login`, the values belong to a user whom the object doesn't hold.
    const current = this.#reset === null || this.#isReplaced ? this.context.login?.session.userId : undefined;
    if (previous === null) return login !== undefined && login.userId !== (user?.id ?? current);
    const isMoved = user !== null && user.key !== previous.key;
    const isLeftover = isMoved && user.isGuess && WEAK_KEYS.includes(user.key);
    const isSame = user?.id === previous.id && (previous.isGuess || !user.isGuess) && !isLeftover;
    return !isSame && !(isMoved && previous.isGuess && !this.#tracked.isAssigned(previous.key));
  }

  #needsLogin(user: User, isReplaced: boolean): boolean {
    const [{ login }, saved] = [this.context, this.#saved.user];
    const isCurrent = login?.session.userId === user.id && (login.kind === "logged-in" || user.isGuess);
    if (isReplaced && (isCurrent || (user.isGuess && login?.kind === "logged-in"))) return false;
    if (this.#reset !== null || this.#isDropped) return true;
    const isSaved = user.id === saved?.id && user.isGuess === saved.isGuess;
    return isSaved ? !isCurrent && this.#tracked.isAssigned(user.key) : !(isCurrent && user.isGuess);
  }

  async #save(): Promise<void> {
    if ((this.#lifetimeMs ?? 1) <= 0) this.reset("destroy");
    const [{ context }, reset, previous] = [this, this.#reset, this.#saved.user];
    const isReplaced = this.#isReplaced && reset !== "destroy";
    // Most saves don't involve the user, and skip the search for one.
    const mayChangeUser = reset !== null || isReplaced || this.#usesUserKey();
    if (mayChangeUser) this.#dropPreviousUser(this.#findUser(this.#isDropped));
    this.#tracked.dropEmptied();
    const user = mayChangeUser ? this.#findUser() : previous;
    const isLogin = user !== null && this.#needsLogin(user, isReplaced);
    // A node doesn't give a new user the previous one's data, even if that one was only guessed.
    const isWhole = reset !== null || this.#isDropped || (isLogin && previous !== null && previous.id !== user.id);
    const isLogout = user === null && isWhole && !isReplaced;
    const changes = this.#tracked.changesFrom(isWhole ? null : this.#saved.entries);
    const isAfterLogout = isLogout || (isReplaced && context.login === null);
    if (reset === null && (isLogin || isAfterLogout || isReplaced)) this.regeneratedId = undefined;
    if (isAfterLogout) this.#saved.record = this.#settings;
    // A lifetime alone doesn't create a session.
    const exists = !isAfterLogout && (this.#storage === "stored" || context.login !== null);
    const isKept = exists || changes.size > 0 || this.regeneratedId !== undefined;
    const isLifetimeChanged = isKept && this.#isLifetimeChanged;
    const [record, before] = [this.#restartLifetime(), isWhole ? NO_ENTRIES : this.#saved.entries];
    // A session that is derived from this one, such as an impersonation, starts without the record.
    if (isKept && (record !== before.get(RECORD_KEY) || (isReplaced && record))) changes.set(RECORD_KEY, record);
    // A failed save is not repeated, so everything counts as saved from here on.
    const dropped = this.#tracked.markSaved();
    Object.assign(this.#saved, { entries: applyChanges(before, changes), user });
    this.#reset = null;
    this.#isDropped = false;
    try {
      this.requireLoaded();
      if (isLogin && !isReplaced && dropped.size > 0) await this.#checkDropped(dropped);
      if (isLogout) await this.#logOut();
      if (isLogin) await this.#logIn(user, changes, isWhole);
      else await this.#write(changes, reset !== null && !isLogout);
      if (isLifetimeChanged) await this.#changeLifetime();
      else if (this.#lifetimeMs !== null) this.#rollCookie();
    } finally {
      this.#saved.login = context.login?.session;
    }
  }

  /**
   * A flag that an earlier request stored may restrict the new user, as `needsCode` does, or grant them the previous
   * one's rights, as `isAdmin` does. The login therefore fails, and the logout lets the next attempt succeed.
   */
  async #checkDropped(dropped: ReadonlyMap<string, boolean>): Promise<void> {
    const keys = [...dropped.keys()].join(", ");
    warnOnce(`a new user's login can't keep the previous user's ${keys} in req.session; call \`regenerate\` first`);
    if (![...dropped.values()].includes(true)) return;
    this.reset("destroy");
    await this.#logOut();
    const message = "Another user was logged in, and has been logged out. Log in again.";
    throw new RequestRefused(message, { code: "browser_logged_out", status: 409 });
  }

  async #logIn({ id, key, isGuess }: User, changes: Changes, isWhole: boolean): Promise<void> {
    if (this.#isReplaced && this.context.state.kind === "logged-in" && id !== this.#session.userId)
      throw new TypeError(`the session's ${key} holds a different user from the one passed to login`);
    await this.#session.start(id, isGuess ? { provisional: true } : {}, changes, isWhole).catch(throwDataError);
    this.#storage = "stored";
  }

  async #logOut(): Promise<void> {
    const { context } = this;
    if (this.#storage === "logged-out" && context.login === null) return;
    await this.#session.store.calls.pending;
    // Without a response, the browser can't get a new ID.
    if (!context.cookies.hasBegun && !context.isLongLived) await logOut(context);
    else if (context.login !== null) await revokeLogin(context, "logout");
    else await this.#write(NO_ENTRIES, true);
    this.#storage = "logged-out";
  }

  async #write(changes: Changes, clear = false): Promise<void> {
    if (changes.size === 0 && !clear) return;
    this.context.usage = "data";
    await this.#session.store.write(changes, { clear });
    this.#storage = "stored";
  }

  /** Returns the record to store, or `undefined` if the settings alone describe the object. */
  #restartLifetime(): string | undefined {
    const [lifetimeMs, id] = [this.#lifetimeMs, this.regeneratedId];
    this.#saved.record = { lifetimeMs, expiresMs: expiryOf(lifetimeMs), id };
    const isNeeded = lifetimeMs !== null || this.#settings.lifetimeMs !== null || id !== undefined;
    return isNeeded ? JSON.stringify(this.#saved.record) : undefined;
  }

  /** Restarts the lifetime of the session cookie, unless it ends with the browser. */
  #rollCookie(): void {
    const { found } = this.#session.store;
    if (found?.cookie_lifetime !== "browser") this.context.rolledMaxAge = found?.expires_in_seconds;
  }

  async #changeLifetime(): Promise<void> {
    const { cookies, login, newLogin, client } = this.context;
    if (cookies.hasBegun) return;
    cookies.setBrowserId(cookies.browserId);
    // Only a login can set the idle timeout.
    if (newLogin !== null)
      return newLogin.cookieSeconds === cookies.lifetimeSeconds?.() ? undefined : newLogin.repeat(null);
    if (login === null || !isInCookie(this.context, login.session.sessionId)) return;
    const attributes = { cookie_lifetime: null, ...lifetimeAttributes(cookies.isRemembered) };
    const { session } = await client.change(login.session.sessionId, { attributes });
    updateCookie(this.context, login.credential, session);
  }
}

function toSeconds(ms: number | null): number | null {
  return ms === null ? null : Math.max(Math.round(ms / 1000), Math.sign(ms));
}
