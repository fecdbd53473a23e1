import { HttpClient, NodeError, type HttpResponse } from "../../http/http.js";
import type { ResolvedSettings } from "../../settings.js";
import type { IncomingMessage } from "node:http";

/** For a stream, the timeout applies only to the response headers. */
const TIMEOUT_MS = 3_000;
const LIST_MAX_BYTES = 16 * 1024 * 1024;

export class ApiKeyRejected extends NodeError {
  constructor(readonly status: number) {
    super(status === 403 ? "the API key lacks the scope revocations:read" : "the API key is not valid");
  }
}

/** The node returned 400, possibly because the requested position is invalid. */
export class BadRequest extends NodeError {}

/** The verifier's HTTP client for the revocation feed and key endpoints. */
export class FeedClient {
  readonly #http: HttpClient;
  readonly #apiKey: ResolvedSettings["apiKey"];
  readonly #signal: AbortSignal;
  readonly #staleMode: Readonly<Record<string, string>>;

  constructor(settings: ResolvedSettings, signal: AbortSignal) {
    this.#http = new HttpClient(settings, { isBackground: true });
    this.#apiKey = settings.apiKey;
    this.#signal = signal;
    this.#staleMode =
      settings.acceptSeconds > 0
        ? { stale: "accept", accept_seconds: String(settings.acceptSeconds) }
        : { stale: "fail_closed" };
  }

  close(): void {
    this.#http.close();
  }

  /** Sends an unauthenticated GET request. */
  async getPublic(node: URL, path: string, maxBytes: number): Promise<HttpResponse> {
    const headers = { "cache-control": "no-cache" };
    return checkStatus(
      await this.#http.send({ node, path, headers, timeoutMs: TIMEOUT_MS, signal: this.#signal }, maxBytes),
    );
  }

  /** Fetches one page of the revocation list. */
  async list(node: URL, query: Readonly<Record<string, string>>, timeoutMs = TIMEOUT_MS): Promise<Buffer> {
    const path = withQuery("/v1/revocations", query);
    return this.#withApiKey(
      async (headers) =>
        checkStatus(await this.#http.send({ node, path, headers, timeoutMs, signal: this.#signal }, LIST_MAX_BYTES))
          .body,
    );
  }

  /** Opens the revocation stream. */
  async stream(node: URL, query: Readonly<Record<string, string>>): Promise<IncomingMessage> {
    const path = withQuery("/v1/revocations/stream", { ...query, ...this.#staleMode });
    return this.#withApiKey(async (headers) => {
      const response = await this.#http.open({ node, path, headers, timeoutMs: TIMEOUT_MS, signal: this.#signal });
      try {
        checkStatus({ status: response.statusCode ?? 0 });
      } catch (error) {
        response.destroy();
        throw error;
      }
      return response;
    });
  }

  async acknowledge(node: URL, body: object): Promise<Buffer> {
    const request = {
      node,
      path: "/v1/revocations/ack",
      method: "POST",
      body: JSON.stringify(body),
      timeoutMs: TIMEOUT_MS,
      signal: this.#signal,
    };
    return this.#withApiKey(
      async (headers) =>
        checkStatus(
          await this.#http.send({ ...request, headers: { ...headers, "content-type": "application/json" } }, 65_536),
        ).body,
    );
  }

  /** Sends a request, and repeats it if the API key was rejected and its file contains a new one. */
  async #withApiKey<Result>(send: (headers: Record<string, string>) => Promise<Result>): Promise<Result> {
    const apiKey = this.#apiKey.value;
    try {
      return await send({
        authorization: `Bearer ${apiKey}`,
        "cache-control": "no-cache",
        // Nodes send only the revocation scopes listed here.
        "curfew-scopes": "session, user, all, key, change, application",
      });
    } catch (error) {
      if (error instanceof ApiKeyRejected && this.#apiKey.reload(apiKey)) return this.#withApiKey(send);
      throw error;
    }
  }
}

function withQuery(path: string, query: Readonly<Record<string, string>>): string {
  return `${path}?${new URLSearchParams(query).toString()}`;
}

function checkStatus<Response extends { readonly status: number }>(response: Response): Response {
  const { status } = response;
  if (status === 200) return response;
  if (status === 401 || status === 403) throw new ApiKeyRejected(status);
  throw status === 400
    ? new BadRequest("it responded with status 400")
    : new NodeError(`it responded with status ${status}`);
}
