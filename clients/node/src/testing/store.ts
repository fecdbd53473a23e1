/** The fake cluster's sessions. */
import { randomBytes } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type {
  ActorRequest,
  ChangeRequest,
  FactorRequest,
  FactorShape,
  SessionShape,
  StartRequest,
} from "../client/api.js";
import type { RequestScope } from "../client/request-scope.js";
import { checkSelector, LOGIN_CRITERIA } from "../client/selector.js";
import { RequestRefused, toEndReason } from "../errors.js";
import type { HttpResponse } from "../http/http.js";
import { isRefreshToken } from "../web/cookies.js";
import { peekClaims } from "../web/jwt.js";
import { NEW_LOGIN_REASON } from "../web/state.js";
import { Browsers } from "./browsers.js";
import { applyKeyChanges, checkDataSize, DATA_MAX_BYTES, type KeyChanges } from "./data.js";
import type { Feed } from "./feed.js";
import { matches, Operations } from "./operations.js";
import { applyLimits, deadlineOf, touch, type Limits, type SessionRecord } from "./record.js";
import { apiError, invalidField, unsupportedError } from "./requests.js";
import { Rotation } from "./rotation.js";

const SESSIONS_MAX = 100_000;
const TTL_SECONDS = 30 * 86_400;
export const ANONYMOUS_TTL_SECONDS = 14 * 86_400;
const IMPERSONATION_TTL_SECONDS = 3600;
const TOKEN_MIN_LENGTH = 20;
const USER_ID_MAX_BYTES = 255;
const OBJECT_MAX_BYTES = 4096;
const TAGS_MAX = 16;
const TAG_MAX_BYTES = 128;
/** Must exceed the JWT lifetime. */
const REVOCATION_RETENTION_MS = 3_600_000;
const RESERVED_CLAIMS =
  "acr act amr aud auth_time azp client_id cnf curfew_acr_times curfew_change curfew_tags events exp iat iss jti may_act nbf rev sid status sub sub_id".split(
    " ",
  );

type JsonObject = Record<string, unknown>;

export class Store {
  readonly #feed: Feed;
  readonly #sessions = new Map<string, SessionRecord>();
  readonly browsers = new Browsers(() => this.active());
  readonly operations = new Operations();
  /** Successful writes, by idempotency key. */
  readonly writes = new Map<string, { request: string; response: HttpResponse }>();
  /** The simulated log index. */
  index = 0;

  constructor(feed: Feed) {
    this.#feed = feed;
  }

