/** Keeps each Better Auth session as a Curfew session that has the same token. */
import { getCurrentAdapter, tryGetCurrentAuthEndpointContext } from "@better-auth/core/context";
import type { AuthContext, SecondaryStorage, Session } from "better-auth";
import { symmetricDecrypt, symmetricEncrypt } from "better-auth/crypto";
import type { ChangeRequest, StartRequest } from "../client/api.js";
import type { AuthenticatedSession, Client } from "../client/client.js";
import type { Selector } from "../client/selector.js";
import { CurfewError, hasCode, LoginRequired } from "../errors.js";
import type { CircuitBreaker } from "../web/circuit-breaker.js";
import { decodeValue, toEntries } from "../web/entries.js";

/** The name of the data entry that contains the session, and of the attribute that contains its encrypted token. */
const ENTRY = "better_auth";
const INDEX_PREFIX = "active-sessions-";
/** The database stores verifications, and an index that can't miss a session needs no cutoff. */
const UNSTORED_KEY = /^(?:active-sessions-|revoked-sessions-before-|verification:)/;
const TOKEN = /^[\w-]{20,256}$/;
const SYNC_ATTEMPTS = 5;

export type AuthSession = Session & { activeOrganizationId?: string | null; impersonatedBy?: string | null };
type Login = AuthenticatedSession & { stored: AuthSession };
type Membership = Record<"org" | "role" | "user_role", string | undefined>;
type Limit = "idle_timeout_seconds" | "max_age_seconds" | "sessions_per_user_max" | "sessions_per_user_tag";
type LoginOptions = Pick<StartRequest, "claims" | "tags" | Limit>;

export type LoginOptionsCallback = (
  login: Membership & { session: AuthSession },
) => LoginOptions | Promise<LoginOptions>;

export class Store {
  readonly #client: Client;
  readonly #breaker: CircuitBreaker;
  readonly #context: AuthContext;
  readonly #loginOptions: LoginOptionsCallback | undefined;

