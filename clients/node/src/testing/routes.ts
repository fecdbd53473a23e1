/** The HTTP API routes that the fake cluster implements. */
import type { AuthenticateRequest, RevokeRequest } from "../client/api.js";
import { CurfewError } from "../errors.js";
import type { HttpResponse } from "../http/http.js";
import type { StandInCall } from "../stand-in.js";
import { readJwt } from "../web/identity/jwt.js";
import { checkStepUp } from "../web/step-up.js";
import type { Feed } from "./feed.js";
import { checkMembers, lacks, refuse, type Store, type Stored } from "./store.js";

export function respond(store: Store, feed: Feed, call: StandInCall): HttpResponse {
  const json = (status: number, body: object): HttpResponse => ({ status, headers: status === 503 ? { "retry-after": "1" } : {}, body: Buffer.from(JSON.stringify(body)) });
  if (!feed.isAvailable) return json(503, { code: "no_answer", detail: "the test has made the cluster unavailable" });
  try {
    return json(200, route(store, feed, call));
  } catch (error) {
    if (error instanceof CurfewError) return json(error.status, { code: error.code, detail: error.message });
    throw error;
  }
}

function route(store: Store, feed: Feed, { method, path: target, body: text, bearer }: StandInCall): object {
  const [path = "", query] = target.split("?");
  const body = JSON.parse(text ?? "{}") as object;
  const [, id = ""] = /^\/v1\/(?:sessions\/(?=ses_)|users\/)([^/]+)/.exec(path) ?? [];
  switch (`${method} ${id === "" ? path : path.replace(/^(\/v1\/\w+\/)[^/]+/, "$1{id}")}`) {
    case "POST /v1/sessions": {
      const stored = store.start(body);
      return { ...withJwt(feed, stored), ...tokenOf(stored) };
    }
    case "POST /v1/sessions/refresh": {
      checkMembers(body, ["refresh_token"]);
      const [stored, successor] = store.refresh("refresh_token" in body ? body.refresh_token : null);
      return { ...withJwt(feed, stored), ...successor };
    }
    case "POST /v1/sessions/authenticate":
      return authenticate(store, feed, body);
    case "POST /v1/sessions/revoke":
      return revoke(store, body);
    case "POST /v1/sessions/explain": {
      const { session_id, user_id, status, revoked } = found(store.find(body)).session;
      return { session_id, user_id, status, revoked };
    }
    case "GET /v1/sessions/{id}":
      return { session: found(store.find({ session_id: id })).session };
    case "PATCH /v1/sessions/{id}": {
      const stored = found(store.active().find(({ session }) => session.session_id === id));
      const before = stored.token;
      store.change(stored, body);
      return { session: stored.session, ...(stored.token === before ? {} : tokenOf(stored)) };
    }
    case "DELETE /v1/sessions/{id}":
      return revoke(store, { session_id: id });
    case "GET /v1/users/{id}/sessions": {
      const all = new URLSearchParams(query).get("status") === "all" ? store.all() : store.active();
      return { sessions: all.map(({ session }) => session).filter(({ user_id }) => user_id === decodeURIComponent(id)), next_cursor: null };
    }
    case "GET /v1/devices": {
      const [own, all] = devicesOf(store, bearer);
      return { devices: all.map((stored) => toDevice(stored, stored === own)) };
    }
    case "POST /v1/devices/end": {
      const [own, all] = devicesOf(store, bearer);
      const isMeant = (stored: Stored): boolean => ("session_id" in body ? stored.session.session_id === body.session_id : stored !== own);
      return end(store, all.filter(isMeant), "ended by the user");
    }
    default:
      throw lacks(`route ${method} ${path}; test this call with a real node`);
  }
}

function authenticate(store: Store, feed: Feed, request: AuthenticateRequest): object {
  checkMembers(request, ["session_token", "session_jwt", "consistency", "required_acr", "max_factor_age_seconds", "extend_seconds"]);
  const stored = store.require(request);
  const unchanged = stored.rotation && echoJwt(stored, request.session_jwt ?? "");
  const stepUp = { acr: request.required_acr ?? undefined, maxAgeSeconds: request.max_factor_age_seconds ?? undefined };
  if (stored.session.user_id !== null) checkStepUp(readJwt(feed.sign(stored)).claims, stepUp, Date.now);
  if (request.extend_seconds != null) {
    const nowMs = Date.now();
    const endMs = Math.max(Date.parse(stored.session.expires_at), nowMs + request.extend_seconds * 1000);
    Object.assign(stored.session, { last_seen_at: new Date(nowMs).toISOString(), expires_at: new Date(endMs).toISOString() });
  }
  return unchanged ?? withJwt(feed, stored);
}

/** A rotating session's JWT is validated but never renewed. */
function echoJwt({ session, change }: Stored, jwt: string): object {
  const { claims, expiresAt } = readJwt(jwt);
  if (expiresAt.getTime() <= Date.now()) throw refuse(401, "jwt_too_old_to_refresh", "the JWT has expired; use the refresh token");
  if ((claims.curfew_change ?? 0) < change) throw refuse(401, "session_changed", "the session has changed; use the refresh token");
  return { session, session_jwt: jwt, jwt_expires_at: expiresAt.toISOString() };
}

function tokenOf({ token, rotation }: Stored): object {
  return rotation === null ? { session_token: token } : { refresh_token: rotation.firstToken };
}

function revoke(store: Store, request: RevokeRequest): object {
  checkMembers(request, ["session_id", "session_token", "session_jwt", "user_id", "except_session_id", "reason", "confirm"]);
  const one = store.find(request);
  const isMeant = (stored: Stored): boolean =>
    request.user_id == null ? stored === one : stored.session.user_id === request.user_id && stored.session.session_id !== request.except_session_id;
  return end(store, store.active().filter(isMeant), request.reason ?? null);
}

function end(store: Store, sessions: readonly Stored[], reason: string | null): object {
  for (const stored of sessions) store.revoke(stored, reason);
  return { revoked: sessions.length, index: store.index, position: `stand-in.${store.index}`, elapsed_ms: 0 };
}

/** An anonymous session has no JWT. */
function withJwt(feed: Feed, stored: Stored): object {
  if (stored.session.user_id === null) return { session: stored.session };
  const jwt = feed.sign(stored);
  return { session: stored.session, session_jwt: jwt, jwt_expires_at: readJwt(jwt).expiresAt.toISOString() };
}

function devicesOf(store: Store, token = ""): [own: Stored, all: Stored[]] {
  const own = store.require({ session_token: token });
  return [own, store.active().filter(({ session }) => session.user_id === own.session.user_id)];
}

function toDevice({ session: { session_id, started_at, last_seen_at, attributes, actor } }: Stored, current: boolean): object {
  return { session_id, current, device: null, place: attributes.place ?? null, ip_address: attributes.ip_address ?? null, started_at, last_seen_at, actor };
}

function found(stored: Stored | undefined): Stored {
  if (stored === undefined) throw refuse(404, "session_not_found", "there is no such session");
  return stored;
}
