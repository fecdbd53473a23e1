import { SettingsError } from "../../errors.js";
import type { CookieSettings } from "../cookies.js";
import type { CrossSiteSettings } from "../cross-site.js";

export type CookieAttributes = Pick<
  CookieSettings & CrossSiteSettings,
  "secure" | "domain" | "sameSite" | "partitioned"
>;

const DEFAULTS: Readonly<Record<string, unknown>> = { secure: true, sameSite: "lax" };

/** The type of `req.session.cookie`. Only its lifetime can differ between sessions. */
export class ExpressCookie {
  /** The lifetime in milliseconds, or `null` if the cookie ends with the browser. */
  originalMaxAge: number | null;
  declare readonly path: "/";
  declare readonly httpOnly: true;
  declare readonly secure: boolean | undefined;
  declare readonly domain: string | undefined;
  declare readonly sameSite: CookieAttributes["sameSite"];
  declare readonly partitioned: boolean | undefined;
  #expiresMs: number | null;

  /** @internal */
  constructor(attributes: CookieAttributes, lifetimeMs: number | null, expiresMs?: number | null) {
    this.originalMaxAge = lifetimeMs;
    this.#expiresMs = expiresMs ?? expiryOf(lifetimeMs);
    for (const [name, value] of Object.entries({ path: "/", httpOnly: true, priority: undefined, ...attributes })) {
      const set = (assigned: unknown): void => {
        if (assigned !== value && assigned !== (value ?? DEFAULTS[name]))
          throw new SettingsError(`req.session.cookie.${name} can't differ between sessions; pass it to curfew()`);
      };
      Object.defineProperty(this, name, { get: () => value, set, enumerable: true });
    }
  }

  /** The time that is left, in milliseconds. Setting it restarts the lifetime. */
  get maxAge(): number | null {
    return this.#expiresMs === null ? null : this.#expiresMs - Date.now();
  }

  set maxAge(value: Date | number | false | null | undefined) {
    const ms = value instanceof Date ? value.getTime() - Date.now() : value === false ? null : (value ?? null);
    if (ms !== null && !Number.isFinite(ms)) throw new TypeError("the cookie's maxAge must be a number or a Date");
    this.originalMaxAge = ms;
    this.#expiresMs = value instanceof Date ? value.getTime() : expiryOf(ms);
  }

  get expires(): Date | null {
    return this.#expiresMs === null ? null : new Date(this.#expiresMs);
  }

  set expires(value: Date | false | null | undefined) {
    if (typeof value === "number") throw new TypeError("the cookie's expires must be a Date");
    this.maxAge = value;
  }

  toJSON(): object {
    return Object.assign({ expires: this.expires }, this);
  }
}

export function expiryOf(lifetimeMs: number | null): number | null {
  return lifetimeMs === null ? null : Date.now() + lifetimeMs;
}
