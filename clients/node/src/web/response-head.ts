/** How the session affects a response's status and headers, in every framework. */
import { type CurfewError, Unavailable } from "../errors.js";
import { errorHeaders } from "../problem.js";
import type { RequestContext } from "./context.js";
import { serializeCookie } from "./cookies.js";

/** These override `Cache-Control` in CDNs and nginx. */
const CDN_HEADERS = ["cdn", "cloudflare-cdn", "vercel-cdn"].map((prefix) => `${prefix}-cache-control`);
const PROXY_CACHE_HEADERS = [...CDN_HEADERS, "surrogate-control", "x-accel-expires"];
const HTML_TYPE = /^(?:text\/html|application\/xhtml\+xml)/i;
const CONTENT_HEADERS = ["content-length", "content-encoding", "content-disposition", "content-range"];
/** Headers to remove when a problem document replaces the body. */
export const BODY_HEADERS = [...CONTENT_HEADERS, "etag", "last-modified"];

export type ResponseHeaders = Pick<Headers, "get" | "set" | "append" | "delete">;

/** Sets the cookies and cache headers. Returns the Curfew error to send if the framework reported it as a 500. */
export function finalizeHead(context: RequestContext, status: number, headers: ResponseHeaders): CurfewError | null {
  const { usage, hadLogin, error } = context;
  const wasRead = usage !== "nothing";
  const cacheControl = headers.get("cache-control");
  const cookies = context.finalizeCookies(isPublic(cacheControl, wasRead));
  const isPersonal = wasRead && (hadLogin || (usage === "data" && context.cookies.browserId !== undefined));
  if (wasRead) headers.set("vary", varyOnCredentials(headers.get("vary")));
  // A stored page would reappear if the user pressed Back after a logout. Files get `max-age=0` by default.
  if (
    hadLogin &&
    [null, "public, max-age=0"].includes(cacheControl) &&
    HTML_TYPE.test(headers.get("content-type") ?? "")
  )
    headers.set("cache-control", "private, no-store");
  else if (isPersonal && !/\b(?:s-maxage|no-store)/i.test(cacheControl ?? ""))
    headers.set("cache-control", asPrivate(cacheControl));
  if (error !== null && (status === 500 || status === error.status)) {
    for (const [name, value] of Object.entries(errorHeaders(error)))
      if (name === "cache-control" || headers.get(name) === null) headers.set(name, value);
  }
  // The framework may have copied a cookie from another response.
  const copied = headers.get("set-cookie");
  const isCopied = copied && Object.values(context.application.formats).some((format) => format.isSetBy(copied));
  if (cookies.length > 0 || isCopied || context.hasIssuedTokens) {
    headers.set("cache-control", "no-store");
    for (const name of PROXY_CACHE_HEADERS) headers.delete(name);
  }
  for (const cookie of cookies) headers.append("set-cookie", serializeCookie(cookie));
  return status === 500 && error?.status !== 500 ? error : null;
}

/** How long a response may continue after its session ends. A session that no node confirms has already had that time. */
export function gracePeriodMs(reason: unknown, isEventStream = false): number {
  return isEventStream || reason instanceof Unavailable ? 0 : 1000;
}

export function isEventStream(headers: ResponseHeaders): boolean {
  return /^text\/event-stream/i.test(headers.get("content-type") ?? "");
}

/** Whether a response is meant for shared caches. If the handler read the session, this requires `public` or `s-maxage`. */
function isPublic(cacheControl: string | null, wasRead: boolean): boolean {
  if (cacheControl === null || /no-store|private/i.test(cacheControl)) return false;
  return !wasRead || /public|s-maxage/i.test(cacheControl);
}

/** Overrides `public`, because Express and Fastify set it on every static file by default. */
function asPrivate(cacheControl: string | null): string {
  return ["private", ...splitList(cacheControl).filter((item) => !/^(?:public|private)$/i.test(item))].join(", ");
}

function splitList(header: string | null): string[] {
  return (header?.split(",") ?? []).map((item) => item.trim()).filter(Boolean);
}

function varyOnCredentials(vary: string | null): string {
  if (vary === null) return "Cookie, Authorization";
  const [names, known] = [splitList(vary), splitList(vary.toLowerCase())];
  const missing = ["Cookie", "Authorization"].filter((name) => !known.includes(name.toLowerCase()));
  return names.includes("*") ? "*" : [...names, ...missing].join(", ");
}
