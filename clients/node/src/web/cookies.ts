/** The names, attributes, and syntax of the package's cookies. */
import type { SessionShape } from "../client/api.js";
import { SettingsError } from "../errors.js";
import type { CrossSitePolicy } from "./cross-site.js";
import { hostnameOf, isLoopback, isThirdPartyScript, type WebRequest } from "./request.js";

/** Settings for the session cookie. */
export interface CookieSettings {
  /** The name of the cookie. Default: `__Host-session`, and `session` on plain HTTP at `localhost`. */
  cookie?: string | undefined;
  /** If `true`, the cookie is always `Secure`. Set this in production. Default: `Secure` except in development. */
  secure?: boolean | undefined;
  /** Also sends the cookie to the subdomains of this domain, such as `example.com`. */
  domain?: string | undefined;
}

/** A cookie's name and its value, which is a token or a browser ID. */
export interface FoundCookie {
  readonly name: string;
  readonly value: string;
}

/** A cookie to set, always with `HttpOnly` and `Path=/`. */
export interface Cookie extends FoundCookie {
  /** In seconds. With 0, the browser deletes the cookie at once, and with `undefined`, when it closes. */
  readonly maxAge: number | undefined;
  readonly secure: boolean;
  readonly domain: string | undefined;
  readonly sameSite: "strict" | "lax" | "none";
  readonly partitioned: boolean;
}

/** Appended to the session cookie's name to form the refresh cookie's name. */
export const REFRESH_SUFFIX = "-refresh";
/** The session attribute that records a login's `rotation` option. */
export const DELIVERY_ATTRIBUTE = "refresh_token_delivery";

const COOKIES_MAX = 4;
const PROXY_HEADERS = ["x-forwarded-host", "x-forwarded-for", "x-real-ip"];
const KINDS = {
  session: { suffix: "", format: /^cft_[\w-]{16,252}$/ },
  refresh: { suffix: REFRESH_SUFFIX, format: /^cft_[\w-]{96}$/ },
  browser: { suffix: "-browser", format: /^[\w-]{20,256}$/ },
};

/** Determines the name and attributes of one kind of cookie. */
export class CookieFormat {
  /** The name that is accepted in every environment. */
  readonly name: string;
  /** The name in development. */
  readonly #plainName: string;
  /** `name`, its partitioned variant, and `#plainName`, without duplicates. */
  readonly #names: readonly string[];
  readonly #settings: CookieSettings;
  readonly #crossSite: CrossSitePolicy;
  readonly #kind: keyof typeof KINDS;

  constructor(settings: CookieSettings, crossSite: CrossSitePolicy, kind: keyof typeof KINDS = "session") {
    const { cookie, domain, secure = crossSite.isPartitioned || undefined } = settings;
    this.#settings = checkSettings({ cookie, domain, secure }, crossSite);
    this.#crossSite = crossSite;
    this.#kind = kind;
    this.#plainName = (cookie ?? "session") + KINDS[kind].suffix;
    const prefix = cookie !== undefined || secure === false ? "" : domain === undefined ? "__Host-" : "__Secure-";
    this.name = prefix + this.#plainName;
    this.#names = [...new Set([this.name, this.#partitioned(this.name), this.#plainName])];
  }

  /** Returns the request's cookies that contain well-formed tokens. */
  find(request: WebRequest): FoundCookie[] {
    const found = this.#findByNames(this.#names, request);
    const isPlain = ({ name }: FoundCookie): boolean => name === this.#plainName && name !== this.name;
    const acceptsPlain = found.some(isPlain) && this.#settings.secure === undefined && isPlainLoopback(request);
    return acceptsPlain ? found : found.filter((cookie) => !isPlain(cookie));
  }

