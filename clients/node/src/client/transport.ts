/** Tries a call on each node in turn until one returns a result or the timeout expires. */
import { randomUUID, sleep } from "../builtins.js";
import { ApiKeyRefused, type CurfewError, isOutage, unauthorized, Unavailable } from "../errors.js";
import { HttpClient, NodeError } from "../http/http.js";
import { withHttpProperties } from "../problem.js";
import { isServerless } from "../runtime.js";
import type { ResolvedSettings } from "../settings.js";
import { activeFakeCluster } from "../fake-cluster-hook.js";
import { BATCH_PATHS, Batcher, WRITE_DATA_PATH } from "./batch.js";
import { decodeResponse, type Failure, type NodeResponse, parseResponse } from "./response.js";
import { NodeList } from "./node-list.js";
import { currentScope, type RequestScope } from "./request-scope.js";

const ATTEMPT_TIMEOUT_MS = 3_000;
/** Limits how many nodes split the timeout, so that a healthy node has enough time to respond. */
const MAX_TIMEOUT_SHARES = 5;
/** Limits how often a write is resent to find out whether an operation came before its request. */
const OVERLAP_RETRIES_MAX = 4;
const BACKOFF_MS = { min: 50, max: 1_000 };
const BATCHED_BODY_MAX_CHARS = 64 * 1024;
const RESPONSE_MAX_BYTES = 64 * 1024 * 1024;
const NO_RESPONSE_CODE = "no_answer";

export interface Call {
  readonly method: string;
  /** The path with its query string. */
  readonly path: string;
  readonly body?: object | undefined;
  /** The credential to send instead of the API key. */
  readonly bearer?: string | undefined;
  /** A write is retried with the same `Idempotency-Key`, so it is applied only once. */
  readonly isWrite: boolean;
  /** Whether the node may delay its response deliberately, which requires a longer timeout. */
  readonly mayWait?: boolean;
  readonly idempotencyKey?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
  /** Tries each node only once. */
  readonly isProbe?: boolean;
  /** The trace headers of the request that caused this call. */
  readonly trace?: Readonly<Record<string, string>> | null;
  /** The request that makes this call. Default: the one whose handler is running. */
  readonly scope?: RequestScope | null;
  readonly ignoreOverlap?: boolean | undefined;
}

/** The parts of a call that all attempts share. */
interface Prepared {
  readonly call: Call;
  /** The headers that can differ between the calls of a batch. */
  readonly headers: Record<string, string>;
  readonly body: string | undefined;
  readonly scope: RequestScope | null;
  /** By `performance.now()`. */
  readonly deadlineMs: number;
}

interface Queued {
  readonly request: Prepared;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

type Result = { readonly value: unknown } | Failure | string;

export type Transport = Pick<FailoverTransport, "call" | "close">;

export class FailoverTransport {
  readonly #settings: ResolvedSettings;
  readonly #http: HttpClient;
  readonly #batcher: Batcher<Queued> | null;
  readonly #nodes: NodeList;
  readonly #fakeCluster = activeFakeCluster();

  constructor(settings: ResolvedSettings, isLongRunning = true) {
    this.#settings = settings;
    this.#http = new HttpClient(settings, { isBackground: false });
    // A serverless platform may not let one request wait for the I/O of another.
    this.#batcher = isLongRunning && !isServerless() ? new Batcher((queue) => this.#sendBatch(queue)) : null;
    this.#nodes = new NodeList(settings.nodes);
  }

  close(): void {
    this.#http.close();
  }

