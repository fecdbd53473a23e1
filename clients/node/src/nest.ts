/**
 * Sessions for NestJS, on Express or Fastify.
 *
 *     @Module({ imports: [CurfewModule.forRoot()] })
 *
 *     @Get("account") @UseGuards(requireLogin())
 *     account(@CurrentSession() session: RequestSession) { return `Hello ${session.userId}`; }
 *
 * @module
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { ArgumentsHost, CanActivate, DynamicModule, ExceptionFilter, ExecutionContext } from "@nestjs/common";
import type { FactoryProvider, NestInterceptor, OnModuleInit, Type } from "@nestjs/common";
import { Catch, createParamDecorator, HttpException, Inject, Module } from "@nestjs/common";
import { APP_FILTER, ApplicationConfig, HttpAdapterHost, ModulesContainer } from "@nestjs/core";
import { CurfewError, SettingsError } from "./errors.js";
import { makeMiddleware } from "./express.js";
import { addHooks } from "./fastify.js";
import { checkOptions } from "./options.js";
import { type PlainResponse, graphqlExtensions, reportProblem } from "./problem.js";
import { type GuardOptions, makeGuard } from "./web/guard.js";
import type { RequestSession } from "./web/session.js";
import { Sessions, type WebSettings } from "./web/sessions.js";

export { RequestSession } from "./web/session.js";
export { Sessions };

export type RequireLoginOptions = GuardOptions;

/** Loads the settings from other providers, such as `ConfigService`. */
export interface AsyncSettings extends Pick<DynamicModule, "imports">, Pick<FactoryProvider, "inject"> {
  useFactory: (...injected: never[]) => WebSettings | Promise<WebSettings>;
}

/** The request properties that Express and Fastify have in common. */
type NestRequest = Pick<IncomingMessage, "headers"> & { curfew?: RequestSession | null };
interface NestResponse extends Pick<ServerResponse, "headersSent" | "writableEnded" | "destroy"> {
  readonly raw?: ServerResponse;
  header(name: string, value: string): unknown;
  status(status: number): { send(body: string): unknown };
}

/** Opens the session of each request, adds {@link CurfewFilter}, and provides {@link Sessions} to all modules. */
export class CurfewModule {
  readonly #host: HttpAdapterHost;
  readonly #sessions: Sessions;

  static forRoot(settings: WebSettings = {}): DynamicModule {
    return CurfewModule.forRootAsync({ useFactory: () => settings });
  }

  static forRootAsync({ useFactory, imports = [], inject = [], ...rest }: AsyncSettings): DynamicModule {
    checkOptions("forRootAsync", rest, ["useFactory", "imports", "inject"]);
    const createSessions = async (...injected: never[]): Promise<Sessions> =>
      new Sessions(await useFactory(...injected));
    const providers = [
      { provide: Sessions, inject, useFactory: createSessions },
      { provide: "curfew cache check", inject: [ModulesContainer, ApplicationConfig], useFactory: makeCacheCheck },
      { provide: APP_FILTER, useClass: CurfewFilter },
    ];
    return { module: CurfewModule, global: true, imports, providers, exports: [Sessions] };
  }

  constructor(host: HttpAdapterHost, sessions: Sessions) {
    this.#host = host;
    this.#sessions = sessions;
  }

