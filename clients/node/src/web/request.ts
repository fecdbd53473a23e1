import type { IncomingMessage } from "node:http";

/** A framework-independent view of an HTTP request. */
export interface WebRequest {
  readonly method: string;
  /** Returns a header's value, or `null`. The name must be lowercase. */
  readonly header: (name: string) => string | null;
  /** The path without the query, if the framework exposes it. */
  readonly path?: string | undefined;
  /** The ID that the framework gave the request. */
  readonly id?: unknown;
  /** A function, because frameworks parse a proxy's headers to answer it, and most requests don't need it. */
  readonly connection: () => Connection;
}

/** The client's connection, as a trusted proxy reports it. */
export interface Connection {
  /** Whether the client used HTTPS. */
  readonly secure: boolean;
  /** The requested host, including the port. */
  readonly host: string;
  readonly ip: string | null;
  /** A version such as `1.1`, if the framework exposes it. */
  readonly httpVersion?: string | undefined;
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
  /** @internal Returns the other values, if they are too expensive to compute for every request. */
  readonly readLazily?: () => Forwarded;
}

/** Adapts a `node:http`, `node:https`, or `node:http2` request. */
export function fromNode(request: IncomingMessage, forwarded: Forwarded = {}): WebRequest {
  const { method = "GET", headers, url = "" } = request;
  const { originalUrl = url } = request as { originalUrl?: string };
  const header = (name: string): string | null => headers[name]?.toString() ?? null;
  const connection = (): Connection => {
    const { secure, host, ip } = forwarded.readLazily?.() ?? forwarded;
    // The requests that test tools inject may have no socket.
    const socket = request.socket as IncomingMessage["socket"] | undefined;
    return {
      secure: secure ?? "encrypted" in (socket ?? {}),
      host: host ?? header("host") ?? header(":authority") ?? "",
      ip: ip ?? socket?.remoteAddress ?? null,
      httpVersion: request.httpVersion,
    };
  };
  return { method, header, path: originalUrl.split("?", 1)[0], id: forwarded.requestId, connection };
}

/** Adapts a Fetch API request. */
export function fromFetch({ method, headers, url }: Request, forwarded: Forwarded = {}): WebRequest {
  const { protocol, pathname, host: urlHost } = new URL(url);
  const { secure = protocol === "https:", host, ip = null, httpVersion, requestId } = forwarded;
  const connection = (): Connection => ({ secure, host: host ?? headers.get("host") ?? urlHost, ip, httpVersion });
  return { method, header: (name) => headers.get(name), path: pathname, id: requestId, connection };
}

/** Returns the headers by which a node's log refers to this request, or `null` if it has none. */
export function traceHeaders({ header, id }: WebRequest): Record<string, string> | null {
  const requestId = header("x-request-id") ?? (typeof id === "string" || typeof id === "number" ? String(id) : "");
  if (requestId === "" && header("traceparent") === null) return null;
  const headers = Object.entries({ traceparent: header("traceparent") ?? "", "x-request-id": requestId });
  return Object.fromEntries(headers.filter(([, value]) => /^[\x21-\x7e]{1,128}$/.test(value)));
}

export function isSafeMethod(method: string): boolean {
  return /^(?:GET|HEAD|OPTIONS)$/i.test(method);
}

export function isHandshake({ header }: WebRequest): boolean {
  return header("upgrade")?.toLowerCase() === "websocket";
}

export function isThirdPartyScript({ header }: WebRequest): boolean {
  return header("sec-fetch-site") === "cross-site" && header("sec-fetch-mode") === "cors";
}

export function isLoopback(host: string): boolean {
  return /^(?:(?:[^:/]+\.)?localhost|(?:::ffff:)?127(?:\.\d+){3}|\[::1\])(?::\d+)?$|^::1$/i.test(host);
}

/** Returns an empty string if the URL is invalid. */
export function hostnameOf(url: string): string {
  return URL.parse(url)?.hostname ?? "";
}
