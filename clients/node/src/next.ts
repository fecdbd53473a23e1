/**
 * Sessions for the App Router of Next.js 16.
 *
 *     const { userId } = await curfew();
 *
 * @module
 */
import { cookies, headers } from "next/headers.js";
import { after, type NextRequest, NextResponse } from "next/server.js";
import { ambient, RequestScope } from "./client/request-scope.js";
import { CurfewError, LoginRequired, StepUpRequired } from "./errors.js";
import { toResponse } from "./problem.js";
import { type Cookie, nameOf } from "./web/cookies.js";
import { checkDevicesOptions, type DevicesOptions, devicesPage } from "./web/devices.js";
import { type GuardOptions, makeGuard, redirectToLogin } from "./web/guard.js";
import { revokeRejected } from "./web/login.js";
import { type Connection, isSafeMethod } from "./web/request.js";
import type { RequestSession } from "./web/session.js";
import { Sessions, type WebSettings } from "./web/sessions.js";
import { activeLoginWarning, isRejected } from "./web/state.js";
import { mustBeAwaited, warnOnce } from "./web/warnings.js";

export type RouteHandler<Context> = (request: NextRequest, context: Context) => Promise<Response>;
/** A route handler that also receives the session. */
export type SessionHandler<Context> = (
  request: NextRequest,
  session: RequestSession,
  context: Context,
) => Response | Promise<Response>;

export type ProtectOptions = GuardOptions;

/** Limits JWT renewals in case Next.js never runs the `after` callback. */
const HANDLER_MAX_MS = 3_600_000;

type CookieStore = Awaited<ReturnType<typeof cookies>>;

/** Next.js loads this module several times into one process. All copies share this state, and with it one verifier. */
class SharedState {
  settings: WebSettings | undefined;
  /** Each copy has its own error classes, so only the copy that created `sessions` recognizes its errors. */
  owner: ReturnType<typeof createOwner> | undefined;
  /** Each request has its own cookie store, and so does the render that follows a server action. */
  readonly requests = new WeakMap<CookieStore, { cookie: string; session: Promise<RequestSession> }>();
  readonly scopes = new WeakMap<CookieStore, RequestScope>();
  /** The cookies that this package has set, by the request's headers, which an action shares with its render. */
  readonly changes = new WeakMap<object, Map<string, string>>();
}

const shared = ((globalThis as Record<symbol, SharedState | undefined>)[Symbol.for("curfew.next")] ??=
  new SharedState());

// A server action can use a `Client` before it calls `curfew()`. Outside a request, `cookies` throws.
ambient.find = async () => {
  try {
    return scopeOf(await cookies());
  } catch {
    return null;
  }
};

function scopeOf(store: CookieStore): RequestScope {
  const scope = ambient.storage.getStore() ?? shared.scopes.get(store) ?? new RequestScope();
  if (!shared.scopes.has(store)) after(() => (scope.hasResponded = true));
  shared.scopes.set(store, scope);
  return scope;
}

/** Supplies settings that aren't in the environment. Call it from `register` in `instrumentation.ts`. */
export function configure(settings: WebSettings): void {
  shared.owner?.sessions.close();
  shared.owner = undefined;
  shared.settings = settings;
}

function createOwner() {
  return { sessions: new Sessions(shared.settings), makeGuard, redirectIfUncaught, warnOnce };
}

function owner(): ReturnType<typeof createOwner> {
  return (shared.owner ??= createOwner());
}

/**
 * Returns the current request's session in server components and server actions. Only actions can log in and out. In a
 * route handler, use `route` instead.
 */
export function curfew(): Promise<RequestSession> {
  return mustBeAwaited("curfew()", currentSession());
}

