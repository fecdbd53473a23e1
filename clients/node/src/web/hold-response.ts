import type { ServerResponse } from "node:http";
import { CurfewError } from "../errors.js";
import { reportProblem } from "../problem.js";
import { send as sendProblem } from "./node-response.js";

type Method = (...args: unknown[]) => unknown;

const OUTPUT_METHODS = ["writeHead", "write", "end", "flushHeaders"] as const;
const HEADER_METHODS = ["setHeader", "appendHeader", "removeHeader"] as const;

type Methods = Record<(typeof OUTPUT_METHODS | typeof HEADER_METHODS)[number], Method>;

const heldResponses = new WeakSet<ServerResponse>();

/** Whether it is too late to set a cookie. A held response looks started to everyone else. */
export function hasBegun(response: ServerResponse): boolean {
  return response.headersSent && !heldResponses.has(response);
}

/**
 * Calls `prepare` before the response starts and before it ends. If that returns a promise, the output waits for it. If
 * it fails, an error replaces the response. A second response can't alter the one that waits.
 */
export function holdResponse(response: ServerResponse, prepare: (status: number) => Promise<unknown> | null): void {
  // During a handshake, Socket.IO passes a stub.
  if (!("once" in response)) return;
  const methods = response as unknown as Methods;
  const originals = { writeHead: methods.writeHead, end: methods.end };
  let state: "open" | "sending" | "held" | "failed" = "open";
  let isEnded = false;
  let awaited: Promise<unknown> | null = null;
  let head: Partial<ServerResponse> = {};
  const queue: (() => unknown)[] = [];

  const release = (next: "open" | "failed"): void => {
    state = next;
    if (heldResponses.delete(response)) Object.assign(response, head);
  };
  const fail = (error: unknown): void => {
    if (state === "failed") return;
    release("failed");
    const isKnown = error instanceof CurfewError;
    if (!isKnown || response.headersSent) warn(error as Error);
    if (response.headersSent) return void response.destroy();
    response.removeHeader("location");
    const internal = new CurfewError("the session could not be saved", { code: "internal", status: 500 });
    sendProblem(response, reportProblem(isKnown ? error : internal), originals as unknown as ServerResponse);
  };
  const resume = (): boolean => {
    release("open");
    for (const call of queue.splice(0)) call();
    return !isEnded && !response.writableNeedDrain && response.emit("drain");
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
    const all = (awaited = awaited ? Promise.all([awaited, pending]) : pending);
    all.then(() => awaited === all && resume()).catch(fail);
    if (response.headersSent) return;
    // HTTP/2 has no status messages, and warns if one is read.
    head = { statusCode: status, ...(!("stream" in response) && { statusMessage: response.statusMessage }) };
    freezeHead(response);
  };
  const send = (method: Method | undefined, args: unknown[]): unknown => {
    state = "sending";
    try {
      return method?.apply(response, args);
    } finally {
      state = "open";
    }
  };

  for (const name of OUTPUT_METHODS) {
    const original = methods[name] as Method | undefined;
    methods[name] = (...args) => {
      if (state === "sending") return original?.apply(response, args);
      // Later middleware, such as compression, must see the headers before the first chunk.
      if (name === "flushHeaders" && state === "open" && !response.headersSent) response.writeHead(response.statusCode);
      if (state !== "failed" && !isEnded && (name === "end" || !response.headersSent))
        holdIfNeeded(name === "writeHead" ? Number(args[0]) : (head.statusCode ?? response.statusCode));
      // Without a listener, the error for output after the end would stop the process.
      if (isEnded && response.listenerCount("error", warn) === 0) response.on("error", warn);
      isEnded ||= name === "end";
      if (state === "open") return send(original, args);
      // Compression middleware calls `writeHead` again before each chunk.
      if (state === "held" && (name !== "writeHead" || queue.length === 0)) queue.push(() => send(original, args));
      return name === "write" ? false : response;
    };
  }
}

/** Makes the response look started, and ignores changes to its headers, until it is released. */
function freezeHead(response: ServerResponse): void {
  const methods = response as unknown as Methods;
  heldResponses.add(response);
  Object.defineProperty(response, "headersSent", { get: headersSent, configurable: true });
  for (const name of HEADER_METHODS) {
    const original = methods[name];
    methods[name] = (...args) => (heldResponses.has(response) ? response : original.apply(response, args));
  }
}

/** All responses share this getter, so that they keep sharing a hidden class. */
function headersSent(this: ServerResponse): unknown {
  return heldResponses.has(this) || Reflect.get(Object.getPrototypeOf(this) as object, "headersSent", this);
}

function warn(error: Error): void {
  process.emitWarning(error);
}