  /** Saves only update sessions that `start` has created, so a slow request can't restore one that has ended. */
  readonly storage: SecondaryStorage = {
    get: async (key) => {
      if (key.startsWith(INDEX_PREFIX)) return JSON.stringify(await this.#list(key.slice(INDEX_PREFIX.length)));
      const login = await this.find(key);
      return login && JSON.stringify({ session: login.stored });
    },
    set: async (key, value, ttl) => {
      if (UNSTORED_KEY.test(key)) return;
      const session = value.startsWith("{") ? (JSON.parse(value) as { session?: AuthSession }).session : undefined;
      if (session?.token !== key) rejectOtherData();
      await this.#update(session, ttl).catch(ignoreEnded);
    },
    delete: async (key) => {
      if (isToken(key)) await this.#client.revoke({ session_token: key });
    },
    getAndDelete: rejectOtherData,
    increment: rejectOtherData,
  };

  constructor(client: Client, breaker: CircuitBreaker, context: AuthContext, loginOptions?: LoginOptionsCallback) {
    this.#client = client;
    this.#breaker = breaker;
    this.#context = context;
    this.#loginOptions = loginOptions;
  }

  async start(session: AuthSession, login: Pick<StartRequest, "actor" | "factors">): Promise<void> {
    const options = await this.#describe(session, await this.#readClaims(session));
    if (login.actor) {
      // An impersonation must not evict the user's own sessions.
      delete options.sessions_per_user_max;
      delete options.sessions_per_user_tag;
    }
    await this.#client.start({
      ...options,
      ...login,
      user_id: session.userId,
      session_token: session.token,
      ttl_seconds: Math.ceil((session.expiresAt.getTime() - Date.now()) / 1000),
      cap_lifetimes: true,
      attributes: {
        ...(session.ipAddress && { ip_address: session.ipAddress }),
        ...(session.userAgent && { user_agent: session.userAgent.slice(0, 512) }),
        [ENTRY]: await this.#encrypt(session.token),
      },
      data_changes: { set: { [ENTRY]: serialize(session) } },
    });
  }

  /** Returns `null` unless the token belongs to an active session that Better Auth created. */
  async find(token: string): Promise<Login | null> {
    if (!isToken(token)) return null;
    // Better Auth also reads the user's other sessions, which must stay idle.
    const request = tryGetCurrentAuthEndpointContext() as { headers?: Headers } | undefined;
    const touch = request?.headers?.get("cookie")?.includes(token) ?? false;
    const check = { session_token: token, with_data: true, touch };
    const found = await this.#breaker.run((options) => this.#client.authenticate(check, options)).catch(ignoreEnded);
    const data = Buffer.from(found?.data ?? "", "base64").toString();
    const text = toEntries(decodeValue(data || "{}")).get(ENTRY);
    return found && text !== undefined ? { ...found, stored: { ...(JSON.parse(text) as AuthSession), token } } : null;
  }

  /** Makes a session's claims match the database. It checks again after a write, which may have raced a newer one. */
  async sync(token: string): Promise<Login | null> {
    for (let attempt = 0; attempt < SYNC_ATTEMPTS; attempt++) {
      const login = await this.find(token);
      if (login === null) return null;
      const claims = await this.#readClaims(login.stored);
      const changes = Object.entries(claims).filter(([name, value]) => login.session.claims[name] !== value);
      if (changes.length === 0) return login;
      await this.#client.change(login.session.session_id, await this.#changeFor(login, claims)).catch(ignoreEnded);
    }
    throw new CurfewError("the session's claims keep changing; try again", { code: "conflict", status: 409 });
  }

  async syncAll(sessions: string | Selector): Promise<void> {
    for (const { token } of await this.#list(sessions)) await this.sync(token);
  }

  /** Records a step-up, and returns the session's new token. */
  async addFactor({ session, stored }: Login, method: string): Promise<string> {
    const token = (await this.#client.change(session.session_id, { add_factor: { method } })).session_token;
    if (token != null)
      await this.#client.change(session.session_id, { attributes: { [ENTRY]: await this.#encrypt(token) } });
    return token ?? stored.token;
  }

  async #update(session: AuthSession, ttl: number | undefined): Promise<void> {
    const login = await this.find(session.token);
    if (login === null) return;
    const credential = { session_token: session.token };
    if (serialize(session) !== serialize(login.stored)) {
      const body = { ...credential, set: { [ENTRY]: serialize(session) } };
      await this.#client.request({ method: "POST", path: "/v1/sessions/data", body });
    }
    if (session.expiresAt > login.stored.expiresAt)
      await this.#client.authenticate({ ...credential, extend_seconds: ttl ?? null, cap_lifetimes: true });
    await this.sync(session.token);
  }

  async #list(sessions: string | Selector): Promise<{ token: string; expiresAt: number }[]> {
    const references = [];
    for await (const { attributes, expires_at } of this.#client.list(sessions)) {
      const data = attributes[ENTRY];
      if (typeof data !== "string") continue;
      // A session from another secret has no valid cookie here.
      const token = await symmetricDecrypt({ key: this.#context.secretConfig, data }).catch(() => null);
      if (token !== null) references.push({ token, expiresAt: Date.parse(expires_at) });
    }
    return references;
  }

  async #describe(
    session: AuthSession,
    membership: Membership,
  ): Promise<LoginOptions & { claims: Membership; tags: string[] }> {
    const options = await this.#loginOptions?.({ ...membership, session });
    const tags = [...(membership.org === undefined ? [] : [`org:${membership.org}`]), ...(options?.tags ?? [])];
    return { ...options, claims: { ...options?.claims, ...membership }, tags };
  }

  /** The callback's earlier claims and tags may depend on the previous organization or role, so none of them stays. */
  async #changeFor({ session, stored }: Login, membership: Membership): Promise<ChangeRequest> {
    const {
      claims,
      tags,
      idle_timeout_seconds = null,
      max_age_seconds = null,
    } = await this.#describe(stored, membership);
    if (this.#loginOptions) return { claims, replace_claims: true, tags, idle_timeout_seconds, max_age_seconds };
    const patch = Object.fromEntries(Object.entries(membership).map(([name, value]) => [name, value ?? null]));
    return { claims: patch, tags: [...(session.tags ?? []).filter((tag) => !tag.startsWith("org:")), ...tags] };
  }

  async #readClaims(session: AuthSession): Promise<Membership> {
    const adapter = await getCurrentAdapter(this.#context.adapter);
    const findRow = (model: string, fields: Record<string, string>) => {
      const where = Object.entries(fields).map(([field, value]) => ({ field, value }));
      return adapter.findOne<{ organizationId?: string; role?: string | null }>({ model, where });
    };
    const { userId, activeOrganizationId: organizationId } = session;
    const hasOrganization = this.#context.hasPlugin("organization") && organizationId != null;
    const member = hasOrganization ? await findRow("member", { userId, organizationId }) : null;
    const user = this.#context.hasPlugin("admin") ? await findRow("user", { id: userId }) : null;
    return { org: member?.organizationId, role: member?.role ?? undefined, user_role: user?.role ?? undefined };
  }

  /** Better Auth lists sessions by token, but an API key that can only read must not obtain one. */
  #encrypt(token: string): Promise<string> {
    return symmetricEncrypt({ key: this.#context.secretConfig, data: token });
  }
}

function isToken(key: string): boolean {
  return TOKEN.test(key) && !UNSTORED_KEY.test(key);
}

function serialize(session: AuthSession): string {
  return JSON.stringify({ ...session, token: undefined });
}

function ignoreEnded(error: unknown): null {
  if (error instanceof LoginRequired || hasCode(error, "session_ended")) return null;
  throw error;
}

function rejectOtherData(): never {
  throw new TypeError("Curfew stores only Better Auth's sessions; configure your other plugins to use the database");
}
