/** Sends HTTP requests to one node. Redirects are not followed, and proxy environment variables are ignored. */
import type { Agent, ClientRequest, IncomingHttpHeaders, IncomingMessage } from "node:http";
import type { Agent as HttpsAgent } from "node:https";
import { http, https, urlToHttpOptions } from "../builtins.js";
import { secureContext } from "./certificates.js";
import type { Reloadable } from "./reloadable.js";

/** The OpenSSL error codes that a different CA could resolve. */
const CERTIFICATE_ERROR = /CERT|UNABLE_TO_|INVALID_CA/;

export interface HttpRequest {
  readonly node: URL;
  /** The URL-encoded path and query string. */
  readonly path: string;
  readonly method?: string | undefined;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string | undefined;
  /** For a stream, the timeout applies only to the response headers. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

/** A node didn't respond, or its response was invalid. */
export class NodeError extends Error {}

/** Sends requests over keep-alive connections. */
export class HttpClient {
  readonly #http: Agent;
  readonly #https: HttpsAgent | null;
  readonly #ca: Reloadable<string | null>;
  /** The CA that new connections trust. */
  #trustedCa: string | null;
  readonly #isBackground: boolean;

  /** With `isBackground`, open connections don't keep the process alive. */
  constructor(
    settings: { nodes: readonly URL[]; ca: Reloadable<string | null> },
    { isBackground }: { isBackground: boolean },
  ) {
    const needsTls = settings.nodes.some((node) => node.protocol === "https:");
    this.#http = new http.Agent({ keepAlive: true });
    this.#https = needsTls
      ? new https.Agent({ keepAlive: true, secureContext: secureContext(settings.ca.value) })
      : null;
    this.#ca = settings.ca;
    this.#trustedCa = settings.ca.value;
    this.#isBackground = isBackground;
  }

  close(): void {
    this.#http.destroy();
    this.#https?.destroy();
  }

  /** Reads the entire response. Rejects with {@link NodeError} or the signal's abort reason. */
  send(request: HttpRequest, maxBytes: number): Promise<HttpResponse> {
    return this.#exchange(request, async (response) => {
      return { status: response.statusCode ?? 0, headers: response.headers, body: await readBody(response, maxBytes) };
    });
  }

  /** Resolves as soon as the response headers arrive. */
  open(request: HttpRequest): Promise<IncomingMessage> {
    return this.#exchange(request, (response) => Promise.resolve(response));
  }

  async #exchange<Result>(request: HttpRequest, read: (response: IncomingMessage) => Promise<Result>): Promise<Result> {
    const deadline = new Deadline(request);
    try {
      return await read(await this.#sendRequest(request, deadline));
    } catch (error) {
      throw deadline.mapError(error);
    } finally {
      deadline.clear();
    }
  }

  #sendRequest(request: HttpRequest, deadline: Deadline): Promise<IncomingMessage> {
    const { node, path, method = "GET", headers, body } = request;
    const isHttps = node.protocol === "https:";
    return new Promise((resolve, reject) => {
      const ca = this.#ca.value;
      if (this.#https !== null && ca !== this.#trustedCa) {
        this.#https.options.secureContext = secureContext(ca);
        this.#trustedCa = ca;
      }
      const agent = isHttps ? (this.#https ?? undefined) : this.#http;
      const { hostname, port } = urlToHttpOptions(node);
      const options = { hostname, port, path, method, headers, agent };
      const outgoing = isHttps ? https.request(options) : http.request(options);
      if (this.#isBackground) outgoing.once("socket", (socket) => socket.unref());
      outgoing.once("response", resolve);
      outgoing.on("error", (error: NodeJS.ErrnoException) => {
        // Retry if the node closed a keep-alive connection just as it was reused.
        const isStaleConnection =
          outgoing.reusedSocket && (error.code === "ECONNRESET" || error.code === "EPIPE") && !deadline.hasPassed;
        const hasNewCa = CERTIFICATE_ERROR.test(error.code ?? "") && this.#ca.reload(ca);
        if (isStaleConnection || hasNewCa) resolve(this.#sendRequest(request, deadline));
        else reject(error);
      });
      if (deadline.watch(outgoing)) outgoing.end(body);
    });
  }
}

function readBody(response: IncomingMessage, maxBytes: number): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    let length = 0;
    response.on("data", (chunk: Buffer) => {
      length += chunk.length;
      if (length > maxBytes) response.destroy(new NodeError(`the response is longer than ${maxBytes} bytes`));
      else chunks.push(chunk);
    });
    response.on("end", () => {
      resolve(Buffer.concat(chunks));
    });
    response.on("error", reject);
    response.on("close", () => {
      if (!response.readableEnded) reject(new NodeError("it closed the connection"));
    });
  });
}

/**
 * Cancels a request when its timeout expires or its caller aborts it. Passing an `AbortSignal` to `node:http` would do
 * the same, but costs about as much CPU time as the rest of the request.
 */
class Deadline {
  hasPassed = false;
  readonly #request: HttpRequest;
  readonly #timer: NodeJS.Timeout;
  #outgoing: ClientRequest | undefined;

  readonly #cancel = (): void => {
    this.hasPassed = true;
    this.#outgoing?.destroy(new Error("canceled"));
  };

  constructor(request: HttpRequest) {
    this.#request = request;
    this.#timer = setTimeout(this.#cancel, request.timeoutMs).unref();
    request.signal?.addEventListener("abort", this.#cancel, { once: true });
    this.hasPassed = request.signal?.aborted === true;
  }

  /** Returns whether there is still time to send the request. */
  watch(outgoing: ClientRequest): boolean {
    this.#outgoing = outgoing;
    if (this.hasPassed) this.#cancel();
    return !this.hasPassed;
  }

  clear(): void {
    clearTimeout(this.#timer);
    this.#request.signal?.removeEventListener("abort", this.#cancel);
  }

  mapError(error: unknown): unknown {
    const { signal, timeoutMs } = this.#request;
    if (signal?.aborted === true) return signal.reason as unknown;
    if (this.hasPassed) return new NodeError(`no response within ${Math.ceil(timeoutMs)} ms`);
    return error instanceof NodeError ? error : new NodeError(describeError(error));
  }
}

/** Uses only the error code, to avoid leaking addresses, headers, or bodies. */
function describeError(error: unknown): string {
  const code = (error as NodeJS.ErrnoException | null)?.code ?? "";
  return REASONS[code] ?? (code === "" ? "the connection failed" : `the connection failed: ${code}`);
}

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: "nothing is listening at its address",
  ECONNRESET: "it closed the connection",
  ENOTFOUND: "its host name cannot be resolved",
  EHOSTUNREACH: "its host cannot be reached",
  EPROTO: "the TLS handshake failed; if the node has no certificate, begin its address with http://",
};
