import type { ServerResponse } from "node:http";
import { CurfewError } from "../../errors.js";
import { reportProblem } from "../../problem.js";
import { BODY_HEADERS } from "../response-head.js";

type Method = (...args: unknown[]) => unknown;

const heldResponses = new WeakSet<ServerResponse>();

/** Whether it is too late to set a cookie. A held response looks started to everyone else. */
export function hasBegun(response: ServerResponse): boolean {
  return response.headersSent && !heldResponses.has(response);
}

/**
 * Calls `prepare` before the response starts and before it ends. If that returns a promise, the output waits for it. If
 * it fails, an error replaces the response.
 */
export function holdResponse(response: ServerResponse, prepare: (status: number) => Promise<unknown> | null): void {
  // During a handshake, Socket.IO passes a stub.
  if (!("once" in response)) return;
  const methods = response as unknown as Record<"writeHead" | "write" | "end" | "flushHeaders", Method>;
  const { writeHead, end } = methods;
  let state: "open" | "sending" | "held" | "failed" = "open";
  const queue: (() => unknown)[] = [];

  const release = (next: "open" | "failed"): void => {
    state = next;
    if (heldResponses.delete(response)) Reflect.deleteProperty(response, "headersSent");
  };
  const fail = (error: unknown): void => {
    release("failed");
    const isKnown = error instanceof CurfewError;
    const { status, headers, body } = reportProblem(
      isKnown ? error : new CurfewError("the session could not be saved", { code: "internal", status: 500 }),
    );
    if (!isKnown || response.headersSent) process.emitWarning(error as Error);
    if (response.headersSent) {
      response.destroy();
      return;
    }
    for (const name of [...BODY_HEADERS, "location"]) response.removeHeader(name);
    response.statusMessage = "";
    writeHead.call(response, status, { ...headers, "content-length": Buffer.byteLength(body) });
    end.call(response, body);
  };
  const resume = (): void => {
    release("open");
    for (const call of queue.splice(0)) call();
    if (state === "open" && !response.writableEnded && !response.writableNeedDrain) response.emit("drain");
  };
  const holdIfNeeded = (status: number): void => {
    let pending;
    try {
      pending = prepare(status);
    } catch (error) {
      pending = Promise.reject(error as Error);
    }
    if (pending === null) return;
    state = "held";
    pending.then(resume).catch(fail);
    if (response.headersSent) return;
    heldResponses.add(response);
    Object.defineProperty(response, "headersSent", { value: true, configurable: true });
  };

  for (const name of ["writeHead", "write", "end", "flushHeaders"] as const) {
    const original = methods[name] as Method | undefined;
    const patched: Method = (...args) => {
      // Later middleware, such as compression, must see the headers before the first chunk.
      if (name === "flushHeaders" && state === "open" && !response.headersSent) response.writeHead(response.statusCode);
      if (state === "open" && (name === "end" || !response.headersSent))
        holdIfNeeded(name === "writeHead" ? Number(args[0]) : response.statusCode);
      if (state === "sending") return original?.apply(response, args);
      if (state === "open") {
        state = "sending";
        try {
          return original?.apply(response, args);
        } finally {
          state = "open";
        }
      }
      // Compression middleware calls `writeHead` again before each chunk.
      if (state === "held" && (name !== "writeHead" || queue.length === 0)) queue.push(() => patched(...args));
      return name === "write" ? false : response;
    };
    methods[name] = patched;
  }
}
