/** Implements `req.session`, with the interface of express-session. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { createHash } from "../builtins.js";
import { SettingsError } from "../errors.js";
import { SessionObject } from "./data/session-object.js";
import { holdResponse } from "./handlers/hold-response.js";
import type { RequestSession } from "./session.js";
import { warnOnce } from "./warn-once.js";

type Callback = (error?: unknown) => void;

/** The type of `req.session`. If a save fails, its callback gets the error, and the response fails. */
export interface ExpressSession {
  [key: string]: unknown;
  /** A value that is not secret and that changes at login and logout. */
  readonly id: string;
  /** Replaces `req.session` with an empty object. This logs the user out, unless you then store a user. */
  regenerate(callback?: Callback): this;
  /** Logs the user out, deletes the data, and removes `req.session`. */
  destroy(callback?: Callback): this;
  /** Saves the changes now instead of before the response. */
  save(callback?: Callback): this;
  /** Replaces `req.session` with the stored data. */
  reload(callback?: Callback): this;
}

const COOKIE_WARNING =
  "Curfew ignores changes to `req.session.cookie`; set the lifetime in the policy, or call `req.curfew.extend`";
const RESERVED_KEYS = ["id", "cookie", "regenerate", "destroy", "save", "reload", "touch"];

/** Loads the data, defines `req.session`, and delays the response until the changes are saved. */
export async function attachSessionObject(
  request: IncomingMessage,
  response: ServerResponse,
  session: RequestSession,
  userKey: string,
  continuesOnOutage: boolean,
): Promise<void> {
  if ("session" in request)
    throw new SettingsError(
      "another middleware has already set `req.session`; remove express-session or cookie-session",
    );
  const object = new SessionObject(session, userKey, RESERVED_KEYS, continuesOnOutage);
  let current: Values | undefined;
  const use = (values: object): void => {
    object.values = current = Object.defineProperties(new Values(owner), Object.getOwnPropertyDescriptors(values));
  };
  const drop = (): void => {
    object.reset();
    current = undefined;
  };
  const owner = { session, object, use, drop };
  use(await object.load());
  const get = (): Values | undefined => {
    session.markAsRead();
    return current;
  };
  const set = (values: object | null | undefined): void => {
    if (values == null) drop();
    else if (values !== current) use(values);
  };
  Object.defineProperties(request, {
    session: { get, set, configurable: true },
    sessionID: { get: () => idOf(session), configurable: true },
  });
  holdResponse(response, (status) => object.finish(status));
}

/** Reports a login that outlives its Curfew session. Call it after the response has been sent. */
export function warnAboutOtherLogins(request: IncomingMessage, response: ServerResponse, ownsSession: boolean): void {
  if (!ownsSession && (request as { session?: { passport?: { user?: unknown } } }).session?.passport?.user != null) {
    warnOnce(
      "Passport keeps its login in another session library, so it survives a revocation unless that library stores it in Curfew; use `curfew({ session: true })` instead",
    );
  }
  if (/(?:^|,)remember[\w-]*=[^;]/i.test(response.getHeader("set-cookie")?.toString() ?? "")) {
    warnOnce(
      "the application sets a remember-me cookie, which can log a user in again after a revocation; remove it, and lengthen the session instead",
    );
  }
}

interface Owner {
  readonly session: RequestSession;
  readonly object: SessionObject;
  readonly use: (values: object) => void;
  readonly drop: () => void;
}

/** Only the data is enumerable, because Passport copies every enumerable property. */
class Values implements ExpressSession {
  [key: string]: unknown;
  readonly #owner: Owner;

  constructor(owner: Owner) {
    this.#owner = owner;
  }

  get id(): string {
    return idOf(this.#owner.session);
  }

  get cookie(): object {
    const set = (): boolean => {
      warnOnce(COOKIE_WARNING);
      return true;
    };
    return new Proxy({ path: "/", httpOnly: true, maxAge: null, originalMaxAge: null, expires: null }, { set });
  }

  regenerate(callback?: Callback): this {
    this.#owner.object.reset();
    this.#owner.use({});
    return this.#report(Promise.resolve(), callback);
  }

  destroy(callback?: Callback): this {
    this.#owner.drop();
    return this.save(callback);
  }

  save(callback?: Callback): this {
    return this.#report(this.#owner.object.save(), callback);
  }

  reload(callback?: Callback): this {
    return this.#report(this.#owner.object.load().then(this.#owner.use), callback);
  }

  /** Every request already counts as activity. */
  touch(): this {
    return this;
  }

  /** Calls back outside the promise chain, so that an exception in the callback is not taken for a failed save. */
  #report(result: Promise<void>, callback: Callback | undefined): this {
    const finish = (error?: unknown): void => {
      if (callback !== undefined) process.nextTick(callback, error);
    };
    result.then(() => {
      finish();
    }, finish);
    return this;
  }
}

function idOf(session: RequestSession): string {
  return (
    session.sessionId ??
    createHash("sha256")
      .update(`session.id ${session.ensureBrowserId() ?? Math.random()}`)
      .digest("base64url")
  );
}
