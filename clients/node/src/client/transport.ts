/** Tries a call on each node in turn until one returns a result or the timeout expires. */
import { randomUUID, sleep } from "../builtins.js";
import { ApiKeyRefused, LoginRequired, Unavailable, type CurfewError } from "../errors.js";
import { HttpClient, NodeError } from "../http/http.js";
import { withHttpProperties } from "../problem.js";
import type { ResolvedSettings } from "../settings.js";
import { activeFakeCluster } from "../fake-cluster-hook.js";
import { Batcher } from "./batch.js";
import { decodeResponse, parseResponse, type Failure } from "./response.js";
import { NodeList } from "./node-list.js";
import { currentScope, type RequestScope } from "./request-scope.js";

const ATTEMPT_TIMEOUT_MS = 3_000;
/** Limits how many nodes split the timeout, so that a healthy node has enough time to respond. */
const MAX_TIMEOUT_SHARES = 5;
/** Limits how often a write is resent to find out whether an operation came before its request. */
const OVERLAP_RETRIES_MAX = 4;
const BACKOFF_MS = { min: 50, max: 1_000 };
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
  readonly headers: Record<string, string>;
  readonly body: string | undefined;
  readonly scope: RequestScope | null;
}

type Result = { readonly value: unknown } | Failure | string;

export type Transport = Pick<FailoverTransport, "call" | "close">;

export class FailoverTransport {
  readonly #settings: ResolvedSettings;
  readonly #http: HttpClient;
  readonly #batcher: Batcher;
  readonly #nodes: NodeList;
  readonly #fakeCluster = activeFakeCluster();

  constructor(settings: ResolvedSettings, isLongRunning = true) {
    this.#settings = settings;
    this.#http = new HttpClient(settings, { isBackground: false });
    this.#batcher = new Batcher(this.#http, isLongRunning);
    this.#nodes = new NodeList(settings.nodes);
  }

  close(): void {
    this.#http.close();
  }

  /** Returns the parsed response body. */
  async call(call: Call): Promise<unknown> {
    if (!call.isWrite || call.ignoreOverlap === true || call.scope === null) return this.#send(call, null);
    const isData = call.path === "/v1/sessions/data";
    if (call.scope !== undefined) return this.#send(call, isData ? call.scope : await call.scope.settle());
    const scope = await currentScope();
    const response = this.#send(call, scope);
    // A test may have replaced the timers.
    if (!this.#fakeCluster) scope?.trackAmbientWrite(response);
    return response;
  }

  async #send(call: Call, scope: RequestScope | null): Promise<unknown> {
    const timeoutMs = call.timeoutMs ?? this.#settings.timeoutMs;
    let deadline = performance.now() + timeoutMs;
    const body = call.body && JSON.stringify(call.body);
    const request = { headers: this.#headers(call, scope), body, scope };
    const fakeResponse = this.#fakeCluster?.respond({ ...call, body, scope });
    if (fakeResponse !== undefined) {
      const result = parseResponse(decodeResponse(fakeResponse));
      if ("error" in result) throw withHttpProperties(result.error);
      return result.value;
    }
    let firstReason: string | undefined;
    let progress = -1;
    rounds: for (let round = 0; ; round++) {
      const errors: CurfewError[] = [];
      const nodes = this.#nodes.byPreference;
      for (const [index, node] of nodes.entries()) {
        const remainingMs = deadline - performance.now();
        if (remainingMs <= 0) break;
        const result = await this.#attemptInOrder(
          node,
          call,
          request,
          attemptTimeoutMs(remainingMs, nodes.length - index, call),
        );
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
          deadline = performance.now() + timeoutMs;
          continue rounds;
        }
        errors.push(result.error);
      }
      const delayMs = retryDelayMs(errors, round);
      const lastError = errors.at(-1) ?? unavailable("the timeout expired");
      if (call.isProbe === true || performance.now() + delayMs >= deadline) throw withHttpProperties(lastError);
      await sleep(delayMs, undefined, { signal: call.signal }).catch(() => call.signal?.throwIfAborted());
    }
  }

  /** Resends a write that a node rejected because of an operation, unless a revocation followed the request's start. */
  async #attemptInOrder(node: URL, call: Call, request: Prepared, timeoutMs: number): Promise<Result> {
    const { headers, scope } = request;
    for (let retries = 0; ;) {
      const sentMs = performance.now();
      const result = await this.#attempt(node, call, request, timeoutMs);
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
  async #attempt(node: URL, call: Call, request: Prepared, timeoutMs: number): Promise<Result> {
    const { method, path, signal } = call;
    const { position } = this.#nodes;
    const apiKey = this.#settings.apiKey.value;
    const headers = {
      authorization: `Bearer ${call.bearer ?? apiKey}`,
      ...request.headers,
      ...(!call.isWrite && position !== null && { "curfew-position": position }),
    };
    try {
      const response = await this.#batcher.send({ node, path, method, headers, body: request.body, timeoutMs, signal });
      const result = parseResponse(response);
      const isKeyRejected = call.bearer === undefined && "error" in result && result.error instanceof ApiKeyRefused;
      if (isKeyRejected && this.#settings.apiKey.reload(apiKey))
        return await this.#attempt(node, call, request, timeoutMs);
      if ("error" in result && result.error.code === "position_ahead") this.#nodes.clearPosition();
      else if ("error" in result && result.isRetryable && result.progress === undefined)
        this.#nodes.recordFailure(node);
      else this.#nodes.recordSuccess(node, response.headers["curfew-position"]?.toString() ?? null);
      return result;
    } catch (error) {
      if (!(error instanceof NodeError)) throw error;
      this.#nodes.recordFailure(node);
      return error.message;
    }
  }

  #headers({ bearer, body, isWrite, idempotencyKey, trace }: Call, scope: RequestScope | null): Record<string, string> {
    if (bearer !== undefined && !/^[\x21-\x7e]+$/.test(bearer)) {
      throw new LoginRequired("the credential contains invalid characters", { code: "token_invalid", status: 401 });
    }
    return {
      accept: "application/json",
      ...trace,
      ...(scope && { "curfew-request": scope.id }),
      ...(body === undefined ? {} : { "content-type": "application/json" }),
      ...(isWrite ? { "idempotency-key": idempotencyKey ?? randomUUID() } : {}),
    };
  }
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
