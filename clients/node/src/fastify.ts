/**
 * Sessions for Fastify 5.
 *
 *     await app.register(curfew);
 *     app.get("/account", { preHandler: requireLogin() }, (request) => `Hello ${request.curfew.userId}`);
 *
 * @module
 */
import type { FastifyInstance, FastifyPluginAsync, FastifyReply, FastifyRequest, RouteOptions } from "fastify";
import { subscribe } from "./builtins.js";
import { CurfewError, SettingsError } from "./errors.js";
import { type PlainResponse, toUserError, reportProblem } from "./problem.js";
import { checkDevicesOptions, devicesPage, type DevicesOptions } from "./web/devices.js";
import { type GuardOptions, makeGuard } from "./web/guard.js";
import { attachSession } from "./web/node-response.js";
import { refuseOtherLogins } from "./web/object/other-logins.js";
import { type Forwarded, fromNode } from "./web/request.js";
import type { RequestSession } from "./web/session.js";
import { Sessions, type WebSettings } from "./web/sessions.js";

declare module "fastify" {
  interface FastifyRequest {
    /** The request's session. */
    curfew: RequestSession;
  }
  interface FastifyInstance {
    /** Opens the sessions of requests that Fastify does not see, such as WebSocket handshakes. */
    curfew: Sessions;
  }
}

export type RequireLoginOptions = GuardOptions;

/** A Fastify `preHandler` hook. */
export type Hook = (request: FastifyRequest, reply: FastifyReply, done: (error?: Error) => void) => void;

/** Options that Fastify accepts for every plugin. */
const FASTIFY_OPTIONS = ["prefix", "logLevel", "logSerializers"];

/** Route hooks that run before the handler and match a guard's signature. */
const GUARD_HOOKS = ["onRequest", "preValidation", "preHandler"];
const guards = new WeakSet<object>([requireLogin]);
const checkedApps = new WeakSet<FastifyInstance>();

/** The plugin that sets `request.curfew`. */
export const curfew: FastifyPluginAsync<WebSettings> = (app, options) =>
  Promise.try(() => {
    addHooks(app, new Sessions(withoutFastifyOptions(options)));
  });

function withoutFastifyOptions(options: object): object {
  return Object.fromEntries(Object.entries(options).filter(([name]) => !FASTIFY_OPTIONS.includes(name)));
}

/** @internal */
export function addHooks(app: FastifyInstance, sessions: Sessions): void {
  app.decorate("curfew", sessions);
  app.decorateRequest("curfew", null as unknown as RequestSession);
  app.addHook("onClose", (_, done) => {
    sessions.close();
    done();
  });
  checkRoutes(app);
  app.addHook("onRequest", (request, reply, next) => {
    // These Fastify getters need a socket, which `injectWS` requests lack.
    const readLazily = (): Forwarded =>
      "socket" in request.raw ? { secure: request.protocol === "https", host: request.host, ip: request.ip } : {};
    const attach = (session: RequestSession): RequestSession => {
      request.curfew = session;
      attachSession(request.raw, reply.raw, session.context);
      if ("session" in request) refuseOtherLogins(reply.raw, request);
      return session;
    };
    const onError = (error: unknown): void => {
      const headers = { ...sessions.corsHeaders(request.headers.origin), ...reply.getHeaders() };
      if (error instanceof CurfewError) send(reply.headers(headers), reportProblem(error));
      else next(error as Error);
    };
    const adapted = fromNode(request.raw, { requestId: request.id, readLazily });
    const opened = sessions.open(adapted, { hasBegun: () => reply.raw.headersSent });
    opened.then(attach).then(({ context }) => context.run<unknown>(next), onError);
  });
}

// If `register` isn't awaited, routes are added before the plugin runs, so hook into each application at creation.
subscribe("fastify.initialization", (message) => {
  checkRoutes((message as { fastify: FastifyInstance }).fastify);
});

/** Defers the check until `onReady`, because other plugins may still rewrite route options. */
function checkRoutes(app: FastifyInstance): void {
  if (checkedApps.has(app)) return;
  checkedApps.add(app);
  const routes: RouteOptions[] = [];
  app.addHook("onRoute", (route) => void routes.push(route));
  app.addHook("onReady", (done) => {
    done(routes.splice(0).map(findMisplacedGuard).find(Boolean));
  });
}

/** Fastify ignores unknown options and nested hooks, and runs some hooks after the handler. */
function findMisplacedGuard(route: RouteOptions): SettingsError | undefined {
  const effectiveHooks = hooksOf(route);
  const isIneffective = (hook: unknown): boolean => guards.has(hook as object) && !effectiveHooks.includes(hook);
  const [option] = Object.entries(route).find(([, value]) => [value, hooksOf(value)].flat().some(isIneffective)) ?? [];
  if (option === undefined) return undefined;
  return new SettingsError(`requireLogin does not guard ${route.url} in the option ${option}; pass it as preHandler`);
}

function hooksOf(options: unknown): unknown[] {
  return GUARD_HOOKS.flatMap((name) => (options as Record<string, unknown> | null | undefined)?.[name]);
}

// Disable encapsulation, so that the hooks apply to routes outside the plugin.
Object.assign(curfew, { [Symbol.for("skip-override")]: true, [Symbol.for("fastify.display-name")]: "curfew" });

/** Allows only logged-in users. Other requests get a 401 response or a redirect to the login page. */
export function requireLogin(options: RequireLoginOptions = {}): Hook {
  const guard = makeGuard(options);
  const hook: Hook = (request, reply, done) => {
    // An `onSend` hook receives the payload instead of `done`, and would run again for the rejection.
    const message = "requireLogin ran after the response was sent, so it guards nothing; add it as a `preHandler` hook";
    if (reply.sent || typeof done !== "function") throw toUserError(new SettingsError(message));
    const rejection = guard(request.curfew, request.headers.accept);
    if (rejection === null) done();
    else send(reply, rejection);
  };
  guards.add(hook);
  return hook;
}

/** Serves a page where users can list and log out their devices: `app.register(devices, { path: "/devices" })`. */
export const devices: FastifyPluginAsync<DevicesOptions & { path: string }> = (app, { path, ...options }) => {
  const handler = async (request: FastifyRequest, reply: FastifyReply): Promise<FastifyReply> => {
    const page = devicesPage(request.curfew, request.raw, { loginPage: options.loginPage });
    return send(reply, await page.catch(reportProblem));
  };
  return Promise.try(() => {
    checkDevicesOptions(withoutFastifyOptions(options));
    app.route({ method: ["GET", "POST"], url: path, handler });
  });
};

function send(reply: FastifyReply, { status, headers, body }: PlainResponse): FastifyReply {
  return reply.code(status).headers(headers).send(body);
}