  /** Called by Nest before it adds module middleware and routes. */
  configure(): void {
    const adapter = this.#host.httpAdapter;
    if (adapter.getType() === "fastify") addHooks(adapter.getInstance(), this.#sessions);
    else adapter.use(makeMiddleware(this.#sessions));
  }

  onApplicationShutdown(): void {
    this.#sessions.close();
  }
}
Module({})(CurfewModule);
Inject(HttpAdapterHost)(CurfewModule, undefined, 0);
Inject(Sessions)(CurfewModule, undefined, 1);

/** Extends `HttpException` so that catch-all exception filters can read its status. */
class GuardRejection extends HttpException {
  readonly rejection: PlainResponse;
  readonly extensions: object;

  constructor(rejection: PlainResponse) {
    const { status, headers, body } = rejection;
    super(headers["content-type"] === "text/plain" ? body : (JSON.parse(body || "{}") as object), status);
    this.rejection = rejection;
    this.extensions = graphqlExtensions(headers.location === undefined ? status : 401);
  }
}

/**
 * Creates a guard for `@UseGuards` or `APP_GUARD` that allows only logged-in users. Other requests get a 401 response
 * or a redirect to the login page.
 */
export function requireLogin(options: RequireLoginOptions = {}): CanActivate {
  const guard = makeGuard(options);
  return {
    canActivate: (context) => {
      const request = requestOf(context);
      const rejection = guard(sessionOf(request), request.headers.accept);
      if (rejection === null) return true;
      if (context.getType() === "http") setHeaders(context.switchToHttp().getResponse(), rejection);
      throw new GuardRejection(rejection);
    },
  };
}

/** Injects the {@link RequestSession} into a handler parameter. */
export const CurrentSession: () => ParameterDecorator = createParamDecorator((_: unknown, context: ArgumentsHost) =>
  sessionOf(requestOf(context)),
);

/** The part of `CacheInterceptor` that Nest documents for subclasses. */
interface KeyedCache {
  trackBy(context: ExecutionContext): unknown;
}

/**
 * Creates a `CacheInterceptor` that caches pages per session and invalidates them when a claim change is applied
 * immediately: `@UseInterceptors(perSession(CacheInterceptor))`. Visitors who aren't logged in share cached pages,
 * except those with a browser ID, who may have session data and bypass the cache.
 */
export function perSession<Interceptor extends Type<NestInterceptor>>(interceptor: Interceptor): Interceptor {
  const Cache = interceptor as unknown as Type<KeyedCache>;
  const advice = "pass CacheInterceptor of @nestjs/cache-manager, or do not cache user-specific pages";
  if (typeof (Cache.prototype as Partial<KeyedCache> | undefined)?.trackBy !== "function")
    throw new SettingsError(`perSession needs a class with the method trackBy; ${advice}`);
  class SessionCache extends Cache {
    override async trackBy(context: ExecutionContext): Promise<unknown> {
      const key = (await super.trackBy(context)) as string | null | undefined;
      if (!key) return key;
      const { sessionId, claims, context: request } = sessionOf(requestOf(context));
      if (sessionId === null && request.cookies.browserId !== undefined) return undefined;
      return `${sessionId ?? "visitor"} ${claims?.curfew_change ?? 0} ${key}`;
    }
  }
  return SessionCache as unknown as Interceptor;
}

/** Defers the check, because `useGlobalInterceptors` is called after providers are created. */
function makeCacheCheck(modules: ModulesContainer, config: ApplicationConfig): OnModuleInit {
  return { onModuleInit: warnAboutPlainCache.bind(null, modules, config) };
}

/** This is only a warning, because the plain class is correct for pages that are the same for all users. */
function warnAboutPlainCache(modules: ModulesContainer, config: ApplicationConfig): void {
  const registries = [...modules.values()].flatMap(({ injectables, providers }) => [injectables, providers]);
  const classes = registries.flatMap((registry) => [...registry.values()].map(({ metatype }) => metatype));
  const globals = config.getGlobalInterceptors().map((interceptor) => interceptor.constructor);
  if (![...classes, ...globals].some((type) => type?.name === "CacheInterceptor")) return;
  const advice = "use `perSession(CacheInterceptor)` from curfew/nest, or your own subclass for public pages";
  process.emitWarning(`CacheInterceptor serves one user's page to other users; ${advice}`);
}

/** Converts Curfew errors to problem document responses. */
export class CurfewFilter implements ExceptionFilter {
  catch(error: CurfewError | GuardRejection, host: ArgumentsHost): void {
    if (host.getType() !== "http") throw error;
    const response = host.switchToHttp().getResponse<NestResponse>();
    const raw = response.raw ?? response;
    if (raw.headersSent) {
      if (!raw.writableEnded) raw.destroy();
      return;
    }
    const rejection = error instanceof GuardRejection ? error.rejection : reportProblem(error);
    setHeaders(response, rejection);
    response.status(rejection.status).send(rejection.body);
  }
}
Catch(CurfewError, GuardRejection)(CurfewFilter);

function setHeaders(response: NestResponse, { headers }: PlainResponse): void {
  for (const [name, value] of Object.entries(headers)) response.header(name, value);
}

function requestOf(host: ArgumentsHost): NestRequest {
  const type = host.getType<string>();
  if (type === "http") return host.switchToHttp().getRequest<NestRequest>();
  const request = type === "graphql" ? host.getArgByIndex<{ req?: NestRequest }>(2).req : undefined;
  if (request !== undefined) return request;
  throw new SettingsError("this handler has no HTTP request; open a WebSocket's session with `sessions.upgrade`");
}

function sessionOf({ curfew }: NestRequest): RequestSession {
  if (curfew != null) return curfew;
  throw new SettingsError("the request has no session; add `CurfewModule.forRoot()` to the imports of your module");
}
