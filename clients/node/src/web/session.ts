import type { ChangeRequest } from "../client/api.js";
import type { WriteOptions } from "../client/client.js";
import { CurfewError, type EndReason, hasCode, Refused, unauthorized, Unavailable } from "../errors.js";
import { checkOptions } from "../options.js";
import { CrossSiteRequest, fromRefused } from "../problem.js";
import type { Claims } from "../verifier/tokens/jwt.js";
import type { RequestContext } from "./context.js";
import { isRefreshToken } from "./cookies.js";
import { DataStore, SessionData } from "./data.js";
import { type Changes, type Entries, NO_ENTRIES, toDataChanges } from "./entries.js";
import { checkStepUp, readJwt, readStepUp, type StepUp } from "./jwt.js";
import * as logins from "./login.js";
import { hasNoSuccessor, isRejected, toEnded } from "./state.js";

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

type LogoutEverywhereOptions = Partial<{ keepThis: boolean | undefined; confirm: "everywhere" | undefined }>;

const SWITCH_OPTIONS = ["tags", "claims", "idle_timeout_seconds", "max_age_seconds"];
const CHANGE_OPTIONS = [...SWITCH_OPTIONS, "attributes", "apply", "confirm", "add_factor"];

/** Without this check, `logoutEverywhere("bob")` would log out the caller. */
const OWN_USER_HINT = ". It acts for the user of this request; for another user, use a Client";

/** The session of one HTTP request. It identifies the logged-in user and provides login and logout methods. */
export class RequestSession {
  /** @internal Called after the application has logged out. */
  onLogout: (() => void) | undefined;
  /** @internal Called after the application has logged a user in. */
  onLogin: ((userId: string) => void) | undefined;
  /** Private, so that logging the session reveals no token. */
  readonly #context: RequestContext;
  #store: DataStore | undefined;

  /** Obtain instances from `Sessions` instead of calling this constructor. */
  constructor(context: RequestContext) {
    this.#context = context;
  }

  /** The ID of the logged-in user, or `null`. */
  get userId(): string | null {
    return this.#context.read()?.session.userId ?? null;
  }

  get sessionId(): string | null {
    return this.#context.expose()?.session.sessionId ?? null;
  }

  /** The JWT's claims, including custom claims such as a role. */
  get claims(): Claims | null {
    return this.#context.expose()?.session.claims ?? null;
  }

  /** The JWT, for requests to your other services. */
  get jwt(): string | null {
    const login = this.#context.expose();
    return login && this.#context.application.checker.currentJwt(login);
  }

  /** The session token, for clients that don't use cookies. It is a secret: do not log it. */
  get sessionToken(): string | null {
    const credential = this.#context.expose()?.credential;
    return credential?.kind === "token" ? credential.value : null;
  }

  /**
   * In body mode, the refresh token that `login`, `refresh`, or `addFactor` has just issued. It is `null` if the client
   * must keep its current token, and always in cookie mode. It is a secret: do not log it.
   */
  get refreshToken(): string | null {
    return this.#context.cookies.bodyToken;
  }

  /** The staff member who is impersonating the user, or `null`. */
  get actor(): string | null {
    const act = this.#context.read()?.session.claims.act;
    return typeof act === "object" && act !== null && "sub" in act && typeof act.sub === "string" ? act.sub : null;
  }

  /** Whether `userId` is `null` because no node could check the session. This requires `onOutage: "continue"`. */
  get isUnavailable(): boolean {
    return this.#context.read() === null && this.#context.state.kind === "unchecked";
  }

  /** Why the request's credential was rejected or its session has ended since, or `null`. It is meant for your log. */
  get endReason(): EndReason | null {
    return this.#context.endReason;
  }

  /**
   * A signal that aborts when the session ends, or with an `Unavailable` reason when no node can confirm it. `userId`
   * and `claims` keep their values.
   */
  get ended(): AbortSignal {
    return this.#context.ended;
  }

  /** The values stored with the session, such as a cart. They carry over at login and are deleted at logout. */
  get data(): SessionData {
    return new SessionData(this.store);
  }

