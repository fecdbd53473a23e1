/**
 * Sessions for Express 4 and 5, and for compatible servers such as Connect.
 *
 *     app.use(curfew());
 *     app.get("/account", requireLogin(), (req, res) => res.send(`Hello ${req.curfew.userId}`));
 *
 * @module
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import { SettingsError } from "./errors.js";
import { reportProblem } from "./problem.js";
import { checkDevicesOptions, type DevicesOptions, devicesPage } from "./web/devices.js";
import { assertGuardsReachable, type ExpressApp, registerGuard } from "./web/express-routes.js";
import { type GuardOptions, makeGuard } from "./web/guard.js";
import { send } from "./web/node-response.js";
import { attachSessionObject, type ExpressSession } from "./web/object/express-session.js";
import { type ExpressSettings, readExpressSettings } from "./web/object/express-settings.js";
import { hideRememberCookies, refuseOtherLogins } from "./web/object/other-logins.js";
import type { ObjectSettings } from "./web/object/session-object.js";
import type { Forwarded } from "./web/request.js";
import type { RequestSession } from "./web/session.js";
import { Sessions, type WebSettings } from "./web/sessions.js";

declare global {
  // eslint-disable-next-line @typescript-eslint/no-namespace -- Express types are extended through this namespace.
  namespace Express {
    interface Request {
      /** The request's session, set by the `curfew()` middleware. */
      curfew: RequestSession;
    }
  }
}

/** Calls the next middleware, or the error handler. */
export type Next = (error?: unknown) => void;
export type Middleware = (request: IncomingMessage, response: ServerResponse, next: Next) => void;

export type RequireLoginOptions = GuardOptions;

export type { ExpressSession, ExpressSettings };

/** Creates the middleware that sets `req.curfew`. Use its `sessions` property for WebSockets and `close`. */
export function curfew(settings: ExpressSettings = {}): Middleware & { readonly sessions: Sessions } {
  // Let `Sessions` report a value that is not a settings object, such as a request.
  if (typeof settings !== "object" || "headers" in settings)
    return makeMiddleware(new Sessions(settings as WebSettings));
  const { web, object } = readExpressSettings(settings);
  return makeMiddleware(new Sessions(web), object);
}

/** @internal */
export function makeMiddleware(sessions: Sessions, object: ObjectSettings | null = null): ReturnType<typeof curfew> {
  const middleware: Middleware = (request: ExpressRequest, response, next) => {
    if (request.app !== undefined) assertGuardsReachable(request.app);
    if (request.curfew !== undefined) {
      next();
      return;
    }
    const onSession = async (session: RequestSession): Promise<void> => {
      request.curfew = session;
      hideRememberCookies(request);
      if (object === null) refuseOtherLogins(response, request);
      else await attachSessionObject(request, response, session, object);
      next();
    };
    const forwarded = { requestId: request.id, readLazily: () => readForwarded(request) };
    sessions.handle(request, response, onSession, forwarded).catch(next);
  };
  return Object.assign(middleware, { sessions });
}

/** Allows only logged-in users. Other requests get a 401 response or a redirect to the login page. */
export function requireLogin(options: RequireLoginOptions = {}): Middleware {
  const guard = makeGuard(options);
  const middleware: Middleware = (request, response, next) => {
    const rejection = guard(sessionOf(request), request.headers.accept);
    if (rejection === null) next();
    else send(response, rejection);
  };
  registerGuard(middleware);
  return middleware;
}

/**
 * Serves a page where users can list and log out their devices. Mount it on a path: `app.use("/devices", devices())`.
 */
export function devices(options?: DevicesOptions): Middleware {
  checkDevicesOptions(options);
  return (request, response, next) => {
    devicesPage(sessionOf(request), request, options).catch(reportProblem).then(send.bind(null, response)).catch(next);
  };
}

function sessionOf(request: ExpressRequest): RequestSession {
  if (request.curfew !== undefined) return request.curfew;
  throw new SettingsError("the middleware `curfew()` is missing; add `app.use(curfew())` before the routes");
}

/** These properties are optional because Connect doesn't set them. */
interface ExpressRequest extends IncomingMessage {
  curfew?: RequestSession;
  secure?: boolean;
  ip?: string;
  /** Set by request loggers, such as pino-http. */
  id?: unknown;
  app?: ExpressApp & { get?: (name: string) => ((address: string | undefined, hop: number) => boolean) | undefined };
}

/** Honors the `trust proxy` setting. Reads the host header directly, because Express 4 omits the port from `req.host`. */
function readForwarded(request: ExpressRequest): Forwarded {
  const isTrusted = request.app?.get?.("trust proxy fn")?.(request.socket.remoteAddress, 0) === true;
  const host = isTrusted ? request.headers["x-forwarded-host"]?.toString().split(",")[0]?.trim() : undefined;
  return { secure: request.secure, ip: request.ip, host };
}
