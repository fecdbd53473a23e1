/** The HTTP API routes that the fake cluster implements. */
import type { AuthenticateRequest, ChangeSessionsRequest, RevokeRequest } from "../client/api.js";
import type { RequestScope } from "../client/request-scope.js";
import type { Selector } from "../client/selector.js";
import { CurfewError } from "../errors.js";
import type { HttpResponse } from "../http/http.js";
import type { FakeRequest } from "../fake-cluster-hook.js";
import { isSessionId } from "../verifier/tokens/jwt.js";
import { checkStepUp, readJwt } from "../web/jwt.js";
import { applyKeyChanges, parseEntries, type KeyChanges } from "./data.js";
import type { Feed } from "./feed.js";
import { matches } from "./operations.js";
import { applyLimits, touch, type SessionRecord } from "./record.js";
import { apiError, checkRequest, invalidField } from "./requests.js";
import { ANONYMOUS_TTL_SECONDS, checkClaims, checkLifetime, checkLimits, mergeClaims, type Store } from "./store.js";

type DataRequest = AuthenticateRequest & KeyChanges & { readonly expect?: Record<string, string | null> };

const PAGE_SIZE = 100;
const REASON_MAX_BYTES = 255;
/** The fake's verifiers have a write as soon as it is made. */
const CONFIRMED = {
  ...{ early: true, elapsed_us: 0, unbounded: [], waited_for: [] },
  nodes: { total: 1, acked: 1, lease_expired: 0 },
  verifiers: { total: 1, acked: 1, lease_expired: 0, unbounded: 0 },
};

