/** Sends the session reads, or the session writes, of one turn of the event loop as one request. */
import { setImmediate } from "../builtins.js";
import type { HttpClient, HttpRequest } from "../http/http.js";
import { isServerless } from "../runtime.js";
import { decodeResponse, type NodeResponse } from "./response.js";

const PATHS = ["/v1/sessions/authenticate", "/v1/sessions/data"];
/** The node works on a full batch while this process fills the next one. */
const CALLS_MAX = 16;
const BODY_MAX_CHARS = 64 * 1024;
const RESPONSE_MAX_BYTES = 64 * 1024 * 1024;
/** Calls share a batch only if their timeouts are about equal. */
const TIMEOUT_STEP_MS = 100;

interface QueuedCall {
  readonly request: HttpRequest;
  /** `null` tells the caller to send its request alone. */
  readonly resolve: (response: NodeResponse | null) => void;
  readonly reject: (error: unknown) => void;
}

export class Batcher {
  readonly #http: HttpClient;
  readonly #isEnabled: boolean;
  readonly #queues = new Map<string, QueuedCall[]>();
  #inFlight = 0;

  /** A serverless platform may not let one request wait for the I/O of another. */
  constructor(http: HttpClient, isLongRunning: boolean) {
    this.#http = http;
    this.#isEnabled = isLongRunning && !isServerless();
  }

  /** A request waits for the end of the turn only if another one is in flight. */
  async send(request: HttpRequest): Promise<NodeResponse> {
    if (!this.#isEnabled || !canBatch(request)) return this.#sendAlone(request);
    const startMs = performance.now();
    try {
      const response = this.#inFlight++ === 0 ? null : await this.#enqueue(request);
      const timeoutMs = Math.max(request.timeoutMs - (performance.now() - startMs), 1);
      return response ?? (await this.#sendAlone({ ...request, timeoutMs }));
    } finally {
      this.#inFlight--;
    }
  }

  async #sendAlone(request: HttpRequest): Promise<NodeResponse> {
    return decodeResponse(await this.#http.send(request, RESPONSE_MAX_BYTES));
  }

  #enqueue(request: HttpRequest): Promise<NodeResponse | null> {
    const { node, path, headers, timeoutMs } = request;
    const key = `${node.href} ${path} ${Math.round(timeoutMs / TIMEOUT_STEP_MS)} ${headers.authorization ?? ""}`;
    if (this.#queues.size === 0) {
      setImmediate(() => {
        for (const queued of this.#queues.keys()) void this.#flush(queued);
      });
    }
    const queue = this.#queues.get(key) ?? [];
    this.#queues.set(key, queue);
    return new Promise((resolve, reject) => {
      if (queue.push({ request, resolve, reject }) === CALLS_MAX) void this.#flush(key);
    });
  }

  async #flush(key: string): Promise<void> {
    const queue = this.#queues.get(key) ?? [];
    this.#queues.delete(key);
    try {
      const responses = await this.#sendTogether(queue.map(({ request }) => request));
      for (const [index, { resolve }] of queue.entries()) resolve(responses[index] ?? null);
    } catch (error) {
      for (const { reject } of queue) reject(error);
    }
  }

  /** Returns nothing if the batch is refused, so that each call gets its own result or error. */
  async #sendTogether(requests: readonly HttpRequest[]): Promise<readonly NodeResponse[]> {
    const [first] = requests;
    if (first === undefined || requests.length === 1) return [];
    const { status, body } = await this.#sendAlone({
      ...first,
      path: "/v1/batch",
      headers: { authorization: first.headers.authorization ?? "", "content-type": "application/json" },
      body: `{"requests":[${requests.map(encode).join(",")}]}`,
    });
    const responses = (body as { responses?: NodeResponse[] } | null | undefined)?.responses;
    return status === 200 && responses?.length === requests.length ? responses : [];
  }
}

function canBatch({ method, path, body, signal }: HttpRequest): boolean {
  return method === "POST" && PATHS.includes(path) && (body?.length ?? Infinity) <= BODY_MAX_CHARS && !signal;
}

function encode({ path, headers, body = "" }: HttpRequest): string {
  const own = { ...headers, authorization: undefined, accept: undefined, "content-type": undefined };
  return `{"path":"${path}","headers":${JSON.stringify(own)},"body":${body}}`;
}
