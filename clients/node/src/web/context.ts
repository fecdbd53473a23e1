import type { DataChanges, StartRequest } from "../client/api.js";
import type { Client } from "../client/client.js";
import { ambient, type RequestScope } from "../client/request-scope.js";
import { CurfewError, type EndReason, toEndReason, unauthorized, Unavailable } from "../errors.js";
import { toUserError } from "../problem.js";
import type { SessionChecker } from "./checker.js";
import { CookieJar, type CookieRules, type WebResponse } from "./cookie-jar.js";
import type { Cookie } from "./cookies.js";
import { isHandshake, traceHeaders, type WebRequest } from "./request.js";
import { keyOf } from "./session-cache.js";
import { ANONYMOUS, identify, isLogin, type LoggedIn, type Login, type Presented, type State } from "./state.js";
import { type InFlightRequests, SessionWatch } from "./watch.js";

/** What all requests share. */
export interface Application extends CookieRules {
  readonly client: Client;
  readonly checker: SessionChecker;
  readonly inFlight: () => InFlightRequests;
  readonly continuesOnOutage: boolean;
  /** Whether requests to this path don't count as activity. */
  readonly isPassive: (path: string | undefined) => boolean;
  /** Returns the default fields of a login. `cookieSeconds` is a session object's lifetime, which restarts with use. */
  readonly loginDefaults: (cookieSeconds: number | null | undefined) => StartRequest;
}

/** A login that this request has made, and that can be made again because its cookie hasn't been sent. */
interface NewLogin {
  readonly cookieSeconds: number | null | undefined;
  /** The scope's count of writes after the login. A repetition would lose the effect of a later one. */
  readonly writeCount: number;
  /** Whether the handler has read the session's ID or a credential, which a repetition would invalidate. */
  isExposed: boolean;
  readonly repeat: (changes: DataChanges | null) => Promise<void>;
}

/**
 * One request: its state, and how its handler has used that state. It starts with only what is needed to identify the
 * user. The client, the other cookies, and the watch are created on first use.
 */
export class RequestContext {
  readonly application: Application;
  readonly request: WebRequest;
  readonly scope: RequestScope;
  readonly cookies: CookieJar;
  /** All of the request's credentials, including unused and rejected ones. Cookies come first. */
  presented: readonly Presented[] = [];
  endReason: EndReason | null = null;
  /** Whether this request has logged in or out, whichever came last. */
  lastAction: "login" | "logout" | null = null;
  newLogin: NewLogin | null = null;
  /** What the response depends on. `data` includes the user. */
  usage: "nothing" | "user" | "data" = "nothing";
  /** Whether the request has had a login. An unchecked request may have one, so caches must not store it as anonymous. */
  hadLogin = false;
  /** Whether the response body may contain a rotating session's JWT or refresh token. */
  hasIssuedTokens = false;
  /** Long-lived connections track session changes. Ordinary requests keep their initial identity. */
  isLongLived = false;
  /** The `maxAge` with which the response sends the session cookie again. */
  rolledMaxAge: number | undefined;
  /** The last error thrown to the handler, which may explain a 500 response. */
  error: CurfewError | null = null;
  /** Lets an adapter replace the errors that the handler receives. */
  adaptError: ((error: CurfewError) => CurfewError) | undefined;
  #state: State = ANONYMOUS;
  #client: Client | undefined;
  #inFlight: InFlightRequests | undefined;
  #watch: SessionWatch | null = null;
  #ended: AbortController | null = null;

  constructor(application: Application, request: WebRequest, response: WebResponse, scope: RequestScope) {
    this.application = application;
    this.request = request;
    this.scope = scope;
    this.cookies = new CookieJar(application, request, response);
  }

  /** Checks the request's credentials, and enters its first state. */
  async open(): Promise<void> {
    const { checker, crossSite, isPassive, continuesOnOutage } = this.application;
    const trigger = { kind: isPassive(this.request.path) ? "passive" : "request", source: this } as const;
    try {
      const { state, presented } = await identify(this, crossSite, (credential) => checker.check(credential, trigger));
      this.presented = presented;
      this.enter(state);
    } catch (error) {
      if (!(error instanceof Unavailable && continuesOnOutage) || crossSite.isForged(this.request))
        throw this.recordError(error);
      this.enter({ kind: "unchecked", error });
    }
  }