  /** @internal */
  get store(): DataStore {
    return (this.#store ??= new DataStore(this.#context));
  }

  /** @internal */
  get context(): RequestContext {
    return this.#context;
  }

  /** Throws unless a user is logged in and the login is as strong and as recent as `stepUp` requires. */
  require(stepUp: StepUp = {}): void {
    const [checked, { verifier }] = [readStepUp(stepUp), this.#context.application.checker];
    try {
      const { claims, jwt } = this.#context.requireLogin().session;
      // No watch renews this JWT, and the verifier forgets a revocation after the JWT has expired.
      if (this.#context.isUnwatched) verifier.verify(jwt);
      checkStepUp(claims, checked, () => verifier.core.estimatedClusterTimeMs());
    } catch (error) {
      throw this.#context.recordError(error instanceof Refused ? fromRefused(error) : error);
    }
  }

  /**
   * Logs the user in. Call it after you have checked the password. Any earlier session in this browser is revoked,
   * which prevents session fixation.
   */
  login(userId: string, options: logins.LoginOptions = {}): Promise<void> {
    return this.#context.perform(async () => {
      logins.checkLogin(userId, options);
      await this.start(userId, options);
      this.onLogin?.(userId);
    });
  }

  /** @internal Like `login`, but also changes the data that the new session inherits. */
  async start(userId: string, options: logins.StartOptions, changes: Changes = NO_ENTRIES, clear = false) {
    const context = this.#context;
    context.cookies.assertWritable();
    await this.#store?.calls.pending;
    // A node finds the previous session's data only by a token or by the browser ID.
    const hasToken = context.presented.some((entry) => entry.credential.kind === "token" && !isRejected(entry));
    const hasSource = hasToken || clear || (options.actor ?? options.data ?? options.visitor_token) != null;
    const isSameUser = context.login?.session.userId === userId && this.actor === null;
    const hasOwnData = !hasSource && isSameUser && context.cookies.revocableRefreshTokens.length === 0;
    // A login requires neither a valid earlier session nor readable data.
    const entries = hasOwnData ? await this.store.read().catch(ignoreUnlessUnavailable) : NO_ENTRIES;
    const fields = toDataChanges(new Map([...entries, ...changes]), clear || entries.size > 0);
    await logins.logIn(context, userId, options, fields.clear || changes.size > 0 ? fields : null);
  }

  /**
   * Exchanges a refresh token for a new `jwt`. In cookie mode, omit the token. In body mode, pass the token that the
   * client sent, and also return `refreshToken`.
   */
  refresh(token?: string | null): Promise<void> {
    const { application, request, cookies, client } = this.#context;
    return this.#context.perform(async () => {
      // A refresh changes state even if the application serves it on a GET route.
      if (application.crossSite.isForged(request, "POST")) throw new CrossSiteRequest();
      cookies.assertWritable();
      let rejection = unauthorized("token_missing", "the request has no refresh token; log in first");
      // A rejected cookie is never deleted, because the browser may have received a newer one in the meantime.
      const candidates = token == null ? cookies.refreshCookies : [{ name: null, value: readRefreshToken(token) }];
      for (const { name, value } of candidates) {
        try {
          const { active, session, refresh_token = null } = await application.checker.refresh(value, client);
          if (name === null) cookies.bodyToken = refresh_token;
          else if (refresh_token !== null) cookies.replaceRefreshToken({ name, value: refresh_token }, session);
          logins.adoptJwt(this.#context, active);
          return;
        } catch (error) {
          rejection = toEnded(error).error;
        }
      }
      throw rejection;
    });
  }

  /**
   * Revokes every session that the request presents, and deletes the cookies. If the request has a JWT, a different
   * user's refresh cookie is left alone. In body mode, pass the client's `refreshToken`.
   */
  logout(options: { refreshToken?: string | null | undefined } = {}): Promise<void> {
    const context = this.#context;
    return context.perform(async () => {
      checkOptions("logout", options, ["refreshToken"], OWN_USER_HINT);
      if (options.refreshToken != null)
        context.presented = [...context.presented, logins.unchecked(readRefreshToken(options.refreshToken))];
      context.cookies.assertWritable();
      await this.#store?.calls.pending;
      await logins.logOut(context).then(this.onLogout);
    });
  }

