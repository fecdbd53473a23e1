/**
 * A request passes through three files. This one opens its session and runs its handler, `context.ts` holds its state,
 * and `response-head.ts` turns what the handler used into the response's headers.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";
import type { Duplex } from "node:stream";
import { AsyncLocalStorage } from "../builtins.js";
import { Client } from "../client/client.js";
import { RequestScope } from "../client/request-scope.js";
import { FailoverTransport } from "../client/transport.js";
import { CurfewError, SettingsError } from "../errors.js";
import { activeFakeCluster } from "../fake-cluster-hook.js";
import { reportProblem } from "../problem.js";
import { isLambda, isServerless } from "../runtime.js";
import { resolveSettings, type Settings } from "../settings.js";
import { Verifier } from "../verifier/verifier.js";
import { SessionChecker } from "./checker.js";
import { type Application, RequestContext } from "./context.js";
import type { WebResponse } from "./cookie-jar.js";
import { CookieFormat, type CookieSettings } from "./cookies.js";
import { CrossSitePolicy, type CrossSiteSettings, readPaths } from "./cross-site.js";
import { errorResponse, finalizeResponse } from "./fetch-response.js";
import { hasBegun } from "./hold-response.js";
import { attachSession, closeWithSession, rejectHandshake, send, setHeaders } from "./node-response.js";
import { refuseOtherLogins } from "./object/other-logins.js";
import { type Forwarded, fromFetch, fromNode, isHandshake, type WebRequest } from "./request.js";
import { RequestSession } from "./session.js";
import { mustBeAwaited, warnAboutMissingReset, warnAboutTruncation } from "./warnings.js";
import { InFlightRequests } from "./watch.js";

const currentFetch = new AsyncLocalStorage<RequestContext>();

/** The defaults for `login`. A duration above the policy's maximum is lowered to it. */
export interface LifetimeSettings {
  /** How long a login lasts, even if it is in use. Default: the policy's `session_ttl_seconds`. */
  lifetimeSeconds?: number | undefined;
  /** How long a login can go unused. Default: the policy's `idle_timeout_seconds`. */
  idleTimeoutSeconds?: number | undefined;
  /** If `false`, the browser deletes the cookies when it closes. Default: `true`. */
  remember?: boolean | undefined;
}

/** Settings for the web integrations. All have defaults, and most can be set in the environment. */
export interface WebSettings extends Settings, CookieSettings, CrossSiteSettings, LifetimeSettings {
  /**
   * Whether to follow the revocation feed in the background. Without it, a node checks every request. Default: `true`,
   * except on AWS Lambda and Cloudflare Workers.
   */
  feed?: boolean | undefined;
  /**
   * What happens to a request whose session can't be checked. With `continue`, its handler runs without a user, and
   * only guards and session methods fail with 503. Default: `reject`, which returns 503 on every route.
   */
  onOutage?: "reject" | "continue" | undefined;
  /** Paths whose requests don't reset the idle timeout, such as `/notifications`. A final `*` matches any suffix. */
  passivePaths?: readonly string[] | undefined;
}

/**
 * Resolves the session of each HTTP request. The Express, Fastify, and Next.js integrations are thin layers over this
 * class. Use it to integrate any other framework.
 */
export class Sessions {
  /** An API client with the same settings. */
  readonly client: Client;
  readonly #application: Application;

