import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import { http } from "../../builtins.js";
import { CurfewError } from "../../errors.js";
import { type Answer, reportProblem } from "../../problem.js";
import { GRACE_PERIOD_MS } from "../response-head.js";
import type { Forwarded } from "../request.js";
import type { RequestSession } from "../session.js";
import type { SessionOpener } from "./opener.js";

/** A WebSocket frame that closes the connection with the code 1008, "policy violation". */
const CLOSE_FRAME = Buffer.from([0x88, 2, 0x03, 0xf0]);

/** See `Sessions.upgrade`. */
export async function handleUpgrade(
  sessions: SessionOpener,
  request: IncomingMessage,
  socket: Duplex,
  forwarded?: Forwarded,
): Promise<RequestSession | null> {
  // The socket has no error listener until the WebSocket library takes it over.
  const ignore = (): void => undefined;
  socket.on("error", ignore);
  try {
    const session = await sessions.open(request, forwarded);
    session.require();
    if (socket.destroyed) return null;
    closeWithSession(socket, session);
    socket.off("error", ignore);
    return session;
  } catch (error) {
    if (!(error instanceof CurfewError)) throw error;
    socket.end(serializeResponse(reportProblem(error)), () => socket.destroy());
    return null;
  }
}

/** Closes a WebSocket after its session ends, unless the application closes it first. */
export function closeWithSession(socket: Duplex, session: RequestSession): void {
  socket.once("close", () => {
    session.close();
  });
  session.stayOpen(() => {
    setTimeout(() => {
      if (socket.writable) socket.write(CLOSE_FRAME);
      // `end` would wait for the client, which could keep sending messages.
      setImmediate(() => socket.destroy());
    }, GRACE_PERIOD_MS).unref();
  });
}

/** Builds a raw HTTP/1.1 response, because `node:http` no longer manages the socket. */
function serializeResponse({ status, headers, body }: Answer): string {
  const allHeaders = { ...headers, "content-length": String(Buffer.byteLength(body)), connection: "close" };
  const lines = Object.entries(allHeaders).map(([name, value]) => `${name}: ${value}\r\n`);
  return `HTTP/1.1 ${status} ${http.STATUS_CODES[status] ?? ""}\r\n${lines.join("")}\r\n${body}`;
}
