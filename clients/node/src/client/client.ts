import type {
  AuthenticateRequest,
  ChangeRequest,
  ChangeSessionsRequest,
  RefreshRequest,
  RevokeRequest,
  SessionAnswer,
  SessionPage,
  SessionShape,
  SessionsChanged,
  SessionsEnded,
  StartRequest,
} from "./api.js";
import { type Call, FailoverTransport, type Transport } from "./transport.js";
import { READ_DATA_PATH } from "./batch.js";
import { checkIdToken } from "./id-token.js";
import type { RequestScope } from "./request-scope.js";
import { checkSelector, LOGIN_CRITERIA, mayWait, type Selector, toSelector } from "./selector.js";
import type { Untyped } from "./untyped.js";
import { checkOptions } from "../options.js";
import { resolveSettings, type Settings } from "../settings.js";

const CALL_OPTIONS = ["signal", "timeoutMs", "idempotencyKey", "ignoreOverlap", "isProbe", "scope"];
const SELECTOR_PATHS = ["/v1/sessions/revoke", "/v1/sessions/change"];

export interface CallOptions {
  /** Aborts the call. */
  signal?: AbortSignal | undefined;
  /** The timeout for this call across all nodes, in milliseconds. Overrides the client's setting. */
  timeoutMs?: number | undefined;
  /** @internal Tries each node only once. */
  isProbe?: boolean;
}

export interface WriteOptions extends CallOptions {
  /** Writes with the same key are applied only once. Default: a new random key for each call. */
  idempotencyKey?: string | undefined;
  /** Ignores the revocations and changes that other requests have made since the current HTTP request began. */
  ignoreOverlap?: boolean | undefined;
  /** @internal */
  scope?: RequestScope;
}

export interface ListOptions extends CallOptions {
  /** Which sessions to list. Default: `active`. */
  status?: "active" | "all" | undefined;
}

/** A request to any HTTP API route. */
export interface ApiRequest extends WriteOptions {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** The path with its query string, such as `/v1/devices`. */
  path: string;
  /** The JSON body. */
  body?: object | undefined;
  /** The credential to send instead of the API key. */
  bearer?: string | undefined;
}

/** An anonymous session. It has no user and no JWT. */
export type VisitorSession = SessionAnswer & { session_token: string };
/** A session that has just started, with both credentials. */
export type StartedSession = SessionAnswer & { session_token: string; session_jwt: string; jwt_expires_at: string };
/** A new session with refresh token rotation. It has no session token. */
export type RotatingSession = Omit<StartedSession, "session_token"> & { refresh_token: string };
/** An active session with a fresh JWT. An anonymous session, whose `user_id` is `null`, has no JWT. */
export type AuthenticatedSession = SessionAnswer & { session_jwt: string; jwt_expires_at: string };

/**
 * Creates, checks, changes, and revokes sessions. Requests and responses have the same fields as in the HTTP API.
 *
 * Each method tries the nodes in turn until `timeoutMs` expires. A write is applied only once, no matter how often it
 * is retried. On failure, methods reject with a subclass of `CurfewError` that indicates what to do.
 *
 * ```js
 * const client = new Client();
 * const { session_token } = await client.start({ user_id: "ada", claims: { role: "admin" } });
 * ```
 */
export class Client {
  readonly #transport: Transport;

  /** Throws if a setting is invalid or the API key is missing. */
  constructor(settings?: Settings);
  /** @internal */
  constructor(settings: undefined, transport: Transport);
  constructor(settings: Settings = {}, transport: Transport = new FailoverTransport(resolveSettings(settings))) {
    this.#transport = transport;
  }

  /** @internal Returns a client that shares this one's connections, and makes every call for this request. */
  forRequest(scope: RequestScope | null, trace: Readonly<Record<string, string>> | null): Client {
    return new Client(undefined, {
      call: (call) => this.#transport.call({ scope, trace, ...call }),
      close: () => undefined,
    });
  }

  /** Creates a session from a request of type `any`. Its `rotation` field determines which of the two tokens is present. */
  async start(
    request: StartRequest & { user_id: string } & Untyped,
    options?: WriteOptions,
  ): Promise<StartedSession & RotatingSession>;
  /** Creates a session with refresh token rotation. The response contains `refresh_token` instead of `session_token`. */
  async start(
    request: StartRequest & { user_id: string; rotation: true },
    options?: WriteOptions,
  ): Promise<RotatingSession>;
  /** Creates a session. Store its `session_token` in the user's cookie, because only this response contains it. */
  async start(request: StartRequest & { user_id: string }, options?: WriteOptions): Promise<StartedSession>;
  /** Without `user_id`, creates an anonymous session. */
  async start(request: StartRequest, options?: WriteOptions): Promise<VisitorSession>;
  async start(request: StartRequest, options?: WriteOptions): Promise<SessionAnswer> {
    checkIdToken("start: id_token", request.id_token);
    checkSelector(request, LOGIN_CRITERIA);
    return this.#write("POST", "/v1/sessions", request, options);
  }