  /** The only way to change the state. */
  enter(state: State): void {
    this.#state = state;
    this.newLogin = null;
    this.hadLogin ||= isLogin(state) || state.kind === "unchecked";
    if (state.kind === "ended") this.#recordEnd(state.error);
    if (!isLogin(state) || this.#ended === null) return;
    if (this.#ended.signal.aborted) this.#ended = null;
    else this.#startWatch();
  }

  /** Unlike `read`, this doesn't mark the response as session-dependent. */
  get state(): State {
    if (this.isLongLived && this.#watch !== null && this.#state.kind === "logged-in") this.#state = this.#watch.login;
    return this.#state;
  }

  /** The login, even if it is provisional. */
  get login(): Login | null {
    return isLogin(this.#state) ? this.#state : null;
  }

  /** Returns the user's login for the handler, whose response then depends on it. */
  read(): LoggedIn | null {
    if (this.usage === "nothing") this.usage = "user";
    return this.state.kind === "logged-in" ? this.state : null;
  }

  /** Like `read`, for a handler that learns which session it has. */
  expose(): LoggedIn | null {
    if (this.newLogin !== null) this.newLogin.isExposed = true;
    return this.read();
  }

  requireLogin(): LoggedIn {
    const [login, state] = [this.read(), this.#state];
    if (this.isLongLived) this.#ended?.signal.throwIfAborted();
    if (login === null) throw "error" in state ? state.error : unauthorized("token_missing", "log in first");
    const code = this.isUnwatched ? this.application.checker.revocationReason(login) : null;
    if (code !== null) throw unauthorized(code, "the session has ended or changed; connect again");
    return login;
  }

  /** A login or logout would otherwise succeed without revoking the request's sessions. */
  requireChecked(): void {
    if (this.#state.kind === "unchecked") throw this.#state.error;
  }

  /** The client that makes calls on behalf of this request. */
  get client(): Client {
    return (this.#client ??= this.application.client.forRequest(this.#writeScope, traceHeaders(this.request)));
  }

  /** The writes of a WebSocket's handler may come from messages, which are not part of this request. */
  get #writeScope(): RequestScope | null {
    return this.request.method === "GET" && isHandshake(this.request) ? null : this.scope;
  }

  /** Runs the handler, and attributes the writes of every `Client` in it to this request. */
  run<Result>(handler: () => Result): Result {
    return ambient.storage.run(this.#writeScope, handler);
  }

  /** Keeps `jwt` current until `endHandler` is called, or for at most `timeoutMs`. */
  beginHandler(timeoutMs = Infinity): void {
    (this.#inFlight ??= this.application.inFlight()).add(this, performance.now() + timeoutMs);
  }

  endHandler(): void {
    this.#inFlight?.delete(this);
  }

  /** Returns the cookies to set, just before the headers are sent. A public response must not refer to the login. */
  finalizeCookies(isPublic = false): Cookie[] {
    const [login, { checker }] = [isPublic ? null : this.login, this.application];
    this.scope.beginResponse();
    if (login?.kind === "logged-in" && this.usage !== "nothing" && this.cookies.found.length > 0)
      this.cookies.extendSession(login.credential.value, checker.cache.takePendingMaxAge(keyOf(login.credential)));
    // A late cookie of a session that has ended would overwrite a newer login's cookie.
    if (login !== null && this.rolledMaxAge !== undefined && !checker.isRejected(login))
      this.cookies.extendSession(login.credential.value, this.rolledMaxAge);
    return this.cookies.finalize(isPublic);
  }

  /** Runs one of the handler's calls. */
  async perform<Result>(action: () => Promise<Result>): Promise<Result> {
    try {
      return await action();
    } catch (error) {
      throw this.recordError(error);
    }
  }

  /** Converts an error for the handler, and remembers it for the response. */
  recordError(error: unknown): unknown {
    if (!(error instanceof CurfewError)) return error;
    if (error.endReason !== null) this.#recordEnd(error);
    return (this.error = toUserError(this.adaptError?.(error) ?? error));
  }

  /** Aborts when the session ends. Reading it starts the watch. */
  get ended(): AbortSignal {
    this.#ended ??= new AbortController();
    if (this.#watch === null && !this.#ended.signal.aborted) this.#startWatch();
    return this.#ended.signal;
  }

  /** Whether this is a connection that the adapter can't observe, such as Socket.IO's, and `ended` hasn't been read. */
  get isUnwatched(): boolean {
    return this.isLongLived && this.#watch === null;
  }

  /** Keeps a connection's claims up to date. Calls `onEnd` when the session ends, or immediately if it already has. */
  stayOpen(onEnd: (reason: unknown) => unknown): void {
    this.isLongLived = true;
    const { ended } = this;
    if (ended.aborted) onEnd(ended.reason);
    else ended.addEventListener("abort", () => onEnd(ended.reason), { once: true });
  }

  /** Ends a long-lived connection whose own handler has logged out. */
  endConnection(): void {
    if (this.isLongLived) this.#ended?.abort(unauthorized("session_revoked", "the user has logged out"));
  }

  /** Runs an action that revokes the current session without aborting the response to this request. */
  async withoutWatch<Result>(action: () => Promise<Result>): Promise<Result> {
    const wasWatched = this.#watch !== null;
    this.stopWatch();
    return action().catch((error: unknown) => {
      if (wasWatched) this.#startWatch();
      throw error;
    });
  }

  readonly stopWatch = (): void => {
    // The state keeps the watch's last renewal.
    this.#state = this.state;
    this.#watch?.close();
    this.#watch = null;
  };

  #startWatch(): void {
    if (this.login === null) return;
    this.#watch?.close();
    this.#watch = new SessionWatch(this.application.checker, this.login, (reason) => {
      if (!(reason instanceof Unavailable)) this.#recordEnd(reason);
      this.#ended?.abort(reason);
    });
  }

  #recordEnd({ code, endReason }: CurfewError): void {
    this.endReason = endReason ?? toEndReason(code);
  }
}