  /** Returns the cookies under the name that the cookie had before `domain` was set or removed. */
  findRetired(request: WebRequest): FoundCookie[] {
    if (this.name === this.#plainName) return [];
    const name = (this.#settings.domain === undefined ? "__Secure-" : "__Host-") + this.#plainName;
    return this.#findByNames([...new Set([name, this.#partitioned(name)])], request);
  }

  /** Whether the joined `Set-Cookie` headers of a response set or delete the cookie. */
  isSetBy(header: string): boolean {
    return header.split(",").some((line) => this.#names.includes(nameOf(line) ?? ""));
  }

  /** Returns a new cookie. */
  create(request: WebRequest, value: string, maxAge: number | undefined): Cookie {
    const name = this.#environment(request) === "development" ? this.#plainName : this.name;
    const cookie = this.build(request, { name, value }, maxAge);
    // Browsers that block third-party cookies accept only a partitioned cookie in response to another site's script.
    const needsPartition = cookie.sameSite === "none" && isThirdPartyScript(request);
    return needsPartition ? this.build(request, { name: this.#partitioned(name), value }, maxAge) : cookie;
  }

  /** Like `create`, but with a given name. */
  build(request: WebRequest, { name, value }: FoundCookie, maxAge: number | undefined): Cookie {
    const crossSite = this.#crossSite;
    const environment = this.#environment(request);
    // An identity provider's posted callback needs the browser ID, even in development.
    const isForCallback = this.#kind === "browser" && crossSite.exemptPaths.length > 0;
    const mayBeSecure = environment !== "development" || (isForCallback && trustsLocalhost(request));
    const secure = this.#settings.secure ?? (mayBeSecure || name.startsWith("__"));
    const isForOtherSites = secure && mayBeSecure && (isForCallback || crossSite.needsSameSiteNone(request));
    const sameSite = isForOtherSites ? "none" : crossSite.sameSite === "strict" ? "strict" : "lax";
    const partitioned = crossSite.isPartitioned || (name !== this.name && name === this.#partitioned(this.name));
    const domain = environment === "production" ? this.#settings.domain : undefined;
    return { name, value, maxAge, secure, domain, sameSite, partitioned };
  }

  #findByNames(names: readonly string[], request: WebRequest): FoundCookie[] {
    const found: FoundCookie[] = [];
    for (const name of names)
      for (const value of cookieValues(request.header("cookie"), name))
        if (found.length < COOKIES_MAX && KINDS[this.#kind].format.test(value)) found.push({ name, value });
    return found;
  }

  /**
   * A refresh cookie has a separate name when it is partitioned, because requests don't include cookie attributes. Under
   * one name, a rotation could leave a retired token in the other cookie, which would later look like a stolen copy.
   */
  #partitioned(name: string): string {
    return this.#kind === "refresh" ? `${name.slice(0, -REFRESH_SUFFIX.length)}-partitioned${REFRESH_SUFFIX}` : name;
  }

  /**
   * Behind a proxy that does not forward `Host`, production also looks like plain HTTP to `localhost`. `unknown` means
   * that the request is ambiguous, but the browser accepts a `Secure` cookie without a domain in either case.
   */
  #environment(request: WebRequest): "development" | "production" | "unknown" {
    if (this.#settings.secure === true || !isPlainLoopback(request)) return "production";
    const { header, connection } = request;
    const isSameOrigin = header("sec-fetch-site") === "same-origin";
    // A same-origin page with `Referrer-Policy: no-referrer` sends `Origin: null`.
    const origin = header("origin") === "null" && isSameOrigin ? null : header("origin");
    if (origin !== null && origin !== "null") return isLoopback(hostnameOf(origin)) ? "development" : "production";
    const hosts = PROXY_HEADERS.flatMap((name) => header(name)?.split(",") ?? []);
    if (isSameOrigin && header("referer") !== null) hosts.push(hostnameOf(header("referer") ?? ""));
    if (connection().httpVersion === "1.0" || hosts.some((host) => !isLoopback(host.trim()))) return "production";
    // Identity providers send `Origin: null` in development too.
    return origin !== null || trustsLocalhost(request) ? "unknown" : "development";
  }
}

/** Whether a string looks like a Curfew session token. */
export function isSessionToken(text: string): boolean {
  return KINDS.session.format.test(text);
}

/** Whether a value has the format of a refresh token. */
export function isRefreshToken(value: unknown): value is string {
  return typeof value === "string" && KINDS.refresh.format.test(value);
}

/** Returns the attributes that record a login's `remember` option, so that every process sets the same kind of cookie. */
export function lifetimeAttributes(remember: unknown = true): { cookie_lifetime?: "browser" } {
  if (typeof remember !== "boolean") throw new TypeError("login: remember must be true or false");
  return remember ? {} : { cookie_lifetime: "browser" };
}

/** Returns the `maxAge` of a session's cookie. It uses only the node's timestamps, so clock skew has no effect. */
export function maxAgeOf({ expires_at, last_seen_at, attributes }: SessionShape): number | undefined {
  if (attributes.cookie_lifetime === "browser") return undefined;
  return Math.max(1, Math.ceil((Date.parse(expires_at) - Date.parse(last_seen_at)) / 1000));
}

/** Returns the unquoted values of all cookies with this name, in header order. */
export function cookieValues(header: string | null, name: string): string[] {
  const pairs = header?.split(";").filter((pair) => pair.includes(name) && nameOf(pair) === name) ?? [];
  return pairs.map((pair) => pair.slice(pair.indexOf("=") + 1).trim()).map((text) => text.replace(/^"(.*)"$/, "$1"));
}

/** Skips only the whitespace that browsers do. With any other character before it, `__Host-` protects nothing. */
export function nameOf(pair: string): string | undefined {
  return /^[ \t]*([^ \t=]+)[ \t]*=/.exec(pair)?.[1];
}

/** Returns the `Set-Cookie` header value. */
export function serializeCookie({ name, value, domain, maxAge, secure, sameSite, partitioned }: Cookie): string {
  const scope = ["Path=/", domain && `Domain=${domain}`, maxAge !== undefined && `Max-Age=${maxAge}`];
  const site = { strict: "Strict", lax: "Lax", none: "None" }[sameSite];
  const protections = ["HttpOnly", secure && "Secure", `SameSite=${site}`, partitioned && "Partitioned"];
  return [`${name}=${value}`, ...scope, ...protections].filter(Boolean).join("; ");
}

function checkSettings(settings: CookieSettings, { sameSite, isPartitioned }: CrossSitePolicy): CookieSettings {
  const { cookie, domain, secure } = settings;
  if (secure !== undefined && typeof secure !== "boolean") throw new SettingsError("secure must be true or false");
  if (secure === false && (sameSite === "none" || isPartitioned || /^__(?:host|secure)-/i.test(cookie ?? "")))
    throw new SettingsError("secure: browsers require `Secure` with `SameSite=None`, `Partitioned`, or `__Host-`");
  if (cookie !== undefined && (typeof cookie !== "string" || !/^[\w!#$%&'*+.^`|~-]+$/.test(cookie)))
    throw new SettingsError("cookie: a cookie name may contain only letters, digits, `-` and `_`");
  if (domain !== undefined && (typeof domain !== "string" || !/^\.?[a-z\d-]+(?:\.[a-z\d-]+)*$/i.test(domain)))
    throw new SettingsError("domain: write only the domain, for example example.com");
  if (domain !== undefined && cookie?.startsWith("__Host-") === true)
    throw new SettingsError("cookie: browsers reject a `__Host-` cookie with a domain; use the prefix `__Secure-`");
  return settings;
}

function isPlainLoopback({ connection, header }: WebRequest): boolean {
  const { secure, host } = connection();
  if (secure || !isLoopback(host)) return false;
  return !/\bhttps\b/i.test(header("x-forwarded-proto") ?? "") && !/\bproto="?https\b/i.test(header("forwarded") ?? "");
}

/** Whether the browser accepts a `Secure` cookie from plain HTTP at `localhost`. */
function trustsLocalhost({ header }: WebRequest): boolean {
  return /\b(?:Chrome|HeadlessChrome|Firefox)\//.test(header("user-agent") ?? "");
}
