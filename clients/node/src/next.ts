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
import { type Cookie, withChanges } from "./web/cookies/cookies.js";
import { checkDevicesOptions, devicesPage, type DevicesOptions } from "./web/devices-page.js";
import { type GuardOptions, makeGuard, warnBeforeRedirect } from "./web/guard.js";
import type { WebRequest } from "./web/request.js";
import type { RequestSession } from "./web/session.js";
import { Sessions, type WebSettings } from "./web/sessions.js";
import { mustBeAwaited } from "./web/unawaited.js";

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

/** Each copy of this module has its own error classes, so only the copy that created `sessions` recognizes its errors. */
interface Owner {
  readonly sessions: Sessions;
  readonly makeGuard: typeof makeGuard;
  readonly redirectIfUncaught: typeof redirectIfUncaught;
}

interface SharedState {
  settings?: WebSettings;
  owner?: Owner;
  hasWarned?: boolean;
  /** Each request has its own cookie store, and so does the render that follows a server action. */
  requests?: WeakMap<CookieStore, { readonly cookie: string; readonly session: Promise<RequestSession> }>;
  scopes?: WeakMap<CookieStore, RequestScope>;
  /** The cookies that this package has set, by the request's headers, which an action shares with its render. */
  changes?: WeakMap<object, Map<string, string>>;
}

/** Next.js loads this module several times into one process. All copies share one verifier. */
const shared = globalThis as unknown as Record<symbol, SharedState | undefined>;
const SHARED = Symbol.for("curfew.next");

// A server action can use a `Client` before it calls `curfew()`. Outside a request, `cookies` throws.
ambient.find = async () => {
  try {
    return scopeOf(await cookies());
  } catch {
    return null;
  }
};

function scopeOf(store: CookieStore): RequestScope {
  const scopes = ((shared[SHARED] ??= {}).scopes ??= new WeakMap());
  const scope = ambient.storage.getStore() ?? scopes.get(store) ?? new RequestScope();
  if (!scopes.has(store))
    after(() => {
      scope.hasResponded = true;
    });
  scopes.set(store, scope);
  return scope;
}

/** Supplies settings that aren't in the environment. Call it from `register` in `instrumentation.ts`. */
export function configure(settings: WebSettings): void {
  shared[SHARED]?.owner?.sessions.close();
  shared[SHARED] = { settings };
}

function owner(): Owner {
  const state = (shared[SHARED] ??= {});
  return (state.owner ??= { sessions: new Sessions(state.settings), makeGuard, redirectIfUncaught });
}

function sessions(): Sessions {
  return owner().sessions;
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
  // Never read credentials from the cookie store, which decodes values and keeps only one cookie of each name.
  const cookie = withChanges(requestHeaders.get("cookie"), changedCookies(requestHeaders));
  const requests = ((shared[SHARED] ??= {}).requests ??= new WeakMap());
  const opened = requests.get(store);
  if (opened?.cookie === cookie) return opened.session;
  const session = openSession(requestHeaders, store, cookie);
  requests.set(store, { cookie, session });
  return session;
}

function changedCookies(requestHeaders: object): Map<string, string> {
  const changes = ((shared[SHARED] ??= {}).changes ??= new WeakMap());
  const changed = changes.get(requestHeaders) ?? new Map<string, string>();
  changes.set(requestHeaders, changed);
  return changed;
}

async function openSession(
  requestHeaders: Pick<Headers, "get" | "has">,
  store: CookieStore,
  cookieHeader: string,
): Promise<RequestSession> {
  const header = (name: string): string | null => (name === "cookie" ? cookieHeader : requestHeaders.get(name));
  // Next.js doesn't expose the method here, but browsers send `Origin` with every POST.
  const method = requestHeaders.has("origin") ? "POST" : "GET";
  const request: WebRequest = { method, header, ...readForwarded(requestHeaders) };
  const hasBody = Number(requestHeaders.get("content-length")) > 0 || requestHeaders.has("transfer-encoding");
  const session = await sessions().openWebRequest(
    request,
    {
      mayBeReadOnly: !hasBody && !requestHeaders.has("origin"),
      hasBegun: () => false,
      setCookie: (cookie) => {
        setNextCookie(store, cookie);
        changedCookies(requestHeaders).set(cookie.name, cookie.value);
      },
    },
    scopeOf(store),
  );
  // A body indicates a POST, such as a server action, whose response is never cached.
  if (!hasBody && !sessions().isInFetch) preventRouteCaching(store, session);
  const isAction =
    requestHeaders.has("next-action") || (hasBody && requestHeaders.get("sec-fetch-mode") === "navigate");
  // While the session is active, a redirect would make a failed logout look successful.
  if (isAction && !sessions().isInFetch && session.activeLoginWarning === undefined)
    session.adaptErrors(owner().redirectIfUncaught);
  after(() => {
    shared[SHARED]?.requests?.delete(store);
    session.endHandler();
    session.close();
  });
  session.beginHandler();
  session.endHandler(HANDLER_MAX_MS);
  return session;
}

/** Wraps a route handler and passes it the session. `LoginRequired` becomes a 401 response, and `Unavailable` a 503. */
export function route<Context>(handler: SessionHandler<Context>): RouteHandler<Context> {
  return (request, context) =>
    sessions().fetch(
      request,
      async (session) => {
        try {
          return await handler(request, session, context);
        } catch (error) {
          // `redirect()` throws, and Next.js then sends only the cookies in its own store.
          const changes = error instanceof CurfewError ? [] : session.finalizeCookies();
          for (const cookie of changes) setNextCookie(await cookies(), cookie);
          throw error;
        }
      },
      readForwarded(request.headers),
    );
}

