import { sleep } from "../../builtins.js";
import type { SessionAnswer, StartRequest } from "../../client/api.js";
import { CurfewError, LoginRequired, Unavailable } from "../../errors.js";
import { CrossSiteRequest } from "../../problem.js";
import type { CookieState } from "../cookies/cookie-state.js";
import type { Credential } from "../identity/checker.js";
import { cacheKey } from "../identity/jwt-cache.js";
import { leavePlaceholder, requireNoPendingLogin } from "../identity/newer-login.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import { addChanges, shortHash } from "./changes.js";
import { DisplacedLogins } from "./displaced-logins.js";
import { decodeEntries, type Entries } from "./entries.js";
import { CONFLICT_TIMEOUT_MS, conflictError, hasCode, sessionEndedError, throwSaveError } from "./errors.js";
import { isSealed, LOGOUT_ATTRIBUTE, merge, SEAL_KEY, type Target, warnAboutFailedMerge } from "./merge.js";

const BACKOFF_MS = { min: 5, max: 250 };
/** If a sealed login is still active after this time, the login that was replacing it has failed. */
const SEAL_TIMEOUT_MS = 5000;
const PROMPT_NAVIGATION_MS = 500;
/** The attribute that records which login cookie the browser had when an anonymous session started. */
const LOGIN_ATTRIBUTE = "login_cookie_hash";

/** The JSON text of an entry before and after a write. */
interface Change {
  readonly before: string | undefined;
  readonly after: string | undefined;
}

/** What a login takes from the browser's previous session. */
interface CarryOver {
  /** The credential that identifies this browser's submissions of the login, unless there is no data. */
  readonly source: string | undefined;
  /** Empty if the session has ended, possibly because of an earlier submission. */
  readonly fields: Pick<StartRequest, "data" | "visitor_token" | "inherit_data">;
}

