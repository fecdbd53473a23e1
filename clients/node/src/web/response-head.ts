/** How the session affects a response's status and headers, in every framework. */
import { type CurfewError, Unavailable } from "../errors.js";
import { errorHeaders } from "../problem.js";
import { type Cookie, serializeCookie } from "./cookies/cookies.js";

/** How long a download or WebSocket may continue after its session ends. Event streams close immediately. */
export function gracePeriodMs(reason: unknown): number {
  // A session that no node confirms has already had a grace period.
  return reason instanceof Unavailable ? 0 : 1000;
}

/** These override `Cache-Control` in CDNs and nginx. */
const CDN_CACHE_HEADERS = [
  "cdn-cache-control",
  "cloudflare-cdn-cache-control",
  "vercel-cdn-cache-control",
  "surrogate-control",
  "x-accel-expires",
];
/** Headers to remove when a problem document replaces the body. */
export const BODY_HEADERS = [
  "content-length",
  "content-encoding",
  "content-disposition",
  "content-range",
  "etag",
  "last-modified",
];

/** The status and headers that the application set. */
export interface Head {
  readonly status: number;
  readonly header: (name: string) => string | null;
}

export interface HeadChanges {
  /** A Curfew error that the framework reported as a 500. The error's own status is sent instead. */
  readonly error: CurfewError | null;
  /** `null` removes a header. */
  readonly headers: Readonly<Record<string, string | null>>;
  /** Additional `Set-Cookie` headers. */
  readonly cookies: readonly string[];
}

/** How the handler used the session. */
interface SessionUsage {
  readonly cookies: readonly Cookie[];
  /** Whether the response changes a cookie or contains a token, in which case no cache may store it. */
  readonly hasCredential: boolean;
  readonly wasRead: boolean;
  /** Whether the request had a login or may have session data. */
  readonly hadUser: boolean;
  readonly hadLogin: boolean;
  readonly error: CurfewError | null;
}

export function headChanges(
  { status, header }: Head,
  { cookies, hasCredential, wasRead, hadUser, hadLogin, error }: SessionUsage,
): HeadChanges {
  const headers: Record<string, string | null> = {};
  const cacheControl = header("cache-control");
  if (wasRead) headers.vary = varyOnCredentials(header("vary"));
  // A stored page would reappear if the user pressed Back after a logout. Files get `max-age=0` by default.
  if (hadLogin && [null, "public, max-age=0"].includes(cacheControl) && isHtml(header("content-type")))
    headers["cache-control"] = "private, no-store";
  else if (wasRead && hadUser && !/\b(?:s-maxage|no-store)/i.test(cacheControl ?? ""))
    headers["cache-control"] = asPrivate(cacheControl);
  if (error !== null && (status === 500 || status === error.status)) {
    for (const [name, value] of Object.entries(errorHeaders(error)))
      if (name === "cache-control" || header(name) === null) headers[name] = value;
  }
  if (hasCredential) {
    headers["cache-control"] = "no-store";
    for (const name of CDN_CACHE_HEADERS) headers[name] = null;
  }
  return {
    error: status === 500 && error?.status !== 500 ? error : null,
    headers,
    cookies: cookies.map(serializeCookie),
  };
}

/** Whether a response is meant for shared caches. If the handler read the session, this requires `public` or `s-maxage`. */
export function isPublic(cacheControl: string | null, wasRead: boolean): boolean {
  if (cacheControl === null || /no-store|private/i.test(cacheControl)) return false;
  return !wasRead || /public|s-maxage/i.test(cacheControl);
}

export function isEventStream(contentType: string | null): boolean {
  return contentType?.toLowerCase().startsWith("text/event-stream") === true;
}

function isHtml(contentType: string | null): boolean {
  return /^(?:text\/html|application\/xhtml\+xml)/i.test(contentType ?? "");
}

/** Overrides `public`, because Express and Fastify set it on every static file by default. */
function asPrivate(cacheControl: string | null): string {
  const others = splitList(cacheControl).filter((directive) => !/^(?:public|private)$/i.test(directive));
  return ["private", ...others].join(", ");
}

function splitList(header: string | null): string[] {
  return (header?.split(",") ?? []).map((item) => item.trim()).filter(Boolean);
}

function varyOnCredentials(vary: string | null): string {
  if (vary === null) return "Cookie, Authorization";
  const names = splitList(vary);
  if (names.includes("*")) return "*";
  const missing = ["Cookie", "Authorization"].filter(
    (required) => !names.some((name) => name.toLowerCase() === required.toLowerCase()),
  );
  return [...names, ...missing].join(", ");
}