  /**
   * Revokes the user's sessions on every device. With `keepThis`, this session stays active with a new token, as after
   * `addFactor`, so copies of its cookie stop working. An impersonator gets 403.
   */
  logoutEverywhere(options: LogoutEverywhereOptions = {}): Promise<void> {
    const context = this.#context;
    return context.perform(async () => {
      checkOptions("logoutEverywhere", options, ["keepThis", "confirm"], OWN_USER_HINT);
      if (this.#store?.calls.pending) await this.#store.calls.pending;
      // A guessed user may not have passed a second factor.
      if (context.state.kind === "provisional") {
        if (!options.keepThis) await this.logout();
        throw new TypeError("other devices can't be logged out for a guessed user; name the user's key in userKey");
      }
      const { userId: user_id, sessionId: except_session_id } = context.requireLogin().session;
      this.rejectImpersonation();
      const request = { user_id, reason: "logout everywhere", ...(options.confirm && { confirm: options.confirm }) };
      const others = { ...request, except_session_id, replace_token: true };
      if (options.keepThis) return this.logOutOthers((overlap) => context.client.revoke(others, overlap));
      await this.#confirmToken();
      context.cookies.assertWritable();
      await logins.logOut(context, request).then(this.onLogout);
    });
  }

  /** Extends the session and its cookie to this many seconds from now, unless they already last longer. */
  extend(seconds: number): Promise<void> {
    const context = this.#context;
    return context.perform(async () => {
      if (typeof seconds !== "number") throw new TypeError("extend: pass the number of seconds");
      const credential = logins.requireToken(context);
      context.cookies.assertWritable();
      const extended = await context.client.authenticate({ session_token: credential.value, extend_seconds: seconds });
      logins.updateCookie(context, credential, extended.session);
      context.enter(context.application.checker.adopt(credential, extended));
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

  /** Stops watching the session. Adapters call this when the response or connection closes. */
  close(): void {
    this.#context.stopWatch();
  }

  /** @internal An impersonation must not affect the user's other sessions. */
  rejectImpersonation(): void {
    const message = "this is an impersonation session; only the user may list and log out devices";
    if (this.actor !== null) throw new CurfewError(message, { code: "insufficient_scope", status: 403 });
  }

  /** @internal Runs a revocation that replaces this session's token. */
  async logOutOthers(revoke: (overlap: WriteOptions) => Promise<logins.NewTokens>): Promise<void> {
    const context = this.#context;
    context.cookies.assertWritable();
    // The check covers all earlier operations, so only a later one can supersede the revocation.
    const scope = context.scope.restarted();
    const session = await context.application.checker.readLatest(context.requireLogin().credential, context.client);
    const tokens = await this.#explainEnd(revoke({ scope }));
    await logins.adoptTokens(context, tokens, session);
  }

  #change(changes: ChangeRequest): Promise<void> {
    const context = this.#context;
    return context.perform(async () => {
      if (context.newLogin !== null) await this.#store?.calls.pending;
      const [{ credential, session }, { client, application }] = [context.requireLogin(), context];
      if ("add_factor" in changes) context.cookies.assertWritable();
      await this.#confirmToken();
      const isJwt = credential.kind === "jwt";
      const request = { ...changes, ...(isJwt && !changes.add_factor && { replaces_jwt: credential.value }) };
      const changed = await this.#explainEnd(client.change(session.sessionId, request));
      if (await logins.adoptTokens(context, changed, changed.session)) return;
      // After a step-up that keeps the token, the response has no JWT. The node then exchanges the outdated one.
      const exchange = { session_jwt: credential.value, consistency: "strict" } as const;
      if (!isJwt) context.enter(await application.checker.reload(credential, context));
      else logins.adoptJwt(context, readJwt(changed.session_jwt ?? (await client.authenticate(exchange)).session_jwt));
    });
  }

  /** Checks a token with a quorum before a write by session ID or user ID, because it may have been replaced. */
  async #confirmToken(): Promise<void> {
    const [{ application, client }, { credential }] = [this.#context, this.#context.requireLogin()];
    if (credential.kind === "token") await application.checker.readLatest(credential, client);
  }

  /** A write to an ended session fails with 409. Checking the credential again yields the usual 401 and its reason. */
  #explainEnd<Result>(write: Promise<Result>): Promise<Result> {
    const { application, client, cookies } = this.#context;
    return write.catch(async (error: unknown) => {
      if (!hasCode(error, "session_ended")) throw error;
      const { credential, session } = this.#context.requireLogin();
      const ended = await application.checker.readLatest(credential, client).then(() => undefined, toEnded);
      if (hasNoSuccessor(ended) && logins.isInCookie(this.#context, session.sessionId)) cookies.markSessionEnded();
      throw ended?.error ?? error;
    });
  }
}

/** Validates a token from a request body, which can contain any JSON value. */
function readRefreshToken(value: unknown): string {
  if (isRefreshToken(value)) return value;
  throw unauthorized("token_invalid", "the refresh token is malformed; log in again");
}

function ignoreUnlessUnavailable(error: unknown): Entries {
  if (error instanceof Unavailable) throw error;
  return NO_ENTRIES;
}
