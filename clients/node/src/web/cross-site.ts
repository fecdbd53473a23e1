import { SettingsError } from "../errors.js";
import { hostnameOf, isHandshake, isLoopback, isSafeMethod, type WebRequest } from "./request.js";

export interface CrossSiteSettings {
  /**
   * Other origins that you control, such as `https://admin.example.com`, whose pages may send state-changing requests.
   */
  trustedOrigins?: readonly string[] | undefined;
  /**
   * Paths to which any site may post a login, such as an identity provider's callback. Cross-site requests to them have
   * no user.
   */
  crossSitePaths?: readonly string[] | undefined;
  /**
   * The cookie's `SameSite` attribute. Default: `none` if the cookie is partitioned or a trusted origin is on another
   * site, otherwise `lax`.
   */
  sameSite?: "strict" | "lax" | "none" | undefined;
  /** If `true`, the browser keeps separate cookies for each site that embeds the application in a frame. */
  partitioned?: boolean | undefined;
}

/** Protects against cross-site request forgery (CSRF). */
export class CrossSitePolicy {
  readonly sameSite: CrossSiteSettings["sameSite"];
  readonly isPartitioned: boolean;
  readonly exemptPaths: readonly string[];
  readonly #origins: readonly string[];
  readonly #sites: readonly string[];

  constructor({ trustedOrigins = [], crossSitePaths = [], sameSite, partitioned = false }: CrossSiteSettings) {
    if (![undefined, "strict", "lax", "none"].includes(sameSite))
      throw new SettingsError('sameSite must be "strict", "lax", or "none"');
    this.sameSite = sameSite ?? (partitioned ? "none" : undefined);
    this.isPartitioned = partitioned;
    this.exemptPaths = readPaths("crossSitePaths", crossSitePaths, /^\/[^?#*]*$/, "/callback");
    this.#origins = readList("trustedOrigins", trustedOrigins).map(readOrigin);
    this.#sites = this.#origins.map(siteOf);
  }

  trusts(origin: string): boolean {
    return this.#origins.includes(origin.toLowerCase());
  }

  /**
   * Whether this is a state-changing request from an untrusted origin. WebSocket handshakes are included, because
   * browsers let any page open one.
   */
  isForged(request: WebRequest, method = request.method): boolean {
    if (isSafeMethod(method) && !isHandshake(request)) return false;
    const origin = request.header("origin");
    if (origin !== null && this.trusts(origin)) return false;
    const site = request.header("sec-fetch-site");
    if (site !== null) return site !== "same-origin" && site !== "none";
    if (origin === null) return false;
    // The origin's scheme gives the default port, because a TLS-terminating proxy may include port 443 in `Host`.
    const url = URL.parse(origin);
    return url === null || URL.parse(`${url.protocol}//${request.connection().host}`)?.host !== url.host;
  }

  isExempt(request: WebRequest): boolean {
    return this.exemptPaths.includes(request.path ?? "") && !isHandshake(request);
  }

  /** Whether the request may use or set the browser ID, which other sites can send if there are exempt paths. */
  mayActForBrowser(request: WebRequest): boolean {
    if (this.isForged(request)) return this.isExempt(request);
    return !(this.exemptPaths.length > 0 ? this.#isEmbedded(request) : this.violatesLax(request));
  }

  needsSameSiteNone(request: WebRequest): boolean {
    if (this.sameSite !== undefined) return this.sameSite === "none";
    return this.#sites.some((site) => site !== applicationSite(request));
  }

  /** Whether this is a request from an untrusted site that `SameSite=Lax` would have sent without the cookie. */
  violatesLax(request: WebRequest): boolean {
    const mayBeNone = this.sameSite === undefined ? this.#sites.length > 0 : this.sameSite === "none";
    return mayBeNone && this.#isEmbedded(request);
  }

  #isEmbedded(request: WebRequest): boolean {
    const { header } = request;
    const [site, origin] = [header("sec-fetch-site"), header("origin")];
    if (site === null ? origin === null || siteOf(origin) === applicationSite(request) : site !== "cross-site")
      return false;
    // A frame gets only the partitioned cookies of the site that embeds it, so it can't reach another site's login.
    const pages = this.isPartitioned ? ["document", "iframe", "frame"] : ["document"];
    if (header("sec-fetch-mode") === "navigate" && pages.includes(header("sec-fetch-dest") ?? "document")) return false;
    // Frames and images send no `Origin`.
    return !this.trusts(origin ?? URL.parse(header("referer") ?? "")?.origin ?? "");
  }
}

/** Returns `value` if it is a path on your own site, and `/` otherwise. Use it for the redirect after a login. */
export function returnPath(value: unknown): string {
  if (typeof value !== "string" || !value.startsWith("/") || /[\p{Cc}\p{Cs}]/u.test(value)) return "/";
  // Browsers treat a backslash as a slash, and a proxy can normalize `/.//host` to `//host`.
  return /^[^?#]*(?:\/\/|\\)/.test(value) ? "/" : value.replace(/[^!-~]+/g, encodeURI);
}

/** Validates a setting that lists paths. */
export function readPaths(name: string, list: unknown, format: RegExp, example: string): string[] {
  const paths = readList(name, list);
  const invalid = paths.find((path) => !format.test(path));
  if (invalid === undefined) return paths;
  throw new SettingsError(`${name}: ${JSON.stringify(invalid)} is not a path; use the form ${example}`);
}

/** Falls back to other headers if a proxy doesn't forward `Host`. */
function applicationSite({ connection, header }: WebRequest): string {
  const { host } = connection();
  if (!isLoopback(host)) return siteOf(`http://${host}`);
  const isOwnPage = header("sec-fetch-site")?.startsWith("same-") === true;
  return siteOf((isOwnPage ? header("origin") : null) ?? `http://${header("x-forwarded-host") ?? host}`);
}

/** Approximates the site with the last two labels, because the package has no public suffix list. */
function siteOf(url: string): string {
  const hostname = hostnameOf(url);
  return /^[\d.]+$/.test(hostname) ? hostname : hostname.split(".").slice(-2).join(".");
}

function readList(name: string, list: unknown): string[] {
  if (Array.isArray(list) && list.every((item) => typeof item === "string")) return [...list];
  throw new SettingsError(`${name} must be an array of strings`);
}

function readOrigin(text: string): string {
  const origin = text.includes("*") ? "null" : (URL.parse(text)?.origin ?? "null");
  const subject = `trustedOrigins: ${JSON.stringify(text)}`;
  if (origin.includes(",")) process.emitWarning(`${subject} matches no page; pass each origin as a separate string`);
  if (origin !== "null") return origin;
  // `URL` reports a null origin for custom schemes, such as `capacitor://localhost`.
  if (/^[a-z][a-z\d+.-]*:\/\/[\w.-]+(?::\d+)?\/?$/i.test(text)) return text.toLowerCase().replace(/\/$/, "");
  throw new SettingsError(`${subject} is not an origin; use the form https://shop.example.com`);
}
