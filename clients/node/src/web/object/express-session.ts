/** Implements `req.session`, with the interface of express-session. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { createHash } from "../../builtins.js";
import { SettingsError } from "../../errors.js";
import { holdResponse } from "../handlers/hold-response.js";
import type { RequestSession } from "../session.js";
import type { ExpressCookie } from "./express-cookie.js";
import { deletedCookies, takeRememberCookies } from "./other-logins.js";
import { type ObjectSettings, SessionObject } from "./session-object.js";

type Callback = (error?: unknown) => void;

/** The type of `req.session`. If a save fails, its callback gets the error, and the response fails. */
export interface ExpressSession {
  [key: string]: unknown;
  /** A value that is not secret, and that changes with `regenerate`, a login, and a logout. */
  readonly id: string;
  cookie: ExpressCookie;
  /** Replaces `req.session` with an empty object. This logs the user out, unless you then store a user. */
  regenerate(callback?: Callback): this;
  /** Logs the user out, deletes the data, and removes `req.session`. */
  destroy(callback?: Callback): this;
  /** Saves the changes now instead of before the response. */
  save(callback?: Callback): this;
  /** Replaces the values with the stored ones. It fails if the session has ended or was never saved. */
  reload(callback?: Callback): this;
  /** Resets `cookie.maxAge` to `cookie.originalMaxAge`. */
  touch(): this;
  resetMaxAge(): this;
}

/** Loads the data, defines `req.session`, and delays the response until the changes are saved. */
export async function attachSessionObject(
  request: IncomingMessage,
  response: ServerResponse,
  session: RequestSession,
  settings: ObjectSettings,
): Promise<void> {
  const conflict = (): SettingsError =>
    new SettingsError("another middleware also sets `req.session`; remove express-session or cookie-session");
  if ("session" in request) throw conflict();
  const owner: Owner = { session, object: () => object, isDestroyed: false };
  const object: SessionObject = new SessionObject(session, settings, () => new Values(owner));
  await object.load({ isFirst: true });
  const { method = "GET", path = "" } = session.cookieRequest ?? {};
  if (/(?:log|sign)-?out/i.test(path)) object.requireLoaded();
  let isUsed = false;
  const get = (): object | undefined => {
    session.markAsRead();
    isUsed = true;
    return owner.isDestroyed ? undefined : object.values;
  };
  const set = (values: object | null | undefined): void => {
    if (values === object.values) return;
    const entries = Object.entries(values ?? {}).filter(([key]) => !Object.hasOwn(Values.prototype, key));
    owner.isDestroyed = values == null;
    if (entries.length === 0) object.reset("destroy");
    else for (const key of Object.keys(object.values)) Reflect.deleteProperty(object.values, key);
    Object.assign(object.values, Object.fromEntries(entries));
  };
  const define = (): unknown => Object.defineProperty(request, "session", { get, set, configurable: true });
  define();
  Object.defineProperty(request, "sessionID", { get: () => idOf(owner), configurable: true });
  holdResponse(response, (status) => {
    const property = Object.getOwnPropertyDescriptor(request, "session");
    if (property === undefined) {
      set(null);
      define();
    } else if (property.get !== get) throw conflict();
    const rememberedMs = takeRememberCookies(response);
    if (rememberedMs !== null) object.cookie.maxAge = rememberedMs;
    // The handler may have skipped a logout because it found no user.
    if (isUsed && !["GET", "HEAD", "OPTIONS"].includes(method)) object.requireLoaded();
    return object.finish(
      status,
      deletedCookies(response).some((line) => session.isSetBy(line)),
    );
  });
}

interface Owner {
  readonly session: RequestSession;
  readonly object: () => SessionObject;
  isDestroyed: boolean;
}

/** A private field wouldn't be reachable through the proxy that tracks the values. */
const OWNER = Symbol("owner");

/** An object that `regenerate` has replaced keeps its lifetime. */
const retiredCookies = new WeakMap<object, ExpressCookie>();

class Values implements ExpressSession {
  [key: string]: unknown;
  declare readonly [OWNER]: Owner;

  constructor(owner: Owner) {
    Object.defineProperty(this, OWNER, { value: owner });
  }

  get id(): string {
    return idOf(this[OWNER]);
  }

  get cookie(): ExpressCookie {
    return retiredCookies.get(this) ?? this[OWNER].object().cookie;
  }

  set cookie({ originalMaxAge, maxAge, expires }: ExpressCookie) {
    if (expires != null && (originalMaxAge ?? maxAge) == null) this.cookie.expires = new Date(expires);
    else this.cookie.maxAge = originalMaxAge ?? maxAge;
  }

  regenerate(callback?: Callback): this {
    retiredCookies.set(this, this.cookie);
    this[OWNER].object().reset("regenerate");
    this[OWNER].isDestroyed = false;
    report(Promise.resolve(), callback);
    return this;
  }

  destroy(callback?: Callback): this {
    this[OWNER].object().reset("destroy");
    this[OWNER].isDestroyed = true;
    return this.save(callback);
  }

  save(callback?: Callback): this {
    report(this[OWNER].object().save(), callback);
    return this;
  }

  reload(callback?: Callback): this {
    report(this[OWNER].object().reload(), callback);
    return this;
  }

  touch(): this {
    return this.resetMaxAge();
  }

  resetMaxAge(): this {
    this.cookie.maxAge = this.cookie.originalMaxAge;
    return this;
  }
}
// Passport's `keepSessionInfo` copies the lifetime with a `for...in` loop.
Object.defineProperty(Values.prototype, "cookie", { enumerable: true });

/** Calls back outside the promise chain, so that an exception in the callback is not taken for a failed save. */
function report(result: Promise<void>, callback: Callback | undefined): void {
  const finish = (error?: unknown): void => {
    if (callback !== undefined) process.nextTick(callback, error);
  };
  result.then(() => {
    finish();
  }, finish);
}

function idOf({ session, object }: Owner): string {
  return (
    object().regeneratedId ??
    session.anyLogin?.session.sessionId ??
    createHash("sha256")
      .update(`session.id ${session.ensureBrowserId() ?? Math.random()}`)
      .digest("base64url")
  );
}
