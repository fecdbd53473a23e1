import type { ChangeRequest, FactorRequest, RevokeRequest, StartRequest } from "../client/api.js";
import { CurfewError, LoginRequired } from "../errors.js";
import type { Claims } from "../index.js";
import type { ActiveSession, Credential } from "./checker.js";
import type { CookieState } from "./cookie-state.js";
import type { Cookie } from "./cookies.js";
import { isForged } from "./cross-site.js";
import { type Device, deviceAttributes, endDevices, listDevices } from "./devices.js";
import { CrossSiteRequest, forUser } from "./problem.js";
import type { WebRequest } from "./request.js";
import type { Services } from "./services.js";
import { checkStepUp, type StepUp } from "./step-up.js";
import type { SessionWatch } from "./watch.js";

/** What a login can set besides the user: `claims`, `ttl_seconds` and other members of the HTTP API. */
export interface LoginOptions extends Omit<StartRequest, "user_id" | "actor" | "factors"> {
  /** What the user has proven, such as `["pwd", "otp"]`. */
  factors?: readonly (string | FactorRequest)[] | undefined;
  /** The user of the present session acts as this user, for example to help. The node records the reason. */
  actor?: { reason: string } | undefined;
}

/** The changes to a session. They are merge patches: `null` removes a member. */
export interface SessionChanges {
  claims?: Record<string, unknown> | undefined;
  attributes?: Record<string, unknown> | undefined;
  /** `now`: every service with a verifier refuses JWTs with the old claims at once. */
  apply?: "now" | undefined;
}

/** A session, and how the request has shown it. */
export interface Login {
  readonly credential: Credential;
  readonly session: ActiveSession;
}

/** Who is logged in, and what the application can do about it. Each HTTP request has one. */
export class RequestSession {
  readonly #services: Services;
  readonly #request: WebRequest;
  readonly #cookies: CookieState;
  #login: Login | null;
  /** Why nobody is logged in, if the request has brought a credential. */
  #refusal: CurfewError | null;
  #watch: SessionWatch | null = null;
  #ended: AbortController | null = null;

  /** Frameworks get it from `Sessions`. */
  constructor(services: Services, request: WebRequest, cookies: CookieState, login: Login | CurfewError | null) {
    this.#services = services;
    this.#request = request;
    this.#cookies = cookies;
    this.#login = login instanceof CurfewError ? null : login;
    this.#refusal = login instanceof CurfewError ? login : null;
  }

  /** The user who is logged in, or `null`. */
  get userId(): string | null {
    return this.#login?.session.userId ?? null;
  }

  get sessionId(): string | null {
    return this.#login?.session.sessionId ?? null;
  }

  /** The claims of the JWT, with those that the login has set, such as a role. */
  get claims(): Claims | null {
    return this.#login?.session.claims ?? null;
  }

  /** The JWT, for requests to your other services. */
  get jwt(): string | null {
    return this.#login?.session.jwt ?? null;
  }

  /** The session token, for clients that keep no cookies. It is a secret: do not log it. */
  get sessionToken(): string | null {
    return this.#login?.credential.kind === "token" ? this.#login.credential.value : null;
  }

  /** The member of staff who acts as the user, or `null`. */
  get actor(): string | null {
    const act = this.claims?.act;
    return typeof act === "object" && act !== null && "sub" in act && typeof act.sub === "string" ? act.sub : null;
  }

