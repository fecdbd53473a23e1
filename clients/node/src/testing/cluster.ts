import type { SessionShape } from "../client/api.js";
import { idTokenField } from "../client/id-token.js";
import { checkSelector } from "../client/selector.js";
import type { Untyped } from "../client/untyped.js";
import type { HttpResponse } from "../http/http.js";
import type { VerifierHandle, FakeRequest } from "../fake-cluster-hook.js";
import type { Clock } from "../verifier/clock.js";
import { DELIVERY_ATTRIBUTE, lifetimeAttributes, REFRESH_SUFFIX } from "../web/cookies.js";
import type { LoginOptions } from "../web/login.js";
import { Feed } from "./feed.js";
import { checkRequest } from "./requests.js";
import { respond } from "./routes.js";
import { Store } from "./store.js";

/** Options for a test login: `claims`, `factors` such as `["pwd", "otp"]`, `ttl_seconds`, and other HTTP API fields. */
export type TestLoginOptions = Omit<LoginOptions, "actor" | "rotation" | "ignoreOverlap">;

/** A test session and its credentials. */
export interface TestLogin {
  readonly userId: string;
  readonly sessionId: string;
  readonly sessionToken: string;
  readonly jwt: string;
  /** The `Cookie` header value. */
  readonly cookie: string;
  /** Request headers to pass to `fetch`, `inject`, or supertest's `set`. */
  readonly headers: { cookie: string };
}

/** A test session with refresh token rotation. `cookie` contains the refresh token, and `headers` contains the JWT. */
export interface RotatingTestLogin extends Omit<TestLogin, "sessionToken" | "headers"> {
  readonly refreshToken: string;
  readonly headers: { authorization: string };
}

/** One session, or a user ID that stands for all of that user's sessions. */
type Selector = TestLogin | RotatingTestLogin | string;

/** An in-memory cluster. Its methods take effect immediately. */
export class TestCluster {
  readonly #feed = new Feed();
  readonly #store = new Store(this.#feed);
  readonly #cookieNames = new Set(["__Host-session"]);

  /** @internal Follows the test runner's fake timers without registering a clock jump. */
  readonly clock: Clock = { bootUs: () => Date.now() * 1000, wallMs: () => Date.now(), suspendedMs: () => [0, 0] };

  /** Starts a session from options of type `any`. Their `rotation` field determines which credentials are present. */
  login(userId: string, options: TestLoginOptions & Untyped): TestLogin & RotatingTestLogin;
  /** Starts a session with refresh token rotation. */
  login(userId: string, options: TestLoginOptions & { rotation: "cookie" | "body" }): RotatingTestLogin;
  /** Starts a session, as if the user had logged in with another browser. */
  login(userId: string, options?: TestLoginOptions): TestLogin;
  login(
    userId: string,
    { factors = [], idToken, remember, rotation, ...fields }: Omit<LoginOptions, "actor" | "ignoreOverlap"> = {},
  ): TestLogin | RotatingTestLogin {
    if (typeof userId !== "string" || userId === "")
      throw new TypeError("login: the user ID must be a non-empty string");
    const verified = factors.map((factor) => (typeof factor === "string" ? { method: factor } : factor));
    const attributes = {
      ...fields.attributes,
      ...lifetimeAttributes(remember),
      ...(rotation && { [DELIVERY_ATTRIBUTE]: rotation }),
    };
    checkRequest("POST /v1/sessions", { ...fields, factors: verified });
    const record = this.#store.start({
      ...fields,
      attributes,
      ...(rotation && { rotation: true }),
      ...idTokenField(idToken),
      user_id: userId,
      factors: verified,
    });
    const login = { userId, sessionId: record.session.session_id, jwt: this.#feed.sign(record) };
    if (record.rotation !== null) {
      const refreshToken = record.rotation.firstToken;
      const cookie = [...this.#cookieNames].map((name) => `${name}${REFRESH_SUFFIX}=${refreshToken}`).join("; ");
      return { ...login, refreshToken, cookie, headers: { authorization: `Bearer ${login.jwt}` } };
    }
    const cookie = [...this.#cookieNames].map((name) => `${name}=${record.token}`).join("; ");
    return { ...login, sessionToken: record.token, cookie, headers: { cookie } };
  }

  /** Revokes one session, or all sessions of the user with this ID. */
  revoke(selector: Selector): void {
    const sessions = this.#activeSessions(selector);
    if (typeof selector === "string") this.#store.operations.record({ user_id: selector }, null);
    for (const record of sessions) this.#store.revoke(record, null);
  }

  /** Changes one session or all of a user's sessions, as with `apply: "now"`. */
  change(
    selector: Selector,
    changes: { claims?: Record<string, unknown>; attributes?: Record<string, unknown> },
  ): void {
    checkRequest("PATCH /v1/sessions/{id}", changes);
    const sessions = this.#activeSessions(selector);
    if (sessions.length === 0) throw new Error("change: there is no such active session; log the user in first");
    if (typeof selector === "string") this.#store.operations.record({ user_id: selector }, null, changes);
    for (const record of sessions) this.#store.change(record, { ...changes, apply: "now" });
  }

  /** Returns whether the session is active or, given a user ID, whether the user has an active session. */
  isLoggedIn(selector: Selector): boolean {
    return this.#activeSessions(selector).length > 0;
  }

  /** The active sessions of a user, or of all users, oldest first. */
  sessions(userId?: string): SessionShape[] {
    const active = userId === undefined ? this.#store.active() : this.#activeSessions(userId);
    return active.map(({ session }) => JSON.parse(JSON.stringify(session)) as SessionShape);
  }

  /** Pass `false` to simulate an outage: requests with a credential get 503 immediately, and verifiers are stale. */
  setAvailable(isAvailable: boolean): void {
    this.#feed.setAvailable(isAvailable);
  }

  /** Revokes and deletes all sessions, and makes the cluster available. Call it between tests. */
  reset(): void {
    this.#store.clear();
    this.#feed.setAvailable(true);
  }

  /** @internal */
  respond(call: FakeRequest): HttpResponse {
    return respond(this.#store, this.#feed, call);
  }

  /** @internal */
  addVerifier(verifier: VerifierHandle, signal: AbortSignal): void {
    this.#feed.add(verifier, signal);
  }

  /** @internal */
  addCookieName(name: string): void {
    this.#cookieNames.add(name);
  }

  #activeSessions(selector: Selector): ReturnType<Store["active"]> {
    if (typeof selector === "string") checkSelector({ user_id: selector });
    else if (typeof selector.sessionId !== "string")
      throw new TypeError("pass a user ID or a result of login; to select sessions by tag, use a Client");
    return this.#store
      .active()
      .filter(({ session }) =>
        typeof selector === "string" ? session.user_id === selector : session.session_id === selector.sessionId,
      );
  }
}
