/** The HTTP API routes that the fake cluster implements. */
import type { AuthenticateRequest, ChangeSessionsRequest, RevokeRequest } from "../client/api.js";
import type { RequestScope } from "../client/request-scope.js";
import type { Selector } from "../client/selector.js";
import { CurfewError } from "../errors.js";
import type { HttpResponse } from "../http/http.js";
import type { FakeRequest } from "../fake-cluster-hook.js";
import { isSessionId } from "../verifier/tokens/jwt.js";
import { readJwt } from "../web/identity/jwt.js";
import { checkStepUp } from "../web/step-up.js";
import { applyKeyChanges, parseEntries, type KeyChanges } from "./data.js";
import type { Feed } from "./feed.js";
import { matches } from "./operations.js";
import type { SessionRecord } from "./record.js";
import { apiError, checkFields, unsupportedError } from "./requests.js";
import { applyMaxAge, checkClaims, checkLimits, mergeClaims, type Store } from "./store.js";

type DataRequest = AuthenticateRequest & KeyChanges & { readonly expect?: Record<string, string | null> };

const SELECTOR_FIELDS = ["user_id", "tag", "except_session_id", "all_applications"];

export function respond(store: Store, feed: Feed, call: FakeRequest): HttpResponse {
  const json = (status: number, body: object | null): HttpResponse => ({
    status,
    headers: status === 503 ? { "retry-after": "1" } : {},
    body: Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body)),
  });
  if (!feed.isAvailable) return json(503, { code: "no_answer", detail: "the test has made the cluster unavailable" });
  try {
    return json(200, route(store, feed, call));
  } catch (error) {
    if (!(error instanceof CurfewError)) throw error;
    const { code, message, isReplaced, endReason } = error;
    const ended = endReason && { ...endReason, session_id: endReason.sessionId, user_id: endReason.userId };
    return json(error.status, { code, detail: message, replaced: isReplaced ?? undefined, ended });
  }
}

function route(
  store: Store,
  feed: Feed,
  { method, path: target, body: text, bearer, idempotencyKey, scope }: FakeRequest,
): object | null {
  const [path = "", query] = target.split("?");
  const body = JSON.parse(text ?? "{}") as object;
  const [, id = ""] = /^\/v1\/(?:sessions\/(?=ses_)|users\/)([^/]+)/.exec(path) ?? [];
  switch (`${method} ${id === "" ? path : path.replace(/^(\/v1\/\w+\/)[^/]+/, "$1{id}")}`) {
    case "POST /v1/sessions": {
      if (idempotencyKey !== undefined && (store.loginBodies.get(idempotencyKey) ?? text) !== text) {
        throw apiError(422, "idempotency_key_reused", "the Idempotency-Key was used with a different body");
      }
      const record = store.start(body, scope);
      if (idempotencyKey !== undefined) store.loginBodies.set(idempotencyKey, text);
      return { ...withJwt(feed, record), ...tokenOf(record) };
    }
    case "POST /v1/sessions/refresh": {
      checkFields(body, ["refresh_token"]);
      const [record, successor] = store.refresh("refresh_token" in body ? body.refresh_token : null);
      return { ...withJwt(feed, record), ...successor };
    }
    case "POST /v1/sessions/authenticate":
      return authenticate(store, feed, body);
    case "POST /v1/sessions/data":
      changeKeys(store, body);
      return null;
    case "POST /v1/sessions/data/read":
      return readKeys(store, body);
    case "POST /v1/sessions/revoke":
      return revoke(store, body, scope);
    case "POST /v1/sessions/change":
      return changeSessions(store, body, scope);
    case "POST /v1/sessions/explain": {
      const { session_id, user_id, status, revoked } = requireFound(store.find(body)).session;
      return { session_id, user_id, status, revoked, clock: { now: new Date().toISOString() } };
    }
    case "GET /v1/sessions/{id}":
      return { session: requireFound(store.find({ session_id: id })).session };
    case "PATCH /v1/sessions/{id}": {
      const record = requireUpdatable(store, id);
      const previousToken = record.token;
      store.change(record, body, scope);
      requireUpdatable(store, id);
      if ("replaces_jwt" in body) return withJwt(feed, record);
      return { session: record.session, ...(record.token === previousToken ? {} : tokenOf(record)) };
    }
    case "GET /v1/sessions/{id}/data": {
      const { session, data } = requireFound(store.find({ session_id: id }));
      if (session.status !== "active" || data === null)
        throw apiError(404, "data_not_found", "the session has no data");
      return data.bytes;
    }
    case "PUT /v1/sessions/{id}/data":
      store.putData(requireUpdatable(store, id), Buffer.from(text ?? ""));
      return null;
    case "DELETE /v1/sessions/{id}":
      return revoke(store, { session_id: id }, scope);
    case "GET /v1/sessions":
    case "GET /v1/users/{id}/sessions": {
      const parameters = Object.fromEntries(new URLSearchParams(query));
      checkFields(parameters, [...SELECTOR_FIELDS, "status", "limit", "consistency"]);
      const selector = { ...parameters, ...(id !== "" && { user_id: decodeURIComponent(id) }) };
      const records = select(parameters.status === "all" ? store.all() : store.active(), selector);
      return { sessions: records.map(({ session }) => session), next_cursor: null };
    }
    case "GET /v1/devices": {
      const [current, all] = devicesOf(store, bearer);
      return { devices: all.map((record) => toDevice(record, record === current)) };
    }
    case "POST /v1/devices/end": {
      const [current, all] = devicesOf(store, bearer);
      const reason = "ended by the user";
      if ("session_id" in body)
        return revokeAll(
          store,
          all.filter(({ session }) => session.session_id === body.session_id),
          reason,
        );
      const { user_id, session_id } = current.session;
      const replace_token = "replace_token" in body && body.replace_token === true;
      return revoke(store, { user_id: user_id ?? "", except_session_id: session_id, reason, replace_token }, scope);
    }
    default:
      throw unsupportedError(`route ${method} ${path}; test this call with a real node`);
  }
}