  /** Returns the parsed response body. */
  async call(call: Call): Promise<unknown> {
    if (!call.isWrite || call.ignoreOverlap === true || call.scope === null) return this.#send(call, null);
    const isData = call.path === WRITE_DATA_PATH;
    if (call.scope !== undefined) return this.#send(call, isData ? call.scope : await call.scope.settle());
    const scope = await currentScope();
    const response = this.#send(call, scope);
    // A test may have replaced the timers.
    if (!this.#fakeCluster) scope?.trackAmbientWrite(response);
    return response;
  }

  #send(call: Call, scope: RequestScope | null): Promise<unknown> {
    const { method, path, bearer, signal, isWrite, isProbe, timeoutMs = this.#settings.timeoutMs } = call;
    const body = call.body && JSON.stringify(call.body);
    const request = { call, headers: callHeaders(call, scope), body, scope, deadlineMs: performance.now() + timeoutMs };
    if (scope !== null) {
      scope.writeCount++;
      scope.mayHaveRevoked ||= method !== "PATCH" && !BATCH_PATHS.includes(path);
    }
    const fakeResponse = this.#fakeCluster?.respond({ ...call, body, scope });
    if (fakeResponse !== undefined) {
      const result = parseResponse(decodeResponse(fakeResponse));
      return "error" in result ? Promise.reject(withHttpProperties(result.error)) : Promise.resolve(result.value);
    }
    const isSmall =
      method === "POST" && BATCH_PATHS.includes(path) && (body?.length ?? Infinity) <= BATCHED_BODY_MAX_CHARS;
    if (this.#batcher === null || !isSmall || bearer !== undefined || signal || isProbe) return this.#failOver(request);
    return new Promise((resolve, reject) => {
      this.#batcher?.add(`${path} ${timeoutMs} ${String(isWrite)}`, { request, resolve, reject });
    });
  }

  /** Sends the calls with one timer and one failover loop. A call that gets no final result then continues alone. */
  async #sendBatch(queue: readonly Queued[]): Promise<void> {
    const [first] = queue;
    if (first === undefined) return;
    if (queue.length === 1) return this.#failOver(first.request).then(first.resolve, first.reject);
    let responses: readonly NodeResponse[] | undefined;
    try {
      const call = { method: "POST", path: "/v1/batch", isWrite: first.request.call.isWrite };
      const body = `{"requests":[${queue.map(encodeCall).join(",")}]}`;
      const result = await this.#failOver({ ...first.request, call, headers: {}, body, scope: null });
      responses = (result as { responses?: NodeResponse[] } | null)?.responses;
    } catch (error) {
      if (isOutage(error)) {
        // Each caller gets a copy, because frameworks add a request's headers to an error.
        for (const { reject } of queue) reject(withHttpProperties(new Unavailable(error.message, error)));
        return;
      }
    }
    for (const [index, queued] of queue.entries())
      this.#settle(queued, responses?.length === queue.length ? responses[index] : undefined);
  }

  /** `response` is missing if the node refused the batch as a whole. */
  #settle({ request, resolve, reject }: Queued, response: NodeResponse | undefined): void {
    const result = response && parseResponse(response);
    this.#nodes.recordPosition(response?.headers["curfew-position"]);
    if (result && "value" in result) resolve(result.value);
    else if (result && isFinal(result)) reject(withHttpProperties(result.error));
    else this.#failOver(request).then(resolve, reject);
  }

  async #failOver(request: Prepared): Promise<unknown> {
    const { call } = request;
    let deadline = request.deadlineMs;
    let firstReason: string | undefined;
    let lastError: CurfewError | undefined;
    let progress = -1;
    rounds: for (let round = 0; ; round++) {
      const errors: CurfewError[] = [];
      const nodes = this.#nodes.byPreference;
      for (const [index, node] of nodes.entries()) {
        const remainingMs = deadline - performance.now();
        if (remainingMs <= 0) break;
        const timeoutMs = attemptTimeoutMs(remainingMs, nodes.length - index, call);
        const result = await this.#attemptInOrder(node, request, timeoutMs);
        if (typeof result === "string") {
          firstReason ??= result;
          // The deadline can cut the last attempt short, and that timeout must not hide a certificate error.
          errors.push(unavailable(result === firstReason ? result : `${result}; on the first attempt: ${firstReason}`));
          continue;
        }
        if ("value" in result) return result.value;
        if (!result.isRetryable) throw withHttpProperties(result.error);
        if (result.progress !== undefined && result.progress > progress) {
          progress = result.progress;
          deadline = performance.now() + (call.timeoutMs ?? this.#settings.timeoutMs);
          continue rounds;
        }
        errors.push(result.error);
      }
      const delayMs = retryDelayMs(errors, round);
      // A pause can end after the deadline, and then this round has no error of its own.
      lastError = errors.at(-1) ?? lastError ?? unavailable("the timeout expired");
      if (call.isProbe === true || performance.now() + delayMs >= deadline) throw withHttpProperties(lastError);
      await sleep(delayMs, undefined, { signal: call.signal }).catch(() => call.signal?.throwIfAborted());
    }
  }

