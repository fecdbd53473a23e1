import { SettingsError } from "../../errors.js";
import type { CookieSettings } from "../cookies/session-cookie.js";
import type { CrossSiteSettings } from "../cookies/cross-site.js";

export type CookieAttributes = Pick<CookieSettings & CrossSiteSettings, "secure" | "domain" | "sameSite">;

/** The type of `req.session.cookie`. Only its lifetime can differ between sessions. */
export class ExpressCookie {
  /** The lifetime in milliseconds, or `null` if the cookie ends with the browser. */
  originalMaxAge: number | null;
  declare readonly path: "/";
  declare readonly httpOnly: true;
  declare readonly secure: boolean | undefined;
  declare readonly domain: string | undefined;
  declare readonly sameSite: CookieAttributes["sameSite"];
  #expiresMs: number | null;

  /** @internal */
  constructor({ secure, domain, sameSite }: CookieAttributes, lifetimeMs: number | null, expiresMs?: number | null) {
    this.originalMaxAge = lifetimeMs;
    this.#expiresMs = expiresMs ?? (lifetimeMs === null ? null : Date.now() + lifetimeMs);
    const unsupported = { partitioned: undefined, priority: undefined };
    for (const [name, value] of Object.entries({
      path: "/",
      httpOnly: true,
      secure,
      domain,
      sameSite,
      ...unsupported,
    })) {
      const set = (assigned: unknown): void => {
        const inEffect = value ?? ({ secure: true, sameSite: "lax" } as Record<string, unknown>)[name];
        if (assigned !== value && assigned !== inEffect)
          throw new SettingsError(`req.session.cookie.${name} can't differ between sessions; pass it to curfew()`);
      };
      Object.defineProperty(this, name, { get: () => value, set, enumerable: true });
    }
  }

  /** The time that is left, in milliseconds. Setting it restarts the lifetime. */
  get maxAge(): number | null {
    return this.#expiresMs === null ? null : this.#expiresMs - Date.now();
  }

  set maxAge(value: number | false | null | undefined) {
    this.originalMaxAge = toLifetimeMs(value);
    this.#expiresMs = this.originalMaxAge === null ? null : Date.now() + this.originalMaxAge;
  }

  get expires(): Date | null {
    return this.#expiresMs === null ? null : new Date(this.#expiresMs);
  }

  set expires(value: Date | false | null | undefined) {
    if (typeof value === "number") throw new TypeError("the cookie's expires must be a Date");
    this.originalMaxAge = toLifetimeMs(value);
    this.#expiresMs = value instanceof Date ? value.getTime() : null;
  }

  toJSON(): object {
    return Object.assign({ expires: this.expires }, this);
  }
}

function toLifetimeMs(value: unknown): number | null {
  if (value == null || value === false) return null;
  const ms = value instanceof Date ? value.getTime() - Date.now() : value;
  if (typeof ms === "number" && Number.isFinite(ms)) return ms;
  throw new TypeError("the cookie's maxAge must be a number, and its expires must be a Date");
}
