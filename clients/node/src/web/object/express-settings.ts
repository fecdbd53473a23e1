/** Translates the options of express-session. Those that Curfew can't honor fail at startup. */
import { SettingsError } from "../../errors.js";
import type { WebSettings } from "../sessions.js";
import { type CookieAttributes, ExpressCookie } from "./express-cookie.js";
import type { ObjectSettings } from "./session-object.js";
import { UserKeys } from "./users.js";

/** The settings of the Express middleware. With `session`, they include the options of express-session. */
export interface ExpressSettings extends Omit<WebSettings, "cookie"> {
  /** Stores `req.session` in Curfew, in place of express-session. Default: `false`. */
  session?: boolean | undefined;
  /** The key of `req.session` that holds the user. Separate nested keys with dots. Default: `passport.user`. */
  userKey?: string | undefined;
  /** The cookie's name or, as in express-session, its attributes. */
  cookie?: string | CookieOptions | undefined;
  /** The cookie's name. */
  name?: string | undefined;
  /** Whether every request restarts `cookie.maxAge`. By default, only a change to the session does. */
  rolling?: boolean | undefined;
  resave?: false | undefined;
  saveUninitialized?: false | undefined;
  unset?: "destroy" | undefined;
}

export interface CookieOptions {
  /** The lifetime in milliseconds. By default, the cookie ends with the browser. */
  maxAge?: number | null | undefined;
  expires?: Date | false | null | undefined;
  secure?: boolean | "auto" | undefined;
  sameSite?: boolean | "strict" | "lax" | "none" | undefined;
  domain?: string | undefined;
  partitioned?: boolean | undefined;
  httpOnly?: true | undefined;
  path?: "/" | undefined;
}

/** Maps an option to the only value that Curfew accepts, and to the difference. */
type Fixed = Readonly<Record<string, readonly [value: unknown, difference: string]>>;

const FIXED_OPTIONS: Fixed = {
  secret: [undefined, "tokens are random instead of signed, so revoke sessions instead of changing a secret"],
  store: [undefined, "the cluster is the store, so use `req.curfew` or a Client to list and revoke sessions"],
  genid: [undefined, "nodes generate the tokens"],
  proxy: [undefined, "the cookie is Secure behind any proxy, and Express's `trust proxy` setting applies"],
  resave: [false, "only assigned and changed keys are saved"],
  saveUninitialized: [false, "a session starts when you first store a value"],
  unset: ["destroy", "removing `req.session` is always a logout"],
};
const FIXED_ATTRIBUTES: Fixed = {
  httpOnly: [true, "scripts can never read the token"],
  path: ["/", "the cookie applies to every path, so mount the middleware on a path instead"],
  priority: [undefined, "the cookie has the default priority"],
};

export function readExpressSettings(settings: ExpressSettings): { web: WebSettings; object: ObjectSettings | null } {
  const { session = false, ...rest } = settings;
  if (typeof session !== "boolean") throw new SettingsError("session must be true or false");
  if (!session) {
    const needsSession = (["userKey", "rolling", "name"] as const).find((name) => name in rest);
    if (needsSession !== undefined || typeof rest.cookie === "object")
      throw new SettingsError(`${needsSession ?? "a cookie object"} has no effect without session: true`);
    return { web: rest as WebSettings, object: null };
  }
  const options = withoutFixed(rest as ExpressSettings & { key?: string }, FIXED_OPTIONS, "");
  const { userKey = "passport.user", rolling = false, cookie, key, name = key, ...web } = options;
  if (typeof userKey !== "string" || userKey.split(".").includes(""))
    throw new SettingsError("userKey must be a key of req.session, such as userId");
  if (typeof rolling !== "boolean") throw new SettingsError("rolling must be true or false");
  const { lifetimeMs, ...translated } = readCookie(typeof cookie === "string" ? {} : (cookie ?? {}));
  const merged: WebSettings = { ...web, cookie: typeof cookie === "string" ? cookie : undefined };
  merged.remember ??= false;
  for (const [setting, value] of Object.entries({ ...translated, cookie: name })) {
    if (value === undefined) continue;
    if (merged[setting as keyof WebSettings] !== undefined)
      throw new SettingsError(`${setting} is set twice; remove one`);
    Object.assign(merged, { [setting]: value });
  }
  const { secure, domain, sameSite, partitioned } = merged;
  const attributes = { secure, domain, sameSite, partitioned };
  return { web: merged, object: { userKeys: new UserKeys(userKey), attributes, lifetimeMs, rolling } };
}

function readCookie(options: CookieOptions): CookieAttributes & { lifetimeMs: number | null } {
  if (typeof options !== "object")
    throw new SettingsError("cookie must be an object; to vary the lifetime, set `req.session.cookie.maxAge`");
  const { secure, sameSite, domain, partitioned, ...lifetimes } = withoutFixed(options, FIXED_ATTRIBUTES, "cookie.");
  const unknown = Object.keys(lifetimes).find((name) => !["maxAge", "expires"].includes(name));
  if (unknown !== undefined) throw new SettingsError(`there is no setting cookie.${unknown}`);
  // As in express-session, the later of `maxAge` and `expires` wins.
  const lifetimeMs = Object.assign(new ExpressCookie({}, null), lifetimes).originalMaxAge;
  if ((lifetimeMs ?? 1) <= 0) throw new SettingsError("cookie.maxAge and cookie.expires must be in the future");
  const site = typeof sameSite === "string" ? sameSite.toLowerCase() : sameSite === true ? "strict" : undefined;
  const attributes = { domain, partitioned, sameSite: site as WebSettings["sameSite"] };
  return { ...attributes, lifetimeMs, secure: secure === "auto" ? undefined : secure };
}

function withoutFixed<Options extends object>(options: Options, fixed: Fixed, prefix: string): Options {
  const rest = Object.entries(options).filter(([name, value]) => {
    if (!Object.hasOwn(fixed, name)) return true;
    const [accepted, difference] = fixed[name] ?? [];
    if (value === undefined || value === accepted) return false;
    throw new SettingsError(`remove the option ${prefix}${name}: unlike in express-session, ${difference ?? ""}`);
  });
  return Object.fromEntries(rest) as Options;
}
