import { request as forward, type IncomingMessage, type RequestListener, type ServerResponse } from "node:http";
import { text } from "node:stream/consumers";

/** Decides what the browser receives after the backend has handled a request. */
export type Fault = (response: ServerResponse, deliver: () => void) => void;

/** Causes a network error with an invalid response. If the connection just closed, Chromium might resend the request itself. */
export const drop: Fault = (response) =>
  response.socket?.end("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n");

export function respond(status: number, headers: Record<string, string> = {}): Fault {
  return (response) => response.writeHead(status, headers).end();
}

/** A proxy between the browser and the backend that records requests and injects faults. */
export class Network {
  readonly #backend: string;
  readonly #faults = new Map<string, Fault[]>();
  readonly #requests: { path: string; body: string }[] = [];

  constructor(backend: string) {
    this.#backend = backend;
  }

  /** Applies one fault to each of the next requests for a path. */
  inject(path: string, ...faults: Fault[]): void {
    this.#faults.set(path, faults);
  }

  /** Holds the next response for a path, and resolves to a function that releases it. */
  hold(path: string): Promise<() => void> {
    return new Promise((resolve) => {
      this.inject(path, (_, deliver) => {
        resolve(deliver);
      });
    });
  }

  bodies(path: string): string[] {
    return this.#requests.filter((request) => request.path === path).map(({ body }) => body);
  }

  readonly listener: RequestListener = (request, response) => {
    this.#handle(request, response).catch(() => response.destroy());
  };

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { url: path = "/", method, headers } = request;
    const body = await text(request);
    this.#requests.push({ path, body });
    const fault = this.#faults.get(path)?.shift();
    const upstream = await new Promise<IncomingMessage>((resolve, reject) => {
      forward(this.#backend, { path, method, headers, agent: false }, resolve).on("error", reject).end(body);
    });
    const content = await text(upstream);
    const deliver = (): void => void response.writeHead(upstream.statusCode ?? 502, upstream.headers).end(content);
    if (fault === undefined) deliver();
    else fault(response, deliver);
  }
}
