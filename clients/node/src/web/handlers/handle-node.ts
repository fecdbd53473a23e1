import type { IncomingMessage, OutgoingHttpHeader, OutgoingHttpHeaders, ServerResponse } from "node:http";
import { CurfewError } from "../../errors.js";
import { type PlainResponse, NODE_STATUS_HEADER, reportProblem } from "../../problem.js";
import { warnAboutMissingReset } from "../truncation-warning.js";
import { closeWithSession } from "./handle-upgrade.js";
import { hasBegun } from "./hold-response.js";
import { refuseOtherLogins } from "../object/other-logins.js";
import { type Forwarded, fromNode, isHandshake } from "../request.js";
import { BODY_HEADERS, gracePeriodMs, isEventStream } from "../response-head.js";
import type { RequestSession } from "../session.js";
import type { SessionOpener } from "./opener.js";

/** How long to keep renewing a JWT after the client has disconnected, because the handler may never respond. */
const ABANDONED_HANDLER_MS = 300_000;

/** See `Sessions.handle`. */
export async function handleNode<Result>(
  sessions: SessionOpener,
  request: IncomingMessage,
  response: ServerResponse,
  next: (session: RequestSession) => Result | Promise<Result>,
  forwarded?: Forwarded,
): Promise<Result | undefined> {
  try {
    const session = await sessions.open(request, forwarded, { hasBegun: () => hasBegun(response) });
    attachSession(request, response, session);
    // Koa keeps its session object in the context.
    if (forwarded !== undefined && "session" in forwarded) refuseOtherLogins(response, forwarded);
    return await session.run(next);
  } catch (error) {
    if (!(error instanceof CurfewError) || response.headersSent) throw error;
    if (response.getHeader("access-control-allow-origin") === undefined)
      setHeaders(response, sessions.corsHeaders(request.headers.origin));
    send(response, reportProblem(error));
    return undefined;
  }
}

export function send(response: ServerResponse, { status, headers, body }: PlainResponse): void {
  for (const name of BODY_HEADERS) response.removeHeader(name);
  clearStatusMessage(response);
  response.writeHead(status, { ...headers, "content-length": Buffer.byteLength(body) });
  response.end(body);
}

type HeadersArgument = OutgoingHttpHeaders | OutgoingHttpHeader[];

/** Patches `writeHead` to add the session's headers at the last moment, and terminates the response if the session ends. */
export function attachSession(request: IncomingMessage, response: ServerResponse, session: RequestSession): void {
  let isClosed = response.destroyed;
  // During a handshake, Socket.IO passes a stub response that isn't an event emitter.
  (response as Partial<ServerResponse>).once?.("close", () => {
    isClosed = true;
    session.endHandler(response.headersSent ? 0 : ABANDONED_HANDLER_MS);
    session.close();
    // If the client disconnected early, the handler is still running and keeps its identity.
    if (response.writableEnded) session.mayStayOpen();
  });
  // Libraries such as @fastify/websocket send the handshake through the middleware, and then take the socket.
  const socket = response.socket ?? request.socket;
  if (
    request.httpVersion === "1.0" &&
    !socket.destroyed &&
    (socket.remoteAddress === undefined || "encrypted" in socket)
  ) {
    warnAboutMissingReset("a server on a Unix socket or with TLS");
  }
  const isWebSocket = session.anyLogin !== null && isHandshake(fromNode(request));
  // The response to an upgrade may never close.
  if ("once" in response && (request.headers.upgrade === undefined || !isHandshake(fromNode(request))))
    session.beginHandler();
  if (isClosed) session.endHandler(ABANDONED_HANDLER_MS);
  if (isWebSocket && !socket.destroyed) closeWithSession(socket, session);
  const writeHead = response.writeHead.bind(response) as (status: number, message?: string) => ServerResponse;
  response.writeHead = (requestedStatus: number, ...rest: (string | HeadersArgument | undefined)[]): ServerResponse => {
    if (response.headersSent) return writeHead(requestedStatus);
    session.endHandler();
    setHeaders(response, rest.find((argument) => typeof argument === "object") ?? {});
    const header = (name: string): string | null => response.getHeader(name)?.toString() ?? null;
    const status = header(NODE_STATUS_HEADER) === String(requestedStatus) ? 500 : requestedStatus;
    response.removeHeader(NODE_STATUS_HEADER);
    const { error, headers, cookies } = session.finalizeHead({ status, header });
    for (const [name, value] of Object.entries(headers)) {
      if (value === null) response.removeHeader(name);
      else response.setHeader(name, value);
    }
    for (const cookie of cookies) response.appendHeader("set-cookie", cookie);
    const isSse = isEventStream(header("content-type"));
    // Defer the watch, because most responses finish immediately and don't need one.
    setImmediate(() => {
      if (session.anyLogin !== null && !isWebSocket && !isClosed && !response.writableEnded)
        endWithSession(request, response, session, isSse);
    });
    if (error === null && status === requestedStatus)
      return typeof rest[0] === "string" ? writeHead(status, rest[0]) : writeHead(status);
    clearStatusMessage(response);
    return writeHead(error?.status ?? status);
  };
}

function endWithSession(
  request: IncomingMessage,
  response: ServerResponse,
  session: RequestSession,
  isSse: boolean,
): void {
  const terminate = (reason: unknown): void => {
    if (response.writableEnded || response.destroyed) return;
    // The handler may write again before it sees `close`. Without a listener, that error would crash the process.
    response.on("error", () => undefined);
    if (isSse) response.end();
    else abortResponse(request, response, reason as Error);
  };
  // The timer lets the application's abort listeners end the response first.
  session.stayOpen((reason) => setTimeout(terminate, isSse ? 0 : gracePeriodMs(reason), reason).unref());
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

/** Replaces existing headers, as `writeHead` does. An array contains either pairs or alternating names and values. */
function setHeaders(response: ServerResponse, headers: HeadersArgument): void {
  if (!Array.isArray(headers)) {
    for (const [name, value] of Object.entries(headers)) if (value !== undefined) response.setHeader(name, value);
    return;
  }
  const list = Array.isArray(headers[0]) ? headers.flat() : headers;
  const pairs = list.flatMap((name, index) =>
    index % 2 === 0 ? [[String(name), list[index + 1] ?? ""] as const] : [],
  );
  for (const [name] of pairs) response.removeHeader(name);
  for (const [name, value] of pairs) response.appendHeader(name, typeof value === "number" ? String(value) : value);
}

/** The framework may have set a message for a different status. HTTP/2 has no status messages and warns if one is set. */
function clearStatusMessage(response: ServerResponse): void {
  if (!("stream" in response)) response.statusMessage = "";
}
