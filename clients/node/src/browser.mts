/**
 * A `fetch` wrapper for single-page apps whose backend logs users in with `rotation: "cookie"`.
 *
 * This file has no imports, so that you can serve it without a bundler.
 *
 * @module
 */

// These declarations keep the DOM's types out of the package's server code.
declare const navigator: {
  readonly locks: {
    request<Result>(
      name: string,
      options: { signal: AbortSignal } | { steal: true },
      action: () => Promise<Result>,
    ): Promise<Result>;
  };
};

const SAFE_METHODS = ["GET", "HEAD", "OPTIONS"];
const RETRY_DELAYS_MS = [250, 1000, 3000];
/** Nodes reuse a JWT for the first half of its lifetime, so only the other half is certain to remain when it arrives. */
const USABLE_LIFETIME_FRACTION = 0.4;
/** Must stay well below the 3 minutes after which a delayed response can look like a stolen token. */
const REQUEST_TIMEOUT_MS = 30_000;
/** How long a lock's holder may overrun the request timeout before it is considered frozen. */
const TAKEOVER_MARGIN_MS = 3000;
/** How long a request waits for a refresh that it can do without. */
const OPTIONAL_REFRESH_WAIT_MS = 1000;
/** How often a logged-out page's requests look for a login that bypassed the helper. */
const LOGIN_CHECK_INTERVAL_MS = 60_000;

export interface BrowserSessionOptions {
  /** Your backend's refresh route, which accepts a `POST` request and returns `{ "jwt": "..." }`. */
  refreshUrl: string;
  /** The origins that receive the JWT, in addition to the origin of `refreshUrl`. */
  origins?: readonly string[] | undefined;
  /** Called when this tab receives a session's first JWT, including after a login in another tab. */
  onLogin?: ((userId: string) => void) | undefined;
  /**
   * Called when the session has switched organizations, unless this tab made the switch. Update the page, because later
   * calls run in the new organization. Without this callback, they are rejected until the page is reloaded.
   */
  onSwitch?: (() => void) | undefined;
  /** Called when the session has ended, with `logout` or an error code such as `refresh_token_reused`. */
  onLogout?: ((reason: string) => void) | undefined;
}

/** A login, refresh, or logout route returned an unexpected response. This does not mean that the user is logged out. */
export class SessionRequestError extends Error {
  override readonly name = "SessionRequestError";
  readonly status: number;

  constructor(message: string, status: number) {
    super(message);
    this.status = status;
  }
}

/** The call was canceled because it would have run as a different user, or in a different organization. */
export class UserChangedError extends Error {
  override readonly name = "UserChangedError";

  constructor() {
    super("the user or the organization has changed; update the page before you send another request");
  }
}

interface ActiveState {
  readonly kind: "active";
  readonly jwt: string;
  readonly userId: string;
  readonly sessionId: string;
  /** A digest of the session's tags, which a switch of organizations changes. */
  readonly tags: string | undefined;
  readonly refreshAtMs: number;
  readonly expiresAtMs: number;
}

interface JwtClaims {
  readonly sub: string;
  readonly sid: string;
  readonly iat: number;
  readonly exp: number;
  readonly curfew_tags?: string;
}

type State = ActiveState | { readonly kind: "ended"; readonly reason: string } | { readonly kind: "unknown" };
/** The login that the page was last notified of: `null` if nobody is logged in, and `undefined` until that is known. */
type Caller = Pick<ActiveState, "userId" | "tags"> | null | undefined;
type Input = string | URL | Request;

/** Keeps the JWT in memory and shares it with the origin's other tabs. Create one instance per page. */
export class BrowserSession {
  readonly #options: BrowserSessionOptions;
  readonly #refreshRequest: Request;
  readonly #origins: ReadonlySet<string>;
  readonly #tabs: Tabs;
  #state: State = { kind: "unknown" };
  #caller: Caller;
  /** Outlives a failed refresh, because only the JWT identifies the session if the browser blocked the cookie. */
  #lastActive: ActiveState | null = null;
  #reportedSessionId: string | null = null;
  #refreshing: Promise<ActiveState | null> | null = null;
  /** Shared by all requests, so that they are delayed only once per JWT while refreshes fail. */
  #optionalRefresh: Promise<void> | null = null;
  #nextLoginCheckMs = 0;

