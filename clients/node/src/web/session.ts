import type { ChangeRequest, FactorRequest, RevokeRequest, SessionShape, StartRequest } from "../client/api.js";
import type { StartedSession, WriteOptions } from "../client/client.js";
import { idTokenField } from "../client/id-token.js";
import { ambient } from "../client/request-scope.js";
import { CurfewError, type EndReason, hasCode, LoginRequired, Refused, toEndReason, Unavailable } from "../errors.js";
import type { Claims } from "../index.js";
import { CrossSiteRequest, toUserError, fromRefused } from "../problem.js";
import { checkOptions } from "../options.js";
import { lifetimeFields } from "./lifetimes.js";
import type { ActiveSession, Login, ProvisionalLogin } from "./identity/login.js";
import { endsWithBrowser, lifetimeAttributes, maxAgeOf } from "./cookies/cookie-expiry.js";
import type { CookieState } from "./cookies/cookie-state.js";
import type { Cookie } from "./cookies/cookies.js";
import { DELIVERY_ATTRIBUTE, readRefreshToken } from "./cookies/refresh-tokens.js";
import { newBrowserId } from "./cookies/browser-cookie.js";
import { encodeEntries } from "./data/entries.js";
import { SessionData } from "./data/session-data.js";
import { DataStore } from "./data/store.js";
import { type Device, deviceAttributes, type NewTokens, revokeDevices, listDevices } from "./devices.js";
import {
  fromToken,
  ignoreMissingScope,
  refreshTokensOfOthers,
  revokeRejected,
  revokePresented,
  replaceSession,
} from "./revocation.js";
import { type Identity, isDeletable, type PresentedCredential } from "./identity/identify.js";
import type { InFlightRequest } from "./identity/in-flight.js";
import { readJwt } from "./identity/jwt.js";
import { cacheKey, keyOf } from "./identity/jwt-cache.js";
import { activeLoginWarning, isUnknownToken } from "./identity/replaced-cookie.js";
import { NEW_LOGIN_REASON, STEP_UP_MESSAGE } from "./identity/rejection-cache.js";
import { isSocket, isThirdPartyScript, type WebRequest } from "./request.js";
import { type Head, type HeadChanges, headChanges, isPublic } from "./response-head.js";
import type { Services } from "./services.js";
import { checkStepUp, readStepUp, type StepUp } from "./step-up.js";
import { SessionWatch } from "./identity/watch.js";

/** Options for a login: `claims`, `ttl_seconds`, and other HTTP API fields. */
export interface LoginOptions extends Omit<
  StartRequest,
  | "user_id"
  | "actor"
  | "factors"
  | "replaces_token"
  | "browser_id"
  | "inherit_data"
  | "id_token"
  | "rotation"
  | "provisional"
> {
  /**
   * Enables refresh token rotation. Return `jwt` to the client. With `cookie`, the refresh token is stored in an
   * `HttpOnly` cookie. With `body`, you must also return `refreshToken`.
   */
  rotation?: "cookie" | "body" | undefined;
  /**
   * The ID token from your identity provider, which you must have verified. A logout at the provider then revokes the
   * session.
   */
  idToken?: string | undefined;
  /** If `false`, the browser deletes the cookie when it closes. The session's TTL is unaffected. Default: the setting. */
  remember?: boolean | undefined;
  /** The authentication factors that you have verified, such as `["pwd", "otp"]`. */
  factors?: readonly (string | FactorRequest)[] | undefined;
  /** Makes the current session's user impersonate this user, for example for support. The node records the reason. */
  actor?: { reason: string } | undefined;
  /** Allows the login even if its user or a tag was revoked during this request, for example by a service that it called. */
  ignoreOverlap?: boolean | undefined;
}

/** Changes to a session, as merge patches (RFC 7396): nested objects are merged, and only `null` removes a field. */
export interface SessionChanges {
  claims?: Record<string, unknown> | undefined;
  attributes?: Record<string, unknown> | undefined;
  /** Replaces all of the session's tags. */
  tags?: string[] | undefined;
  /** Lowers the session's idle timeout. */
  idle_timeout_seconds?: number | undefined;
  /** Lowers how long the session lasts after its newest factor. */
  max_age_seconds?: number | undefined;
  /** When verifiers stop accepting the session's earlier JWTs: `now` by default, or with `next_jwt` once they expire. */
  apply?: ChangeRequest["apply"] | undefined;
}

/** The tags, claims, and limits of a session in one organization. */
export interface Membership extends Pick<SessionChanges, "idle_timeout_seconds" | "max_age_seconds"> {
  tags: string[];
  claims: Record<string, unknown>;
}

const LOGIN_OPTIONS = (
  "claims factors attributes remember rotation idToken actor audience data ttl_seconds idle_timeout_seconds " +
  "cap_lifetimes sessions_per_user_max sessions_per_user_tag session_token visitor_token tags max_age_seconds " +
  "ignoreOverlap"
).split(" ");
const SWITCH_OPTIONS = ["tags", "claims", "idle_timeout_seconds", "max_age_seconds"];
const CHANGE_OPTIONS = [...SWITCH_OPTIONS, "attributes", "apply", "confirm", "add_factor"];

/** Without this check, `logoutEverywhere("bob")` would log out the caller. */
const OWN_USER_HINT = ". It acts for the user of this request; for another user, use a Client";

