import type { SessionShape } from "../../client/api.js";
import { SettingsError } from "../../errors.js";
import { endsWithBrowser, maxAgeOf } from "./cookie-expiry.js";
import { type Cookie, cookieValues } from "./cookies.js";
import type { CrossSitePolicy } from "./cross-site.js";
import { isPlainLoopback, type Environment, detectEnvironment, trustsLocalhost } from "./environment.js";
import { isThirdPartyScript, type WebRequest } from "../request.js";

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

/** Appended to the session cookie's name to form the refresh cookie's name. */
export const REFRESH_SUFFIX = "-refresh";
/**
 * A partitioned cookie has a separate name because requests don't include cookie attributes. Under one name, a rotation
 * could leave a retired token in the other cookie, which would later look like a stolen copy.
 */
const PARTITIONED_SUFFIX = `-partitioned${REFRESH_SUFFIX}`;
const SUFFIXES = { session: "", refresh: REFRESH_SUFFIX, browser: "-browser" };

/** Determines the name and attributes of a cookie that contains a token or a browser ID. */
export class SessionCookie {
  /** The number of session cookies that this process has issued, used to detect concurrent logins. */
  loginCount = 0;
  readonly #crossSite: CrossSitePolicy;
  readonly #secure: boolean | null;
  readonly #customName: string | null;
  readonly #domain: string | null;
  readonly #suffix: string;
  readonly #isToken: (text: string) => boolean;

  constructor(
    { cookie, domain, secure }: CookieSettings,
    crossSite: CrossSitePolicy,
    kind: keyof typeof SUFFIXES = "session",
  ) {
    if (secure !== undefined && typeof secure !== "boolean") throw new SettingsError("secure must be true or false");
    if (secure === false && (crossSite.sameSite === "none" || /^__(?:host|secure)-/i.test(cookie ?? ""))) {
      throw new SettingsError(
        "secure: browsers reject a cookie without `Secure` if it has `SameSite=None`, or a name such as `__Host-`",
      );
    }
    if (cookie !== undefined && (typeof cookie !== "string" || !/^[\w!#$%&'*+.^`|~-]+$/.test(cookie))) {
      throw new SettingsError("cookie: a cookie name may contain only letters, digits, `-` and `_`");
    }
    if (domain !== undefined && (typeof domain !== "string" || !/^\.?[a-z\d-]+(?:\.[a-z\d-]+)*$/i.test(domain))) {
      throw new SettingsError("domain: write only the domain, for example example.com");
    }
    if (domain !== undefined && cookie?.startsWith("__Host-") === true) {
      throw new SettingsError(
        "cookie: browsers reject a `__Host-` cookie with a domain; begin its name with `__Secure-`",
      );
    }
    this.#crossSite = crossSite;
    this.#secure = secure ?? null;
    this.#customName = cookie ?? null;
    this.#domain = domain ?? null;
    this.#suffix = SUFFIXES[kind];
    this.#isToken = { session: isSessionToken, refresh: isRefreshToken, browser: isBrowserId }[kind];
  }

  /** Returns the request's cookies that contain well-formed tokens. */
  find(request: WebRequest): FoundCookie[] {
    const plain = this.#secure === null && isPlainLoopback(request) ? [this.#plainName] : [];
    return findByNames([this.name, this.#partitioned(this.name), ...plain], request, this.#isToken);
  }

  /** Returns the cookies under the name that the cookie had before `domain` was set or removed. */
  findRetired(request: WebRequest): FoundCookie[] {
    if (this.#customName !== null || this.#secure === false) return [];
    const name = (this.#domain === null ? "__Secure-session" : "__Host-session") + this.#suffix;
    return findByNames([name, this.#partitioned(name)], request, this.#isToken);
  }

  /** Whether the joined `Set-Cookie` headers of a response set or delete the cookie. */
  isSetBy(header: string | null): boolean {
    const names = [this.name, this.#partitioned(this.name), this.#plainName];
    return (header ?? "").split(",").some((line) => names.some((name) => line.trimStart().startsWith(`${name}=`)));
  }

  /** Returns the name of a new cookie. */
  nameFor(request: WebRequest): string {
    return this.#environment(request) === "development" ? this.#plainName : this.name;
  }

  create(request: WebRequest, token: string, session: SessionShape): Cookie {
    const name = this.nameFor(request);
    const cookie = this.replace(request, name, token, session);
    // Browsers that block third-party cookies accept only a partitioned cookie in response to another site's script.
    return cookie.sameSite === "none" && isThirdPartyScript(request)
      ? this.replace(request, this.#partitioned(name), token, session)
      : cookie;
  }

  /** Like `create`, but with a given name. */
  replace(request: WebRequest, name: string, token: string, session: SessionShape): Cookie {
    return {
      ...this.#build(request, name, token, maxAgeOf(session)),
      ...(endsWithBrowser(session) && { endsWithBrowser: true }),
    };
  }

  withMaxAge(request: WebRequest, { name, token }: FoundCookie, maxAgeSeconds: number): Cookie {
    return this.#build(request, name, token, maxAgeSeconds);
  }

  /** Returns an expired cookie, which the browser deletes. */
  remove(request: WebRequest, name: string): Cookie {
    return this.#build(request, name, "", 0);
  }

  #build(request: WebRequest, name: string, value: string, maxAgeSeconds: number): Cookie {
    const environment = this.#environment(request);
    // An identity provider's posted callback needs the browser ID, even in development.
    const isForCallback = this.#suffix === SUFFIXES.browser && this.#crossSite.hasExemptPaths;
    const mayBeSecure = environment !== "development" || (isForCallback && trustsLocalhost(request));
    const secure = this.#secure ?? (mayBeSecure || name.startsWith("__"));
    const isForOtherSites = secure && mayBeSecure && (isForCallback || this.#crossSite.needsSameSiteNone(request));
    const sameSite = isForOtherSites ? "none" : this.#crossSite.sameSite === "strict" ? "strict" : "lax";
    const partitioned = name !== this.name && name === this.#partitioned(this.name);
    return {
      name,
      value,
      maxAgeSeconds,
      secure,
      sameSite,
      domain: environment === "production" ? this.#domain : null,
      ...(partitioned && { partitioned }),
    };
  }

  /** Only the refresh cookie has a partitioned variant. */
  #partitioned(name: string): string {
    return this.#suffix !== REFRESH_SUFFIX ? name : name.slice(0, -REFRESH_SUFFIX.length) + PARTITIONED_SUFFIX;
  }

  #environment(request: WebRequest): Environment {
    return this.#secure === true ? "production" : detectEnvironment(request);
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
  const found: FoundCookie[] = [];
  for (const name of names.filter((other, index) => names.indexOf(other) === index && header?.includes(other)))
    for (const token of cookieValues(header, name)) if (isToken(token)) found.push({ name, token });
  return found.slice(0, COOKIES_MAX);
}

/** Whether a string looks like a Curfew session token. */
export function isSessionToken(text: string): boolean {
  return /^cft_[\w-]{16,252}$/.test(text);
}

function isBrowserId(text: string): boolean {
  return /^[\w-]{20,256}$/.test(text);
}

/** Whether a value has the format of a refresh token. */
export function isRefreshToken(value: unknown): value is string {
  return typeof value === "string" && /^cft_[\w-]{96}$/.test(value);
}
