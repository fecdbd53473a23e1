import type { IncomingMessage, ServerResponse } from "node:http";
import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";
import type { Duplex } from "node:stream";
import { AsyncLocalStorage } from "../builtins.js";
import { Client } from "../client/client.js";
import { FailoverTransport } from "../client/transport.js";
import { RequestScope } from "../client/request-scope.js";
import { CurfewError, SettingsError, Unavailable } from "../errors.js";
import { toUserError } from "../problem.js";
import { isLambda, isServerless } from "../runtime.js";
import { resolveSettings, type Settings } from "../settings.js";
import { activeFakeCluster } from "../fake-cluster-hook.js";
import { Verifier } from "../verifier/verifier.js";
import { SessionChecker } from "./identity/checker.js";
import { CookieState } from "./cookies/cookie-state.js";
import type { WebResponse } from "./cookies/cookies.js";
import { CrossSitePolicy, type CrossSiteSettings } from "./cookies/cross-site.js";
import { type LifetimeSettings, readLifetimes } from "./lifetimes.js";
import { matchPassivePaths } from "./passive-paths.js";
import { warnAboutRuntime } from "./truncation-warning.js";
import { handleFetch } from "./handlers/handle-fetch.js";
import { handleNode } from "./handlers/handle-node.js";
import { handleUpgrade } from "./handlers/handle-upgrade.js";
import { identify } from "./identity/identify.js";
import {
  type Forwarded,
  fromFetch,
  fromNode,
  isFetchRequest,
  isSocket,
  traceHeaders,
  type WebRequest,
} from "./request.js";
import type { Services } from "./services.js";
import { RequestSession } from "./session.js";
import { type CookieSettings, SessionCookie } from "./cookies/session-cookie.js";
import { mustBeAwaited } from "./unawaited.js";

const currentFetchSession = new AsyncLocalStorage<RequestSession>();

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
  readonly #services: Omit<Services, "scope" | "client">;
  readonly #continuesOnOutage: boolean;

  constructor(settings: WebSettings = {}) {
    const resolved = resolveSettings(settings);
    const { audience } = resolved;
    const { feed = !isServerless(), onOutage = "reject" } = settings;
    if (typeof feed !== "boolean") throw new SettingsError("feed must be true or false");
    if (!feed && resolved.acceptSeconds > 0)
      throw new SettingsError('stale: "accept" requires the revocation feed, which is off; remove the setting');
    if (!["reject", "continue"].includes(onOutage)) throw new SettingsError('onOutage must be "reject" or "continue"');
    this.#continuesOnOutage = onOutage === "continue";
    const crossSite = new CrossSitePolicy(settings);
    const cookie = new SessionCookie(settings, crossSite);
    const refreshCookie = new SessionCookie(settings, crossSite, "refresh");
    const browserCookie = new SessionCookie(settings, crossSite, "browser");
    const isPassive = matchPassivePaths(settings.passivePaths);
    const lifetimes = readLifetimes(settings);
    this.client = new Client(undefined, new FailoverTransport(resolved, feed));
    const verifier = new Verifier(settings, settings.feed === undefined && isLambda() ? "deferred" : feed);
    const checker = new SessionChecker(this.client, verifier, resolved);
    this.#services = {
      verifier,
      checker,
      cookie,
      refreshCookie,
      browserCookie,
      crossSite,
      lifetimes,
      isPassive,
      loginDefaults: audience === "curfew" ? {} : { audience: [audience] },
    };
    activeFakeCluster()?.addCookieName(cookie.name);
    warnAboutRuntime();
  }

  /** The verifier that follows the cluster's revocation feed. On AWS Lambda, reading this property starts the feed. */
  get verifier(): Verifier {
    this.#services.verifier.requestFeed();
    return this.#services.verifier;
  }

  /**
   * Returns a request's session, even if no user is logged in. Throws `Unavailable` if no node can check it, and
   * `CrossSiteRequest` for a cross-site request with the user's cookie.
   *
   * @internal
   */
  open(request: IncomingMessage | Request, forwarded?: Forwarded, response = UNSENT_RESPONSE): Promise<RequestSession> {
    const webRequest = isFetchRequest(request) ? fromFetch(request, forwarded) : fromNode(request, forwarded);
    return this.openWebRequest(webRequest, response);
  }

  /** @internal Like `open`, for requests that come from neither `node:http` nor the Fetch API. */
  async openWebRequest(
    request: WebRequest,
    response = UNSENT_RESPONSE,
    scope = new RequestScope(),
  ): Promise<RequestSession> {
    // This may be a nested request, such as SvelteKit's `event.fetch`.
    currentFetchSession.getStore()?.markAsRead();
    const client = this.client.forRequest(isSocket(request) ? null : scope, traceHeaders(request));
    const services = { ...this.#services, scope, client };
    const cookies = new CookieState(services, request, response);
    try {
      return new RequestSession(services, request, cookies, await identify(services, request, cookies));
    } catch (error) {
      if (error instanceof Unavailable && this.#continuesOnOutage && !this.#services.crossSite.isForged(request)) {
        return new RequestSession(services, request, cookies, { login: null, rejection: error, presented: [] });
      }
      throw error instanceof CurfewError ? toUserError(error) : error;
    }
  }

  /**
   * Opens the session of a `node:http` request and passes it to `next`. The response sets the cookie and is closed when
   * the session ends. If `next` throws because the user is not logged in or no node is available, this method sends the
   * error response. `forwarded` is the framework's view of `X-Forwarded-*`, such as Koa's context.
   */
  handle<Result>(
    request: IncomingMessage | Http2ServerRequest,
    response: ServerResponse | Http2ServerResponse,
    next: (session: RequestSession) => Result | Promise<Result>,
    forwarded?: Forwarded,
  ): Promise<Result | undefined> {
    return handleNode(this, request as IncomingMessage, response as ServerResponse, next, forwarded);
  }

  /** Like `handle`, but for frameworks and functions that take a `Request` and return a `Response`. */
  fetch(
    request: Request,
    handler: (session: RequestSession) => Response | Promise<Response>,
    forwarded?: Forwarded,
  ): Promise<Response> {
    return handleFetch(this, request, (session) => currentFetchSession.run(session, handler, session), forwarded);
  }

  /**
   * Opens the session of a WebSocket handshake. Rejects the handshake and returns `null` if nobody is logged in or the
   * request is cross-site. The socket closes at most one second after `session.ended` aborts.
   */
  upgrade(request: IncomingMessage, socket: Duplex, forwarded?: Forwarded): Promise<RequestSession | null> {
    return mustBeAwaited("sessions.upgrade(..)", handleUpgrade(this, request, socket, forwarded));
  }

  /** Stops following the cluster. */
  close(): void {
    this.#services.checker.close();
    this.#services.verifier.close();
  }

  /** @internal Whether the caller is running inside a `fetch` handler. */
  get isInFetch(): boolean {
    return currentFetchSession.getStore() !== undefined;
  }

  /** @internal Returns CORS headers for rejected requests, which may never reach the application's CORS middleware. */
  corsHeaders(origin: string | null | undefined): Record<string, string> {
    if (origin == null || !this.#services.crossSite.trusts(origin)) return {};
    return { "access-control-allow-origin": origin, "access-control-allow-credentials": "true" };
  }
}

const UNSENT_RESPONSE: WebResponse = { hasBegun: () => false };
