/** Tries a call on each node in turn until one returns a result or the timeout expires. */
import { randomUUID, sleep } from "../builtins.js";
import { LoginRequired, Unavailable, type CurfewError } from "../errors.js";
import { HttpClient, NodeError } from "../http/http.js";
import { withResponse } from "../problem.js";
import type { ResolvedSettings } from "../settings.js";
import { standIn } from "../stand-in.js";
import { readAnswer, type Trouble } from "./answer.js";
import { NodeList } from "./node-list.js";

/** How long one try at one node may take, in milliseconds. */
const TRY_MAX_MS = 3_000;
/** With many nodes, an equal share would be too short for a healthy one. */
const SHARES_MAX = 5;
const PAUSE_MS = { min: 50, max: 1_000 };
/** The code of an error if no response came. */
const NO_ANSWER = "no_answer";
const RESPONSE_MAX_BYTES = 64 * 1024 * 1024;

/** A call of the HTTP API. */
export interface Call {
  readonly method: string;
  /** The path with its query string. */
  readonly path: string;
  readonly body?: object | undefined;
  /** The credential to send instead of the API key. */
  readonly bearer?: string | undefined;
  /** A write is retried with the same `Idempotency-Key`, so it is applied only once. */
  readonly isWrite: boolean;
  /** The node answers late on purpose, so one try may take longer. */
  readonly mayWait?: boolean;
  readonly idempotencyKey?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

export class NodeCaller {
  readonly #settings: ResolvedSettings;
  readonly #http: HttpClient;
  readonly #nodes: NodeList;
  readonly #standIn = standIn();

  constructor(settings: ResolvedSettings) {
    this.#settings = settings;
    this.#http = new HttpClient(settings, { isBackground: false });
    this.#nodes = new NodeList(settings.nodes);
  }

  close(): void {
    this.#http.close();
  }

  /** Returns the body of the response. */
  async call(call: Call): Promise<unknown> {
    const deadline = performance.now() + (call.timeoutMs ?? this.#settings.timeoutMs);
    const request = { headers: this.#headers(call), body: call.body && JSON.stringify(call.body) };
    const inMemory = this.#standIn?.respond({ ...call, body: request.body });
    if (inMemory !== undefined) {
      const answer = readAnswer(inMemory);
      if ("error" in answer) throw withResponse(answer.error);
      return answer.value;
    }
    let firstReason: string | undefined;
    for (let round = 0; ; round++) {
      const errors: CurfewError[] = [];
      const nodes = this.#nodes.inOrder;
      for (const [index, node] of nodes.entries()) {
        const leftMs = deadline - performance.now();
        if (leftMs <= 0) break;
        const answer = await this.#try(node, call, request, shareOf(leftMs, nodes.length - index, call));
        if (typeof answer === "string") {
          firstReason ??= answer;
          // The deadline can cut the last attempt short, and that timeout must not hide a certificate error.
          errors.push(unavailable(answer === firstReason ? answer : `${answer}; on the first attempt: ${firstReason}`));
          continue;
        }
        if ("value" in answer) return answer.value;
        if (!answer.mayPass) throw withResponse(answer.error);
        errors.push(answer.error);
      }
      const pauseMs = pauseAfter(errors, round);
      const last = errors.at(-1) ?? unavailable("the timeout expired");
      if (performance.now() + pauseMs >= deadline) throw withResponse(last);
      await sleep(pauseMs, undefined, { signal: call.signal }).catch(() => call.signal?.throwIfAborted());
    }
  }

  /** Returns the response, or a string that explains why there was none. */
  async #try(node: URL, call: Call, request: { headers: Record<string, string>; body: string | undefined }, timeoutMs: number): Promise<{ readonly value: unknown } | Trouble | string> {
    const { method, path, signal } = call;
    const { position } = this.#nodes;
    const headers = call.isWrite || position === null ? request.headers : { ...request.headers, "curfew-position": position };
    try {
      const response = await this.#http.send({ node, path, method, headers, body: request.body, timeoutMs, signal }, RESPONSE_MAX_BYTES);
      const answer = readAnswer(response);
      if ("error" in answer && answer.error.code === "position_ahead") this.#nodes.forgetPosition();
      else if ("error" in answer && answer.mayPass) this.#nodes.failed(node);
      else this.#nodes.answered(node, response.headers["curfew-position"]?.toString() ?? null);
      return answer;
    } catch (error) {
      if (!(error instanceof NodeError)) throw error;
      this.#nodes.failed(node);
      return error.message;
    }
  }

  #headers({ bearer, body, isWrite, idempotencyKey }: Call): Record<string, string> {
    if (bearer !== undefined && !/^[\x21-\x7e]+$/.test(bearer)) {
      throw new LoginRequired("the credential contains invalid characters", { code: "token_invalid", status: 401 });
    }
    return {
      authorization: `Bearer ${bearer ?? this.#settings.apiKey}`,
      accept: "application/json",
      ...(body === undefined ? {} : { "content-type": "application/json" }),
      ...(isWrite ? { "idempotency-key": idempotencyKey ?? randomUUID() } : {}),
    };
  }
}

/** The time for one try. It leaves time for the other nodes, because this one may hang. */
function shareOf(leftMs: number, nodesLeft: number, { mayWait }: Call): number {
  return mayWait === true ? leftMs / Math.min(nodesLeft, 2) : Math.min(leftMs / Math.min(nodesLeft, SHARES_MAX), TRY_MAX_MS);
}

/** If each node says when to come back, the earliest of these times counts. */
function pauseAfter(errors: readonly CurfewError[], round: number): number {
  const waitsMs = errors.map(({ code, retryAfter }) => (code === NO_ANSWER ? 0 : (retryAfter ?? 0) * 1000));
  const pauseMs = Math.min(PAUSE_MS.min * 2 ** round, PAUSE_MS.max) * (0.5 + Math.random() / 2);
  return waitsMs.length === 0 ? pauseMs : Math.max(Math.min(...waitsMs), pauseMs);
}

function unavailable(why: string): Unavailable {
  return new Unavailable(`no node responded: ${why}`, { code: NO_ANSWER, status: 503, retryAfter: 1 });
}