  /** Aborts when the session ends. Close the stream or the WebSocket then. */
  get ended(): AbortSignal {
    this.#ended ??= new AbortController();
    if (this.#watch === null) this.#follow();
    return this.#ended.signal;
  }

  /** Throws unless somebody is logged in, and as strongly and recently as you ask for. */
  require(stepUp: StepUp = {}): void {
    const { session } = this.#present();
    checkStepUp(session.claims, stepUp);
  }

  /**
   * Logs the user in, after you have checked the password. An earlier session of this browser ends, so that nobody can
   * prepare a session for somebody else.
   */
  login(userId: string, options: LoginOptions = {}): Promise<void> {
    return this.#do(async () => {
      if (typeof userId !== "string" || userId === "") throw new TypeError("login: the id of the user must be a text that is not empty");
      if (isForged(this.#request, this.#services.trustedOrigins)) throw new CrossSiteRequest();
      this.#cookies.check();
      const { actor, factors = [], ...members } = options;
      const attributes = { ...deviceAttributes(this.#request), ...members.attributes };
      const request = { ...this.#services.loginDefaults, ...members, user_id: userId, attributes, factors: factors.map(toFactor) };
      const acting = actor === undefined ? {} : { actor: { session_token: this.#token(), reason: actor.reason } };
      if (actor === undefined) await this.#end({ reason: "new login in the same browser" });
      const started = await this.#services.client.start({ ...request, ...acting });
      if (members.audience == null) this.#services.checker.checkAudience(started.session.audience);
      this.#enter(started.session_token, this.#services.checker.remember(started.session_token, started.session_jwt));
      this.#cookies.set(started.session_token, started.session);
    });
  }

  /** Ends the session, and has the browser delete the cookie. */
  logout(): Promise<void> {
    return this.#do(() => this.#end({ reason: "logout" }));
  }

  /** Ends all sessions of the user: on every device, or on every other device with `keepThis`. */
  logoutEverywhere({ keepThis = false }: { keepThis?: boolean | undefined } = {}): Promise<void> {
    return this.#do(async () => {
      const { userId: user_id, sessionId } = this.#present().session;
      const reason = "logout everywhere";
      if (keepThis) await this.#services.client.revoke({ user_id, except_session_id: sessionId, reason });
      else await this.#end({ user_id, reason });
    });
  }

  /** Records a factor that the user has just proven, such as `otp`. The session goes on with a new token. */
  addFactor(method: string): Promise<void> {
    return this.#change({ add_factor: { method } });
  }

  /** Changes the claims or attributes of the session, for example the role of the user. */
  change(changes: SessionChanges): Promise<void> {
    return this.#change(changes);
  }

  /** Lists the devices on which the user is logged in, the present one first. */
  devices(): Promise<Device[]> {
    return this.#do(() => listDevices(this.#services.client, this.#token()));
  }

  /** Logs the user out on one device, or on all others. */
  endDevice(which: { session_id: string } | { others: true }): Promise<void> {
    return this.#do(async () => {
      if ("session_id" in which && which.session_id === this.sessionId) return this.logout();
      await endDevices(this.#services.client, this.#token(), which);
    });
  }

  /** The cookie that the response must set. Adapters ask for it when the response begins. */
  cookieAtBegin(cacheControl?: number | string | string[]): Cookie | null {
    return this.#cookies.atBegin(isPublic(cacheControl), (token) => this.#services.checker.wasReplaced(token));
  }

  /** Ends what `ended` needs. Adapters call it when the response or the connection is over. */
  close(): void {
    this.#watch?.close();
    this.#watch = null;
  }

  #change(changes: SessionChanges & { add_factor?: { method: string } }): Promise<void> {
    return this.#do(async () => {
      const { session } = this.#present();
      if ("add_factor" in changes) this.#cookies.check();
      const wasCookie = this.#cookies.found.some(({ token }) => token === this.sessionToken);
      const changed = await this.#services.client.change(session.sessionId, changes as ChangeRequest);
      const token = changed.session_token ?? this.sessionToken;
      if (token === null) return;
      // The old token no longer counts, so the browser gets the new one even if the next request fails.
      if (wasCookie && token !== this.sessionToken) this.#cookies.set(token, changed.session);
      this.#enter(token, await this.#services.checker.reload(token));
    });
  }

  #enter(token: string, session: ActiveSession): void {
    const before = this.sessionToken;
    if (before !== null && before !== token) this.#services.checker.replace(before);
    this.#login = { credential: { kind: "token", value: token }, session };
    if (this.#watch !== null) this.#follow();
  }

  /** Ends the present session, and all others that `revocation` names. This response still arrives whole. */
  async #end(revocation: RevokeRequest): Promise<void> {
    this.#cookies.check();
    if (this.#login !== null) {
      const isWatched = this.#watch !== null;
      this.close();
      const which = revocation.user_id === undefined ? { session_id: this.#login.session.sessionId } : {};
      await this.#services.client.revoke({ ...which, ...revocation }).catch((error: unknown) => {
        if (isWatched) this.#follow();
        throw error;
      });
    }
    this.#leave();
  }

  #leave(): void {
    for (const { token } of this.#cookies.found) this.#services.checker.replace(token);
    if (this.sessionToken !== null) this.#services.checker.replace(this.sessionToken);
    this.#login = null;
    this.#refusal = null;
    this.#cookies.remove();
  }

  #follow(): void {
    this.close();
    if (this.#login === null) return;
    const { credential, session } = this.#login;
    this.#watch = this.#services.watch(credential, session, (reason) => {
      this.#login = null;
      this.#refusal = reason;
      this.#ended?.abort(reason);
    });
  }

  #present(): Login {
    if (this.#login !== null) return this.#login;
    throw forUser(this.#refusal ?? new LoginRequired("log in first", { code: "token_missing", status: 401 }));
  }

  #token(): string {
    this.#present();
    if (this.sessionToken !== null) return this.sessionToken;
    throw new LoginRequired("this needs the session token; the request has only a JWT", { code: "token_missing", status: 401 });
  }

  async #do<Result>(action: () => Promise<Result>): Promise<Result> {
    try {
      return await action();
    } catch (error) {
      throw error instanceof CurfewError ? forUser(error) : error;
    }
  }
}

function toFactor(factor: string | FactorRequest): FactorRequest {
  return typeof factor === "string" ? { method: factor } : factor;
}

function isPublic(cacheControl: number | string | string[] | undefined): boolean {
  return cacheControl !== undefined && !/no-store|private/i.test(String(cacheControl));
}