/** The session of one HTTP request. It identifies the logged-in user and provides login and logout methods. */
export class RequestSession {
  /** @internal Whether this request has logged in or out, whichever came last. */
  lastAction: "login" | "logout" | null = null;
  /** @internal Called after the application has logged out. */
  onLogout: (() => void) | undefined;
  readonly #services: Services;
  readonly #request: WebRequest;
  readonly #cookies: CookieState;
  #login: Login | null;
  #provisional: ProvisionalLogin | null;
  /** Repeats this request's login, which had this cookie lifetime. */
  #started: { readonly cookieSeconds: number | null | undefined; readonly repeat: () => Promise<void> } | null = null;
  /** The session whose cookie the response sends again. */
  #rolled: SessionShape | null = null;
  #endReason: EndReason | null = null;
  /** All of the request's credentials, including unused and rejected ones. */
  #presented: readonly PresentedCredential[];
  /** Why the request's credential was rejected or couldn't be checked. */
  #rejection: CurfewError | null;
  /** The last error thrown to the handler, which may explain a 500 response. */
  #error: CurfewError | null = null;
  #wasRead = false;
  /** Whether the response body may contain a rotating session's JWT or refresh token. */
  #hasIssuedTokens = false;
  /** Whether the response may be specific to a user or to an anonymous session. */
  #hadUser: boolean;
  #hadLogin: boolean;
  /** Long-lived connections track session changes. Ordinary requests keep their initial identity. */
  #isLongLived = false;
  #watch: SessionWatch | null = null;
  /** The latest login reported by the watch. */
  #renewed: Login | null = null;
  #inFlight: InFlightRequest | null = null;
  #ended: AbortController | null = null;
  #store: DataStore | null = null;
  #adaptError: ((error: CurfewError) => CurfewError) | null = null;

  /** Obtain instances from `Sessions` instead of calling this constructor. */
  constructor(
    services: Services,
    request: WebRequest,
    cookies: CookieState,
    { login, provisional, rejection, presented }: Identity,
  ) {
    this.#services = services;
    this.#request = request;
    this.#cookies = cookies;
    this.#login = login;
    this.#provisional = provisional ?? null;
    this.#rejection = rejection;
    if (rejection instanceof LoginRequired) this.#recordEnd(rejection);
    this.#presented = presented;
    // An unchecked request may have a user, so caches must not store its response as the anonymous page.
    this.#hadUser = this.#hadLogin = this.anyLogin !== null || rejection instanceof Unavailable;
  }

  /** The ID of the logged-in user, or `null`. */
  get userId(): string | null {
    return this.#readLogin()?.session.userId ?? null;
  }

  get sessionId(): string | null {
    return this.#readLogin()?.session.sessionId ?? null;
  }

  /** The JWT's claims, including custom claims such as a role. */
  get claims(): Claims | null {
    return this.#readLogin()?.session.claims ?? null;
  }

  /** The JWT, for requests to your other services. */
  get jwt(): string | null {
    const login = this.#readLogin();
    return login && this.#services.checker.currentJwt(login);
  }

  /** The session token, for clients that don't use cookies. It is a secret: do not log it. */
  get sessionToken(): string | null {
    const credential = this.#readLogin()?.credential;
    return credential?.kind === "token" ? credential.value : null;
  }

  /**
   * In body mode, the refresh token that `login`, `refresh`, or `addFactor` has just issued. It is `null` if the client
   * must keep its current token, and always in cookie mode. It is a secret: do not log it.
   */
  get refreshToken(): string | null {
    return this.#cookies.refresh.bodyToken;
  }

  /** The staff member who is impersonating the user, or `null`. */
  get actor(): string | null {
    const act = this.claims?.act;
    return typeof act === "object" && act !== null && "sub" in act && typeof act.sub === "string" ? act.sub : null;
  }

  /** Whether `userId` is `null` because no node could check the session. This requires `onOutage: "continue"`. */
  get isUnavailable(): boolean {
    return this.#readLogin() === null && this.#rejection instanceof Unavailable;
  }

  /** Why the request's credential was rejected or its session has ended since, or `null`. It is meant for your log. */
  get endReason(): EndReason | null {
    return this.#endReason;
  }

