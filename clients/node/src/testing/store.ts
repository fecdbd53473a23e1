/** The fake cluster's sessions. */
import { randomBytes } from "node:crypto";
import type { ActorRequest, ChangeRequest, FactorRequest, FactorShape, SessionShape, StartRequest } from "../client/api.js";
import { RequestRefused } from "../errors.js";
import { isRefreshToken } from "../web/cookies/session-cookie.js";
import { peekClaims } from "../web/identity/jwt.js";
import { NEW_LOGIN } from "../web/identity/refusals.js";
import type { Feed } from "./feed.js";
import { Rotation } from "./rotation.js";

const SESSIONS_MAX = 100_000;
const TTL_SECONDS = 30 * 86_400;
/** Longer than a JWT lives. */
const KEEP_MS = 3_600_000;
const RESERVED_CLAIMS = "acr act amr aud auth_time azp client_id cnf curfew_change events exp iat iss jti may_act nbf rev sid status sub sub_id".split(" ");
const START_MEMBERS = ["user_id", "claims", "attributes", "factors", "audience", "ttl_seconds", "idle_timeout_seconds", "actor", "replaces_token", "id_token", "rotation"];

type Members = Record<string, unknown>;

export interface Stored {
  readonly session: SessionShape;
  /** Never revealed if the session rotates. */
  token: string;
  rotation: Rotation | null;
  /** The log indexes of the start, and of the last change at once. */
  readonly rev: number;
  change: number;
}

export class Store {
  readonly #feed: Feed;
  readonly #sessions = new Map<string, Stored>();
  /** Counts the writes, as the log of a cluster does. */
  index = 0;

  constructor(feed: Feed) {
    this.#feed = feed;
  }