  constructor(settings: WebSettings = {}) {
    const resolved = resolveSettings(settings);
    const { feed = !isServerless(), onOutage = "reject", remember = true, partitioned = false } = settings;
    for (const [name, value] of Object.entries({ feed, remember, partitioned }))
      if (typeof value !== "boolean") throw new SettingsError(`${name} must be true or false`);
    if (!feed && resolved.acceptSeconds > 0)
      throw new SettingsError('stale: "accept" requires the revocation feed, which is off; remove the setting');
    if (!["reject", "continue"].includes(onOutage)) throw new SettingsError('onOutage must be "reject" or "continue"');
    const crossSite = new CrossSitePolicy(settings);
    const format = (kind: keyof Application["formats"]): CookieFormat => new CookieFormat(settings, crossSite, kind);
    const formats = { session: format("session"), refresh: format("refresh"), browser: format("browser") };
    const rules = { crossSite, formats, remember, loginCount: 0, continuesOnOutage: onOutage === "continue" };
    const [isPassive, loginDefaults] = [readPassivePaths(settings), readLoginDefaults(settings, resolved.audience)];
    const client = (this.client = new Client(undefined, new FailoverTransport(resolved, feed)));
    const verifier = new Verifier(settings, settings.feed === undefined && isLambda() ? "deferred" : feed);
    const checker = new SessionChecker(client, verifier, resolved);
    // Workers cancel a timer when the request that created it ends, so their requests can't share one.
    const shared = isServerless() ? null : new InFlightRequests(checker);
    const inFlight = (): InFlightRequests => shared ?? new InFlightRequests(checker);
    this.#application = { ...rules, client, checker, inFlight, isPassive, loginDefaults };
    activeFakeCluster()?.addCookieName(formats.session.name);
    if ("bun" in process.versions) warnAboutTruncation("Bun cannot abort a response");
  }

  /** The verifier that follows the cluster's revocation feed. On AWS Lambda, reading this property starts the feed. */
  get verifier(): Verifier {
    this.#application.checker.verifier.requestFeed();
    return this.#application.checker.verifier;
  }

  /**
   * Opens the session of a `node:http` request and passes it to `next`. The response sets the cookie and is closed when
   * the session ends. If `next` throws because the user is not logged in or no node is available, this method sends the
   * error response. `forwarded` is the framework's view of `X-Forwarded-*`, such as Koa's context.
   */
  async handle<Result>(
    request: IncomingMessage | Http2ServerRequest,
    response: ServerResponse | Http2ServerResponse,
    next: (session: RequestSession) => Result | Promise<Result>,
    forwarded: Forwarded = {},
  ): Promise<Result | undefined> {
    const [incoming, outgoing] = [request as IncomingMessage, response as ServerResponse];
    try {
      const session = await this.open(fromNode(incoming, forwarded), { hasBegun: () => hasBegun(outgoing) });
      attachSession(incoming, outgoing, session.context);
      // Koa keeps its session object in the context.
      if ("session" in forwarded) refuseOtherLogins(outgoing, forwarded);
      return await session.context.run(() => next(session));
    } catch (error) {
      if (!(error instanceof CurfewError) || response.headersSent) throw error;
      const hasCors = response.getHeader("access-control-allow-origin") !== undefined;
      if (!hasCors) setHeaders(outgoing, this.corsHeaders(request.headers.origin));
      send(outgoing, reportProblem(error));
      return undefined;
    }
  }

  /** Like `handle`, but for frameworks and functions that take a `Request` and return a `Response`. */
  async fetch(
    request: Request,
    handler: (session: RequestSession) => Response | Promise<Response>,
    forwarded: Forwarded = {},
  ): Promise<Response> {
    // `Request` doesn't expose the HTTP version. By default, nginx uses HTTP/1.0 and sends `Connection: close`.
    const version = forwarded.httpVersion ?? (request.headers.get("connection") === "close" && "1.0");
    if (version === "1.0") warnAboutMissingReset("a framework with the Fetch API");
    let context: RequestContext | undefined;
    try {
      const session = await this.open(fromFetch(request, forwarded));
      context = session.context;
      context.beginHandler();
      const response = await context.run(() => currentFetch.run(session.context, handler, session));
      context.isLongLived ||= isHandshake(context.request);
      // Upgrade responses in Bun and Deno can't be copied.
      return context.isLongLived && response.status === 101 ? response : finalizeResponse(response, context);
    } catch (error) {
      context?.stopWatch();
      // eslint-disable-next-line @typescript-eslint/only-throw-error -- React Router throws its redirects.
      if (error instanceof Response && context) throw finalizeResponse(error, context);
      const response = errorResponse(error, new Headers(this.corsHeaders(request.headers.get("origin"))));
      return context ? finalizeResponse(response, context) : response;
    } finally {
      context?.endHandler();
    }
  }

