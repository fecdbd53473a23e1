/** Sends HTTP requests to one node. Redirects are not followed, and proxy environment variables are ignored. */
import type { Agent, IncomingHttpHeaders, IncomingMessage } from "node:http";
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
  async send(request: HttpRequest, maxBytes: number): Promise<HttpResponse> {
    const deadline = createDeadline(request);
    try {
      const response = await this.#sendRequest(request, deadline.signal);
      return { status: response.statusCode ?? 0, headers: response.headers, body: await readBody(response, maxBytes) };
    } catch (error) {
      throw deadline.mapError(error);
    } finally {
      deadline.clear();
    }
  }

  /** Resolves as soon as the response headers arrive. */
  async open(request: HttpRequest): Promise<IncomingMessage> {
    const deadline = createDeadline(request);
    try {
      return await this.#sendRequest(request, deadline.signal);
    } catch (error) {
      throw deadline.mapError(error);
    } finally {
      deadline.clear();
    }
  }

  #sendRequest(request: HttpRequest, signal: AbortSignal): Promise<IncomingMessage> {
    const { node, path, method = "GET", headers, body } = request;
    const isHttps = node.protocol === "https:";
    return new Promise((resolve, reject) => {
      const ca = this.#ca.value;
      if (this.#https !== null && ca !== this.#trustedCa) {
        this.#https.options.secureContext = secureContext(ca);
        this.#trustedCa = ca;
      }
      const agent = isHttps ? (this.#https ?? undefined) : this.#http;
      const options = { ...urlToHttpOptions(node), path, method, headers, signal, agent };
      const outgoing = isHttps ? https.request(options) : http.request(options);
      if (this.#isBackground) outgoing.once("socket", (socket) => socket.unref());
      outgoing.once("response", resolve);
      outgoing.on("error", (error: NodeJS.ErrnoException) => {
        // Retry if the node closed a keep-alive connection just as it was reused.
        const isStaleConnection =
          outgoing.reusedSocket && (error.code === "ECONNRESET" || error.code === "EPIPE") && !signal.aborted;
        const hasNewCa = CERTIFICATE_ERROR.test(error.code ?? "") && this.#ca.reload(ca);
        if (isStaleConnection || hasNewCa) resolve(this.#sendRequest(request, signal));
        else reject(error);
      });
      outgoing.end(body);
    });
  }
}

async function readBody(response: IncomingMessage, maxBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    length += chunk.length;
    if (length > maxBytes) throw new NodeError(`the response is longer than ${maxBytes} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

interface Deadline {
  readonly signal: AbortSignal;
  clear(): void;
  mapError(error: unknown): unknown;
}

/** Combines a request's timeout with its abort signal. */
function createDeadline({ timeoutMs, signal }: HttpRequest): Deadline {
  const controller = new AbortController();
  const abort = (): void => {
    controller.abort();
  };
  const timer = setTimeout(abort, timeoutMs).unref();
  signal?.addEventListener("abort", abort, { once: true });
  if (signal?.aborted === true) abort();
  return {
    signal: controller.signal,
    clear: () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    },
    mapError: (error) => {
      if (signal?.aborted === true) return signal.reason as unknown;
      if (error instanceof NodeError) return error;
      return new NodeError(
        controller.signal.aborted ? `no response within ${Math.ceil(timeoutMs)} ms` : describeError(error),
      );
    },
  };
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