/** Calls during one request share a session, and therefore one check, until a cookie changes. */
async function currentSession(): Promise<RequestSession> {
  const [requestHeaders, store] = await Promise.all([headers(), cookies()]);
  const changes = shared.changes.get(requestHeaders) ?? new Map<string, string>();
  shared.changes.set(requestHeaders, changes);
  // Never read credentials from the cookie store, which decodes values and keeps only one cookie of each name.
  const kept = (requestHeaders.get("cookie")?.split(";") ?? []).filter((pair) => !changes.has(nameOf(pair) ?? ""));
  const cookie = [...kept, ...[...changes].flatMap(([name, value]) => (value ? `${name}=${value}` : []))].join(";");
  const opened = shared.requests.get(store);
  if (opened?.cookie === cookie) return opened.session;
  const session = openSession((name) => (name === "cookie" ? cookie : requestHeaders.get(name)), store, changes);
  shared.requests.set(store, { cookie, session });
  return session;
}

async function openSession(header: Headers["get"], store: CookieStore, changes: Map<string, string>) {
  const { sessions } = owner();
  // Next.js doesn't expose the method here, but browsers send `Origin` with every POST.
  const method = header("origin") === null ? "GET" : "POST";
  const request = { method, header, connection: () => readConnection(header) };
  const hasBody = Number(header("content-length")) > 0 || header("transfer-encoding") !== null;
  const setCookie = (cookie: Cookie): void => {
    setNextCookie(store, cookie);
    changes.set(cookie.name, cookie.value);
  };
  const response = { mayBeReadOnly: !hasBody && method === "GET", setCookie };
  const session = await sessions.open(request, response, scopeOf(store));
  const { context } = session;
  // A body indicates a POST, such as a server action, whose response is never cached.
  const mayBeCached = !hasBody && !sessions.isInFetch;
  if (mayBeCached && (context.login !== null || context.cookies.browserId !== undefined)) preventRouteCaching(store);
  const isAction = header("next-action") !== null || (hasBody && header("sec-fetch-mode") === "navigate");
  // While the session is active, a redirect would make a failed logout look successful.
  if (isAction && !sessions.isInFetch && !activeLoginWarning(context.state))
    context.adaptError = owner().redirectIfUncaught;
  after(() => {
    shared.requests.delete(store);
    context.endHandler();
    context.stopWatch();
  });
  context.beginHandler(HANDLER_MAX_MS);
  return session;
}

/** Wraps a route handler and passes it the session. `LoginRequired` becomes a 401 response, and `Unavailable` a 503. */
export function route<Context>(handler: SessionHandler<Context>): RouteHandler<Context> {
  return (request, context) =>
    serve(request, async (session) => {
      try {
        return await handler(request, session, context);
      } catch (error) {
        // `redirect()` throws, and Next.js then sends only the cookies in its own store.
        const changes = error instanceof CurfewError ? [] : session.context.finalizeCookies();
        for (const cookie of changes) setNextCookie(await cookies(), cookie);
        throw error;
      }
    });
}

/**
 * Creates the function for `proxy.ts`, which lets only logged-in users reach the pages behind it. This is the only
 * place where a page request can return 503 or delete the cookie of an ended session.
 */
export function protect(options: ProtectOptions = {}): (request: NextRequest) => Promise<Response> {
  makeGuard(options); // Rejects invalid options at startup.
  return (request) => serve(request, (session) => guardPage(request, session, options));
}

function serve(request: NextRequest, handler: (session: RequestSession) => Promise<Response>): Promise<Response> {
  const connection = readConnection((name) => request.headers.get(name));
  return owner().sessions.fetch(request, handler, connection);
}

