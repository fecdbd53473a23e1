import { SettingsError } from "../../errors.js";
import { isLoopback } from "./environment.js";
import { hostnameOf, isHandshake, type WebRequest } from "../request.js";

const SAFE_METHODS = new Set(["GET", "HEAD", "OPTIONS"]);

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
  /** The cookie's `SameSite` attribute. Default: `none` if a trusted origin is on another site, otherwise `lax`. */
  sameSite?: "strict" | "lax" | "none" | undefined;
}

/** Protects against cross-site request forgery (CSRF). */
export class CrossSitePolicy {
  readonly sameSite: "strict" | "lax" | "none" | null;
  readonly #origins: ReadonlySet<string>;
  readonly #sites: readonly string[];
  readonly #paths: readonly string[];

  constructor({ trustedOrigins = [], crossSitePaths = [], sameSite }: CrossSiteSettings) {
    if (![undefined, "strict", "lax", "none"].includes(sameSite))
      throw new SettingsError('sameSite must be "strict", "lax", or "none"');
    this.sameSite = sameSite ?? null;
    this.#origins = new Set(readList("trustedOrigins", trustedOrigins).map(readOrigin));
    this.#sites = [...this.#origins].map((origin) => siteOf(hostnameOf(origin)));
    this.#paths = readList("crossSitePaths", crossSitePaths);
    const invalid = this.#paths.find((path) => !/^\/[^?#*]*$/.test(path));
    if (invalid !== undefined)
      throw new SettingsError(`crossSitePaths: ${JSON.stringify(invalid)} is not a path; use the form /callback`);
  }

  trusts(origin: string): boolean {
    return this.#origins.has(origin.toLowerCase());
  }

  /**
   * Whether this is a state-changing request from an untrusted origin. WebSocket handshakes are included, because
   * browsers let any page open one.
   */
  isForged(request: WebRequest): boolean {
    if (SAFE_METHODS.has(request.method.toUpperCase()) && !isHandshake(request)) return false;
    const origin = request.header("origin");
    if (origin !== null && this.trusts(origin)) return false;
    const site = request.header("sec-fetch-site");
    if (site !== null) return site !== "same-origin" && site !== "none";
    if (origin === null) return false;
    return !URL.canParse(origin) || !matchesHost(new URL(origin), request.host);
  }

  isExempt(request: WebRequest): boolean {
    return request.path !== undefined && this.#paths.includes(request.path) && !isHandshake(request);
  }

  get hasExemptPaths(): boolean {
    return this.#paths.length > 0;
  }

  /** Whether the request may use or set the browser ID, which other sites can send if there are exempt paths. */
  mayActForBrowser(request: WebRequest): boolean {
    if (this.isForged(request)) return this.isExempt(request);
    return !(this.hasExemptPaths ? this.#isEmbedded(request) : this.violatesLax(request));
  }

  needsSameSiteNone(request: WebRequest): boolean {
    if (this.sameSite !== null) return this.sameSite === "none";
    if (this.#sites.length === 0) return false;
    const currentSite = applicationSite(request);
    return this.#sites.some((site) => site !== currentSite);
  }

  /** Whether this is a request from an untrusted site that `SameSite=Lax` would have sent without the cookie. */
  violatesLax(request: WebRequest): boolean {
    return (this.sameSite === null ? this.#sites.length > 0 : this.sameSite === "none") && this.#isEmbedded(request);
  }

  #isEmbedded(request: WebRequest): boolean {
    const { header } = request;
    const site = header("sec-fetch-site");
    const origin = header("origin");
    const referer = header("referer");
    const isCrossSite =
      site === null
        ? origin !== null && siteOf(hostnameOf(origin)) !== applicationSite(request)
        : site === "cross-site";
    const isTopLevelNavigation =
      header("sec-fetch-mode") === "navigate" && (header("sec-fetch-dest") ?? "document") === "document";
    if (!isCrossSite || isTopLevelNavigation) return false;
    // Frames and images send no `Origin`.
    return !this.trusts(origin ?? (referer !== null && URL.canParse(referer) ? new URL(referer).origin : ""));
  }
}

/** Takes the default port from the origin's scheme, because a TLS-terminating proxy may include port 443 in `Host`. */
function matchesHost(origin: URL, host: string): boolean {
  const url = `${origin.protocol}//${host}`;
  return URL.canParse(url) && new URL(url).host === origin.host;
}

/** Falls back to other headers if a proxy doesn't forward `Host`. */
function applicationSite({ host, header }: WebRequest): string {
  if (!isLoopback(host)) return siteOf(hostnameOf(`http://${host}`));
  const isOwnPage = header("sec-fetch-site")?.startsWith("same-") === true;
  return siteOf(hostnameOf((isOwnPage ? header("origin") : null) ?? `http://${header("x-forwarded-host") ?? host}`));
}

/** Approximates the site with the last two labels, because the package has no public suffix list. */
function siteOf(hostname: string): string {
  return /^[\d.]+$/.test(hostname) ? hostname : hostname.split(".").slice(-2).join(".");
}

export function readList(name: string, list: unknown): string[] {
  if (Array.isArray(list) && list.every((item) => typeof item === "string")) return [...list];
  throw new SettingsError(`${name} must be an array of strings`);
}

function readOrigin(text: string): string {
  const origin = URL.canParse(text) && !text.includes("*") ? new URL(text).origin : "null";
  if (origin.includes(","))
    process.emitWarning(
      `trustedOrigins: ${JSON.stringify(text)} matches no page; pass each origin as a separate string`,
    );
  if (origin !== "null") return origin;
  // `URL` reports a null origin for custom schemes, such as `capacitor://localhost`.
  if (/^[a-z][a-z\d+.-]*:\/\/[\w.-]+(?::\d+)?\/?$/i.test(text)) return text.toLowerCase().replace(/\/$/, "");
  throw new SettingsError(
    `trustedOrigins: ${JSON.stringify(text)} is not an origin; use the form https://shop.example.com`,
  );
}
