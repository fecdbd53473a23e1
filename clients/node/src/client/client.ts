import type { AuthenticateRequest, ChangeRequest, RevokeRequest, SessionAnswer, SessionPage, SessionShape, SessionsEnded, StartRequest } from "./api.js";
import { NodeCaller } from "./caller.js";
import { checkIdToken } from "./id-token.js";
import { resolveSettings, type Settings } from "../settings.js";

/** Options of one call. */
export interface CallOptions {
  /** Ends the call early. */
  signal?: AbortSignal | undefined;
  /** The time for this call, over all nodes, in milliseconds, instead of that of the client. */
  timeoutMs?: number | undefined;
}

/** Options of a call that writes. */
export interface WriteOptions extends CallOptions {
  /** The node does writes with the same key once. Default: a new random key for each call. */
  idempotencyKey?: string | undefined;
}

/** Options of a list. */
export interface ListOptions extends CallOptions {
  /** Which sessions to list. Default: `active`. */
  status?: "active" | "all" | undefined;
}

/** Any route of the HTTP API. */
export interface ApiRequest extends WriteOptions {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** The path with its query string, such as `/v1/devices`. */
  path: string;
  /** The JSON body. */
  body?: object | undefined;
  /** The credential to send instead of the API key. */
  bearer?: string | undefined;
}

/** The session of a visitor, who has not logged in. It has no JWT. */
export type VisitorSession = SessionAnswer & { session_token: string };
/** A session that has just started, with both credentials. */
export type StartedSession = SessionAnswer & { session_token: string; session_jwt: string; jwt_expires_at: string };
/** An active session, with a fresh JWT. That of a visitor, whose `user_id` is `null`, has none. */
export type AuthenticatedSession = SessionAnswer & { session_jwt: string; jwt_expires_at: string };

/**
 * Starts, checks, changes and revokes sessions. The members of requests and responses are those of the HTTP API.
 *
 * Each method tries one node after the other until `timeoutMs` is over. A write is done once, however often it is
 * repeated. Each method rejects with a subclass of `CurfewError` that says what to do.
 *
 * ```js
 * const client = new Client();
 * const { session_token } = await client.start({ user_id: "ada", claims: { role: "admin" } });
 * ```
 */
export class Client {
  readonly #caller: NodeCaller;

  /** Throws if a setting is wrong, or if there is no API key. */
  constructor(settings: Settings = {}) {
    this.#caller = new NodeCaller(resolveSettings(settings));
  }

  /** Starts a session. Keep its `session_token` in the user's cookie: only this response has it. */
  async start(request: StartRequest & { user_id: string }, options?: WriteOptions): Promise<StartedSession>;
  /** Without `user_id`, the session is that of a visitor. */
  async start(request: StartRequest, options?: WriteOptions): Promise<VisitorSession>;
  async start(request: StartRequest, options?: WriteOptions): Promise<VisitorSession> {
    checkIdToken("start: id_token", request.id_token);
    return this.#write("POST", "/v1/sessions", request, options);
  }

  /** Checks `session_token` or `session_jwt`, and returns the session with a fresh JWT. */
  async authenticate(request: AuthenticateRequest, options?: WriteOptions): Promise<AuthenticatedSession> {
    const isWrite = request.extend_seconds != null;
    const call = { method: "POST", path: "/v1/sessions/authenticate", body: request, isWrite };
    return (await this.#caller.call({ ...call, ...options })) as AuthenticatedSession;
  }

  /** Shows a session, even after its end. */
  async get(sessionId: string, options?: CallOptions): Promise<SessionAnswer> {
    return this.#read(`/v1/sessions/${encode(sessionId)}`, options);
  }

  /** Iterates over the sessions of a user, oldest first: the active ones, or with `status: "all"` also those that have ended. */
  async *list(userId: string, options: ListOptions = {}): AsyncGenerator<SessionShape, void, undefined> {
    const query = new URLSearchParams({ status: options.status ?? "active", limit: "1000" });
    for (;;) {
      const page: SessionPage = await this.#read(`/v1/users/${encode(userId)}/sessions?${query.toString()}`, options);
      yield* page.sessions;
      if (page.next_cursor === null) return;
      query.set("cursor", page.next_cursor);
    }
  }

  /**
   * Changes `attributes` and `claims`, or adds a factor. A new factor brings a new `session_token` for the cookie. With
   * `apply: "now"`, verifiers refuse the JWTs from before the change, and the next `authenticate` brings a new one.
   */
  async change(sessionId: string, request: ChangeRequest, options?: WriteOptions): Promise<SessionAnswer> {
    return this.#write("PATCH", `/v1/sessions/${encode(sessionId)}`, request, options, request.confirm === "everywhere");
  }

  /**
   * Ends one session, or those of a user. An unknown or ended session is no error: `revoked` does not count it. With
   * `confirm: "everywhere"` it resolves when no node and no verifier accepts the sessions any more.
   */
  async revoke(request: RevokeRequest, options?: WriteOptions): Promise<SessionsEnded> {
    return this.#write("POST", "/v1/sessions/revoke", request, options, request.confirm === "everywhere");
  }

  /** Calls a route that has no method here, with the same tries and errors. */
  async request<Answer = unknown>({ method, path, ...rest }: ApiRequest): Promise<Answer> {
    return (await this.#caller.call({ method, path, isWrite: method !== "GET", ...rest })) as Answer;
  }

  /** Closes the connections that are kept for later calls. They do not keep the process alive. */
  close(): void {
    this.#caller.close();
  }

  async #read<Answer>(path: string, options?: CallOptions): Promise<Answer> {
    return (await this.#caller.call({ method: "GET", path, isWrite: false, ...options })) as Answer;
  }

  async #write<Answer>(method: string, path: string, body: object, options?: WriteOptions, mayWait = false): Promise<Answer> {
    return (await this.#caller.call({ method, path, body, isWrite: true, mayWait, ...options })) as Answer;
  }
}

/** Writes a name as one part of a path, also if it is `..`. */
function encode(name: string): string {
  return encodeURIComponent(name.toWellFormed()).replaceAll(".", "%2E");
}
