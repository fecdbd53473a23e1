/** Implements `req.session`, with the interface of express-session. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { hash } from "../../builtins.js";
import { SettingsError } from "../../errors.js";
import { holdResponse } from "../hold-response.js";
import { isSafeMethod } from "../request.js";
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

type SessionRequest = IncomingMessage & { [OBJECT]: SessionObject };

/** Refers from the request and its values to their object. A private field wouldn't be reachable through the proxy. */
const OBJECT = Symbol("object");
/** An object that `regenerate` has replaced keeps its lifetime. */
const retiredCookies = new WeakMap<object, ExpressCookie>();

/** All requests share these accessors, so that they keep sharing a hidden class. */
const PROPERTIES = {
  session: { get: getSession, set: setSession, configurable: true },
  sessionID: { get: getId, configurable: true },
};

/** Loads the data, defines `req.session`, and delays the response until the changes are saved. */
export async function attachSessionObject(
  request: IncomingMessage,
  response: ServerResponse,
  session: RequestSession,
  settings: ObjectSettings,
): Promise<void> {
  if ("session" in request) throw conflictError();
  const [{ context }, object] = [session, new SessionObject(session, settings, (owner) => new Values(owner))];
  await object.load(true);
  const hasCookie = context.cookies.found.length > 0;
  if (hasCookie && /(?:log|sign)-?out/i.test(context.request.path ?? "")) object.requireLoaded();
  (request as SessionRequest)[OBJECT] = object;
  Object.defineProperties(request, PROPERTIES);
  holdResponse(response, (status) => {
    const property = Object.getOwnPropertyDescriptor(request, "session");
    if (property === undefined) setSession.call(Object.defineProperties(request as SessionRequest, PROPERTIES), null);
    else if (property.get !== getSession) throw conflictError();
    const rememberedMs = takeRememberCookies(response);
    if (rememberedMs !== null) object.cookie.maxAge = rememberedMs;
    // The handler may have skipped a logout because it found no user.
    if (hasCookie && context.usage === "data" && !isSafeMethod(context.request.method)) object.requireLoaded();
    return object.finish(status, context.application.formats.session.isSetBy(deletedCookies(response).join()));
  });
}

function getSession(this: SessionRequest): object | undefined {
  this[OBJECT].context.usage = "data";
  return this[OBJECT].isDestroyed ? undefined : this[OBJECT].values;
}

function setSession(this: SessionRequest, values: object | null | undefined): void {
  const object = this[OBJECT];
  if (values === object.values) return;
  const entries = Object.entries(values ?? {}).filter(([key]) => !Object.hasOwn(Values.prototype, key));
  object.isDestroyed = values == null;
  if (entries.length === 0) object.reset("destroy");
  else for (const key of Object.keys(object.values)) Reflect.deleteProperty(object.values, key);
  Object.assign(object.values, Object.fromEntries(entries));
}

function getId(this: { readonly [OBJECT]: SessionObject }): string {
  const { context } = this[OBJECT];
  const id = this[OBJECT].chooseId() ?? context.expose()?.session.sessionId ?? context.login?.session.sessionId;
  return id ?? hash("sha256", `session.id ${context.cookies.ensureBrowserId() ?? Math.random()}`, "base64url");
}

function conflictError(): SettingsError {
  return new SettingsError("another middleware also sets `req.session`; remove express-session or cookie-session");
}

class Values implements ExpressSession {
  [key: string]: unknown;
  declare readonly [OBJECT]: SessionObject;

  constructor(object: SessionObject) {
    Object.defineProperty(this, OBJECT, { value: object });
  }

  get id(): string {
    return getId.call(this);
  }

  get cookie(): ExpressCookie {
    return retiredCookies.get(this) ?? this[OBJECT].cookie;
  }

  set cookie({ originalMaxAge, maxAge, expires }: ExpressCookie) {
    if (expires != null && (originalMaxAge ?? maxAge) == null) this.cookie.expires = new Date(expires);
    else this.cookie.maxAge = originalMaxAge ?? maxAge;
  }

  regenerate(callback?: Callback): this {
    retiredCookies.set(this, this.cookie);
    this[OBJECT].reset("regenerate");
    this[OBJECT].isDestroyed = false;
    report(Promise.resolve(), callback);
    return this;
  }

  destroy(callback?: Callback): this {
    this[OBJECT].reset("destroy");
    this[OBJECT].isDestroyed = true;
    return this.save(callback);
  }

  save(callback?: Callback): this {
    report(this[OBJECT].save(), callback);
    return this;
  }

  reload(callback?: Callback): this {
    report(this[OBJECT].reload(), callback);
    return this;
  }

  touch(): this {
    return this.resetMaxAge();
  }

  resetMaxAge(): this {
    this.cookie.maxAge = this.cookie.originalMaxAge;
    return this;
  }

  /** Node.js would otherwise bypass the proxy, and show the values that haven't been decoded. */
  [Symbol.for("nodejs.util.inspect.custom")](): object {
    return Object.fromEntries(Object.entries(this));
  }
}
// Passport's `keepSessionInfo` copies the lifetime with a `for...in` loop.
Object.defineProperty(Values.prototype, "cookie", { enumerable: true });

/** Calls back outside the promise chain, so that an exception in the callback is not taken for a failed save. */
function report(result: Promise<void>, callback: Callback | undefined): void {
  const outcome = result.catch((error: unknown) => error);
  if (callback !== undefined) void outcome.then(process.nextTick.bind(process, callback));
}
