import { type IncomingHttpHeaders, type IncomingMessage, request as send } from "node:http";

/** A complete response. */
export interface Page {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
  /** The `code` field of a problem document. */
  readonly code: string | undefined;
}

/** An HTTP client with a cookie jar. */
export class Browser {
  readonly cookies = new Map<string, string>();
  readonly origin: string;

  constructor(origin: string) {
    this.origin = origin;
  }

  async get(path: string, headers: Record<string, string> = {}): Promise<Page> {
    return this.#read(await this.open("GET", path, headers));
  }

  async post(path: string, headers: Record<string, string> = {}, body = ""): Promise<Page> {
    return this.#read(await this.open("POST", path, headers, body));
  }

  /** Resolves as soon as the response headers arrive. */
  open(method: string, path: string, headers: Record<string, string> = {}, body = ""): Promise<IncomingMessage> {
    const cookie = [...this.cookies].map(([name, value]) => `${name}=${value}`).join("; ");
    const allHeaders = { ...(cookie === "" ? {} : { cookie }), ...headers };
    return new Promise((resolve, reject) => {
      const request = send(new URL(path, this.origin), { method, headers: allHeaders, agent: false }, (response) => {
        this.#storeCookies(response.headers["set-cookie"] ?? []);
        resolve(response);
      });
      request.on("error", reject).end(body);
    });
  }

  async #read(response: IncomingMessage): Promise<Page> {
    let text = "";
    for await (const chunk of response.setEncoding("utf8")) text += String(chunk);
    const isProblem = response.headers["content-type"]?.startsWith("application/problem+json") === true;
    const { code } = (isProblem ? JSON.parse(text) : {}) as { code?: string };
    return { status: response.statusCode ?? 0, headers: response.headers, text, code };
  }

  #storeCookies(lines: readonly string[]): void {
    for (const line of lines) {
      const [, name = "", value = ""] = /^([^=]+)=([^;]*)/.exec(line) ?? [];
      if (line.includes("Max-Age=0")) this.cookies.delete(name);
      else this.cookies.set(name, value);
    }
  }
}
