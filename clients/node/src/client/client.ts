import type {
  AuthenticateRequest,
  ChangeRequest,
  RefreshRequest,
  RevokeRequest,
  SessionAnswer,
  SessionPage,
  SessionShape,
  SessionsEnded,
  StartRequest,
} from "./api.js";
import { type Call, FailoverTransport, type Transport } from "./transport.js";
import { checkIdToken } from "./id-token.js";
import type { Untyped } from "./untyped.js";
import { RequestRefused } from "../errors.js";
import { checkOptions } from "../options.js";
import { resolveSettings, type Settings } from "../settings.js";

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

  /** @internal Returns a client that shares this one's connections, and sends these headers with every call. */
  withTrace(trace: Readonly<Record<string, string>>): Client {
    return new Client(undefined, { call: (call) => this.#transport.call({ ...call, trace }), close: () => undefined });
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

  /** Iterates over a user's active sessions, oldest first. Pass `status: "all"` to include ended sessions. */
  async *list(userId: string, options: ListOptions = {}): AsyncGenerator<SessionShape, void, undefined> {
    const { status = "active", ...rest } = options;
    yield* this.#list(userId, { status }, rest);
  }

  async *#list(
    userId: string,
    parameters: Record<string, string>,
    options?: CallOptions,
  ): AsyncGenerator<SessionShape, void, undefined> {
    const query = new URLSearchParams({ ...parameters, limit: "1000" });
    for (;;) {
      const page: SessionPage = await this.#read(
        `/v1/users/${encodePathSegment(userId)}/sessions?${query.toString()}`,
        options,
      );
      yield* page.sessions;
      if (page.next_cursor === null) return;
      query.set("cursor", page.next_cursor);
    }
  }

  /**
   * Changes `attributes` and `claims`, or adds a factor. Adding a factor returns a new `session_token` for the cookie.
   * If you change or remove a claim, verifiers reject the session's earlier JWTs, unless you pass `apply: "next_jwt"`.
   */
  async change(sessionId: string, request: ChangeRequest, options?: WriteOptions): Promise<SessionAnswer> {
    return this.#write(
      "PATCH",
      `/v1/sessions/${encodePathSegment(sessionId)}`,
      request,
      options,
      request.confirm === "everywhere",
    );
  }

  /**
   * Merges claims into all of a user's active sessions with `apply: "now"`, and returns how many it changed. It is safe
   * to repeat after a failure. A login that completes during the call may keep the old claims.
   */
  async changeClaims(userId: string, claims: Record<string, unknown>, options: CallOptions = {}): Promise<number> {
    checkOptions("changeClaims", options, ["signal", "timeoutMs"]);
    let changed = 0;
    for await (const { session_id } of this.#list(userId, { status: "active", consistency: "strict" }, options)) {
      try {
        await this.change(session_id, { claims, apply: "now" }, options);
        changed++;
      } catch (error) {
        // The session has just ended, or it belongs to another application that has the same users.
        if (!(error instanceof RequestRefused && ["session_ended", "session_not_found"].includes(error.code)))
          throw error;
      }
    }
    return changed;
  }

  /**
   * Revokes one session or all of a user's sessions. An unknown or ended session is not an error, but is not counted in
   * `revoked`. With `confirm: "everywhere"`, resolves only when no node or verifier accepts the sessions.
   */
  async revoke(request: RevokeRequest, options?: WriteOptions): Promise<SessionsEnded> {
    return this.#write("POST", "/v1/sessions/revoke", request, options, request.confirm === "everywhere");
  }

  /** Calls a route that has no dedicated method, with the same retries and errors. */
  async request<Answer = unknown>({ method, path, body, bearer, ...options }: ApiRequest): Promise<Answer> {
    return this.#call({ method, path, body, bearer, isWrite: method !== "GET" }, options);
  }

  /** Closes the pooled connections. Idle connections do not keep the process alive. */
  close(): void {
    this.#transport.close();
  }

  async #read<Answer>(path: string, options?: CallOptions): Promise<Answer> {
    return this.#call({ method: "GET", path, isWrite: false }, options);
  }

  async #call<Answer>(call: Call, options: WriteOptions = {}): Promise<Answer> {
    checkOptions("this method of Client", options, ["signal", "timeoutMs", "idempotencyKey", "isProbe"]);
    return (await this.#transport.call({ ...call, ...options })) as Answer;
  }

  async #write<Answer>(
    method: string,
    path: string,
    body: object,
    options?: WriteOptions,
    mayWait = false,
  ): Promise<Answer> {
    return this.#call({ method, path, body, isWrite: true, mayWait }, options);
  }
}

/** Also escapes dots, so that `..` isn't treated as a parent directory. */
function encodePathSegment(name: string): string {
  return encodeURIComponent(name.toWellFormed()).replaceAll(".", "%2E");
}
