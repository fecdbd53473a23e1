/** Runs the same handlers on express-session and on Curfew. */
import { createRequire } from "node:module";
import type { TestContext } from "node:test";
import type express from "express";
import { curfew, type ExpressSession, type ExpressSettings } from "../../../src/express.js";
import type { Cluster } from "../../support/cluster.js";
import { listen } from "./server.js";

export const load = createRequire(__filename);

type Done = (error?: unknown) => void;

export interface SessionRequest extends express.Request {
  session: ExpressSession;
  sessionID: string;
  user?: string;
  login(user: string, options: { keepSessionInfo?: boolean }, done: Done): void;
  logout(options: { keepSessionInfo?: boolean }, done: Done): void;
}

/** Its result becomes the JSON response, unless it has responded itself. An error can bring its own handler in `page`. */
export type Handler = (request: SessionRequest, response: express.Response) => unknown;

interface Passport {
  serializeUser(convert: (user: string, done: (error: null, id: string) => void) => void): void;
  deserializeUser(convert: (id: string, done: (error: null, user: string) => void) => void): void;
  authenticate(strategy: "session"): express.RequestHandler;
}

export interface Reply {
  readonly status: number;
  readonly value: unknown;
  readonly headers: Headers;
  /** The attributes of the last cookie that the response sets, with `Max-Age` or `Expires` as whole minutes. */
  readonly cookie: Record<string, string | number> | null;
}

export function passportSession(): express.RequestHandler {
  const passport = new (load("passport") as { Passport: new () => Passport }).Passport();
  for (const method of ["serializeUser", "deserializeUser"] as const) {
    passport[method]((user, done) => {
      done(null, user);
    });
  }
  return passport.authenticate("session");
}

export function original(options: object = {}): express.RequestHandler {
  const session = load("express-session") as (options: object) => express.RequestHandler;
  return session({ secret: "test", resave: false, saveUninitialized: false, ...options });
}

export function onCurfew(t: TestContext, cluster: Cluster, settings: ExpressSettings): express.RequestHandler {
  const middleware = curfew({ ...cluster.settings, ...settings });
  t.after(() => {
    middleware.sessions.close();
  });
  return middleware;
}

/** Resolves to the error that a method passes to its callback, or to `null`. */
export function call(method: (done: Done) => unknown): Promise<unknown> {
  return new Promise((resolve) =>
    method((error) => {
      resolve(error ?? null);
    }),
  );
}

/** A browser whose cookies expire, and an application that runs whichever handler the browser brings. */
export class Visitor {
  readonly #url: string;
  readonly #handlers: Handler[];
  readonly #jar: Map<string, { value: string; expiresMs: number | null }>;

  private constructor(
    url: string,
    handlers: Handler[],
    jar: Iterable<[string, { value: string; expiresMs: number | null }]>,
  ) {
    this.#url = url;
    this.#handlers = handlers;
    this.#jar = new Map(jar);
  }

  static async of(t: TestContext, layers: express.RequestHandler[], framework = "express"): Promise<Visitor> {
    const handlers: Handler[] = [];
    const app = (load(framework) as typeof express)().set("env", "test").set("trust proxy", true).use(layers);
    app.use((request, response, next) => {
      const run = async (): Promise<void> => {
        const value = await handlers[Number(request.query.handler)]?.(request as SessionRequest, response);
        if (!response.headersSent) response.json(value ?? null);
      };
      run().catch(next);
    });
    app.use((error: { page?: Handler }, request: express.Request, response: express.Response, next: Done) => {
      if (error.page === undefined) next(error);
      else error.page(request as SessionRequest, response);
    });
    const { url, close } = await listen(app);
    t.after(close);
    return new Visitor(url, handlers, []);
  }

  /** Returns someone who has copied the cookies, and who ignores their lifetimes. */
  thief(): Visitor {
    const jar = [...this.#jar].map(([name, { value }]): [string, { value: string; expiresMs: null }] => [
      name,
      { value, expiresMs: null },
    ]);
    return new Visitor(this.#url, this.#handlers, jar);
  }

  restart(): void {
    for (const [name, { expiresMs }] of this.#jar) if (expiresMs === null) this.#jar.delete(name);
  }

  async send(handler: Handler, headers: Record<string, string> = {}, method = "GET", path = "/"): Promise<Reply> {
    const live = [...this.#jar].filter(([, { expiresMs }]) => (expiresMs ?? Infinity) > Date.now());
    const cookie = live.map(([name, { value }]) => `${name}=${value}`).join("; ");
    const response = await fetch(`${this.#url}${path}?handler=${this.#handlers.push(handler) - 1}`, {
      method,
      headers: { cookie, "user-agent": "Mozilla/5.0", "x-forwarded-proto": "https", ...headers },
    });
    const cookies = response.headers.getSetCookie().map((line) => this.#store(line));
    const text = await response.text();
    const value: unknown = response.headers.get("content-type")?.includes("json") === true ? JSON.parse(text) : text;
    return { status: response.status, value, headers: response.headers, cookie: cookies.at(-1) ?? null };
  }

  /** Returns the handler's result, or the status if the request fails. */
  async run(handler: Handler): Promise<unknown> {
    const { status, value } = await this.send(handler);
    return status === 200 ? value : status;
  }

  store(values: object): Promise<Reply> {
    return this.send(({ session }) => void Object.assign(session, values));
  }

  values(): Promise<unknown> {
    return this.run(({ session }) => Object.fromEntries(Object.entries(session).filter(([key]) => key !== "cookie")));
  }

  #store(line: string): Record<string, string | number> {
    const [[name = "", value = ""] = [], ...pairs] = line.split("; ").map((part) => part.split("="));
    const {
      "max-age": maxAge,
      expires,
      ...attributes
    } = Object.fromEntries(pairs.map(([key = "", text = ""]) => [key.toLowerCase(), text]));
    const ms =
      maxAge !== undefined ? Number(maxAge) * 1000 : expires === undefined ? null : Date.parse(expires) - Date.now();
    this.#jar.set(name, { value, expiresMs: ms === null ? null : Date.now() + ms });
    return { name, ...attributes, ...(ms !== null && { minutes: Math.round(ms / 60_000) }) };
  }
}
