import type { IncomingMessage } from "node:http";

/** @hidden Internal. What the web part has to know about an HTTP request, whichever framework has received it. */
export interface WebRequest {
  readonly method: string;
  /** Returns the value of a header, or `null`. The name is in lower case. */
  readonly header: (name: string) => string | null;
  /** Whether the browser has sent it over HTTPS. */
  readonly secure: boolean;
  /** The host that the browser has asked for, with its port. */
  readonly host: string;
  /** The IP address of the browser. */
  readonly ip: string | null;
  /** The path without the query, for `crossSitePaths`. */
  readonly path?: string | undefined;
  /** Such as `1.1`, if the framework tells it. */
  readonly httpVersion?: string | undefined;
}

/**
 * What a framework knows from `X-Forwarded-*`, if the application has told it to trust the proxy. Koa's context and the
 * request of Express 5 have these members.
 */
export interface Forwarded {
  readonly secure?: boolean | undefined;
  readonly host?: string | undefined;
  readonly ip?: string | null | undefined;
  /** A `Request` does not have it. */
  readonly httpVersion?: string | undefined;
}

/** Describes a request of `node:http`, `node:https` or `node:http2`. */
export function fromNode(request: IncomingMessage & { originalUrl?: string }, forwarded: Forwarded = {}): WebRequest {
  // The requests that test tools inject may have no socket.
  const socket = request.socket as IncomingMessage["socket"] | undefined;
  const header = (name: string): string | null => {
    const value = request.headers[name];
    return Array.isArray(value) ? value.join(", ") : (value ?? null);
  };
  return {
    method: request.method ?? "GET",
    header,
    secure: forwarded.secure ?? "encrypted" in (socket ?? {}),
    host: forwarded.host ?? header("host") ?? header(":authority") ?? "",
    ip: forwarded.ip ?? socket?.remoteAddress ?? null,
    path: (request.originalUrl ?? request.url)?.split("?")[0],
    httpVersion: request.httpVersion,
  };
}

/** Describes a request of the Fetch API. */
export function fromFetch(request: Request, forwarded: Forwarded = {}): WebRequest {
  const url = new URL(request.url);
  return {
    method: request.method,
    header: (name) => request.headers.get(name),
    secure: forwarded.secure ?? url.protocol === "https:",
    host: forwarded.host ?? request.headers.get("host") ?? url.host,
    ip: forwarded.ip ?? null,
    path: url.pathname,
    httpVersion: forwarded.httpVersion,
  };
}

/** Some frameworks and test runners have a class `Request` of their own, so `instanceof` does not tell. */
export function isFetchRequest(request: IncomingMessage | Request): request is Request {
  return typeof request.headers.get === "function";
}

export function isHandshake({ header }: WebRequest): boolean {
  return header("upgrade")?.toLowerCase() === "websocket";
}

/** The host of a URL without its port, or an empty text. */
export function hostnameOf(url: string): string {
  return URL.canParse(url) ? new URL(url).hostname : "";
}