/**
 * Creates the function for `proxy.ts`, which lets only logged-in users reach the pages behind it. This is the only
 * place where a page request can return 503 or delete the cookie of an ended session.
 */
export function protect(options: ProtectOptions = {}): (request: NextRequest) => Promise<Response> {
  makeGuard(options); // Rejects invalid options at startup.
  return (request) =>
    sessions().fetch(
      request,
      async (session) => {
        const isAction = request.method === "POST" && request.headers.has("next-action");
        // The login page would look like a successful logout, so an active session and a script get 401 instead.
        const mayBeLogout = session.mayBeRejectedLogout;
        const leavesPage = isAction || (request.headers.get("sec-fetch-mode") ?? "navigate") === "navigate";
        if (mayBeLogout && leavesPage) {
          if (session.activeLoginWarning !== undefined) {
            const warning = warnBeforeRedirect(options.loginPage ?? "/", session.activeLoginWarning);
            return new Response(warning.body, warning);
          }
          await session.revokeRejectedTokens();
        }
        // Otherwise, assume HTML, because the Next.js router fetches pages with other `Accept` values.
        const rejection = owner().makeGuard(options)(session, mayBeLogout && !leavesPage ? undefined : "text/html");
        // Override the page's header, which would let a CDN cache a static page for a year.
        if (rejection === null) return NextResponse.next({ headers: { "cache-control": "private, no-store" } });
        const { status, headers, body } = rejection;
        const location =
          (isAction || isFormAction(request)) && status === 401 && !session.hasUser ? "/" : headers.location;
        if (location === undefined) return new Response(body, { status, headers });
        return isAction
          ? redirectAction(request, location)
          : NextResponse.redirect(new URL(location, request.url), 303);
      },
      readForwarded(request.headers),
    );
}

/** Serves a page where users can list and log out their devices. In `route.ts`: `export const { GET, POST } = devices()`. */
export function devices(options?: DevicesOptions): { GET: RouteHandler<unknown>; POST: RouteHandler<unknown> } {
  checkDevicesOptions(options);
  const handler = route(async (request, session) => {
    const { status, headers, body } = await devicesPage(session, request, options);
    return new Response(body, { status, headers });
  });
  return { GET: handler, POST: handler };
}

/** Without JavaScript, a browser submits a server action as a multipart form. */
function isFormAction({ headers }: NextRequest): boolean {
  return (
    headers.get("sec-fetch-mode") === "navigate" &&
    headers.get("content-type")?.startsWith("multipart/form-data") === true
  );
}

/** Makes the router navigate. The browser would follow an HTTP redirect itself and pass HTML to the router, which fails. */
function redirectAction(request: NextRequest, location: string): Response {
  // Behind a proxy, `request.url` may contain an internal address.
  const origin = request.headers.get("origin") ?? "";
  const page =
    /^https?:/.test(origin) && URL.canParse(origin)
      ? new URL(origin).origin + new URL(request.url).pathname
      : request.url;
  const target = new URL(location, page).href.replaceAll(";", "%3B");
  return new Response(null, {
    status: 401,
    headers: { "x-action-redirect": `${target};replace`, "www-authenticate": "Bearer", "cache-control": "no-store" },
  });
}

/** Adds the digest by which Next.js recognizes `redirect("/")`. It copies the error, which other requests may share. */
function redirectIfUncaught(error: CurfewError): CurfewError {
  if (!(error instanceof LoginRequired) || error instanceof StepUpRequired || error.isReplaced === true) return error;
  const copy = new LoginRequired(error.message, { code: error.code, status: error.status, cause: error });
  return Object.assign(copy, { digest: "NEXT_REDIRECT;replace;/;303;" });
}

/** Sets a dummy cookie, which stops nginx from caching the response. Without `route`, no other header can be set. */
function preventRouteCaching(store: CookieStore, session: RequestSession): void {
  if (!session.hasUser && !session.hasBrowserId) return;
  try {
    store.set({ name: "curfew-private", value: "", maxAge: 0 });
  } catch {
    // This throws in pages, which Next.js already marks as private, and in `after`, when the response has been sent.
    return;
  }
  const state = (shared[SHARED] ??= {});
  if (state.hasWarned === true) return;
  state.hasWarned = true;
  process.emitWarning(
    "a route handler calls `curfew()`, so a cache may serve its response to other users; wrap the handler in `route` from curfew/next, and use `protect` in a proxy",
  );
}

/** Next.js sets these headers itself if no proxy has done so. */
function readForwarded(requestHeaders: Pick<Headers, "get">): Pick<WebRequest, "secure" | "host" | "ip"> {
  return {
    secure: requestHeaders.get("x-forwarded-proto")?.split(",")[0] === "https",
    host: requestHeaders.get("x-forwarded-host") ?? requestHeaders.get("host") ?? "",
    ip: requestHeaders.get("x-real-ip") ?? requestHeaders.get("x-forwarded-for")?.split(",")[0]?.trim() ?? null,
  };
}

function setNextCookie(store: CookieStore, cookie: Cookie): void {
  const {
    name,
    value,
    maxAgeSeconds,
    endsWithBrowser = false,
    secure,
    domain,
    sameSite = "lax",
    partitioned = false,
  } = cookie;
  store.set({
    name,
    value,
    ...(!endsWithBrowser && { maxAge: maxAgeSeconds }),
    secure,
    httpOnly: true,
    sameSite,
    partitioned,
    path: "/",
    ...(domain === null ? {} : { domain }),
  });
}
