import { CurfewError } from "../../errors.js";
import { reportProblem } from "../../problem.js";
import { warnAboutMissingReset } from "../truncation-warning.js";
import { type Forwarded, fromFetch, isHandshake } from "../request.js";
import { BODY_HEADERS, gracePeriodMs, isEventStream } from "../response-head.js";
import type { RequestSession } from "../session.js";
import type { SessionOpener } from "./opener.js";

/** See `Sessions.fetch`. */
export async function handleFetch(
  sessions: SessionOpener,
  request: Request,
  handler: (session: RequestSession) => Response | Promise<Response>,
  forwarded?: Forwarded,
): Promise<Response> {
  if (mayBeHttp10(request, forwarded)) warnAboutMissingReset("a framework with the Fetch API");
  let session: RequestSession | null = null;
  try {
    session = await sessions.open(request, forwarded);
    session.beginHandler();
    const response = await session.run(handler);
    if (!isHandshake(fromFetch(request))) return finalizeResponse(response, session);
    session.mayStayOpen();
    // Upgrade responses in Bun and Deno can't be copied.
    return response.status === 101 ? response : finalizeResponse(response, session);
  } catch (error) {
    session?.close();
    // eslint-disable-next-line @typescript-eslint/only-throw-error -- React Router throws its redirects.
    if (error instanceof Response && session !== null) throw finalizeResponse(error, session);
    if (!(error instanceof CurfewError)) throw error;
    const response = errorResponse(error, new Headers(sessions.corsHeaders(request.headers.get("origin"))));
    return session === null ? response : finalizeResponse(response, session);
  } finally {
    session?.endHandler();
  }
}

/** `Request` doesn't expose the HTTP version. By default, nginx uses HTTP/1.0 and sends `Connection: close`. */
function mayBeHttp10({ headers }: Request, { httpVersion }: Forwarded = {}): boolean {
  return httpVersion === undefined ? headers.get("connection") === "close" : httpVersion === "1.0";
}

/** Copies the response, because redirect headers are immutable and the application may reuse a response across users. */
function finalizeResponse(response: Response, session: RequestSession): Response {
  const { status, statusText, body } = response;
  // `Response.error()` cannot be copied.
  if (status === 0) return response;
  const changes = session.finalizeHead({ status, header: (name) => response.headers.get(name) });
  const headers = new Headers(response.headers);
  for (const [name, value] of Object.entries(changes.headers)) {
    if (value === null) headers.delete(name);
    else headers.set(name, value);
  }
  for (const cookie of changes.cookies) headers.append("set-cookie", cookie);
  // The framework may never read the body, so stop the watch and restart it on the first read.
  session.close();
  if (body === null) session.mayStayOpen();
  if (changes.error !== null) return errorResponse(changes.error, headers);
  const isWatched = body !== null && session.anyLogin !== null;
  return new Response(
    isWatched ? streamUntilSessionEnds(body, session, isEventStream(headers.get("content-type"))) : body,
    { status, statusText, headers },
  );
}

function errorResponse(error: CurfewError, headers: Headers): Response {
  const problem = reportProblem(error);
  for (const name of BODY_HEADERS) headers.delete(name);
  for (const [name, value] of Object.entries(problem.headers)) headers.set(name, value);
  return new Response(problem.body, { status: problem.status, headers });
}

/** When the session ends, an event stream closes normally. A download fails, so that it can't be mistaken for complete. */
function streamUntilSessionEnds(
  body: ReadableStream<Uint8Array>,
  session: RequestSession,
  isSse: boolean,
): ReadableStream<Uint8Array> {
  const reader = body.getReader();
  let state: "unread" | "open" | "closed" = "unread";
  let timer: NodeJS.Timeout | undefined;
  const cleanUp = (): void => {
    state = "closed";
    clearTimeout(timer);
    session.close();
  };
  const watch = (controller: ReadableStreamDefaultController<Uint8Array>): void => {
    state = "open";
    session.stayOpen((reason) => {
      const terminate = (): void => {
        cleanUp();
        if (isSse) controller.close();
        else controller.error(reason);
        reader.cancel(reason).catch(() => undefined);
      };
      if (state === "open") timer = setTimeout(terminate, isSse ? 0 : gracePeriodMs(reason));
    });
  };
  const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
    if (state === "unread") watch(controller);
    const { done, value } = await reader.read().catch((error: unknown) => {
      cleanUp();
      throw error;
    });
    if (state === "closed") return;
    if (done) {
      cleanUp();
      controller.close();
    } else controller.enqueue(value);
  };
  const cancel = (reason: unknown): Promise<void> => {
    cleanUp();
    return reader.cancel(reason);
  };
  return new ReadableStream<Uint8Array>({ pull, cancel }, { highWaterMark: 0 });
}
