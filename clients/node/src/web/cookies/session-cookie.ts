import type { SessionShape } from "../../client/api.js";
import { SettingsError } from "../../errors.js";
import { endsWithBrowser, maxAgeOf } from "./cookie-expiry.js";
import { type Cookie, cookieValues } from "./cookies.js";
import type { CrossSitePolicy } from "./cross-site.js";
import { isPlainLoopback, type Environment, detectEnvironment } from "./environment.js";
import type { WebRequest } from "../request.js";

/** Settings for the session cookie. */
export interface CookieSettings {
  /** The name of the cookie. Default: `__Host-session`, and `session` on plain HTTP at `localhost`. */
  cookie?: string | undefined;
  /** If `true`, the cookie is always `Secure`. Set this in production. Default: `Secure` except in development. */
  secure?: boolean | undefined;
  /** Also sends the cookie to the subdomains of this domain, such as `example.com`. */
  domain?: string | undefined;
}

/** A request cookie whose value looks like a token. */
export interface FoundCookie {
  readonly name: string;
  readonly token: string;
}

const COOKIES_MAX = 4;
const RETRY_MAX_AGE_SECONDS = 3600;

/** Appended to the session cookie's name to form the refresh cookie's name. */
export const REFRESH_SUFFIX = "-refresh";
/**
 * A partitioned cookie has a separate name because requests don't include cookie attributes. Under one name, a rotation
 * could leave a retired token in the other cookie, which would later look like a stolen copy.
 */
const PARTITIONED_SUFFIX = `-partitioned${REFRESH_SUFFIX}`;
export const LOGOUT_SUFFIX = "-logout";
const GENERATION = /-(\d{1,15})$/;
const SUFFIXES = { session: "", refresh: REFRESH_SUFFIX, anonymous: "-anonymous", logout: LOGOUT_SUFFIX, loginTime: "-login-time", data: "-data" };

/** Determines the name and attributes of a cookie that contains a token or the time of a login or logout. */
export class SessionCookie {
  /** The number of session cookies that this process has issued, used to detect concurrent logins. */
  loginCount = 0;
  readonly #crossSite: CrossSitePolicy;
  readonly #secure: boolean | null;
  readonly #customName: string | null;
  readonly #domain: string | null;
  readonly #suffix: string;
  readonly #isToken: (text: string) => boolean;