async function guardPage(request: NextRequest, session: RequestSession, options: ProtectOptions): Promise<Response> {
  const [{ context }, mode] = [session, request.headers.get("sec-fetch-mode")];
  const isAction = request.method === "POST" && request.headers.has("next-action");
  const isChange = !isSafeMethod(request.method) && !context.application.crossSite.isForged(context.request);
  // The login page would look like a successful logout, so an active session and a script get 401 instead.
  const mayBeLogout =
    isChange && !session.userId && context.presented.some((entry) => entry.isCookie && isRejected(entry));
  const leavesPage = isAction || (mode ?? "navigate") === "navigate";
  if (mayBeLogout && leavesPage) {
    if (activeLoginWarning(context.state)) return toResponse(redirectToLogin(context, options.loginPage ?? "/"));
    await context.perform(() => revokeRejected(context, context.presented));
  }
  // Otherwise, assume HTML, because the Next.js router fetches pages with other `Accept` values.
  const rejection = owner().makeGuard(options)(session, mayBeLogout && !leavesPage ? undefined : "text/html");
  // Override the page's header, which would let a CDN cache a static page for a year.
  if (rejection === null) return NextResponse.next({ headers: { "cache-control": "private, no-store" } });
  // Without JavaScript, a browser submits a server action as a multipart form.
  const isFormAction = mode === "navigate" && request.headers.get("content-type")?.startsWith("multipart/form-data");
  const location =
    (isAction || isFormAction) && rejection.status === 401 && !session.userId ? "/" : rejection.headers.location;
  if (location === undefined) return toResponse(rejection);
  return isAction ? redirectAction(request, location) : NextResponse.redirect(new URL(location, request.url), 303);
}

/** Serves a page where users can list and log out their devices. In `route.ts`: `export const { GET, POST } = devices()`. */
export function devices(options?: DevicesOptions): { GET: RouteHandler<unknown>; POST: RouteHandler<unknown> } {
  checkDevicesOptions(options);
  const handler = route((request, session) => devicesPage(session, request, options).then(toResponse));
  return { GET: handler, POST: handler };
}

/** Makes the router navigate. The browser would follow an HTTP redirect itself and pass HTML to the router, which fails. */
function redirectAction(request: NextRequest, location: string): Response {
  // Behind a proxy, `request.url` may contain an internal address.
  const origin = URL.parse(request.headers.get("origin") ?? "")?.origin ?? "";
  const page = /^https?:/.test(origin) ? origin + new URL(request.url).pathname : request.url;
  const target = `${new URL(location, page).href.replaceAll(";", "%3B")};replace`;
  const headers = { "x-action-redirect": target, "www-authenticate": "Bearer", "cache-control": "no-store" };
  return new Response(null, { status: 401, headers });
}

/** Adds the digest by which Next.js recognizes `redirect("/")`. It copies the error, which other requests may share. */
function redirectIfUncaught(error: CurfewError): CurfewError {
  if (!(error instanceof LoginRequired) || error instanceof StepUpRequired || error.isReplaced === true) return error;
  const copy = new LoginRequired(error.message, { code: error.code, status: error.status, cause: error });
  return Object.assign(copy, { digest: "NEXT_REDIRECT;replace;/;303;" });
}

/** Sets a dummy cookie, which stops nginx from caching the response. Without `route`, no other header can be set. */
function preventRouteCaching(store: CookieStore): void {
  try {
    store.set({ name: "curfew-private", value: "", maxAge: 0 });
  } catch {
    // This throws in pages, which Next.js already marks as private, and in `after`, when the response has been sent.
    return;
  }
  const advice = "wrap the handler in `route` from curfew/next, and use `protect` in a proxy";
  owner().warnOnce(`a route handler calls \`curfew()\`, so a cache may serve its response to other users; ${advice}`);
}

/** Next.js sets these headers itself if no proxy has done so. */
function readConnection(header: Headers["get"]): Connection {
  return {
    secure: header("x-forwarded-proto")?.split(",")[0] === "https",
    host: header("x-forwarded-host") ?? header("host") ?? "",
    ip: header("x-real-ip") ?? header("x-forwarded-for")?.split(",")[0]?.trim() ?? null,
  };
}

function setNextCookie(store: CookieStore, { maxAge, domain, ...cookie }: Cookie): void {
  const optional = { ...(maxAge !== undefined && { maxAge }), ...(domain && { domain }) };
  store.set({ ...cookie, ...optional, httpOnly: true, path: "/" });
}
