/**
 * Sessions for Fastify 5.
 *
 *     await app.register(curfew);
 *     app.get("/account", { preHandler: requireLogin() }, (request) => `Hello ${request.curfew.userId}`);
 *
 * @module
 */
import type { FastifyInstance, FastifyPluginCallback, FastifyReply, FastifyRequest } from "fastify";
import { CurfewError } from "./errors.js";
import { type Answer, report } from "./problem.js";
import { devicesPage, type DevicesOptions } from "./web/devices-page.js";
import { type GuardOptions, makeGuard } from "./web/guard.js";
import { attach } from "./web/handlers/handle-node.js";
import type { RequestSession } from "./web/session.js";
import { Sessions, type WebSettings } from "./web/sessions.js";

declare module "fastify" {
  interface FastifyRequest {
    /** Who is logged in. */
    curfew: RequestSession;
  }
  interface FastifyInstance {
    /** Opens the sessions of requests that Fastify does not see, such as WebSocket handshakes. */
    curfew: Sessions;
  }
}

/** The settings of `requireLogin`. */
export type RequireLoginOptions = GuardOptions;

/** A hook of Fastify, for `preHandler`. */
export type Hook = (request: FastifyRequest, reply: FastifyReply, done: (error?: Error) => void) => void;

/** The options that Fastify takes for each plug-in. */
const OPTIONS_OF_FASTIFY = ["prefix", "logLevel", "logSerializers"];

/** The plug-in that sets `request.curfew`. */
export const curfew: FastifyPluginCallback<WebSettings> = (app, options, done) => {
  try {
    addHooks(app, new Sessions(Object.fromEntries(Object.entries(options).filter(([name]) => !OPTIONS_OF_FASTIFY.includes(name)))));
  } catch (error) {
    // Fastify does not catch the errors of a plug-in with a callback.
    done(error as Error);
    return;
  }
  done();
};

/** @internal */
export function addHooks(app: FastifyInstance, sessions: Sessions): void {
  app.decorate("curfew", sessions);
  app.decorateRequest("curfew", null as unknown as RequestSession);
  app.addHook("onClose", (_, closed) => {
    sessions.close();
    closed();
  });
  app.addHook("onRequest", (request, reply, next) => {
    // The request of `injectWS` has no socket, which the getters of Fastify need.
    const facts = "socket" in request.raw ? { secure: request.protocol === "https", host: request.host, ip: request.ip } : {};
    sessions.open(request.raw, facts, { hasBegun: () => reply.raw.headersSent }).then(
      (session) => {
        request.curfew = session;
        attach(request.raw, reply.raw, session);
        next();
      },
      (error: unknown) => {
        if (error instanceof CurfewError) send(reply.headers({ ...sessions.corsHeaders(request.headers.origin), ...reply.getHeaders() }), report(error));
        else next(error as Error);
      },
    );
  });
}

// Without it, Fastify would hide the hooks from the routes outside of the plug-in.
Object.assign(curfew, { [Symbol.for("skip-override")]: true, [Symbol.for("fastify.display-name")]: "curfew" });

/** Lets only logged-in users pass. The others get 401, or the login page. */
export function requireLogin(options: RequireLoginOptions = {}): Hook {
  const guard = makeGuard(options);
  return (request, reply, done) => {
    const refusal = guard(request.curfew, request.headers.accept);
    if (refusal === null) done();
    else send(reply, refusal);
  };
}

/** The page on which users see their devices and log them out: `app.register(devices, { path: "/devices" })`. */
export const devices: FastifyPluginCallback<DevicesOptions & { path: string }> = (app, { path, ...options }, done) => {
  app.route({
    method: ["GET", "POST"],
    url: path,
    handler: (request, reply) =>
      devicesPage(request.curfew, request.raw, options).then(
        (page) => send(reply, page),
        (error: unknown) => refuse(error, reply),
      ),
  });
  done();
};

function refuse(error: unknown, reply: FastifyReply): FastifyReply {
  if (!(error instanceof CurfewError)) throw error;
  return send(reply, report(error));
}

function send(reply: FastifyReply, { status, headers, body }: Answer): FastifyReply {
  return reply.code(status).headers(headers).send(body);
}
