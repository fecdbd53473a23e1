/**
 * The routes and fields that the fake cluster implements. It refuses all others, because a test that relied on an
 * ignored field could pass here and fail against a real node.
 */
import { RequestRefused } from "../errors.js";

const CREDENTIAL = "session_token session_jwt";
const SELECTOR = "user_id tag except_session_id all_applications";
const LIMITS = "idle_timeout_seconds max_age_seconds";

/** The query parameters and body fields of each route. */
const ROUTES = {
  "POST /v1/sessions": `user_id provisional claims attributes tags factors audience ttl_seconds ${LIMITS} cap_lifetimes
    actor rotation id_token session_token replaces_token visitor_token browser_id data data_changes inherit_data
    sessions_per_user_max sessions_per_user_tag`,
  "POST /v1/sessions/refresh": "refresh_token",
  "POST /v1/sessions/authenticate": `${CREDENTIAL} browser_id consistency required_acr max_factor_age_seconds
    extend_seconds cap_lifetimes touch with_data`,
  "POST /v1/sessions/data": `${CREDENTIAL} browser_id expect clear remove set`,
  "POST /v1/sessions/data/read": `${CREDENTIAL} browser_id touch`,
  "POST /v1/sessions/revoke": `${CREDENTIAL} ${SELECTOR} session_id browser_id replace_token reason confirm dry_run
    consistency`,
  "POST /v1/sessions/change": `${SELECTOR} ${LIMITS} claims confirm dry_run`,
  "POST /v1/sessions/explain": `${CREDENTIAL} session_id consistency`,
  "GET /v1/sessions/{id}": "consistency",
  "PATCH /v1/sessions/{id}": `${LIMITS} claims replace_claims attributes tags add_factor apply confirm replaces_jwt`,
  "DELETE /v1/sessions/{id}": "reason confirm",
  "GET /v1/sessions/{id}/data": "consistency",
  "PUT /v1/sessions/{id}/data": "",
  "GET /v1/sessions": "user_id tag except_session_id limit cursor consistency",
  "GET /v1/users/{id}/sessions": "status limit cursor consistency",
  "GET /v1/devices": "limit consistency",
  "POST /v1/devices/end": "session_id others replace_token",
};
const NESTED_FIELDS = new Map([
  ["factors", "method at"],
  ["add_factor", "method at"],
  ["actor", `${CREDENTIAL} session_id reason`],
  ["data_changes", "clear remove set"],
]);

export type Route = keyof typeof ROUTES;

/** Throws unless the fake implements the route and all of the fields. */
export function checkRequest(route: string, fields: object): asserts route is Route {
  if (!Object.hasOwn(ROUTES, route)) throw unsupportedError(`route ${route}; test this call with a real node`);
  checkFields(fields, ROUTES[route as Route]);
}

function checkFields(object: object, implemented: string): void {
  for (const [name, value] of Object.entries(object).filter(([, value]) => value != null)) {
    if (!implemented.split(/\s+/).includes(name))
      throw unsupportedError(`field ${name} in this request; check its spelling, or test this call with a real node`);
    const nested = NESTED_FIELDS.get(name);
    if (nested !== undefined) for (const item of [value].flat()) checkFields(item as object, nested);
  }
}

export function apiError(status: number, code: string, detail: string, isReplaced?: boolean | null): RequestRefused {
  return new RequestRefused(detail, { code, status, isReplaced });
}

export function invalidField(detail: string): RequestRefused {
  return apiError(400, "invalid_field", detail);
}

export function unsupportedError(feature: string): RequestRefused {
  return apiError(501, "not_in_stand_in", `the fake cluster in curfew/testing has no ${feature}`);
}