  /**
   * Opens the session of a WebSocket handshake. Rejects the handshake and returns `null` if nobody is logged in or the
   * request is cross-site. The socket closes at most one second after `session.ended` aborts.
   */
  upgrade(request: IncomingMessage, socket: Duplex, forwarded: Forwarded = {}): Promise<RequestSession | null> {
    return mustBeAwaited("sessions.upgrade(..)", this.#upgrade(fromNode(request, forwarded), socket));
  }

  /** Stops following the cluster. */
  close(): void {
    this.#application.inFlight().clear();
    this.#application.checker.verifier.close();
  }

  /**
   * @internal Returns a request's session, even if no user is logged in. Throws `Unavailable` if no node can check it,
   * and `CrossSiteRequest` for a cross-site request with the user's cookie.
   */
  async open(request: WebRequest | Request, response: WebResponse = {}, scope?: RequestScope): Promise<RequestSession> {
    // This may be a nested request, such as SvelteKit's `event.fetch`.
    const outer = currentFetch.getStore();
    if (outer !== undefined) outer.usage = "data";
    const adapted = "connection" in request ? request : fromFetch(request);
    const context = new RequestContext(this.#application, adapted, response, scope ?? new RequestScope());
    await context.open();
    return new RequestSession(context);
  }

  /** @internal Whether the caller is running inside a `fetch` handler. */
  get isInFetch(): boolean {
    return currentFetch.getStore() !== undefined;
  }

  /** @internal Returns CORS headers for rejected requests, which may never reach the application's CORS middleware. */
  corsHeaders(origin: string | null | undefined): Record<string, string> {
    if (origin == null || !this.#application.crossSite.trusts(origin)) return {};
    return { "access-control-allow-origin": origin, "access-control-allow-credentials": "true" };
  }

  async #upgrade(request: WebRequest, socket: Duplex): Promise<RequestSession | null> {
    // The socket has no error listener until the WebSocket library takes it over.
    const ignore = (): void => undefined;
    socket.on("error", ignore);
    try {
      const session = await this.open(request);
      session.require();
      if (socket.destroyed) return null;
      closeWithSession(socket.off("error", ignore), session.context);
      return session;
    } catch (error) {
      rejectHandshake(socket, reportProblem(error));
      return null;
    }
  }
}

function readPassivePaths({ passivePaths = [] }: WebSettings): Application["isPassive"] {
  const patterns = readPaths("passivePaths", passivePaths, /^\/[^?#*]*\*?$/, "/poll or /poll/*");
  return (path = "") =>
    patterns.some((pattern) => (pattern.endsWith("*") ? path.startsWith(pattern.slice(0, -1)) : path === pattern));
}

function readLoginDefaults(settings: LifetimeSettings, audience: string): Application["loginDefaults"] {
  const { lifetimeSeconds, idleTimeoutSeconds } = settings;
  for (const [name, value] of Object.entries({ lifetimeSeconds, idleTimeoutSeconds }))
    if (value !== undefined && !(Number.isSafeInteger(value) && value >= 1))
      throw new SettingsError(`${name} must be a whole number of seconds, at least 1`);
  return (cookieSeconds) => {
    const idleSeconds = Math.min(idleTimeoutSeconds ?? Infinity, cookieSeconds ?? Infinity);
    return {
      ...(audience !== "curfew" && { audience: [audience] }),
      ...(lifetimeSeconds !== undefined && { ttl_seconds: lifetimeSeconds, cap_lifetimes: true }),
      ...(idleSeconds !== Infinity && { idle_timeout_seconds: idleSeconds, cap_lifetimes: true }),
    };
  };
}