function authenticate(store: Store, feed: Feed, request: AuthenticateRequest): object {
  checkFields(request, [
    "session_token",
    "session_jwt",
    "consistency",
    "required_acr",
    "max_factor_age_seconds",
    "extend_seconds",
    "touch",
    "with_data",
    "browser_id",
  ]);
  const record = requirePresented(store, request);
  const unchanged = record.rotation && echoJwt(record, request.session_jwt ?? "");
  const stepUp = { acr: request.required_acr ?? undefined, maxAgeSeconds: request.max_factor_age_seconds ?? undefined };
  if (record.session.user_id !== null) checkStepUp(readJwt(feed.sign(record)).claims, stepUp, Date.now);
  if (request.extend_seconds != null) {
    const nowMs = Date.now();
    record.ttlEndMs = Math.max(record.ttlEndMs, nowMs + request.extend_seconds * 1000);
    record.session.last_seen_at = new Date(nowMs).toISOString();
    applyMaxAge(record);
  }
  const data = request.with_data === true ? record.data : null;
  return {
    ...(unchanged ?? withJwt(feed, record)),
    ...(data && { data: data.bytes.toString("base64"), data_version: data.version }),
  };
}

/** Returns the credential's session, or else the browser's anonymous session. */
function requirePresented(store: Store, request: AuthenticateRequest): SessionRecord {
  if ((request.session_token ?? request.session_jwt) != null) return store.require(request);
  if (request.browser_id == null)
    throw apiError(400, "invalid_field", "send session_token, session_jwt, or browser_id");
  return store.require({ session_token: store.browsers.anonymous(request.browser_id)?.token ?? "" });
}

function readKeys(store: Store, request: AuthenticateRequest): object {
  checkFields(request, ["session_token", "session_jwt", "browser_id", "touch"]);
  const { session, data } = requirePresented(store, request);
  return {
    session_id: session.session_id,
    provisional_user_id: session.provisional_user_id,
    expires_in_seconds: Math.ceil((Date.parse(session.expires_at) - Date.now()) / 1000),
    cookie_lifetime: session.attributes.cookie_lifetime,
    values: Object.fromEntries(parseEntries(data?.bytes)),
  };
}

function changeKeys(store: Store, request: DataRequest): void {
  checkFields(request, ["session_token", "session_jwt", "browser_id", "expect", "clear", "remove", "set"]);
  const { browser_id, expect = {}, set } = request;
  const found =
    (request.session_token ?? request.session_jwt) == null
      ? store.browsers.anonymous(browser_id)
      : store.require(request);
  store.browsers.check(browser_id);
  const entries = parseEntries(found?.data?.bytes);
  if (Object.entries(expect).some(([key, value]) => (entries.get(key) ?? null) !== value))
    throw apiError(412, "version_mismatch", "a key has changed");
  if (found !== undefined) store.putData(found, applyKeyChanges(found.data?.bytes, request));
  else if (set && Object.keys(set).length > 0) store.start({ browser_id: browser_id ?? null, data_changes: { set } });
}

/** A rotating session's JWT is validated but never renewed. */
function echoJwt({ session, changeIndex }: SessionRecord, jwt: string): object {
  const { claims, expiresAt } = readJwt(jwt);
  if (expiresAt.getTime() <= Date.now())
    throw apiError(401, "jwt_too_old_to_refresh", "the JWT has expired; use the refresh token");
  if ((claims.curfew_change ?? 0) < changeIndex)
    throw apiError(401, "session_changed", "the session has changed; use the refresh token");
  return { session, session_jwt: jwt, jwt_expires_at: expiresAt.toISOString() };
}

function tokenOf({ token, rotation }: SessionRecord): object {
  return rotation === null ? { session_token: token } : { refresh_token: rotation.firstToken };
}