  /** Returns all sessions, including ended ones, oldest first. */
  all(): SessionRecord[] {
    const all = [...this.#sessions.values()];
    for (const { session } of all) {
      if (session.status === "active" && Date.parse(deadlineOf(session)) <= Date.now())
        Object.assign(session, { status: "expired", ended_at: deadlineOf(session) });
    }
    return all;
  }

  active(): SessionRecord[] {
    return this.all().filter(({ session }) => session.status === "active");
  }

  find({ session_id, session_token, session_jwt }: Omit<ActorRequest, "reason">): SessionRecord | undefined {
    const id =
      session_id ?? (session_jwt != null && this.#feed.hasSigned(session_jwt) ? peekClaims(session_jwt)?.sid : null);
    return this.all().find(
      ({ session, token, rotation }) =>
        session.session_id === id || token === session_token || rotation?.owns(session_token),
    );
  }

  findByReplacedToken(presented: unknown): SessionRecord | undefined {
    return this.all().find(({ replaced }) =>
      replaced.some(({ token, rotation }) => token === presented || rotation?.owns(presented)),
    );
  }

  /** Returns the credential's active session, or throws the error that a node would return. */
  require(credential: Omit<ActorRequest, "reason">): SessionRecord {
    if ((credential.session_token?.length ?? Infinity) < TOKEN_MIN_LENGTH || isRefreshToken(credential.session_token))
      throw apiError(401, "token_invalid", "the session token is malformed, or is a refresh token");
    return this.#requireActive(credential);
  }

  /** Throws if the session's token has been replaced since this JWT was issued. */
  requireCurrentToken({ replacedIndex }: SessionRecord, jwt: string): void {
    if ((peekClaims(jwt)?.curfew_change ?? 0) < replacedIndex)
      throw apiError(401, "session_not_found", "the session's token was replaced", true);
  }

  /** Applies the rotation rules, and revokes the session if the token was reused. */
  refresh(token: unknown): [SessionRecord, { refresh_token?: string }] {
    if (!isRefreshToken(token)) throw apiError(401, "token_invalid", "the refresh token is malformed");
    const record = this.#requireActive({ session_token: token });
    touch(record);
    const outcome = record.rotation?.refresh(token);
    if (typeof outcome === "object") return [record, outcome];
    this.revoke(record, "refresh token reused");
    throw apiError(401, "refresh_token_reused", "the refresh token was reused, so the session was revoked");
  }

  #requireActive(credential: Omit<ActorRequest, "reason">): SessionRecord {
    const record = this.find(credential);
    if (record === undefined && credential.session_jwt != null)
      throw apiError(401, "token_invalid", "no session has this credential");
    if (record === undefined)
      throw apiError(
        401,
        "session_not_found",
        "no session has this credential",
        this.findByReplacedToken(credential.session_token)?.session.status === "active",
      );
    const { status, revoked, session_id, user_id, ended_at, expires_at } = record.session;
    if (status === "active") {
      if (credential.session_jwt != null) this.requireCurrentToken(record, credential.session_jwt);
      return record;
    }
    const code = `session_${status}`;
    const cause = revoked ? "revoked" : ended_at === expires_at ? "absolute" : "idle";
    const ended = { session_id, user_id, at: ended_at, cause, reason: revoked?.reason };
    const isReplaced = revoked?.reason === NEW_LOGIN_REASON;
    throw new RequestRefused(`the session is ${status}`, {
      code,
      status: 401,
      isReplaced,
      endReason: toEndReason(code, ended),
    });
  }

  start(
    request: StartRequest & { replaces_token?: string | null; data_changes?: KeyChanges | null },
    scope: RequestScope | null = null,
  ): SessionRecord {
    checkSelector(request, LOGIN_CRITERIA);
    if (request.user_id != null && !isText(request.user_id, USER_ID_MAX_BYTES))
      throw apiError(400, "user_id_invalid", "user_id is empty, is too long, or contains control characters");
    if (request.provisional && (request.factors?.length || request.rotation || request.actor))
      throw invalidField("provisional excludes factors, rotation, and actor");
    if (request.id_token != null && request.user_id == null)
      throw invalidField("id_token is for a login; send it with user_id");
    if (request.rotation && (request.user_id == null || request.actor))
      throw invalidField("rotation requires user_id and excludes actor");
    if (this.#sessions.size >= SESSIONS_MAX)
      throw unsupportedError(`capacity for more than ${SESSIONS_MAX} sessions; call \`cluster.reset()\` between tests`);
    const ttlSeconds = checkLifetime(request.ttl_seconds ?? TTL_SECONDS, request.cap_lifetimes);
    if (
      request.visitor_token != null &&
      (request.user_id == null ||
        (request.replaces_token != null && !request.inherit_data && request.browser_id == null))
    ) {
      throw invalidField("visitor_token requires user_id, and inherit_data with replaces_token");
    }
    if (request.inherit_data && request.replaces_token == null)
      throw invalidField("inherit_data requires replaces_token");
    const limit = request.sessions_per_user_max;
    if (limit != null && (!Number.isInteger(limit) || limit < 1 || request.user_id == null || request.actor)) {
      throw invalidField("sessions_per_user_max must be at least 1, with user_id and no actor");
    }
    const limitTag = request.sessions_per_user_tag;
    if (limitTag !== undefined && request.tags?.includes(limitTag) !== true)
      throw invalidField("sessions_per_user_tag must be in tags");
    const bytes = request.data == null ? null : Buffer.from(request.data, "base64");
    if (!/^[\w+/=-]*$/.test(request.data ?? "")) throw invalidField("data must be Base64");
    if (bytes !== null && bytes.length > DATA_MAX_BYTES)
      throw apiError(400, "session_data_too_large", "data exceeds session_data_max_bytes");
    const anonymousMax = (request.user_id ?? request.browser_id) == null ? ANONYMOUS_TTL_SECONDS : Infinity;
    const lifetimeMs = Math.min(ttlSeconds, request.actor ? IMPERSONATION_TTL_SECONDS : anonymousMax) * 1000;
    const staff = request.actor ? this.require(request.actor).session : null;
    const now = new Date().toISOString();
    const session: SessionShape = {
      session_id: `ses_${randomBytes(16).toString("base64url")}`,
      user_id: request.user_id ?? null,
      ...(request.provisional && { provisional_user_id: request.user_id ?? null }),
      status: "active",
      started_at: now,
      last_seen_at: now,
      expires_at: new Date(Date.parse(now) + lifetimeMs).toISOString(),
      idle_expires_at: null,
      attributes: checkSize("attributes", structuredClone(request.attributes ?? {})),
      claims: structuredClone(checkClaims(request.claims) ?? {}),
      factors: (request.factors ?? []).map(toFactor),
      audience: request.audience ?? this.#feed.audience,
      version: 1,
      rotation: request.rotation === true,
      ...(staff
        ? { actor: { user_id: staff.user_id ?? "", session_id: staff.session_id, reason: request.actor?.reason ?? "" } }
        : {}),
    };
    if (session.user_id === null && (request.tags?.length ?? request.max_age_seconds))
      throw invalidField("tags and max_age_seconds require user_id");
    setTags(session, checkTags(request.tags));
    checkLimits(request);
    const overlapping = session.user_id === null ? [] : this.operations.changesSince(scope, session);
    session.claims = mergeClaims(session.claims, overlapping);
    if (request.session_token != null) {
      const holder = this.find({ session_token: request.session_token });
      if (holder?.session.status === "active")
        throw apiError(409, "session_token_taken", "an active session has this token");
      if (holder !== undefined) holder.token = newToken();
    }
    const replaced = request.replaces_token == null ? undefined : this.find({ session_token: request.replaces_token });
    const presented = replaced?.session.status === "active" ? replaced : undefined;
    const anonymous = this.active().find(
      (other) => other.token === request.visitor_token && other.session.user_id === null,
    );
    const browser = this.browsers.enter(request.browser_id, session, presented !== undefined);
    const inherited = (source: SessionRecord | undefined): SessionRecord | undefined =>
      source?.session.actor == null && [null, session.user_id].includes(source?.session.user_id ?? null)
        ? source
        : undefined;
    const supplied = bytes === null ? undefined : { data: { bytes, version: 1 } };
    const withoutBrowser = request.inherit_data
      ? (anonymous ?? inherited(presented) ?? supplied)
      : (supplied ?? anonymous);
    const initial =
      (request.browser_id == null ? withoutBrowser : (supplied ?? inherited(presented ?? anonymous ?? browser.source)))
        ?.data ?? null;
    const changes = request.data_changes;
    const data = changes ? { bytes: applyKeyChanges(initial?.bytes, changes), version: 1 } : initial;
    for (const other of [replaced ?? [], anonymous ?? [], browser.replaced].flat()) {
      if (other.session.user_id === null && other !== replaced) this.#sessions.delete(other.session.session_id);
      else this.revoke(other, NEW_LOGIN_REASON);
    }
    const record = {
      session,
      data,
      browserId: request.browser_id ?? undefined,
      token: request.session_token ?? newToken(),
      rotation: session.rotation ? new Rotation(now) : null,
      replaced: [],
      rev: ++this.index,
      changeIndex: 0,
      replacedIndex: 0,
      ttlEndMs: Date.parse(session.expires_at),
      idleMs: Infinity,
    };
    for (const limits of [request, ...overlapping]) applyLimits(record, limits);
    this.#sessions.set(session.session_id, record);
    if (limit != null) {
      const logins = this.active().filter(
        (other) =>
          matches({ user_id: session.user_id ?? "", ...(limitTag && { tag: limitTag }) }, other.session) &&
          other.session.actor == null,
      );
      for (const oldest of logins.slice(0, -limit)) this.revoke(oldest, "session limit");
    }
    return record;
  }

  change(record: SessionRecord, request: ChangeRequest, scope: RequestScope | null = null): void {
    const { session } = record;
    checkClaims(request.claims);
    const tags = checkTags(request.tags);
    if (request.replace_claims && (tags === undefined || request.claims == null))
      throw invalidField("replace_claims requires tags and claims");
    const mustApplyNow = checkLimits(request) || tags !== undefined;
    if (mustApplyNow && request.apply === "next_jwt") throw invalidField("tags and limits always apply now");
    if (request.replaces_jwt != null) this.requireCurrentToken(record, request.replaces_jwt);
    const writesClaims = (request.claims ?? tags) !== undefined;
    const changes = this.operations.changesSince(writesClaims || request.add_factor ? scope : null, {
      ...session,
      ...(tags && { tags }),
    });
    const patches = [request, ...(writesClaims ? changes : [])];
    const claims = mergeClaims(request.replace_claims ? {} : session.claims, patches);
    const altersClaim = !isDeepStrictEqual(claims, session.claims);
    const factors = request.add_factor ? [toFactor(request.add_factor)] : [];
    session.attributes = checkSize("attributes", mergePatch(session.attributes, request.attributes));
    session.claims = claims;
    setTags(session, tags);
    session.version++;
    session.factors.push(...factors);
    if (request.add_factor) touch(record);
    for (const limits of patches) applyLimits(record, limits);
    const defaultApply = mustApplyNow || altersClaim || request.confirm === "everywhere" ? "now" : "next_jwt";
    if (Date.parse(deadlineOf(session)) <= Date.now())
      this.revoke(record, "the session was already past its new limit");
    else if (request.add_factor) this.replaceToken(record);
    else if ((request.apply ?? defaultApply) === "now") this.#invalidateJwts(record);
  }

  replaceToken(record: SessionRecord): void {
    record.replaced.push({ token: record.token, rotation: record.rotation });
    record.token = newToken();
    record.rotation &&= new Rotation(record.session.started_at);
    this.#invalidateJwts(record);
    record.replacedIndex = record.changeIndex;
    this.#endImpersonations(record.session);
  }

  #invalidateJwts(record: SessionRecord): void {
    record.changeIndex = ++this.index;
    this.#feed.publish({
      scope: "change",
      sessionId: record.session.session_id,
      index: record.changeIndex,
      retentionMs: REVOCATION_RETENTION_MS,
    });
  }

  putData(record: SessionRecord, bytes: Buffer): void {
    record.data = { bytes: checkDataSize(bytes), version: (record.data?.version ?? 0) + 1 };
  }

  revoke({ session }: SessionRecord, reason: string | null): void {
    if (session.status !== "active") return;
    const at = new Date().toISOString();
    Object.assign(session, {
      status: "revoked",
      ended_at: at,
      revoked: { at, by: "stand-in", index: ++this.index, reason },
    });
    this.#feed.publish({ scope: "session", sessionId: session.session_id, retentionMs: REVOCATION_RETENTION_MS });
    this.#endImpersonations(session);
  }

  #endImpersonations({ session_id }: SessionShape): void {
    const reason = "the session of the actor has ended";
    for (const other of this.active()) if (other.session.actor?.session_id === session_id) this.revoke(other, reason);
  }

  clear(): void {
    this.#sessions.clear();
    this.writes.clear();
    this.browsers.clear();
    this.operations.clear();
    this.#feed.publish({ scope: "all", revBelow: ++this.index, retentionMs: REVOCATION_RETENTION_MS });
  }
}

