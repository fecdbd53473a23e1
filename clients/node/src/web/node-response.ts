/** Applies a request's session to a `node:http` response or socket. */
import type { IncomingMessage, OutgoingHttpHeader, OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { http } from "../builtins.js";
import { Unavailable } from "../errors.js";
import { NODE_STATUS_HEADER, type PlainResponse } from "../problem.js";
import type { RequestContext } from "./context.js";
import { isHandshake } from "./request.js";
import { BODY_HEADERS, finalizeHead, gracePeriodMs, isEventStream, type ResponseHeaders } from "./response-head.js";
import { warnAboutMissingReset } from "./warnings.js";

type HeadersArgument = OutgoingHttpHeaders | OutgoingHttpHeader[];

/** How long to keep renewing a JWT after the client has disconnected, because the handler may never respond. */
const ABANDONED_HANDLER_MS = 300_000;
/** WebSocket close codes. */
const [POLICY_VIOLATION, TRY_AGAIN_LATER] = [1008, 1013];

/** Patches `writeHead` to add the session's headers at the last moment, and terminates the response if the session ends. */
export function attachSession(request: IncomingMessage, response: ServerResponse, context: RequestContext): void {
  const socket = response.socket ?? request.socket;
  if (request.httpVersion === "1.0" && !socket.destroyed && (!socket.remoteAddress || "encrypted" in socket))
    warnAboutMissingReset("a server on a Unix socket or with TLS");
  let isClosed = response.destroyed;
  // The response to a handshake may never close. Socket.IO even passes a stub that isn't an event emitter.
  const isOrdinary = "once" in response && !isHandshake(context.request);
  if (isOrdinary) context.beginHandler(isClosed ? ABANDONED_HANDLER_MS : Infinity);
  (response as Partial<ServerResponse>).on?.("close", () => {
    isClosed = true;
    if (isOrdinary && !response.headersSent) context.beginHandler(ABANDONED_HANDLER_MS);
    else context.endHandler();
    context.stopWatch();
    // If the client disconnected early, the handler is still running and keeps its identity.
    context.isLongLived ||= response.writableEnded;
  });
  // Libraries such as @fastify/websocket send the handshake through the middleware, and then take the socket.
  const isWebSocket = context.login !== null && isHandshake(context.request);
  if (isWebSocket && !socket.destroyed) closeWithSession(socket, context);
  const writeHead = response.writeHead.bind(response) as (status: number, message?: string) => ServerResponse;
  response.writeHead = (requestedStatus: number, ...rest: (string | HeadersArgument | undefined)[]): ServerResponse => {
    if (response.headersSent) return writeHead(requestedStatus);
    context.endHandler();
    for (const argument of rest) if (argument && typeof argument === "object") setHeaders(response, argument);
    const headers = headersOf(response);
    const isNodeStatus = headers.get(NODE_STATUS_HEADER) === String(requestedStatus);
    headers.delete(NODE_STATUS_HEADER);
    const status = isNodeStatus ? 500 : requestedStatus;
    const error = finalizeHead(context, status, headers);
    // Defer the watch, because most responses finish immediately and don't need one.
    setImmediate(() => {
      if (context.login !== null && !isWebSocket && !isClosed && !response.writableEnded)
        endWithSession(request, response, context);
    });
    if (error === null && !isNodeStatus)
      return typeof rest[0] === "string" ? writeHead(status, rest[0]) : writeHead(status);
    clearStatusMessage(response);
    return writeHead(error?.status ?? status);
  };
}

/** Replaces whatever the application has prepared. `output` has the methods to call, if not the response's own. */
export function send(response: ServerResponse, { status, headers, body }: PlainResponse, output = response): void {
  for (const name of BODY_HEADERS) response.removeHeader(name);
  clearStatusMessage(response);
  output.writeHead.call(response, status, { ...headers, "content-length": Buffer.byteLength(body) });
  output.end.call(response, body, "utf8");
}

/** Closes a WebSocket after its session ends, unless the application closes it first. */
export function closeWithSession(socket: Duplex, context: RequestContext): void {
  const close = (reason: unknown): void => {
    const code = reason instanceof Unavailable ? TRY_AGAIN_LATER : POLICY_VIOLATION;
    if (socket.writable) socket.write(Buffer.from([0x88, 2, code >> 8, code & 0xff]));
    // `end` would wait for the client, which could keep sending messages.
    setImmediate(() => socket.destroy());
  };
  socket.once("close", context.stopWatch);
  context.stayOpen((reason) => setTimeout(close, gracePeriodMs(reason), reason).unref());
}

/** Writes a raw HTTP/1.1 response, because `node:http` no longer manages the socket. */
export function rejectHandshake(socket: Duplex, { status, headers, body }: PlainResponse): void {
  const allHeaders = { ...headers, "content-length": Buffer.byteLength(body), connection: "close" };
  const lines = Object.entries(allHeaders).map(([name, value]) => `${name}: ${value}\r\n`);
  const head = `HTTP/1.1 ${status} ${http.STATUS_CODES[status] ?? ""}\r\n${lines.join("")}`;
  socket.end(`${head}\r\n${body}`, () => socket.destroy());
}

/** Replaces existing headers, as `writeHead` does. An array contains either pairs or alternating names and values. */
export function setHeaders(response: ServerResponse, headers: HeadersArgument): void {
  if (!Array.isArray(headers)) {
    for (const [name, value] of Object.entries(headers)) if (value !== undefined) response.setHeader(name, value);
    return;
  }
  const list = Array.isArray(headers[0]) ? headers.flat() : headers;
  const pairs = list.flatMap((name, index) => (index % 2 ? [] : [[String(name), list[index + 1] ?? ""] as const]));
  for (const [name] of pairs) response.removeHeader(name);
  for (const [name, value] of pairs) response.appendHeader(name, typeof value === "number" ? String(value) : value);
}

function headersOf(response: ServerResponse): ResponseHeaders {
  return {
    get: (name) => response.getHeader(name)?.toString() ?? null,
    set: (name, value) => void response.setHeader(name, value),
    append: (name, value) => void response.appendHeader(name, value),
    delete: response.removeHeader.bind(response),
  };
}

function endWithSession(request: IncomingMessage, response: ServerResponse, context: RequestContext): void {
  const isSse = isEventStream(headersOf(response));
  const terminate = (reason: unknown): void => {
    if (response.writableEnded || response.destroyed) return;
    // The handler may write again before it sees `close`. Without a listener, that error would crash the process.
    response.on("error", () => undefined);
    if (isSse) response.end();
    else abortResponse(request, response, reason as Error);
  };
  // The timer lets the application's abort listeners end the response first.
  context.stayOpen((reason) => setTimeout(terminate, gracePeriodMs(reason, isSse), reason).unref());
}

/** Aborts the body in a way that clients can't mistake for completion. */
function abortResponse(request: IncomingMessage, response: ServerResponse, reason: Error): void {
  try {
    // In HTTP/1.0, which nginx uses by default, a normal close marks the body as complete.
    if (request.httpVersion === "1.0") response.socket?.resetAndDestroy();
  } catch {
    // Only plain TCP can be reset.
  }
  // Without an error, HTTP/2 would report a clean close.
  response.destroy(request.httpVersionMajor > 1 ? reason : undefined);
}

/** The framework may have set a message for a different status. HTTP/2 has no status messages and warns if one is set. */
function clearStatusMessage(response: ServerResponse): void {
  if (!("stream" in response)) response.statusMessage = "";
}