  constructor(options: BrowserSessionOptions) {
    if (!("isSecureContext" in globalThis) || !("locks" in navigator))
      throw new TypeError(
        "BrowserSession requires a browser with Web Locks; serve the page over HTTPS or from localhost",
      );
    if (!options.refreshUrl)
      throw new TypeError("set refreshUrl to your backend's refresh route, such as /auth/refresh");
    const unknown = Object.keys(options).find(
      (name) => !["refreshUrl", "origins", "onLogin", "onSwitch", "onLogout"].includes(name),
    );
    if (unknown !== undefined) throw new TypeError(`BrowserSession has no option ${unknown}`);
    this.#options = options;
    this.#refreshRequest = postWithCookies(options.refreshUrl);
    this.#origins = new Set([this.#refreshRequest.url, ...(options.origins ?? [])].map(readOrigin));
    this.#tabs = new Tabs(`curfew:${this.#refreshRequest.url}`, (state) => {
      this.#update(state);
    });
  }

  /** Like `fetch`, but adds the JWT. Requests to other origins or with their own `Authorization` header are sent unchanged. */
  readonly fetch = async (input: Input, init?: RequestInit): Promise<Response> => {
    const request = new Request(input, init);
    const send = (outgoing: Request): Promise<Response> =>
      SAFE_METHODS.includes(request.method) ? retry(() => fetch(outgoing), request.signal) : fetch(outgoing);
    if (this.#caller !== null || !this.#needsJwt(request)) return this.#authorize(request, send);
    if (Date.now() >= this.#nextLoginCheckMs) {
      this.#nextLoginCheckMs = Date.now() + LOGIN_CHECK_INTERVAL_MS;
      await abortable(request.signal, () => waitBriefly(this.#current()));
    }
    return send(request);
  };

  /** Returns the JWT, refreshing it if necessary, or `null` if no user is logged in. */
  async jwt(): Promise<string | null> {
    const caller = this.#caller;
    const active = await this.#current();
    if (caller !== null) checkCaller(caller, active);
    return active?.jwt ?? null;
  }

  /** Posts to your login route, which must return `{ "jwt": "..." }` on success. The request is never retried. */
  async login(input: Input, init?: RequestInit): Promise<Response> {
    const request = postWithCookies(input, init);
    return this.#tabs.withLock(
      (lock) => this.#changeCookie(lock, request, (response) => readActiveState(response.clone())),
      request.signal,
    );
  }

  /** Posts to a route that calls `addFactor`. Afterward, every tab uses a JWT that includes the new factor. */
  async stepUp(input: Input, init?: RequestInit): Promise<Response> {
    const caller = this.#caller;
    return this.#authorize(postWithCookies(input, init), (request) =>
      this.#tabs.withLock((lock) => {
        checkCaller(caller, this.#caller);
        return this.#changeCookie(lock, request, () => ({ kind: "unknown" }));
      }, request.signal),
    );
  }

  /** Posts to your logout route and notifies every tab. Rejects unless the backend confirms the logout. */
  async logout(input: Input, init?: RequestInit): Promise<void> {
    const request = postWithCookies(input, init);
    const caller = this.#caller;
    const send = (lock: AbortSignal, active: ActiveState | null): Promise<Response> => {
      // A page that appears logged out may still revoke its last session.
      const current = caller === null ? this.#caller : active;
      // A switch of organizations doesn't cancel a logout.
      checkCaller(caller, current && { userId: current.userId, tags: caller?.tags });
      const copy = request.clone();
      return this.#changeCookie(lock, active !== null && this.#needsJwt(copy) ? withJwt(copy, active) : copy, () => ({
        kind: "ended",
        reason: "logout",
      }));
    };
    await retry(
      () =>
        this.#tabs.withLock(async (lock) => {
          // Without a JWT, the backend can't tell that another origin has put a different user in the cookie.
          if (caller !== undefined && (this.#lastActive === null || !this.#needsJwt(request)))
            await this.#refresh(lock, this.#state);
          // An outdated JWT can still revoke its session, so refresh only if the route requires a valid one.
          let response = await send(lock, this.#lastActive);
          if (response.status === 401 && this.#needsJwt(request))
            response = await send(lock, await this.#refresh(lock, this.#state));
          if (!response.ok)
            throw new SessionRequestError(`the logout route returned status ${response.status}`, response.status);
        }, request.signal),
      request.signal,
    );
  }

  #needsJwt(request: Request): boolean {
    return this.#origins.has(new URL(request.url).origin) && !request.headers.has("authorization");
  }

  async #authorize(request: Request, send: (request: Request) => Promise<Response>): Promise<Response> {
    if (!this.#needsJwt(request)) return fetch(request);
    const caller = this.#caller;
    const first = await abortable(request.signal, () => this.#current());
    if (first === null || caller === null) return send(request);
    checkCaller(caller, first);
    const sendAs = async (active: ActiveState, copy: Request): Promise<Response> => {
      const response = await send(withJwt(copy, active));
      const isJson = response.headers.get("content-type")?.startsWith("application/json") === true;
      if (response.ok && isJson && !SAFE_METHODS.includes(request.method))
        await waitBriefly(this.#adoptSwitch(active, response.clone()));
      return response;
    };
    const response = await sendAs(first, request.clone());
    if (!isJwtRejected(request, response)) return response;
    if (this.#state === first) this.#state = { kind: "unknown" };
    const second = await abortable(request.signal, () => this.#current());
    // Another tab may have logged in a different user or switched organizations, and this request is meant for neither.
    if (second?.sessionId !== first.sessionId) return response;
    checkCaller(first, second);
    return sendAs(second, request);
  }

  /** A response that contains the session's JWT with other tags shows that this tab has made a switch itself. */
  async #adoptSwitch(sent: ActiveState, response: Response): Promise<void> {
    const active = await readActiveState(response);
    if (active.sessionId !== sent.sessionId || active.tags === sent.tags) return;
    await this.#tabs.withLock(async (lock) => {
      if (this.#reportedSessionId !== active.sessionId) return;
      this.#caller = active;
      await this.#tabs.publish(lock, active);
    });
  }

  async #current(): Promise<ActiveState | null> {
    const state = this.#state;
    if (state.kind === "active" && Date.now() < state.refreshAtMs) return state;
    this.#refreshing ??= retry(() => this.#tabs.withLock((lock) => this.#refresh(lock, state))).finally(
      () => (this.#refreshing = null),
    );
    const refreshing = this.#refreshing;
    if (!isUnexpired(state)) return refreshing;
    // The caller learns about a failed refresh only once the JWT is no longer usable.
    refreshing.catch(() => undefined);
    await (this.#optionalRefresh ??= waitBriefly(refreshing));
    return isUnexpired(this.#state) ? this.#state : refreshing;
  }

  /** Refreshes the JWT, unless another tab replaced the outdated state while this one waited for the lock. */
  async #refresh(lock: AbortSignal, outdated: State): Promise<ActiveState | null> {
    if (this.#state === outdated || this.#state.kind === "unknown") {
      const response = await fetchWithTimeout(this.#refreshRequest, lock);
      await this.#tabs.publish(
        lock,
        response.status === 401 ? { kind: "ended", reason: await readCode(response) } : await readActiveState(response),
      );
    }
    return this.#state.kind === "active" ? this.#state : null;
  }

  /** Requires the lock, so that a slow refresh response can't overwrite the cookie that this request sets. */
  async #changeCookie(
    lock: AbortSignal,
    request: Request,
    onSuccess: (response: Response) => State | Promise<State>,
  ): Promise<Response> {
    // Even a failed request may have changed the session.
    let state: State = { kind: "unknown" };
    try {
      const response = await fetchWithTimeout(request, lock);
      if (response.ok) state = await onSuccess(response);
      return response;
    } finally {
      await this.#tabs.publish(lock, state);
    }
  }

  #update(state: State): void {
    this.#state = state;
    this.#optionalRefresh = null;
    this.#nextLoginCheckMs = state.kind === "ended" ? Date.now() + LOGIN_CHECK_INTERVAL_MS : 0;
    if (state.kind === "active") {
      const isSwitch = state.sessionId === this.#reportedSessionId && state.tags !== this.#caller?.tags;
      if (!isSwitch || this.#options.onSwitch) this.#caller = state;
      this.#lastActive = state;
      if (isSwitch) this.#options.onSwitch?.();
    } else if (state.kind === "ended") {
      this.#caller = null;
      if (state.reason === "logout") this.#lastActive = null;
    }
    if (state.kind === "active" && state.sessionId !== this.#reportedSessionId) {
      this.#reportedSessionId = state.sessionId;
      this.#options.onLogin?.(state.userId);
    } else if (
      state.kind === "ended" &&
      (this.#reportedSessionId !== null || ["logout", "refresh_token_reused"].includes(state.reason))
    ) {
      this.#reportedSessionId = null;
      this.#options.onLogout?.(state.reason);
    }
  }
}

/** A lock and a message channel that all of an origin's tabs share. */
class Tabs {
  readonly #name: string;
  readonly #sender: InstanceType<typeof BroadcastChannel>;
  readonly #receiver: InstanceType<typeof BroadcastChannel>;
  readonly #pending = new Map<string, () => void>();
  #lastMessageMs = performance.now();

  constructor(name: string, onState: (state: State) => void) {
    this.#name = name;
    this.#sender = new BroadcastChannel(name);
    this.#receiver = new BroadcastChannel(name);
    this.#receiver.onmessage = (event: unknown) => {
      const { id, state } = (event as { data: { id: string; state: State | null } }).data;
      this.#lastMessageMs = performance.now();
      this.#pending.get(id)?.();
      this.#pending.delete(id);
      if (state !== null) onState(state);
    };
  }

  /** Sends a state to every tab, and resolves when this tab has received it. */
  async publish(lock: AbortSignal, state: State): Promise<void> {
    // A tab that has just thawed must first learn whether it lost the lock, or its state could undo a logout.
    await this.#send(null);
    lock.throwIfAborted();
    await this.#send(state);
  }

  #send(state: State | null): Promise<void> {
    return new Promise((resolve) => {
      const id = crypto.randomUUID();
      this.#pending.set(id, resolve);
      this.#sender.postMessage({ id, state });
    });
  }

  /** Runs an action while no other tab does. The action's signal aborts if another tab takes over the lock. */
  async withLock<Result>(
    action: (lock: AbortSignal) => Promise<Result>,
    signal = new AbortController().signal,
  ): Promise<Result> {
    const lock = new AbortController();
    const { frozen, stop } = this.#watchHolder();
    const run = async (): Promise<Result> => {
      stop();
      // The lock can arrive before its previous holder's message. A round trip through the channel flushes that message.
      await this.#send(null);
      return action(lock.signal);
    };
    try {
      return await navigator.locks.request(this.#name, { signal: AbortSignal.any([signal, frozen]) }, run);
    } catch (error) {
      if (!frozen.aborted) throw error;
      return await navigator.locks.request(this.#name, { steal: true }, run);
    } finally {
      stop();
      lock.abort();
    }
  }

  /** A holder sends a message before and after each request, so a longer silence means that its timers have stopped. */
  #watchHolder(): { frozen: AbortSignal; stop: () => void } {
    const frozen = new AbortController();
    // The jitter keeps waiting tabs from taking the lock from each other.
    const timer = setInterval(
      () => {
        if (performance.now() - this.#lastMessageMs <= REQUEST_TIMEOUT_MS + TAKEOVER_MARGIN_MS) return;
        this.#lastMessageMs = performance.now();
        frozen.abort();
      },
      TAKEOVER_MARGIN_MS * (1 + Math.random() / 2),
    );
    return {
      frozen: frozen.signal,
      stop: () => {
        clearInterval(timer);
      },
    };
  }
}

function isUnexpired(state: State): state is ActiveState {
  return state.kind === "active" && Date.now() < state.expiresAtMs;
}

function waitBriefly(refresh: Promise<unknown>): Promise<void> {
  return abortable(AbortSignal.timeout(OPTIONAL_REFRESH_WAIT_MS), () => refresh).then(
    () => undefined,
    () => undefined,
  );
}

function checkCaller(caller: Caller, current: Caller): void {
  if (caller === undefined || current == null) return;
  if (current.userId !== caller?.userId || current.tags !== caller.tags) throw new UserChangedError();
}

function readOrigin(url: string): string {
  if (/^https?:\/\/[^*]+$/i.test(url)) return new URL(url).origin;
  throw new TypeError(`${JSON.stringify(url)} is not an origin; use the form https://api.example.com`);
}

function postWithCookies(input: Input, init?: RequestInit): Request {
  return new Request(input, { method: "POST", ...init, credentials: "include" });
}

function withJwt(request: Request, { jwt }: ActiveState): Request {
  request.headers.set("authorization", `Bearer ${jwt}`);
  return request;
}

/** An unsafe request may be repeated only if the JWT caused the 401, and no handler has already redirected the request. */
function isJwtRejected({ method }: Request, { status, headers, redirected }: Response): boolean {
  if (status !== 401) return false;
  const isInvalidToken = headers.get("www-authenticate")?.includes("invalid_token");
  return SAFE_METHODS.includes(method) ? isInvalidToken !== false : isInvalidToken === true && !redirected;
}

async function readActiveState(response: Response): Promise<ActiveState> {
  const { ok, status } = response;
  if (!ok) throw new SessionRequestError(`the refresh route returned status ${status}`, status);
  try {
    const { jwt } = (await response.json()) as { jwt: string };
    const payload = atob((jwt.split(".")[1] ?? "").replaceAll("-", "+").replaceAll("_", "/"));
    const text = new TextDecoder().decode(Uint8Array.from(payload, (character) => character.charCodeAt(0)));
    const { sub, sid, iat, exp, curfew_tags } = JSON.parse(text) as JwtClaims;
    // The device's clock may be wrong, so both deadlines are bounded by the JWT's lifetime.
    const lifetimeMs = (exp - iat) * 1000;
    const expiresAtMs = Math.min(Math.max(exp * 1000, Date.now() + lifetimeMs / 2), Date.now() + lifetimeMs);
    return {
      kind: "active",
      jwt,
      userId: sub,
      sessionId: sid,
      tags: curfew_tags,
      refreshAtMs: Date.now() + lifetimeMs * USABLE_LIFETIME_FRACTION,
      expiresAtMs,
    };
  } catch {
    throw new SessionRequestError(
      'the response contains no JWT; the login and refresh routes must return { "jwt": "..." }',
      status,
    );
  }
}

/** Some frameworks replace the body of an error response, but they keep its challenge. */
async function readCode(response: Response): Promise<string> {
  const problem = (await response.json().catch(() => null)) as { code?: unknown } | null;
  if (typeof problem?.code === "string") return problem.code;
  return /error_description="(\w+)"/.exec(response.headers.get("www-authenticate") ?? "")?.[1] ?? "token_missing";
}

/** Waits for the entire body, so that a stalled response can't hold the lock indefinitely. */
async function fetchWithTimeout(request: Request, lock: AbortSignal): Promise<Response> {
  const timeout = new AbortController();
  const timer = setTimeout(() => {
    timeout.abort(new DOMException("the request timed out", "TimeoutError"));
  }, REQUEST_TIMEOUT_MS);
  try {
    const response = await fetch(request, { signal: AbortSignal.any([request.signal, timeout.signal, lock]) });
    await response.clone().arrayBuffer();
    return response;
  } finally {
    clearTimeout(timer);
  }
}

/** Retries after network errors, timeouts, and a `SessionRequestError` with a 5xx status. */
async function retry<Result>(attempt: () => Promise<Result>, signal = new AbortController().signal): Promise<Result> {
  for (const delayMs of RETRY_DELAYS_MS) {
    try {
      return await attempt();
    } catch (error) {
      if (error instanceof UserChangedError || (error instanceof SessionRequestError && error.status < 500))
        throw error;
    }
    await abortable(signal, () => new Promise((resolve) => setTimeout(resolve, delayMs * (0.5 + Math.random()))));
  }
  return attempt();
}

/** Stops waiting when the signal aborts. The action continues, because other requests may depend on it. */
function abortable<Result>(signal: AbortSignal, action: () => Promise<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const abort = (): void => {
      reject(signal.reason as Error);
    };
    signal.addEventListener("abort", abort);
    action()
      .finally(() => {
        signal.removeEventListener("abort", abort);
      })
      .then(resolve, reject);
  });
}