export function checkClaims(claims: JsonObject | null | undefined): JsonObject | null | undefined {
  const reserved = RESERVED_CLAIMS.find((name) => name in (claims ?? {}));
  if (reserved !== undefined) throw invalidField(`claims: the name ${reserved} is reserved in JWTs; use another name`);
  return claims && checkSize("claims", claims);
}

function checkSize(name: string, object: JsonObject): JsonObject {
  if (Buffer.byteLength(JSON.stringify(object)) <= OBJECT_MAX_BYTES) return object;
  throw apiError(400, `${name}_too_large`, `${name} exceed ${OBJECT_MAX_BYTES} bytes`);
}

/** Throws if the result is too large. */
export function mergeClaims(claims: JsonObject, changes: readonly Pick<ChangeRequest, "claims">[]): JsonObject {
  const merged = changes.reduce<JsonObject>((result, change) => mergePatch(result, change.claims), claims);
  return checkSize("claims", merged);
}

function isText(value: unknown, maxBytes: number): boolean {
  return typeof value === "string" && /^\P{Cc}+$/u.test(value) && Buffer.byteLength(value) <= maxBytes;
}

function checkTags(tags: string[] | null | undefined): string[] | undefined {
  if (tags == null) return undefined;
  if (!Array.isArray(tags) || !tags.every((tag) => isText(tag, TAG_MAX_BYTES)) || new Set(tags).size > TAGS_MAX)
    throw invalidField(`tags must be at most ${TAGS_MAX} strings of 1 to ${TAG_MAX_BYTES} bytes`);
  return [...new Set(tags)].sort();
}