export function respond(store: Store, feed: Feed, call: FakeRequest): HttpResponse {
  const json = (status: number, body: object | null): HttpResponse => ({
    status,
    headers: status === 503 ? { "retry-after": "1" } : {},
    body: Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body)),
  });
  if (!feed.isAvailable) return json(503, { code: "no_answer", detail: "the test has made the cluster unavailable" });
  try {
    const request = [call.method, call.path, call.body].join();
    const earlier = store.writes.get(call.idempotencyKey ?? "");
    if (earlier !== undefined && earlier.request !== request)
      throw apiError(422, "idempotency_key_reused", "the Idempotency-Key was used with a different request");
    const response = earlier?.response ?? json(200, route(store, feed, call));
    if (call.idempotencyKey) store.writes.set(call.idempotencyKey, { request, response });
    return response;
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
  { method, path: target, body: text, bearer, scope }: FakeRequest,
): object | null {
  const [path = "", query] = target.split("?");
  const [, id = ""] = /^\/v1\/(?:sessions\/(?=ses_)|users\/(?=.+\/))([^/]+)/.exec(path) ?? [];
  const name = `${method} ${id === "" ? path : path.replace(/^(\/v1\/\w+\/)[^/]+/, "$1{id}")}`;
  const parameters = Object.fromEntries(new URLSearchParams(query));
  // The body of a PUT is the session's data.
  const body: object = { ...parameters, ...(method !== "PUT" && (JSON.parse(text ?? "{}") as object)) };
  checkRequest(name, body);
  const { dry_run, confirm } = body as RevokeRequest;
  if (dry_run && confirm === "everywhere") throw invalidField("a dry run can't be confirmed everywhere");
  switch (name) {
    case "POST /v1/sessions": {
      const record = store.start(body, scope);
      return { ...withJwt(feed, record), ...tokenOf(record) };
    }
    case "POST /v1/sessions/refresh": {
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
      const jwt = "replaces_jwt" in body && withJwt(feed, record);
      const token = record.token !== previousToken && tokenOf(record);
      return { session: record.session, ...jwt, ...token, ...confirmation(body) };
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
      return revoke(store, { ...body, session_id: id }, scope);
    case "GET /v1/sessions":
      return list(store, parameters);
    case "GET /v1/users/{id}/sessions":
      return list(store, { ...parameters, user_id: decodeURIComponent(id) });
    case "GET /v1/devices": {
      const all = devicesOf(store, bearer).slice(0, Number(parameters.limit ?? PAGE_SIZE));
      return { devices: all.map((record, index) => toDevice(record, index === 0)) };
    }
    case "POST /v1/devices/end":
      return endDevices(store, devicesOf(store, bearer), body, scope);
  }
}

/** The cursor is the `rev` of the next page's first session. */
function list(store: Store, query: Record<string, string>): object {
  const records = select(query.status === "all" ? store.all() : store.active(), query);
  const rest = records.filter(({ rev }) => rev >= Number(query.cursor ?? 0));
  const page = rest.splice(0, Number(query.limit ?? PAGE_SIZE));
  return { sessions: page.map(({ session }) => session), next_cursor: rest[0]?.rev.toString() ?? null };
}

function endDevices(
  store: Store,
  devices: [SessionRecord, ...SessionRecord[]],
  { session_id, others, replace_token = null }: RevokeRequest & { others?: boolean },
  scope: RequestScope | null,
): object {
  if ((others === true) === (session_id != null)) throw invalidField("send either session_id, or others set to true");
  const [reason, { session: current }] = ["ended by the user", devices[0]];
  const selector = { user_id: current.user_id ?? "", except_session_id: current.session_id };
  if (others) return revoke(store, { ...selector, reason, replace_token }, scope);
  const selected = devices.filter(({ session }) => session.session_id === session_id);
  return revokeAll(store, selected, reason);
}

function authenticate(store: Store, feed: Feed, request: AuthenticateRequest): object {
  const record = requirePresented(store, request);
  const unchanged = record.rotation && echoJwt(record, request.session_jwt ?? "");
  const stepUp = { acr: request.required_acr ?? undefined, maxAgeSeconds: request.max_factor_age_seconds ?? undefined };
  if (record.session.user_id !== null) checkStepUp(readJwt(feed.sign(record)).claims, stepUp, Date.now);
  if (request.extend_seconds != null) {
    const seconds = checkLifetime(request.extend_seconds, request.cap_lifetimes);
    record.ttlEndMs = Math.max(record.ttlEndMs, Date.now() + seconds * 1000);
    applyLimits(record, {});
  }
  if (request.touch !== false) touch(record);
  const data = request.with_data === true ? record.data : null;
  return {
    ...(unchanged ?? withJwt(feed, record)),
    ...(data && { data: data.bytes.toString("base64"), data_version: data.version }),
  };
}

/** Returns the credential's session, or else the browser's anonymous session. */
function requirePresented(store: Store, request: AuthenticateRequest): SessionRecord {
  if ((request.session_token ?? request.session_jwt) != null) return store.require(request);
  if (request.browser_id == null) throw invalidField("send session_token, session_jwt, or browser_id");
  return store.require({ session_id: store.browsers.anonymous(request.browser_id)?.session.session_id ?? "" });
}

function readKeys(store: Store, request: AuthenticateRequest): object {
  const record = requirePresented(store, request);
  const { session, data } = record;
  if (request.touch !== false) touch(record);
  return {
    session_id: session.session_id,
    provisional_user_id: session.provisional_user_id,
    expires_in_seconds: Math.ceil((Date.parse(session.expires_at) - Date.now()) / 1000),
    cookie_lifetime: session.attributes.cookie_lifetime,
    values: Object.fromEntries(parseEntries(data?.bytes)),
  };
}

function changeKeys(store: Store, request: DataRequest): void {
  const { browser_id = null, expect = {}, set } = request;
  const found =
    (request.session_token ?? request.session_jwt) == null
      ? store.browsers.anonymous(browser_id)
      : store.require(request);
  store.browsers.check(browser_id);
  const entries = parseEntries(found?.data?.bytes);
  if (Object.entries(expect).some(([key, value]) => (entries.get(key) ?? null) !== value))
    throw apiError(412, "version_mismatch", "a key has changed");
  if (found?.session.user_id === null) touch(found);
  if (found !== undefined) store.putData(found, applyKeyChanges(found.data?.bytes, request));
  else if (set && Object.keys(set).length > 0)
    store.start({ browser_id, idle_timeout_seconds: ANONYMOUS_TTL_SECONDS, data_changes: { set } });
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
  if (selector.user_id == null && selector.tag == null) throw invalidField("specify user_id or tag");
  if (![selector.user_id, selector.tag].every((value) => value == null || typeof value === "string"))
    throw invalidField("user_id and tag must be strings");
  checkSessionId(selector.except_session_id);
  return records.filter(
    ({ session }) => matches(selector, session) && session.session_id !== selector.except_session_id,
  );
}

function checkSessionId(id: string | null | undefined): void {
  if (id != null && !isSessionId(id)) throw invalidField("the session ID is malformed");
}

function revoke(store: Store, request: RevokeRequest, scope: RequestScope | null): object {
  const isOperation = (request.user_id ?? request.tag) != null;
  if (
    isOperation ===
    ((request.session_id ?? request.session_token ?? request.session_jwt ?? request.browser_id) != null)
  )
    throw invalidField("specify either one session, or user_id or tag");
  if (!isOperation && request.except_session_id != null)
    throw invalidField("except_session_id requires user_id or tag");
  if (request.session_jwt?.includes(".") === false) throw invalidField("session_jwt is not a JWT");
  if (Buffer.byteLength(request.reason ?? "") > REASON_MAX_BYTES) throw invalidField("reason is too long");
  checkSessionId(request.session_id);
  const target = store.find(request) ?? store.findByReplacedToken(request.session_token);
  const presented = isOperation ? select(store.active(), request) : store.active().filter((each) => each === target);
  if (request.dry_run === true) return { ...revokeAll(store, [], null), revoked: presented.length, dry_run: true };
  const kept = request.replace_token === true ? requireUpdatable(store, request.except_session_id ?? "") : null;
  if (kept !== null) {
    if (kept.session.user_id !== request.user_id)
      throw invalidField("replace_token requires the user_id of the kept session");
    store.operations.changesSince(scope, kept.session);
    store.replaceToken(kept);
  }
  if (isOperation) store.operations.record(request, scope);
  const selected = request.browser_id == null ? presented : store.browsers.logOut(request.browser_id, presented[0]);
  return {
    ...revokeAll(store, selected, request.reason ?? null),
    ...(kept && tokenOf(kept)),
    ...confirmation(request),
  };
}

function changeSessions(store: Store, request: ChangeSessionsRequest, scope: RequestScope | null): object {
  if (!checkLimits(request) && checkClaims(request.claims) == null)
    throw invalidField("specify claims, idle_timeout_seconds, or max_age_seconds");
  const records = select(store.active(), request);
  for (const { session } of records) mergeClaims(session.claims, [request]);
  if (request.dry_run === true) return { ...revokeAll(store, [], null), changed: records.length, dry_run: true };
  const { claims = null, idle_timeout_seconds = null, max_age_seconds = null } = request;
  const change = { claims, idle_timeout_seconds, max_age_seconds };
  store.operations.record(request, scope, change);
  for (const record of records) store.change(record, { ...change, apply: "now" });
  const revoked = records.filter(({ session }) => session.status !== "active").length;
  return { ...revokeAll(store, [], null), changed: records.length - revoked, revoked, ...confirmation(request) };
}

function confirmation({ confirm }: RevokeRequest): object {
  return confirm === "everywhere" ? { confirmed: CONFIRMED } : {};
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

/** Returns the token's session, and then the user's others, newest first. */
function devicesOf(store: Store, token = ""): [SessionRecord, ...SessionRecord[]] {
  const current = store.require({ session_token: token });
  const all = store.active().filter(({ session }) => session.user_id === current.session.user_id);
  return [current, ...all.filter((record) => record !== current).reverse()];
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