/** Reads and writes one request's session data, which belongs to its login or otherwise to its anonymous session. */
export class DataStore {
  readonly displaced: DisplacedLogins;
  readonly #services: Services;
  readonly #cookies: CookieState;
  readonly #currentLogin: () => Credential | null;
  readonly #isCrossSite: boolean;
  readonly #request: WebRequest;
  readonly #rejection: CurfewError | null;
  /** The token in the request's login cookie, until this request logs in or out. */
  #loginToken: string | undefined;
  #cache: { readonly credential: string | undefined; readonly entries: Entries } | null = null;
  /** The anonymous token that a node has accepted during this request. */
  #activeToken: string | null = null;
  #hasMerged = false;
  /** Whether a displaced login is still active, so that its cookie must stay. */
  #isMergePending = false;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(services: Services, request: WebRequest, cookies: CookieState, rejection: CurfewError | null, currentLogin: () => Credential | null) {
    const { crossSite } = services;
    this.displaced = new DisplacedLogins(services, request, cookies);
    this.#services = services;
    this.#cookies = cookies;
    this.#request = request;
    this.#rejection = rejection;
    // A login that a logout has overtaken must not hide the data from after that logout.
    this.#loginToken = rejection !== null && cookies.logout.lateSessionId !== undefined ? undefined : cookies.found[0]?.token;
    this.#currentLogin = currentLogin;
    this.#isCrossSite = crossSite.isForged(request) ? !crossSite.isExempt(request) : crossSite.violatesLax(request);
  }

  read(key: string): Promise<string | undefined> {
    return this.#enqueue(async (login) => {
      const credential = login?.value ?? this.#anonymousToken;
      if (this.#cache !== null && this.#cache.credential === credential) return this.#cache.entries.get(key);
      const stored = await this.#fetch(login, this.#cookies.mayBeReadOnly);
      const entries = decodeEntries(stored?.data);
      this.#recordLocation(login, stored, entries);
      this.#cache = { credential, entries };
      return entries.get(key);
    });
  }

  clearCache(): void {
    this.#cache = null;
  }

  /** Changes one entry with a conditional write, and starts over if another request has written first. */
  write(key: string, change: (text: string | undefined) => string | undefined): Promise<Change> {
    return this.#enqueue(async (login) => {
      const deadlineMs = performance.now() + CONFLICT_TIMEOUT_MS;
      const sealEndMs = performance.now() + SEAL_TIMEOUT_MS;
      this.clearCache();
      for (let attempt = 0; performance.now() < deadlineMs; attempt++) {
        const stored = await this.#fetch(login, this.#cookies.mayBeReadOnly);
        const entries = new Map(decodeEntries(stored?.data));
        const before = entries.get(key);
        const after = change(before);
        const mustWait = entries.delete(SEAL_KEY) && performance.now() < sealEndMs;
        if (after === undefined) entries.delete(key);
        else entries.set(key, after);
        if (after !== before && stored !== null && this.#isInBrowser(login, stored)) addChanges(stored.session, entries, [shortHash(key)]);
        if (after === before || (!mustWait && (await this.#save(login, stored, Object.fromEntries(entries)).catch(throwSaveError)))) {
          this.#cache = { credential: login?.value ?? this.#anonymousToken, entries };
          this.#recordLocation(login, stored, entries);
          return { before, after };
        }
        await sleep(Math.random() * Math.min(BACKOFF_MS.min * 2 ** attempt, BACKOFF_MS.max));
      }
      throw conflictError();
    });
  }

  /** Call this before a login ends the anonymous session, so that every overlapping write finds the placeholder. */
  async announceLogin(): Promise<void> {
    const token = this.#anonymousToken;
    if (token !== undefined) await leavePlaceholder(this.#services, this.#request, token);
  }

  /** Like `carryOver`, for a login that has only a JWT. A node can't replace that session atomically, so this stops its writes. */
  async sealAndCarryOver(): Promise<CarryOver | null> {
    try {
      await this.write(SEAL_KEY, () => "true");
    } catch (error) {
      if (error instanceof Unavailable || !(error instanceof CurfewError)) throw error;
      return this.carryOver(true);
    }
    const carried = await this.carryOver(true);
    if (carried?.fields.data == null) return carried;
    const entries = [...decodeEntries(carried.fields.data)].filter(([key]) => key !== SEAL_KEY);
    return entries.length === 0 ? null : { ...carried, fields: { data: Buffer.from(JSON.stringify(Object.fromEntries(entries))).toString("base64") } };
  }

  /** Returns the login fields that pass the current data on to the new session, or `null` if there is none. */
  carryOver(replacesSession: boolean): Promise<CarryOver | null> {
    return this.#enqueue(async (login) => {
      const token = this.#anonymousToken;
      const mayHaveData = token !== undefined || login !== null || this.#rejection?.code === "session_revoked";
      const source = token ?? this.#loginToken ?? this.#request.header("authorization") ?? login?.value;
      if (!mayHaveData || source === undefined) return null;
      const canMove = login === null && token !== undefined && !replacesSession;
      if (canMove && this.#loginToken === undefined && !this.#cookies.logout.isPresent) return { source, fields: { visitor_token: token } };
      const stored = await this.#fetch(login).catch((error: unknown) => {
        // A login requires neither a valid earlier session nor the `sessions:read` scope.
        if (error instanceof LoginRequired || hasCode(error, "insufficient_scope")) return null;
        throw error;
      });
      if (canMove && stored !== null) return { source, fields: { visitor_token: token } };
      if (stored === null) return { source, fields: {} };
      // The node prefers its latest data to this copy, which a concurrent write can outdate.
      const fields = { inherit_data: true, ...(login === null && token !== undefined && { visitor_token: token }) };
      return stored.data == null ? { source: undefined, fields } : { source, fields: { ...fields, data: stored.data } };
    });
  }

  /** Revokes the anonymous session, unless a login has consumed its token, and deletes its cookie. */
  endAnonymousSession(reason: string, consumedToken?: string | null): Promise<void> {
    return this.#enqueue(async () => {
      const token = this.#anonymousToken;
      this.#loginToken = undefined;
      if (token === undefined) return;
      if (token !== consumedToken) await this.#services.client.revoke({ session_token: token, reason });
      this.#cookies.anonymous.remove();
    });
  }

  /** Call this before logging out other devices, which would delete a displaced login's data. It never prevents that logout. */
  recoverDisplaced(userId: string): Promise<void> {
    return this.#enqueue(async (login) => {
      if (login === null || ![this.#loginToken, this.displaced.newToken].includes(login.value)) return;
      const tokens = this.displaced.find(userId, login.value);
      if (tokens.length === 0) return;
      this.clearCache();
      await this.#mergeDisplaced(login, tokens, false);
      const stored = await this.#load(login);
      this.#recordLocation(login, stored, decodeEntries(stored?.data));
    }).catch(warnAboutFailedMerge);
  }

  get #anonymousToken(): string | undefined {
    return this.#isCrossSite ? undefined : this.#cookies.anonymous.token;
  }

  /** Runs a request's calls in order, so that they create at most one session. Each keeps the login that it started with. */
  #enqueue<Result>(action: (login: Credential | null) => Promise<Result>): Promise<Result> {
    const login = this.#currentLogin();
    const result = this.#queue.then(() => action(login));
    this.#queue = result.catch(() => undefined);
    return result;
  }

  /** Returns the session with its data, or `null` if there is no active session. */
  async #fetch(login: Credential | null, keepsDisplaced = false): Promise<SessionAnswer | null> {
    if (login !== null) return this.#fetchLogin(login, keepsDisplaced);
    const stored = await this.#load(null);
    if (stored === null || isSealed(stored)) return null;
    // A session from before the browser's latest login or logout may contain that user's data.
    if (Number(stored.session.attributes[LOGOUT_ATTRIBUTE]) < this.#cookies.logout.latestMs) return null;
    if (this.#loginToken !== undefined && stored.session.attributes[LOGIN_ATTRIBUTE] !== cacheKey(this.#loginToken)) return null;
    this.#activeToken = this.#anonymousToken ?? null;
    return stored;
  }

  /** Includes the data that the browser stored in other sessions before it received this login's cookie. */
  async #fetchLogin(login: Credential, keepsDisplaced: boolean): Promise<SessionAnswer | null> {
    const stored = await this.#load(login);
    if (this.#hasMerged || stored === null || !this.#isOwnCookie(login, stored)) return stored;
    const tokens = this.displaced.find(stored.session.user_id, login.value);
    await this.#mergeDisplaced(login, tokens, keepsDisplaced);
    await merge(this.#mergeTarget(login), () => this.#load(null));
    this.#hasMerged = !(keepsDisplaced && this.#isMergePending);
    return tokens.length > 0 || this.#anonymousToken !== undefined ? this.#load(login) : stored;
  }

  async #mergeDisplaced(login: Credential, tokens: readonly string[], keepsDisplaced: boolean): Promise<void> {
    this.#isMergePending = false;
    for (const token of tokens) {
      if (!(await merge(this.#mergeTarget(login), () => this.#loadDisplaced(token), keepsDisplaced))) this.#isMergePending = true;
    }
  }

  #mergeTarget(login: Credential): Target {
    return { client: this.#services.client, logoutMs: this.#cookies.logout.latestMs, loadLogin: () => this.#load(login) };
  }

  #isOwnCookie(login: Credential | null, { session }: SessionAnswer): boolean {
    return login !== null && login.value === this.#loginToken && session.actor == null;
  }

  /** Whether a browser has already received this login's cookie. */
  #isInBrowser(login: Credential | null, stored: SessionAnswer): boolean {
    return this.#isOwnCookie(login, stored) && this.#cookies.logout.isTracked && this.#cookies.isFromBrowser;
  }

  #recordLocation(login: Credential | null, stored: SessionAnswer | null, entries: Entries): void {
    if (login === null || stored === null || !this.#cookies.logout.isTracked) return;
    if (login.value !== this.displaced.newToken && !this.#isOwnCookie(login, stored)) return;
    const keepsOthers = this.#isMergePending || !this.#isInBrowser(login, stored);
    this.displaced.record(login.value, stored.session, { hasData: entries.size > 0, keepsOthers });
  }

  #loadDisplaced(token: string): Promise<SessionAnswer | null> {
    return this.#load({ kind: "token", value: token }).catch((error: unknown) => {
      if (error instanceof LoginRequired) return null;
      throw error;
    });
  }

  async #load(login: Credential | null): Promise<SessionAnswer | null> {
    const { checker, client, loginDefaults } = this.#services;
    const value = login?.value ?? this.#anonymousToken;
    if (value === undefined) return null;
    try {
      const credential = login?.kind === "jwt" ? { session_jwt: value } : { session_token: value };
      const stored = await checker.breaker.run((options) => client.authenticate({ ...credential, with_data: true }, options));
      if (login !== null) return stored;
      const { user_id, audience } = stored.session;
      return user_id === null && audience.includes(loginDefaults.audience?.[0] ?? "curfew") ? stored : null;
    } catch (error) {
      if (login === null ? error instanceof LoginRequired : hasCode(error, "session_revoked", "session_expired")) return null;
      throw error;
    }
  }

  /** Returns `false` if the data has changed since it was read. */
  async #save(login: Credential | null, stored: SessionAnswer | null, data: object): Promise<boolean> {
    if (stored === null) {
      // A new session would hand what this request has read to the browser's next user.
      if (login !== null || this.#activeToken === this.#anonymousToken) throw sessionEndedError();
      await this.#startAnonymousSession(data);
      return true;
    }
    try {
      await this.#services.client.putData(stored.session.session_id, data, stored.data_version ?? null);
      return true;
    } catch (error) {
      if (hasCode(error, "version_mismatch")) return false;
      throw hasCode(error, "session_ended", "session_not_found") ? sessionEndedError() : error;
    }
  }

  /**
   * Throws if a login, logout, or step-up may have overtaken this request. Nodes can't tell a replaced token from an old
   * one, so a retry must show that the browser still has it.
   */
  #requireCurrentCookies(): void {
    const { header, method } = this.#request;
    const code = this.#rejection?.code;
    if (this.#anonymousToken === undefined && (this.#loginToken === undefined || code === "session_expired")) return;
    const isPromptNavigation = header("sec-fetch-mode") === "navigate" && this.#cookies.ageMs <= PROMPT_NAVIGATION_MS;
    if (isPromptNavigation && (method === "GET" || code !== "session_revoked")) return;
    const marker = cacheKey(`${this.#loginToken ?? ""};${this.#anonymousToken ?? ""}`);
    if (header("cookie")?.includes(marker) === true) return;
    this.#cookies.anonymous.allowRetry(marker);
    throw sessionEndedError();
  }

  async #startAnonymousSession(data: object): Promise<void> {
    const { checker, client, loginDefaults } = this.#services;
    if (this.#isCrossSite) throw new CrossSiteRequest();
    if (this.#cookies.hasBegun) {
      throw new CurfewError("the response has already started, so the cookie cannot be set; store session data before you send anything", { code: "response_begun", status: 500 });
    }
    const revokedToken = this.#rejection?.code === "session_revoked" ? this.#loginToken : undefined;
    await requireNoPendingLogin(this.#services, this.#request, revokedToken, this.#anonymousToken);
    this.#requireCurrentCookies();
    const { logout } = this.#cookies;
    const attributes = {
      ...(this.#loginToken !== undefined && { [LOGIN_ATTRIBUTE]: cacheKey(this.#loginToken) }),
      // Another site must not add data to an existing login.
      ...(logout.isTracked && !this.#services.crossSite.isForged(this.#request) && { [LOGOUT_ATTRIBUTE]: logout.latestMs }),
    };
    const request = { ...loginDefaults, attributes, data: Buffer.from(JSON.stringify(data)).toString("base64") };
    const { session, session_token } = await checker.breaker.runWrite((options) => client.start(request, options));
    checker.checkAudience(session.audience);
    this.#activeToken = session_token;
    this.#cookies.warnIfLate();
    this.#cookies.anonymous.set(session_token, session, logout.isTracked ? logout.latestMs : null);
  }
}
