import type { IncomingMessage } from "node:http";

/** A framework-independent view of an HTTP request. */
export interface WebRequest {
  readonly method: string;
  /** Returns a header's value, or `null`. The name must be lowercase. */
  readonly header: (name: string) => string | null;
  /** Whether the client used HTTPS. */
  readonly secure: boolean;
  /** The requested host, including the port. */
  readonly host: string;
  /** The client's IP address. */
  readonly ip: string | null;
  /** The path without the query, for `crossSitePaths`. */
  readonly path?: string | undefined;
  /** A version such as `1.1`, if the framework exposes it. */
  readonly httpVersion?: string | undefined;
  /** The ID that the framework gave the request. */
  readonly id?: unknown;
}

/**
 * Values that a framework derives from a trusted proxy's `X-Forwarded-*` headers. Koa contexts and Express 5 requests
 * satisfy this interface.
 */
export interface Forwarded {
  readonly secure?: boolean | undefined;
  readonly host?: string | undefined;
  readonly ip?: string | null | undefined;
  /** The HTTP version, which a Fetch API `Request` doesn't expose. */
  readonly httpVersion?: string | undefined;
  /** The request's ID in your log, which is used if the request has no `X-Request-Id`. */
  readonly requestId?: unknown;
}

/** Adapts a `node:http`, `node:https`, or `node:http2` request. */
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
    id: forwarded.requestId,
  };
}

/** Adapts a Fetch API request. */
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
    id: forwarded.requestId,
  };
}

/** Avoids `instanceof`, because some frameworks and test runners define their own `Request` class. */
export function isFetchRequest(request: Pick<IncomingMessage, "headers"> | Request): request is Request {
  return typeof request.headers.get === "function";
}

/** Returns the headers by which a node's log refers to this request, or `null` if it has none that are valid. */
export function traceHeaders({ header, id }: WebRequest): Record<string, string> | null {
  const requestId = header("x-request-id") ?? (typeof id === "string" || typeof id === "number" ? String(id) : "");
  if (requestId === "" && header("traceparent") === null) return null;
  const headers = Object.entries({ traceparent: header("traceparent") ?? "", "x-request-id": requestId });
  const valid = headers.filter(([, value]) => /^[\x21-\x7e]{1,128}$/.test(value));
  return valid.length === 0 ? null : Object.fromEntries(valid);
}

export function isHandshake({ header }: WebRequest): boolean {
  return header("upgrade")?.toLowerCase() === "websocket";
}

/** Whether the handler's writes may come from WebSocket messages, which are not part of this request. */
export function isSocket(request: WebRequest): boolean {
  return request.method === "GET" && isHandshake(request);
}

export function isThirdPartyScript({ header }: WebRequest): boolean {
  return header("sec-fetch-site") === "cross-site" && header("sec-fetch-mode") === "cors";
}

/** Returns an empty string if the URL is invalid. */
export function hostnameOf(url: string): string {
  return URL.canParse(url) ? new URL(url).hostname : "";
}