function select(records: SessionRecord[], selector: Selector): SessionRecord[] {
  if (selector.user_id == null && selector.tag == null) throw apiError(400, "invalid_field", "specify user_id or tag");
  if (![selector.user_id, selector.tag].every((value) => value == null || typeof value === "string"))
    throw apiError(400, "invalid_field", "user_id and tag must be strings");
  checkSessionId(selector.except_session_id);
  return records.filter(
    ({ session }) => matches(selector, session) && session.session_id !== selector.except_session_id,
  );
}

function checkSessionId(id: string | null | undefined): void {
  if (id != null && !isSessionId(id)) throw apiError(400, "invalid_field", "the session ID is malformed");
}

function revoke(store: Store, request: RevokeRequest, scope: RequestScope | null): object {
  const fields = ["session_id", "session_token", "session_jwt", "browser_id", "replace_token"];
  checkFields(request, [...fields, ...SELECTOR_FIELDS, "reason", "confirm", "dry_run"]);
  const isOperation = (request.user_id ?? request.tag) != null;
  if (
    isOperation ===
    ((request.session_id ?? request.session_token ?? request.session_jwt ?? request.browser_id) != null)
  )
    throw apiError(400, "invalid_field", "specify either one session, or user_id or tag");
  checkSessionId(request.session_id);
  const target = store.find(request) ?? store.findByReplacedToken(request.session_token);
  const presented = isOperation ? select(store.active(), request) : store.active().filter((each) => each === target);
  if (request.dry_run === true) return { ...revokeAll(store, [], null), revoked: presented.length, dry_run: true };
  const kept = request.replace_token === true ? requireUpdatable(store, request.except_session_id ?? "") : null;
  if (kept !== null) {
    if (kept.session.user_id !== request.user_id)
      throw apiError(400, "invalid_field", "replace_token requires the user_id of the kept session");
    store.operations.changesSince(scope, kept.session);
    store.replaceToken(kept);
  }
  if (isOperation) store.operations.record(request, scope);
  const selected = request.browser_id == null ? presented : store.browsers.logOut(request.browser_id, presented[0]);
  return { ...revokeAll(store, selected, request.reason ?? null), ...(kept && tokenOf(kept)) };
}

function changeSessions(store: Store, request: ChangeSessionsRequest, scope: RequestScope | null): object {
  checkFields(request, [...SELECTOR_FIELDS, "claims", "idle_timeout_seconds", "max_age_seconds", "confirm", "dry_run"]);
  if (!checkLimits(request) && checkClaims(request.claims) == null)
    throw apiError(400, "invalid_field", "specify claims, idle_timeout_seconds, or max_age_seconds");
  const records = select(store.active(), request);
  for (const { session } of records) mergeClaims(session.claims, [request]);
  if (request.dry_run === true) return { ...revokeAll(store, [], null), changed: records.length, dry_run: true };
  const { claims = null, max_age_seconds = null } = request;
  store.operations.record(request, scope, { claims, max_age_seconds });
  for (const record of records) store.change(record, { claims, max_age_seconds, apply: "now" });
  const revoked = records.filter(({ session }) => session.status !== "active").length;
  return { ...revokeAll(store, [], null), changed: records.length - revoked, revoked };
}

function revokeAll(store: Store, sessions: readonly SessionRecord[], reason: string | null): object {
  for (const record of sessions) store.revoke(record, reason);
  return { revoked: sessions.length, index: store.index, position: `stand-in.${store.index}`, elapsed_ms: 0 };
}

/** An anonymous or provisional session has no JWT. */
function withJwt(feed: Feed, record: SessionRecord): object {
  if (record.session.user_id === null || record.session.provisional_user_id != null)
    return { session: { ...record.session, user_id: null } };
  const jwt = feed.sign(record);
  return { session: record.session, session_jwt: jwt, jwt_expires_at: readJwt(jwt).expiresAt.toISOString() };
}

function devicesOf(store: Store, token = ""): [own: SessionRecord, all: SessionRecord[]] {
  const current = store.require({ session_token: token });
  return [current, store.active().filter(({ session }) => session.user_id === current.session.user_id)];
}

function toDevice(
  { session: { session_id, started_at, last_seen_at, attributes, actor } }: SessionRecord,
  current: boolean,
): object {
  return {
    session_id,
    current,
    device: null,
    place: attributes.place ?? null,
    ip_address: attributes.ip_address ?? null,
    started_at,
    last_seen_at,
    actor,
  };
}

function requireUpdatable(store: Store, session_id: string): SessionRecord {
  const record = requireFound(store.find({ session_id }));
  if (record.session.status !== "active") throw apiError(409, "session_ended", "the session has ended");
  return record;
}

function requireFound(record: SessionRecord | undefined): SessionRecord {
  if (record === undefined) throw apiError(404, "session_not_found", "there is no such session");
  return record;
}
