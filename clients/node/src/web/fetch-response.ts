/** Applies a request's session to a Fetch API response. */
import { reportProblem } from "../problem.js";
import type { RequestContext } from "./context.js";
import { BODY_HEADERS, finalizeHead, gracePeriodMs, isEventStream } from "./response-head.js";

/** Copies the response, because redirect headers are immutable and the application may reuse a response across users. */
export function finalizeResponse(response: Response, context: RequestContext): Response {
  const { status, statusText, body } = response;
  // `Response.error()` cannot be copied.
  if (status === 0) return response;
  const headers = new Headers(response.headers);
  const error = finalizeHead(context, status, headers);
  // The framework may never read the body, so stop the watch and restart it on the first read.
  context.stopWatch();
  if (body === null) context.isLongLived = true;
  if (error !== null) return errorResponse(error, headers);
  const watched = body && context.login && streamUntilSessionEnds(body, context, isEventStream(headers));
  return new Response(watched ?? body, { status, statusText, headers });
}

export function errorResponse(error: unknown, headers: Headers): Response {
  const problem = reportProblem(error);
  for (const name of BODY_HEADERS) headers.delete(name);
  for (const [name, value] of Object.entries(problem.headers)) headers.set(name, value);
  return new Response(problem.body, { status: problem.status, headers });
}

/** When the session ends, an event stream closes normally. A download fails, so that it can't be mistaken for complete. */
function streamUntilSessionEnds(body: ReadableStream, context: RequestContext, isSse: boolean): ReadableStream {
  const reader = body.getReader();
  let state: "unread" | "open" | "closed" = "unread";
  let timer: NodeJS.Timeout | undefined;
  const cleanUp = (): void => {
    state = "closed";
    clearTimeout(timer);
    context.stopWatch();
  };
  const cancel = (reason: unknown): Promise<void> => {
    cleanUp();
    return reader.cancel(reason);
  };
  const watch = (controller: ReadableStreamDefaultController): void => {
    const terminate = (reason: unknown): void => {
      if (isSse) controller.close();
      else controller.error(reason);
      cancel(reason).catch(() => undefined);
    };
    state = "open";
    context.stayOpen((reason) => {
      if (state === "open") timer = setTimeout(terminate, gracePeriodMs(reason, isSse), reason);
    });
  };
  const pull = async (controller: ReadableStreamDefaultController): Promise<void> => {
    if (state === "unread") watch(controller);
    const chunk = await reader.read().catch((error: unknown) => {
      cleanUp();
      throw error;
    });
    if (state === "closed") return;
    if (chunk.done) {
      cleanUp();
      controller.close();
    } else controller.enqueue(chunk.value);
  };
  return new ReadableStream({ pull, cancel }, { highWaterMark: 0 });
}
