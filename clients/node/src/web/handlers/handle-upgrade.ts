import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import { http } from "../../builtins.js";
import { CurfewError, Unavailable } from "../../errors.js";
import { type PlainResponse, reportProblem } from "../../problem.js";
import { gracePeriodMs } from "../response-head.js";
import type { Forwarded } from "../request.js";
import type { RequestSession } from "../session.js";
import type { SessionOpener } from "./opener.js";

/** WebSocket close codes. */
const [POLICY_VIOLATION, TRY_AGAIN_LATER] = [1008, 1013];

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
  session.stayOpen((reason) => {
    setTimeout(() => {
      if (socket.writable) socket.write(closeFrame(reason instanceof Unavailable ? TRY_AGAIN_LATER : POLICY_VIOLATION));
      // `end` would wait for the client, which could keep sending messages.
      setImmediate(() => socket.destroy());
    }, gracePeriodMs(reason)).unref();
  });
}

function closeFrame(code: number): Buffer {
  return Buffer.from([0x88, 2, code >> 8, code & 0xff]);
}

/** Builds a raw HTTP/1.1 response, because `node:http` no longer manages the socket. */
function serializeResponse({ status, headers, body }: PlainResponse): string {
  const allHeaders = { ...headers, "content-length": String(Buffer.byteLength(body)), connection: "close" };
  const lines = Object.entries(allHeaders).map(([name, value]) => `${name}: ${value}\r\n`);
  return `HTTP/1.1 ${status} ${http.STATUS_CODES[status] ?? ""}\r\n${lines.join("")}\r\n${body}`;
}