  /** With those that have ended, oldest first. */
  all(): Stored[] {
    const all = [...this.#sessions.values()];
    for (const { session } of all) {
      if (session.status === "active" && Date.parse(session.expires_at) <= Date.now()) Object.assign(session, { status: "expired", ended_at: session.expires_at });
    }
    return all;
  }

  active(): Stored[] {
    return this.all().filter(({ session }) => session.status === "active");
  }

  find({ session_id, session_token, session_jwt }: Omit<ActorRequest, "reason">): Stored | undefined {
    const id = session_id ?? (session_jwt != null && this.#feed.hasSigned(session_jwt) ? peekClaims(session_jwt)?.sid : null);
    return this.all().find(({ session, token, rotation }) => session.session_id === id || token === session_token || rotation?.owns(session_token));
  }

  /** The active session of a credential. Throws what a node answers. */
  require(credential: Omit<ActorRequest, "reason">): Stored {
    if (isRefreshToken(credential.session_token)) throw refuse(401, "token_invalid", "a refresh token is not a session token");
    return this.#requireActive(credential);
  }

  /** Applies the rotation rules, and revokes the session if the token was reused. */
  refresh(token: unknown): [Stored, { refresh_token?: string }] {
    if (!isRefreshToken(token)) throw refuse(401, "token_invalid", "the refresh token is malformed");
    const stored = this.#requireActive({ session_token: token });
    const outcome = stored.rotation?.refresh(token);
    if (typeof outcome === "object") return [stored, outcome];
    this.revoke(stored, "refresh token reused");
    throw refuse(401, "refresh_token_reused", "the refresh token was reused, so the session was revoked");
  }

  #requireActive(credential: Omit<ActorRequest, "reason">): Stored {
    const stored = this.find(credential);
    if (stored === undefined) throw refuse(401, credential.session_jwt == null ? "session_not_found" : "token_invalid", "no session has this credential");
    if (stored.session.status !== "active") throw refuse(401, `session_${stored.session.status}`, `the session is ${stored.session.status}`);
    return stored;
  }

  start(request: StartRequest & { replaces_token?: string | null }): Stored {
    checkMembers(request, START_MEMBERS);
    if (request.id_token != null && request.user_id == null) throw refuse(400, "invalid_field", "id_token is for a login; send it with user_id");
    if (request.rotation && (request.user_id == null || request.actor)) throw refuse(400, "invalid_field", "rotation requires user_id and excludes actor");
    if (this.#sessions.size >= SESSIONS_MAX) throw lacks(`capacity for more than ${SESSIONS_MAX} sessions; call \`cluster.reset()\` between tests`);
    const ttlSeconds = request.ttl_seconds ?? TTL_SECONDS;
    if (!Number.isInteger(ttlSeconds) || ttlSeconds < 1 || ttlSeconds > 12 * TTL_SECONDS) throw refuse(400, "invalid_field", "ttl_seconds is out of range");
    const staff = request.actor ? this.require(request.actor).session : null;
    const now = new Date().toISOString();
    const session: SessionShape = {
      session_id: `ses_${randomBytes(16).toString("base64url")}`,
      user_id: request.user_id ?? null,
      status: "active",
      ...{ started_at: now, last_seen_at: now, expires_at: new Date(Date.parse(now) + ttlSeconds * 1000).toISOString(), idle_expires_at: null },
      attributes: merge({}, request.attributes),
      claims: merge({}, checkClaims(request.claims)),
      factors: (request.factors ?? []).map(toFactor),
      audience: request.audience ?? this.#feed.audience,
      version: 1,
      rotation: request.rotation === true,
      ...(staff ? { actor: { user_id: staff.user_id ?? "", session_id: staff.session_id, reason: request.actor?.reason ?? "" } } : {}),
    };
    const earlier = request.replaces_token == null ? undefined : this.find({ session_token: request.replaces_token });
    if (earlier !== undefined) this.revoke(earlier, NEW_LOGIN);
    const stored = { session, token: newToken(), rotation: session.rotation ? new Rotation(now) : null, rev: ++this.index, change: 0 };
    this.#sessions.set(session.session_id, stored);
    return stored;
  }

  change(stored: Stored, request: ChangeRequest): void {
    const { session } = stored;
    checkMembers(request, ["claims", "attributes", "add_factor", "apply", "confirm"]);
    session.claims = merge(session.claims, checkClaims(request.claims));
    session.attributes = merge(session.attributes, request.attributes);
    session.version++;
    if (request.add_factor) {
      session.factors.push(toFactor(request.add_factor));
      stored.token = newToken();
      stored.rotation &&= new Rotation(session.started_at);
    }
    if (request.apply !== "now") return;
    stored.change = ++this.index;
    this.#feed.publish({ scope: "change", sessionId: session.session_id, index: stored.change, keepMs: KEEP_MS });
  }

  revoke({ session }: Stored, reason: string | null): void {
    if (session.status !== "active") return;
    const at = new Date().toISOString();
    Object.assign(session, { status: "revoked", ended_at: at, revoked: { at, by: "stand-in", index: ++this.index, reason } });
    this.#feed.publish({ scope: "session", sessionId: session.session_id, keepMs: KEEP_MS });
    for (const acting of this.active()) if (acting.session.actor?.session_id === session.session_id) this.revoke(acting, reason);
  }

  clear(): void {
    this.#sessions.clear();
    this.#feed.publish({ scope: "all", revBelow: ++this.index, keepMs: KEEP_MS });
  }
}

export function refuse(status: number, code: string, detail: string): RequestRefused {
  return new RequestRefused(detail, { code, status });
}

export function lacks(what: string): RequestRefused {
  return refuse(501, "not_in_stand_in", `the fake cluster in curfew/testing has no ${what}`);
}

/** If the fake ignored a field, a test could pass here but fail against a real node. */
export function checkMembers(request: object, known: readonly string[]): void {
  const unknown = Object.entries(request).find(([name, value]) => value != null && !known.includes(name));
  if (unknown !== undefined) throw lacks(`field ${unknown[0]} in this request; it supports ${known.join(", ")}`);
}

function checkClaims(claims: Members | null | undefined): Members | null | undefined {
  const reserved = RESERVED_CLAIMS.find((name) => name in (claims ?? {}));
  if (reserved !== undefined) throw refuse(400, "invalid_field", `claims: the name ${reserved} is reserved in JWTs; \`acr\` comes from the factors`);
  return claims;
}

/** RFC 7396. */
function merge(target: Members, patch: Members | null | undefined): Members {
  const isObject = (value: unknown): value is Members => typeof value === "object" && value !== null && !Array.isArray(value);
  const merged = new Map(Object.entries(target));
  for (const [name, value] of Object.entries(patch ?? {})) {
    const before = merged.get(name);
    if (value === null) merged.delete(name);
    else merged.set(name, isObject(value) ? merge(isObject(before) ? before : {}, value) : value);
  }
  return Object.fromEntries(merged);
}

function toFactor({ method, at }: FactorRequest): FactorShape {
  return { method, at: at ?? new Date().toISOString() };
}

function newToken(): string {
  return `cft_${randomBytes(32).toString("base64url")}`;
}