  /** Checks `session_token` or `session_jwt`, and returns the session with a fresh JWT. */
  async authenticate(request: AuthenticateRequest, options?: WriteOptions): Promise<AuthenticatedSession> {
    const isWrite = request.extend_seconds != null;
    const call = { method: "POST", path: "/v1/sessions/authenticate", body: request, isWrite };
    return this.#call(call, options);
  }

  /**
   * Exchanges a refresh token for a JWT. If the response contains a `refresh_token`, it replaces the one that you sent.
   * Safe to retry.
   */
  async refresh(request: RefreshRequest, options?: CallOptions): Promise<AuthenticatedSession> {
    const call = { method: "POST", path: "/v1/sessions/refresh", body: request, isWrite: false };
    return this.#call(call, options);
  }

  /** Returns a session, even if it has ended. */
  async get(sessionId: string, options?: CallOptions): Promise<SessionAnswer> {
    return this.#read(`/v1/sessions/${encodePathSegment(sessionId)}`, options);
  }

  /**
   * Iterates over the active sessions of a user or a selector, oldest first. For a user, `status: "all"` includes ended
   * sessions.
   */
  async *list(
    sessions: string | Omit<Selector, "all_applications">,
    { status = "active", ...options }: ListOptions = {},
  ): AsyncGenerator<SessionShape, void, undefined> {
    const selector = toSelector("list", sessions);
    const isUser = typeof sessions === "string";
    if (!isUser && status !== "active") throw new TypeError("list: status requires a user ID instead of a selector");
    const path = isUser ? `/v1/users/${encodePathSegment(sessions)}/sessions` : "/v1/sessions";
    const query = new URLSearchParams({ limit: "1000" });
    for (const [name, value] of Object.entries<unknown>(isUser ? { status } : selector))
      if (value != null) query.set(name, value as string);
    for (;;) {
      const page: SessionPage = await this.#read(`${path}?${query.toString()}`, options);
      yield* page.sessions;
      if (page.next_cursor === null) return;
      query.set("cursor", page.next_cursor);
    }
  }

  /**
   * Changes `attributes`, `claims`, and `tags`, or adds a factor. Adding a factor returns a new `session_token` for the cookie.
   * If the claims change, verifiers reject the session's earlier JWTs, unless you pass `apply: "next_jwt"`.
   */
  async change(sessionId: string, request: ChangeRequest, options?: WriteOptions): Promise<SessionAnswer> {
    return this.#write("PATCH", `/v1/sessions/${encodePathSegment(sessionId)}`, request, options, mayWait(request));
  }

  /**
   * Merges `claims` into all selected sessions, or lowers their `idle_timeout_seconds` or `max_age_seconds`. Verifiers
   * reject their earlier JWTs. A session that is already past a new limit is revoked.
   */
  async changeSessions(request: ChangeSessionsRequest, options?: WriteOptions): Promise<SessionsChanged> {
    return this.#write("POST", "/v1/sessions/change", request, options, mayWait(request));
  }

  /** Calls {@link changeSessions} for the claims of a user or a selector, and returns how many sessions it changed. */
  async changeClaims(
    sessions: string | Selector,
    claims: Record<string, unknown>,
    { confirm, ...options }: WriteOptions & Pick<ChangeSessionsRequest, "confirm"> = {},
  ): Promise<number> {
    const request = { ...toSelector("changeClaims", sessions), claims, ...(confirm != null && { confirm }) };
    return (await this.changeSessions(request, options)).changed;
  }

  /**
   * Revokes one session, or those that match a {@link Selector}. An unknown or ended session is not an error, but is not
   * counted in `revoked`. With `confirm: "everywhere"`, resolves only when no node or verifier accepts the sessions.
   */
  async revoke(request: RevokeRequest, options?: WriteOptions): Promise<SessionsEnded> {
    return this.#write("POST", "/v1/sessions/revoke", request, options, mayWait(request));
  }

  /** Calls a route that has no dedicated method, with the same retries and errors. */
  async request<Result = unknown>({ method, path, body, bearer, ...options }: ApiRequest): Promise<Result> {
    return this.#call({ method, path, body, bearer, isWrite: method !== "GET" && path !== READ_DATA_PATH }, options);
  }

  /** Closes the pooled connections. Idle connections do not keep the process alive. */
  close(): void {
    this.#transport.close();
  }

  #read<Result>(path: string, options?: CallOptions): Promise<Result> {
    return this.#call({ method: "GET", path, isWrite: false }, options);
  }

  async #call<Result>(call: Call, options: WriteOptions = {}): Promise<Result> {
    checkOptions("this method of Client", options, CALL_OPTIONS);
    if (SELECTOR_PATHS.includes(call.path)) checkSelector(call.body ?? {});
    return (await this.#transport.call(Object.assign(call, options))) as Result;
  }

  #write<Result>(method: string, path: string, body: object, options?: WriteOptions, isSlow = false): Promise<Result> {
    return this.#call({ method, path, body, isWrite: true, mayWait: isSlow }, options);
  }
}

/** Also escapes dots, so that `..` isn't treated as a parent directory. */
function encodePathSegment(name: string): string {
  return encodeURIComponent(name.toWellFormed()).replaceAll(".", "%2E");
}