  /**
   * A signal that aborts when the session ends, or with an `Unavailable` reason when no node can confirm it. `userId`
   * and `claims` keep their values.
   */
  get ended(): AbortSignal {
    this.#ended ??= new AbortController();
    if (this.#watch === null && !this.#ended.signal.aborted) this.#startWatch();
    return this.#ended.signal;
  }

  /** The values stored with the session, such as a cart. They carry over at login and are deleted at logout. */
  get data(): SessionData {
    return new SessionData((action) => this.withStore(action));
  }

  /** @internal Unlike the default, `isQuiet` doesn't mark the response as session-dependent. */
  withStore<Result>(action: (store: DataStore) => Promise<Result>, isQuiet = false): Promise<Result> {
    return this.#withErrorHandling(() => {
      if (!isQuiet) this.markAsRead();
      if (this.anyLogin === null) {
        this.#requireCheckedCredentials();
        // A client with an outdated JWT must refresh it instead of writing to an anonymous session.
        if (this.#rejection !== null && this.#presented.some(({ isCookie }) => !isCookie)) throw this.#rejection;
      }
      this.#store ??= new DataStore(
        this.#services,
        this.#cookies,
        this.isPassive,
        () => this.anyLogin?.credential ?? null,
      );
      if (this.#isLongLived) this.#store.clearCache();
      return action(this.#store);
    });
  }

  /** @internal Logs the request out if reading its data has shown that its login is over. */
  dropRejectedLogin(): void {
    const rejection = this.#store?.rejection;
    if (rejection == null || this.#login === null) return;
    this.#login = null;
    if (this.#inFlight !== null) this.#inFlight.login = null;
    this.#rejection = rejection;
    this.#recordEnd(rejection);
  }

  /** Throws unless a user is logged in and the login is as strong and as recent as `stepUp` requires. */
  require(stepUp: StepUp = {}): void {
    const checked = readStepUp(stepUp);
    try {
      const { claims, jwt } = this.#requireLogin().session;
      // No watch renews this JWT, and the verifier forgets a revocation after the JWT has expired.
      if (this.#isLongLived && this.#watch === null) this.#services.verifier.verify(jwt);
      checkStepUp(claims, checked, () => this.#services.verifier.core.estimatedClusterTimeMs());
    } catch (error) {
      throw this.#recordError(error instanceof Refused ? fromRefused(error) : error);
    }
  }

  /**
   * Logs the user in. Call it after you have checked the password. Any earlier session in this browser is revoked,
   * which prevents session fixation.
   */
  login(userId: string, options: LoginOptions = {}): Promise<void> {
    return this.start(userId, options, false);
  }

  /** @internal Like `login`, but can also start a provisional session. */
  start(userId: string, options: LoginOptions, isProvisional: boolean): Promise<void> {
    return this.#withErrorHandling(async () => {
      const { checker, crossSite, lifetimes, loginDefaults } = this.#services;
      if (typeof userId !== "string" || userId === "")
        throw new TypeError("login: the user ID must be a non-empty string");
      checkOptions("login", options, LOGIN_OPTIONS);
      if (crossSite.isForged(this.#request) && !crossSite.isExempt(this.#request)) throw new CrossSiteRequest();
      this.#cookies.assertWritable();
      this.#requireCheckedCredentials();
      const cookieSeconds = this.#cookies.lifetimeSeconds?.();
      const {
        actor,
        factors = [],
        idToken,
        ignoreOverlap = false,
        remember = this.#cookies.isRemembered,
        rotation,
        ...fields
      } = options;
      if (actor !== undefined) checkOptions("login: actor", actor, ["reason"]);
      if (![undefined, "cookie", "body"].includes(rotation))
        throw new TypeError('login: rotation must be "cookie" or "body"');
      const { browser, refresh, retired } = this.#cookies;
      const attributes = {
        ...deviceAttributes(this.#request),
        ...fields.attributes,
        ...lifetimeAttributes(remember),
        ...(rotation && { [DELIVERY_ATTRIBUTE]: rotation }),
      };
      const previous = [...this.#presented, ...refresh.revocable.map(fromToken)];
      await this.#store?.settled;
      const carried =
        actor === undefined && fields.data == null && fields.visitor_token == null
          ? await this.#dataToCarry(userId, previous)
          : {};
      const request = {
        ...loginDefaults,
        ...lifetimeFields(lifetimes, cookieSeconds),
        ...fields,
        ...carried,
        ...idTokenField(idToken),
        ...(rotation && { rotation: true }),
        user_id: userId,
        attributes,
        ...(isProvisional ? { provisional: true } : { factors: factors.map(toFactor) }),
      };
      // A partitioned refresh cookie applies to one site, but the browser ID applies to all of them.
      const hasBrowser = rotation === undefined || (rotation === "cookie" && !isThirdPartyScript(this.#request));
      const browserId = hasBrowser && browser.isExpected ? browser.ensure() : undefined;
      // A login is checked even if its request looks like a WebSocket handshake, because any client can claim that.
      const overlap = { scope: this.#services.scope, ignoreOverlap };
      const started = await this.#withoutWatch(() =>
        actor === undefined
          ? replaceSession(this.#services, previous, request, browserId, overlap)
          : this.#impersonate(request, actor.reason, browserId, overlap),
      );
      if (fields.audience == null) checker.checkAudience(started.session.audience);
      if (this.#rejection !== null && isUnknownToken(this.#rejection) && !this.hasUser) {
        await revokeRejected(
          this.#services,
          previous.filter(({ isCookie }) => isCookie),
          NEW_LOGIN_REASON,
        ).catch(ignoreMissingScope);
      }
      await revokePresented(this.#services, retired.map(fromToken), NEW_LOGIN_REASON);
      if (hasBrowser && !remember) browser.remember(false);
      const repeat = (): Promise<void> => this.start(userId, { ...options, data: null }, isProvisional);
      this.#started = actor === undefined && rotation === undefined ? { cookieSeconds, repeat } : null;
      this.lastAction = "login";
      if (actor === undefined) refresh.clear();
      if (started.refresh_token != null) {
        this.#cookies.remove();
        refresh.deliver(started.refresh_token, started.session);
        this.#presented = [];
        this.#setRotatingLogin(readJwt(started.session_jwt));
      } else {
        const credential = { kind: "token", value: started.session_token } as const;
        const sessionId = started.session.session_id;
        if (isProvisional) {
          this.#forgetLogin();
          this.#provisional = { credential, session: { isProvisional, userId, sessionId } };
          this.#adoptLogin();
        } else this.#setLogin(credential.value, checker.cacheJwt(credential.value, started));
        this.#presented = [{ credential, isCookie: true, state: "active", sessionId }];
        this.#setCookie(started.session_token, started.session);
      }
    });
  }

  /** @internal Undoes this request's login. Its token is never sent, so it is useless even if no node can revoke it. */
  async abandonLogin(): Promise<void> {
    if (this.lastAction !== "login") return;
    const presented = this.#presented;
    this.close();
    this.#forgetLogin();
    this.#started = null;
    this.lastAction = "logout";
    this.#cookies.remove();
    this.#cookies.refresh.clear();
    await revokePresented(this.#services, presented, "the login's data could not be saved").catch(() => undefined);
  }

  /**
   * Exchanges a refresh token for a new `jwt`. In cookie mode, omit the token. In body mode, pass the token that the
   * client sent, and also return `refreshToken`.
   */
  refresh(token?: string | null): Promise<void> {
    return this.#withErrorHandling(async () => {
      const { checker, crossSite } = this.#services;
      // A refresh changes state even if the application serves it on a GET route.
      if (crossSite.isForged({ ...this.#request, method: "POST" })) throw new CrossSiteRequest();
      this.#cookies.assertWritable();
      if (token == null) return this.#refreshFromCookie();
      const { active, successor } = await checker.refresh(readRefreshToken(token), this.#services.client);
      this.#cookies.refresh.bodyToken = successor;
      this.#setRotatingLogin(active);
    });
  }

  /**
   * Revokes every session that the request presents, and deletes the cookies. If the request has a JWT, a different
   * user's refresh cookie is left alone. In body mode, pass the client's `refreshToken`.
   */
  logout(options: { refreshToken?: string | null | undefined } = {}): Promise<void> {
    return this.#withErrorHandling(() => {
      checkOptions("logout", options, ["refreshToken"], OWN_USER_HINT);
      if (options.refreshToken != null)
        this.#presented = [...this.#presented, fromToken(readRefreshToken(options.refreshToken))];
      return this.#logOut(null).then(this.onLogout);
    });
  }

  /** @internal Like `logout`, but doesn't call `onLogout`. */
  logOutBrowser(): Promise<void> {
    return this.#withErrorHandling(() => this.#logOut(null));
  }

  /**
   * Revokes the user's sessions on every device. With `keepThis`, this session stays active with a new token, as after
   * `addFactor`, so copies of its cookie stop working. An impersonator gets 403.
   */
  logoutEverywhere(
    options: { keepThis?: boolean | undefined; confirm?: "everywhere" | undefined } = {},
  ): Promise<void> {
    return this.#withErrorHandling(async () => {
      checkOptions("logoutEverywhere", options, ["keepThis", "confirm"], OWN_USER_HINT);
      // A guessed user may not have passed a second factor.
      if (this.#provisional !== null) {
        if (!options.keepThis) await this.logout();
        throw new TypeError("other devices can't be logged out for a guessed user; name the user's key in userKey");
      }
      const {
        credential,
        session: { userId: user_id, sessionId },
      } = this.#requireLogin();
      this.#rejectImpersonation();
      const { checker, client } = this.#services;
      const request = { user_id, reason: "logout everywhere", ...(options.confirm && { confirm: options.confirm }) };
      if (options.keepThis)
        return this.#logOutOthers((overlap) =>
          client.revoke({ ...request, except_session_id: sessionId, replace_token: true }, overlap),
        );
      await checker.confirm(credential, client);
      await this.#logOut(request).then(this.onLogout);
    });
  }

  /** Extends the session and its cookie to this many seconds from now, unless they already last longer. */
  extend(seconds: number): Promise<void> {
    return this.#withErrorHandling(async () => {
      const { checker, client } = this.#services;
      if (typeof seconds !== "number") throw new TypeError("extend: pass the number of seconds");
      const token = this.#requireToken();
      this.#cookies.assertWritable();
      const extended = await client.authenticate({ session_token: token, extend_seconds: seconds });
      if (this.#isInCookie(extended.session.session_id)) this.#setCookie(token, extended.session);
      this.#setLogin(token, checker.cacheJwt(token, extended));
    });
  }

  /** Records a factor that you have just verified, such as `otp`. The session gets a new session token or refresh token. */
  addFactor(method: string, ...rest: never[]): Promise<void> {
    if (rest.length > 0) return Promise.reject(new TypeError("addFactor takes only the method, and has no options"));
    return this.#change({ add_factor: { method } });
  }

  /** Merges changes into the session's claims or attributes, or replaces its tags. To remove a key, set it to `null`. */
  async change(changes: SessionChanges): Promise<void> {
    checkOptions("change", changes, CHANGE_OPTIONS, OWN_USER_HINT);
    await this.#change(changes as ChangeRequest);
  }

  /** Moves the session to another organization. Unlike `change`, this replaces all of its claims along with its tags. */
  async switchTo(membership: Membership): Promise<void> {
    checkOptions("switchTo", membership, SWITCH_OPTIONS, OWN_USER_HINT);
    const { tags, claims } = membership as Partial<Membership>;
    if (tags == null || claims == null) throw new TypeError("switchTo requires both tags and claims");
    await this.#change({ ...membership, replace_claims: true } as ChangeRequest);
  }

  /** @internal Lists the devices on which the user is logged in, starting with the current one. */
  devices(): Promise<Device[]> {
    return this.#withErrorHandling(() => listDevices(this.#services.client, this.#requireUserToken()));
  }

  /** @internal Logs the user out on one device, or on all others. */
  endDevice(which: { session_id: string } | { others: true }): Promise<void> {
    return this.#withErrorHandling(async () => {
      if ("session_id" in which && which.session_id === this.sessionId) return this.logout();
      const [{ client }, token] = [this.#services, this.#requireUserToken()];
      if ("session_id" in which) await revokeDevices(client, token, which);
      else
        await this.#logOutOthers((overlap) => revokeDevices(client, token, { ...which, replace_token: true }, overlap));
    });
  }

  /** @internal Returns the cookies to set just before the headers are sent. Some gateways keep only the last one. */
  finalizeCookies(cacheControl?: string): Cookie[] {
    this.#services.scope.beginResponse();
    const isShared = isPublic(cacheControl ?? null, this.#wasRead);
    if (this.#wasRead && !isShared && this.#login !== null) {
      const [{ credential }, { cookieExpiries }] = [this.#login, this.#services.checker];
      this.#cookies.extend(credential.value, () => cookieExpiries.takePendingMaxAge(keyOf(credential)));
    }
    const [login, rolled] = [this.anyLogin, this.#rolled];
    // A late cookie of a session that has ended would overwrite a newer login's cookie.
    if (rolled !== null && !isShared && login !== null && !this.#services.checker.isRejected(login))
      this.#cookies.extend(login.credential.value, () => maxAgeOf(rolled));
    return [...this.#cookies.otherChanges, this.#cookies.finalize(isShared)].filter((cookie) => cookie !== null);
  }

  /** @internal Makes logins and cookies follow the lifetime of the framework's session object. */
  followLifetime(cookieSeconds: () => number | null): void {
    this.#cookies.lifetimeSeconds = cookieSeconds;
  }

  /** @internal Restarts the lifetime of the session cookie, unless it ends with the browser. */
  rollCookie(): void {
    const session = this.#store?.session ?? null;
    if (session !== null && !endsWithBrowser(session) && this.#started === null) this.#rolled = session;
  }

  /** @internal Applies a change to the session object's lifetime. */
  changeLifetime(): Promise<void> {
    return this.#withErrorHandling(async () => {
      const login = this.anyLogin;
      if (this.#cookies.hasBegun) return;
      this.#cookies.browser.remember(this.#cookies.isRemembered);
      // Only a login can set the idle timeout.
      if (this.#started !== null)
        return this.#started.cookieSeconds === this.#cookies.lifetimeSeconds?.() ? undefined : this.#started.repeat();
      if (login === null || !this.#isInCookie(login.session.sessionId)) return;
      const attributes = { cookie_lifetime: null, ...lifetimeAttributes(this.#cookies.isRemembered) };
      const { session } = await this.#services.client.change(login.session.sessionId, { attributes });
      this.#setCookie(login.credential.value, session);
    });
  }

  /** @internal Whether a logout's response could still give the browser a new ID. */
  get canLogOutBrowser(): boolean {
    return !this.#cookies.hasBegun && !this.#isLongLived;
  }

  /** @internal Revokes the request's sessions. Unlike `logout`, this neither retires the browser ID nor needs a response. */
  revoke(reason: string): Promise<void> {
    return this.#withErrorHandling(async () => {
      this.#requireCheckedCredentials();
      await revokePresented(this.#services, this.#presented, reason);
      const { sessionId, userId } = this.anyLogin?.session ?? {};
      this.#endReason = toEndReason("session_revoked", {
        cause: "revoked",
        reason,
        session_id: sessionId,
        user_id: userId,
      });
      this.#forgetLogin();
    });
  }

  /** @internal Returns the changes to apply to the response's status and headers. */
  finalizeHead(head: Head): HeadChanges {
    const cookies = this.finalizeCookies(head.header("cache-control") ?? undefined);
    // The framework may have copied a cookie from another response.
    const setCookie = head.header("set-cookie");
    const isCopied =
      setCookie !== null &&
      [this.#services.cookie, this.#services.refreshCookie, this.#services.browserCookie].some((cookie) =>
        cookie.isSetBy(setCookie),
      );
    const hasCredential = cookies.length > 0 || isCopied || this.#hasIssuedTokens;
    return headChanges(head, {
      cookies,
      hasCredential,
      wasRead: this.#wasRead,
      hadUser: this.#hadUser,
      hadLogin: this.#hadLogin,
      error: this.#error,
    });
  }

  /** @internal Marks the response as dependent on the session and its data. */
  markAsRead(): void {
    this.#readLogin();
    this.#hadUser ||= this.hasBrowserId;
  }

  /** @internal Whether the request may have session data even without a user. */
  get hasBrowserId(): boolean {
    return this.#cookies.browser.id !== undefined;
  }

  /** @internal Gives the browser an ID if it has none and the response can still set cookies. */
  ensureBrowserId(): string | undefined {
    return this.#cookies.isWritable ? this.#cookies.browser.ensure() : this.#cookies.browser.id;
  }

  /** @internal The login, even if it is provisional. This doesn't mark the response as session-dependent. */
  get anyLogin(): Login | ProvisionalLogin | null {
    return this.#login ?? this.#provisional;
  }

  /** @internal The method and path, if the request has a session cookie. */
  get cookieRequest(): Pick<WebRequest, "method" | "path"> | null {
    return this.#cookies.found.length > 0 ? this.#request : null;
  }

  /** @internal Whether a `Set-Cookie` header has the session cookie's name. */
  isSetBy(header: string): boolean {
    return this.#services.cookie.isSetBy(header);
  }

  /** @internal Whether the request doesn't count as activity. */
  get isPassive(): boolean {
    return this.#services.isPassive(this.#request.path);
  }

  /** @internal Unlike `userId`, this doesn't mark the response as session-dependent. */
  get hasUser(): boolean {
    return this.#login !== null;
  }

  /** @internal Whether this state-changing request has no user, but has a rejected cookie. Forged requests don't count. */
  get mayBeRejectedLogout(): boolean {
    if (
      this.hasUser ||
      ["GET", "HEAD", "OPTIONS"].includes(this.#request.method) ||
      this.#services.crossSite.isForged(this.#request)
    )
      return false;
    return this.#presented.some(({ isCookie, state }) => isCookie && state === "rejected");
  }

  /** @internal The message for a rejected cookie whose browser is still logged in. */
  get activeLoginWarning(): string | undefined {
    return this.hasUser || this.#rejection === null ? undefined : activeLoginWarning(this.#rejection);
  }

  /** @internal Unlike `logout`, this changes no cookie, because the browser may have logged in again. */
  revokeRejectedTokens(): Promise<void> {
    return this.#withErrorHandling(() => revokeRejected(this.#services, this.#presented));
  }

  /**
   * @internal Keeps a long-lived connection's claims up to date. Calls `onEnd` when the session ends, or immediately if
   * it already has.
   */
  stayOpen(onEnd: (reason: unknown) => void): void {
    this.#isLongLived = true;
    const { ended } = this;
    if (ended.aborted) onEnd(ended.reason);
    else
      ended.addEventListener(
        "abort",
        () => {
          onEnd(ended.reason);
        },
        { once: true },
      );
  }

  /**
   * @internal Like `stayOpen`, for connections that the adapter can't observe, such as Socket.IO's. A watch would leak,
   * so it starts only if `ended` is read.
   */
  mayStayOpen(): void {
    this.#isLongLived = true;
  }

  /** @internal Lets an adapter replace the errors that the handler receives. */
  adaptErrors(adapt: (error: CurfewError) => CurfewError): void {
    this.#adaptError = adapt;
  }

  /** @internal Runs the handler, and attributes the writes of every `Client` in it to this request. */
  run<Result>(handler: (session: RequestSession) => Result): Result {
    return ambient.storage.run(isSocket(this.#request) ? null : this.#services.scope, handler, this);
  }

  /** @internal Keeps `jwt` current until `endHandler` is called. */
  beginHandler(): void {
    this.#inFlight ??= this.#services.checker.track(this.#login);
  }

  /** @internal Stops renewing the handler's JWT, either now or after `delayMs`. */
  endHandler(delayMs = 0): void {
    if (this.#inFlight === null) return;
    if (delayMs > 0) this.#inFlight.deadlineMs = performance.now() + delayMs;
    else this.#services.checker.untrack(this.#inFlight);
  }

  /** Stops watching the session. Adapters call this when the response or connection closes. */
  close(): void {
    this.#watch?.close();
    this.#watch = null;
  }

  #change(changes: ChangeRequest): Promise<void> {
    return this.#withErrorHandling(async () => {
      const { credential, session } = this.#requireLogin();
      if ("add_factor" in changes) this.#cookies.assertWritable();
      const { checker, client } = this.#services;
      const token = this.sessionToken;
      await checker.confirm(credential, client);
      const request = { ...changes, ...(!changes.add_factor && token === null && { replaces_jwt: credential.value }) };
      const changed = await client
        .change(session.sessionId, request)
        .catch((error: unknown) => this.#throwWriteError(error));
      if (await this.#adoptTokens(changed, changed.session)) return;
      if (token !== null) {
        this.#setLogin(token, await checker.reload(token, client));
        return;
      }
      // A step-up gets here only if the policy keeps the token. The node then exchanges the outdated JWT.
      const jwt =
        changed.session_jwt ??
        (await client.authenticate({ session_jwt: credential.value, consistency: "strict" })).session_jwt;
      this.#setRotatingLogin(readJwt(jwt));
    });
  }

  /** Runs a revocation that replaces this session's token. */
  async #logOutOthers(revoke: (overlap: WriteOptions) => Promise<NewTokens>): Promise<void> {
    this.#cookies.assertWritable();
    // The check covers all earlier operations, so only a later one can supersede the revocation.
    const scope = this.#services.scope.restarted();
    const session = await this.#services.checker.readLatest(this.#requireLogin().credential, this.#services.client);
    const tokens = await revoke({ scope }).catch((error: unknown) => this.#throwWriteError(error));
    await this.#adoptTokens(tokens, session);
  }

  /** A write to an ended session fails with 409. Checking the credential again yields the usual 401 and its reason. */
  async #throwWriteError(error: unknown): Promise<never> {
    if (!hasCode(error, "session_ended")) throw error;
    const { credential, session } = this.#requireLogin();
    await this.#services.checker.readLatest(credential, this.#services.client).catch((rejection: unknown) => {
      if (isDeletable(rejection) && this.#cookies.isNavigation && this.#isInCookie(session.sessionId))
        this.#cookies.markSessionEnded();
      throw rejection;
    });
    throw error;
  }

  /** Switches to the token that has replaced the session's previous one. Returns `false` if there is none. */
  async #adoptTokens({ session_token: token, refresh_token }: NewTokens, session: SessionShape): Promise<boolean> {
    if (refresh_token != null) await this.#adoptRefreshToken(refresh_token, session);
    if (token == null) return refresh_token != null;
    const { checker, client } = this.#services;
    if (this.sessionToken !== null) checker.recordRevocation(this.sessionToken, "replaced", STEP_UP_MESSAGE);
    // The old token is now invalid, so set the cookie before the reload, which can fail.
    if (this.#isInCookie(session.session_id)) this.#setCookie(token, session);
    this.#presented = this.#presented.map((entry) =>
      entry.sessionId === session.session_id ? { ...entry, credential: { kind: "token", value: token } } : entry,
    );
    this.#setLogin(token, await checker.reload(token, client));
    return true;
  }

  /** Never deletes a rejected cookie, because the browser may have received a newer one in the meantime. */
  async #refreshFromCookie(): Promise<void> {
    let rejection = new LoginRequired("the request has no refresh token; log in first", {
      code: "token_missing",
      status: 401,
    });
    for (const { name, token } of this.#cookies.refresh.found) {
      try {
        const { active, session, successor } = await this.#services.checker.refresh(token, this.#services.client);
        if (successor !== null) this.#cookies.refresh.replace(name, successor, session);
        this.#setRotatingLogin(active);
        return;
      } catch (error) {
        if (!(error instanceof LoginRequired)) throw error;
        rejection = error;
      }
    }
    throw rejection;
  }

  /** The old refresh token is now invalid, so the client must receive the new one even if no node can issue a JWT. */
  async #adoptRefreshToken(token: string, session: SessionShape): Promise<void> {
    this.#hasIssuedTokens = true;
    this.#cookies.refresh.deliver(token, session);
    try {
      const { active, successor } = await this.#services.checker.refresh(token, this.#services.client);
      if (successor !== null) this.#cookies.refresh.deliver(successor, session);
      this.#setRotatingLogin(active);
    } catch (error) {
      if (!(error instanceof Unavailable)) throw error;
    }
  }

  #setRotatingLogin(session: ActiveSession): void {
    this.#cookies.warnIfLate();
    this.#hasIssuedTokens = true;
    this.#presented = [
      ...this.#presented,
      {
        credential: { kind: "jwt", value: session.jwt },
        isCookie: false,
        state: "active",
        sessionId: session.sessionId,
      },
    ];
    this.#setLogin(null, session);
  }

  /** Returns the login fields for data that a node can't find by a token or by the browser ID. */
  async #dataToCarry(userId: string, previous: readonly PresentedCredential[]): Promise<StartRequest> {
    const hasToken = previous.some(({ credential, state }) => credential.kind === "token" && state !== "rejected");
    if (hasToken || this.#login?.session.userId !== userId || this.actor !== null) return {};
    const entries = await this.withStore((store) => store.read()).catch((error: unknown) => {
      // A login requires neither a valid earlier session nor readable data.
      if (error instanceof Unavailable) throw error;
      return new Map<string, string>();
    });
    return entries.size === 0 ? {} : { data: encodeEntries(entries) };
  }

  async #impersonate(
    fields: StartRequest & { user_id: string },
    reason: string,
    browserId: string | undefined,
    overlap: WriteOptions,
  ): Promise<StartedSession> {
    const actor = { session_token: this.#requireToken(), reason };
    return this.#services.client.start(
      { ...fields, actor, ...(browserId !== undefined && { browser_id: browserId }) },
      overlap,
    );
  }

  #isInCookie(sessionId: string): boolean {
    return this.#presented.some((entry) => entry.isCookie && entry.sessionId === sessionId);
  }

  #setCookie(token: string, session: SessionShape): void {
    this.#services.checker.cookieExpiries.markSent(cacheKey(token), session);
    this.#cookies.set(token, session);
  }

  #setLogin(token: string | null, session: ActiveSession): void {
    this.#login = {
      credential: token === null ? { kind: "jwt", value: session.jwt } : { kind: "token", value: token },
      session,
    };
    if (this.#inFlight !== null) this.#inFlight.login = this.#login;
    this.#provisional = null;
    this.#adoptLogin();
  }

  #adoptLogin(): void {
    this.#hadUser = this.#hadLogin = true;
    if (this.#ended?.signal.aborted === true) this.#ended = null;
    if (this.#ended !== null) this.#startWatch();
  }

  #forgetLogin(): void {
    this.#login = this.#provisional = this.#rejection = null;
    if (this.#inFlight !== null) this.#inFlight.login = null;
    this.#presented = [];
    this.#wasRead = true;
  }

  #recordEnd({ code, endReason }: CurfewError): void {
    this.#endReason = endReason ?? toEndReason(code);
  }

  /** Applies `revocation`, if any, and then revokes the request's sessions. */
  async #logOut(revocation: RevokeRequest | null): Promise<void> {
    this.#cookies.assertWritable();
    this.#requireCheckedCredentials();
    const { crossSite } = this.#services;
    const { browser, found, retired, refresh } = this.#cookies;
    const hasToken = found.length + retired.length + refresh.revocable.length > 0;
    const isCrossSite = crossSite.isForged(this.#request) || crossSite.violatesLax(this.#request) || !browser.isUsable;
    // Nothing but a bearer credential makes a request from another site legitimate.
    if (isCrossSite && (hasToken || (browser.wasSent && this.#presented.length === 0))) throw new CrossSiteRequest();
    const jwt = this.#presented.find(({ credential }) => credential.kind === "jwt");
    const kept = await refreshTokensOfOthers(this.#services, jwt?.credential.value, refresh.revocable);
    // A client that sends only a bearer credential orders its logins itself.
    const isForBrowser = !isCrossSite && kept.length === 0 && (hasToken || this.#presented.length === 0);
    // Even with an unused ID, a node finds the browser's other sessions through the presented one.
    const browserId = isForBrowser ? (browser.id ?? (hasToken ? newBrowserId() : undefined)) : undefined;
    await this.#store?.settled;
    await this.#withoutWatch(async () => {
      const tokens = [...refresh.revocable.filter((token) => !kept.includes(token)), ...retired];
      if (revocation !== null) await this.#services.client.revoke(revocation);
      await revokePresented(this.#services, [...this.#presented, ...tokens.map(fromToken)], "logout", browserId);
      await revokeRejected(this.#services, this.#presented);
      // The logout now depends on the JWT alone, and an invalid one has revoked nothing.
      const rejection = kept.length > 0 && jwt?.state === "rejected" ? this.#rejection : null;
      if (rejection !== null && !hasCode(rejection, "session_revoked", "session_expired")) throw rejection;
    });
    this.#forgetLogin();
    this.#started = null;
    this.lastAction = "logout";
    if (isForBrowser) browser.replace();
    refresh.clear(kept);
    this.#cookies.remove();
    if (this.#isLongLived)
      this.#ended?.abort(new LoginRequired("the user has logged out", { code: "session_revoked", status: 401 }));
  }

  /** Runs an action that revokes the current session without aborting the response to this request. */
  async #withoutWatch<Result>(action: () => Promise<Result>): Promise<Result> {
    const wasWatched = this.#watch !== null;
    this.close();
    try {
      return await action();
    } catch (error) {
      if (wasWatched) this.#startWatch();
      throw error;
    }
  }

  #startWatch(): void {
    this.close();
    const login = this.anyLogin;
    if (login === null) return;
    this.#watch = new SessionWatch(this.#services.checker, this.#services.verifier, login, {
      onRenew: (session) => {
        this.#renewed = { credential: login.credential, session };
      },
      onEnd: (reason) => {
        if (!(reason instanceof Unavailable)) this.#recordEnd(reason);
        this.#ended?.abort(reason);
      },
    });
  }

  #readLogin(): Login | null {
    this.#wasRead = true;
    if (this.#isLongLived && this.#login !== null && this.#renewed?.credential === this.#login.credential)
      this.#login = this.#renewed;
    return this.#login;
  }

  #requireLogin(): Login {
    const login = this.#readLogin();
    if (this.#isLongLived) this.#ended?.signal.throwIfAborted();
    if (login === null)
      throw this.#rejection ?? new LoginRequired("log in first", { code: "token_missing", status: 401 });
    const code =
      this.#isLongLived && this.#watch === null
        ? this.#services.verifier.core.revocations.revocationReason(login.session.claims)
        : null;
    if (code !== null)
      throw new LoginRequired("the session has ended or changed; connect again", { code, status: 401 });
    return login;
  }

  /** A login or logout would otherwise succeed without revoking the request's sessions. */
  #requireCheckedCredentials(): void {
    if (this.#rejection instanceof Unavailable) throw this.#rejection;
  }

  #requireToken(): string {
    this.#requireLogin();
    if (this.sessionToken !== null) return this.sessionToken;
    throw new LoginRequired("this needs the session token; the request has only a JWT", {
      code: "token_missing",
      status: 401,
    });
  }

  #requireUserToken(): string {
    this.#rejectImpersonation();
    return this.#requireToken();
  }

  /** An impersonation must not affect the user's other sessions. */
  #rejectImpersonation(): void {
    if (this.actor === null) return;
    throw new CurfewError("this is an impersonation session; only the user may list and log out devices", {
      code: "insufficient_scope",
      status: 403,
    });
  }

  async #withErrorHandling<Result>(action: () => Promise<Result>): Promise<Result> {
    try {
      return await action();
    } catch (error) {
      throw this.#recordError(error);
    }
  }

  #recordError(error: unknown): unknown {
    if (!(error instanceof CurfewError)) return error;
    if (error.endReason !== null) this.#recordEnd(error);
    this.#error = toUserError(this.#adaptError?.(error) ?? error);
    return this.#error;
  }
}

function toFactor(factor: string | FactorRequest): FactorRequest {
  return typeof factor === "string" ? { method: factor } : factor;
}