  constructor({ cookie, domain, secure }: CookieSettings, crossSite: CrossSitePolicy, kind: keyof typeof SUFFIXES = "session") {
    if (secure !== undefined && typeof secure !== "boolean") throw new SettingsError("secure must be true or false");
    if (secure === false && (crossSite.sameSite === "none" || /^__(?:host|secure)-/i.test(cookie ?? ""))) {
      throw new SettingsError("secure: browsers reject a cookie without `Secure` if it has `SameSite=None`, or a name such as `__Host-`");
    }
    if (cookie !== undefined && (typeof cookie !== "string" || !/^[\w!#$%&'*+.^`|~-]+$/.test(cookie))) {
      throw new SettingsError("cookie: a cookie name may contain only letters, digits, `-` and `_`");
    }
    if (domain !== undefined && (typeof domain !== "string" || !/^\.?[a-z\d-]+(?:\.[a-z\d-]+)*$/i.test(domain))) {
      throw new SettingsError("domain: write only the domain, for example example.com");
    }
    if (domain !== undefined && cookie?.startsWith("__Host-") === true) {
      throw new SettingsError("cookie: browsers reject a `__Host-` cookie with a domain; begin its name with `__Secure-`");
    }
    this.#crossSite = crossSite;
    this.#secure = secure ?? null;
    this.#customName = cookie ?? null;
    this.#domain = domain ?? null;
    this.#suffix = SUFFIXES[kind];
    this.#isToken = { session: isSessionToken, refresh: isRefreshToken, anonymous: isCanonicalToken, logout: isTimestamp, loginTime: isLoginTime, data: isEncryptedToken }[kind];
  }

  /** Returns the request's cookies that contain well-formed tokens. */
  find(request: WebRequest): FoundCookie[] {
    const names = new Set([this.name, this.#partitioned(this.name), ...(this.#secure === null && isPlainLoopback(request) ? [this.#plainName] : [])]);
    if (this.#suffix === SUFFIXES.anonymous) {
      const sent = new Set((request.header("cookie") ?? "").split(";").map((pair) => pair.split("=")[0]?.trim() ?? ""));
      const numbered = [...sent].filter((name) => GENERATION.test(name) && names.has(name.replace(GENERATION, "")));
      return findByNames([...numbered.sort((a, b) => generationOf(b) - generationOf(a)).slice(0, COOKIES_MAX), ...names], request, this.#isToken);
    }
    if (![LOGOUT_SUFFIX, SUFFIXES.data].includes(this.#suffix)) return findByNames([...names], request, this.#isToken);
    return (request.header("cookie") ?? "").split(";").flatMap((pair) => {
      const [name = "", token = ""] = pair.trim().split("=");
      const end = this.#suffix === LOGOUT_SUFFIX ? token : /[\da-f]{8}$/.exec(name)?.[0];
      return end !== undefined && this.#isToken(token) && [...names].some((own) => name === `${own}-${end}`) ? { name, token } : [];
    });
  }

  /** Returns the cookies under the name that the cookie had before `domain` was set or removed. */
  findRetired(request: WebRequest): FoundCookie[] {
    if (this.#customName !== null || this.#secure === false) return [];
    const name = (this.#domain === null ? "__Secure-session" : "__Host-session") + this.#suffix;
    return findByNames([...new Set([name, this.#partitioned(name)])], request, this.#isToken);
  }

  /** Whether the joined `Set-Cookie` headers of a response set or delete the cookie. */
  isSetBy(header: string | null): boolean {
    const end = [LOGOUT_SUFFIX, SUFFIXES.anonymous, SUFFIXES.data].includes(this.#suffix) ? "" : "=";
    return header?.split(",").some((line) => [this.name, this.#partitioned(this.name), this.#plainName].some((name) => line.trimStart().startsWith(name + end))) === true;
  }

  create(request: WebRequest, token: string, session: SessionShape): Cookie {
    const name = this.#environment(request) === "development" ? this.#plainName : this.name;
    const cookie = this.replace(request, name, token, session);
    // Browsers that block third-party cookies accept only a partitioned cookie in response to another site's script.
    const isThirdParty = cookie.sameSite === "none" && request.header("sec-fetch-site") === "cross-site" && request.header("sec-fetch-mode") === "cors";
    return isThirdParty ? this.replace(request, this.#partitioned(name), token, session) : cookie;
  }

  /** Returns the cookie that lets the browser retry a rejected data write. */
  createRetry(request: WebRequest, marker: string): Cookie {
    return this.createWithMaxAge(request, marker, RETRY_MAX_AGE_SECONDS, "-retry");
  }

  createWithMaxAge(request: WebRequest, value: string, maxAgeSeconds: number, suffix = ""): Cookie {
    const name = this.#environment(request) === "development" ? this.#plainName : this.name;
    return this.#build(request, name + suffix, value, maxAgeSeconds);
  }

  /** Like `create`, but with a given name. */
  replace(request: WebRequest, name: string, token: string, session: SessionShape): Cookie {
    return { ...this.#build(request, name, token, maxAgeOf(session)), ...(endsWithBrowser(session) && { endsWithBrowser: true }) };
  }

  extend(request: WebRequest, { name, token }: FoundCookie, maxAgeSeconds: number): Cookie {
    return this.#build(request, name, token, maxAgeSeconds);
  }

  /** Returns an expired cookie, which the browser deletes. */
  remove(request: WebRequest, name: string): Cookie {
    return this.#build(request, name, "", 0);
  }

  #build(request: WebRequest, name: string, value: string, maxAgeSeconds: number): Cookie {
    const environment = this.#environment(request);
    const secure = this.#secure ?? (environment !== "development" || name.startsWith("__"));
    const sameSite = secure && environment !== "development" && this.#crossSite.needsSameSiteNone(request) ? "none" : "lax";
    const partitioned = name !== this.name && name === this.#partitioned(this.name);
    return { name, value, maxAgeSeconds, secure, sameSite, domain: environment === "production" ? this.#domain : null, ...(partitioned && { partitioned }) };
  }

  /** Only the refresh cookie has a partitioned variant. */
  #partitioned(name: string): string {
    return this.#suffix !== REFRESH_SUFFIX ? name : name.slice(0, -REFRESH_SUFFIX.length) + PARTITIONED_SUFFIX;
  }

  #environment(request: WebRequest): Environment {
    return this.#secure === true ? "production" : detectEnvironment(request);
  }

  get allowsPlainHttp(): boolean {
    return this.#secure === false;
  }

  /** The name that is accepted in every environment. */
  get name(): string {
    if (this.#secure === false) return this.#plainName;
    return (this.#customName ?? (this.#domain === null ? "__Host-session" : "__Secure-session")) + this.#suffix;
  }

  get #plainName(): string {
    return (this.#customName ?? "session") + this.#suffix;
  }
}

function findByNames(names: readonly string[], request: WebRequest, isToken: (text: string) => boolean): FoundCookie[] {
  const header = request.header("cookie");
  const found = names.flatMap((name) => cookieValues(header, name).map((token) => ({ name, token })));
  return found.filter(({ token }) => isToken(token)).slice(0, COOKIES_MAX);
}

/** Returns the number at the end of an anonymous cookie's name, or 0. */
export function generationOf(name: string): number {
  return Number(GENERATION.exec(name)?.[1] ?? 0);
}

/** Whether a string looks like a Curfew session token. */
export function isSessionToken(text: string): boolean {
  return /^cft_[\w-]{16,252}$/.test(text);
}

/** Requires exactly 32 bytes of Base64, because a node rejects a login whose `visitor_token` is malformed. */
function isCanonicalToken(text: string): boolean {
  return /^cft_[\w-]{42}[AEIMQUYcgkosw048]$/.test(text);
}

function isTimestamp(text: string): boolean {
  return /^\d{1,15}$/.test(text);
}

function isEncryptedToken(text: string): boolean {
  return /^[\w-]{64,512}$/.test(text);
}

function isLoginTime(text: string): boolean {
  return /^\d{1,15}\.[\w-]+$/.test(text);
}

/** Whether a value has the format of a refresh token. */
export function isRefreshToken(value: unknown): value is string {
  return typeof value === "string" && /^cft_[\w-]{96}$/.test(value);
}