function setTags(session: SessionShape, tags: string[] | undefined): void {
  if (tags?.length === 0) delete session.tags;
  else if (tags !== undefined) session.tags = tags;
}

/** Returns whether the request has a limit. */
export function checkLimits(request: Limits): boolean {
  const limits = [request.idle_timeout_seconds, request.max_age_seconds].filter((seconds) => seconds != null);
  if (limits.some((seconds) => !Number.isInteger(seconds) || seconds < 1))
    throw invalidField("idle_timeout_seconds and max_age_seconds must be at least 1");
  return limits.length > 0;
}

/** Allows twelve times the default maximum, for applications whose policy raises it. */
export function checkLifetime(seconds: number, isCapped: boolean | null | undefined): number {
  if (!Number.isInteger(seconds) || seconds < 1) throw invalidField("a lifetime must be at least 1 second");
  if (isCapped) return Math.min(seconds, TTL_SECONDS);
  if (seconds > 12 * TTL_SECONDS) throw apiError(400, "above_policy_cap", "the lifetime exceeds the policy's maximum");
  return seconds;
}

/** Applies a JSON Merge Patch (RFC 7396). */
function mergePatch(target: JsonObject, patch: JsonObject | null | undefined): JsonObject {
  const isObject = (value: unknown): value is JsonObject =>
    typeof value === "object" && value !== null && !Array.isArray(value);
  const merged = new Map(Object.entries(target));
  for (const [name, value] of Object.entries(patch ?? {})) {
    const previous = merged.get(name);
    if (value === null) merged.delete(name);
    else merged.set(name, isObject(value) ? mergePatch(isObject(previous) ? previous : {}, value) : value);
  }
  return Object.fromEntries(merged);
}

function toFactor({ method, at }: FactorRequest): FactorShape {
  if (typeof method !== "string" || !/^[!-~]{1,64}$/.test(method))
    throw invalidField("a factor's method must be 1 to 64 visible ASCII characters");
  return { method, at: at ?? new Date().toISOString() };
}

function newToken(): string {
  return `cft_${randomBytes(32).toString("base64url")}`;
}