  /** Resends a write that a node rejected because of an operation, unless a revocation followed the request's start. */
  async #attemptInOrder(node: URL, request: Prepared, timeoutMs: number): Promise<Result> {
    const { headers, scope } = request;
    for (let retries = 0; ;) {
      const sentMs = performance.now();
      const result = await this.#attempt(node, request, timeoutMs);
      const operation = typeof result === "object" && "error" in result ? result.supersededBy : undefined;
      if (operation === undefined || scope === null || operation.position === headers["curfew-after"]) return result;
      const requestAgeMs = performance.now() - scope.startedMs;
      if (operation.age_ms > requestAgeMs) headers["curfew-after"] = operation.position;
      // The node measured the age at some time between the two readings. If they disagree, only ask again.
      else if (operation.age_ms > sentMs - scope.startedMs && retries < OVERLAP_RETRIES_MAX) retries++;
      // With the request's start in cluster time, the node adds the changes since then to this write.
      else if (operation.kind === "change" && !("curfew-started" in headers))
        headers["curfew-started"] = String(Math.floor(operation.at_ms + operation.age_ms - requestAgeMs));
      else return result;
    }
  }

  /** Returns the response, or a string that explains why there was none. */
  async #attempt(node: URL, request: Prepared, timeoutMs: number): Promise<Result> {
    const { call, body } = request;
    const { position } = this.#nodes;
    const apiKey = this.#settings.apiKey.value;
    const headers = {
      authorization: `Bearer ${call.bearer ?? apiKey}`,
      accept: "application/json",
      ...(body !== undefined && { "content-type": "application/json" }),
      ...request.headers,
      ...(!call.isWrite && position !== null && { "curfew-position": position }),
    };
    try {
      const response = await this.#http.send({ ...call, node, headers, body, timeoutMs }, RESPONSE_MAX_BYTES);
      const result = parseResponse(decodeResponse(response));
      const isKeyRejected = call.bearer === undefined && "error" in result && result.error instanceof ApiKeyRefused;
      if (isKeyRejected && this.#settings.apiKey.reload(apiKey)) return await this.#attempt(node, request, timeoutMs);
      if ("error" in result && result.error.code === "position_ahead") this.#nodes.clearPosition();
      else if ("error" in result && result.isRetryable && result.progress === undefined)
        this.#nodes.recordFailure(node);
      else this.#nodes.recordSuccess(node, response.headers["curfew-position"]);
      return result;
    } catch (error) {
      if (!(error instanceof NodeError)) throw error;
      this.#nodes.recordFailure(node);
      return error.message;
    }
  }
}

function callHeaders(
  { bearer, isWrite, idempotencyKey, trace }: Call,
  scope: RequestScope | null,
): Record<string, string> {
  if (bearer !== undefined && !/^[\x21-\x7e]+$/.test(bearer))
    throw unauthorized("token_invalid", "the credential contains invalid characters");
  const headers = { ...trace };
  if (scope !== null) headers["curfew-request"] = scope.id;
  if (isWrite) headers["idempotency-key"] = idempotencyKey ?? randomUUID();
  return headers;
}

function encodeCall({ request: { call, headers, body = "" } }: Queued): string {
  return `{"path":"${call.path}","headers":${JSON.stringify(headers)},"body":${body}}`;
}

/** Whether sending the call again could not change its result. */
function isFinal({ error, isRetryable, supersededBy }: Failure): boolean {
  return !isRetryable && supersededBy === undefined && !(error instanceof ApiKeyRefused);
}

/** Reserves time for the remaining nodes, in case this one hangs. */
function attemptTimeoutMs(remainingMs: number, nodesLeft: number, { mayWait }: Call): number {
  return mayWait === true
    ? remainingMs / Math.min(nodesLeft, 2)
    : Math.min(remainingMs / Math.min(nodesLeft, MAX_TIMEOUT_SHARES), ATTEMPT_TIMEOUT_MS);
}

/** Returns the backoff delay. If every node sent `Retry-After`, the smallest value is a lower bound. */
function retryDelayMs(errors: readonly CurfewError[], round: number): number {
  const retryAftersMs = errors.map(({ code, retryAfter }) =>
    code === NO_RESPONSE_CODE ? 0 : (retryAfter ?? 0) * 1000,
  );
  const delayMs = Math.min(BACKOFF_MS.min * 2 ** round, BACKOFF_MS.max) * (0.5 + Math.random() / 2);
  return retryAftersMs.length === 0 ? delayMs : Math.max(Math.min(...retryAftersMs), delayMs);
}

function unavailable(reason: string): Unavailable {
  return new Unavailable(`no node responded: ${reason}`, { code: NO_RESPONSE_CODE, status: 503, retryAfter: 1 });
}
