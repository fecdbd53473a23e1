//! A route's path, query, and header parameters.

use super::responses::SESSION_DATA_ROUTE;
use crate::request::call::Effect;
use crate::request::route::{Route, RouteAccess};
use curfew_service::error::Kind;
use serde_json::{Value, json};

const POSITION_PATTERN: &str = "^[0-9a-f]{8}\\.[0-9]{1,18}$";

pub(super) fn parameters(route: &Route) -> Vec<Value> {
    let string_schema = json!({"type": "string"});
    let names = route.pattern.split('/').filter_map(|segment| {
        segment
            .strip_prefix('{')?
            .split_once('}')
            .map(|(name, _)| name)
    });
    let path_params = names.map(|name| {
        let (description, example) = describe_path_param(name);
        json!({"name": name, "in": "path", "required": true, "schema": string_schema, "description": description, "example": example})
    });
    let query_params = route.parameters.iter().map(|name| {
        let (schema, description) = describe_query_param(route, name);
        let mut parameter =
            json!({"name": name, "in": "query", "schema": schema, "description": description});
        if *name == "source" || (route.pattern, *name) == ("/v1/users/sessions", "user_id") {
            parameter["required"] = true.into();
        }
        parameter
    });
    let header = |name: &str, pattern: &str, description: &str| json!({"name": name, "in": "header", "schema": {"type": "string", "pattern": pattern}, "description": description});
    let idempotency_key = route.may_write().then(|| {
        header(
            "Idempotency-Key",
            "^([!#-~]{1,255}|\"[ !#-~]{1,255}\")$",
            "1 to 255 visible ASCII characters, quoted if the key contains spaces. The cluster \
             applies a write only once per key, and a retry receives the original response.",
        )
    });
    let position = (route.effect == Effect::Read).then(|| {
        header(
            "Curfew-Position",
            POSITION_PATTERN,
            "The position of an earlier write that the response must reflect.",
        )
    });
    let route_headers: &[(&str, &str, &str)] = match route.access {
        RouteAccess::Proxy(_) => &[
            (
                "Curfew-Cookie",
                "^[!#-+.-9A-Z^-z|~-]+$",
                "The name of the cookie that contains the session token or JWT. Without this \
                 header, only `Authorization: Bearer` is checked. If `X-Forwarded-Host` is \
                 `localhost` or a loopback address and there is no `__Host-session` cookie, that \
                 name stands for `session` and `curfew_session`, which the SDKs set in development.",
            ),
            (
                "Curfew-Key-Prefix",
                "^[!-~]*$",
                "The prefix that your web framework adds to the cookie's value to form the \
                 session key, such as `sess:`. The session token is the prefix followed by that \
                 value.",
            ),
            (
                "Curfew-Audience",
                "^[!-~]+$",
                "The audience that the session must have.",
            ),
            (
                "Curfew-Unavailable-Status",
                "^503$",
                "If `503`, the node returns 503 instead of 403. nginx does not support this.",
            ),
        ],
        _ if route.errors.contains(&Kind::Superseded) || route.pattern == "/v1/sessions/change" => {
            &[
                (
                    "Curfew-Request",
                    "^[!-~]{1,128}$",
                    "A random ID for the request that your application is handling. A write with this \
                 header can't overtake a revocation or change that has a different ID.",
                ),
                (
                    "Curfew-After",
                    POSITION_PATTERN,
                    "The position from `superseded_by`, if that operation is older than your request.",
                ),
                (
                    "Curfew-Started",
                    "^[0-9]{1,19}$",
                    "The cluster time at which your request began, in milliseconds. The write then \
                     includes the changes since that time.",
                ),
            ]
        }
        _ if route.pattern == SESSION_DATA_ROUTE && route.effect.is_write() => &[(
            "If-None-Match",
            "^\\*$",
            "If `*`, the data is stored only if the session has no data yet.",
        )],
        _ if route.pattern == "/admin/v1/backup" => &[(
            "Curfew-Backup-Counts",
            "^when-stored$",
            "If `when-stored`, the backup is recorded as successful only after `POST /admin/v1/backup/stored`.",
        )],
        _ => &[],
    };
    let is_versioned = route.errors.contains(&Kind::VersionMismatch);
    let if_match = is_versioned.then(|| {
        let etag_pattern = "^(\\*|(W/)?\"[!#-~]*\"(, *(W/)?\"[!#-~]*\")*)$";
        header(
            "If-Match",
            etag_pattern,
            "The `ETag` from an earlier response. If the current version differs, the node returns 412.",
        )
    });
    let route_headers = route_headers
        .iter()
        .map(|(name, pattern, description)| header(name, pattern, description));
    path_params
        .chain(query_params)
        .chain(idempotency_key)
        .chain(position)
        .chain(if_match)
        .chain(route_headers)
        .collect()
}

/// Returns a description and an example.
fn describe_path_param(name: &str) -> (&'static str, &'static str) {
    match name {
        "application" => ("The application's name.", "forum"),
        "file" => ("The file name.", "style.css"),
        "id" => ("The node ID.", "3"),
        "invitation_id" => ("The invitation's ID.", "INVITATION_ID"),
        "key_id" => (
            "The API key's ID. `GET` also accepts its name, and `PUT` requires the name.",
            "KEY_ID",
        ),
        "kid" => ("The signing key's ID.", "KID"),
        "position" => ("The position of the revocation.", "7f3ac210.4712"),
        "provider" => ("The identity provider's name.", "sso"),
        "session_id" => ("The session ID.", "ses_HsTA2AI3JSeru_YkMBu4qw"),
        "user_id" => ("The user ID, percent-encoded.", "ada"),
        "webhook" => ("The webhook's name.", "crm"),
        _ => ("", ""),
    }
}

fn describe_query_param(route: &Route, name: &str) -> (Value, &'static str) {
    let one_of = |values: &[&str]| json!({"type": "string", "enum": values});
    match name {
        "limit" => (
            json!({"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}),
            "The maximum number of entries on a page.",
        ),
        "cursor" => (
            json!({"type": "string", "minLength": 1}),
            "The `next_cursor` value from the previous page.",
        ),
        "consistency" => (
            one_of(&["local", "strict"]),
            "With `local`, the node responds from memory. With `strict`, it checks with a quorum \
             first. Unless the route specifies a default, the node tries to check with a quorum \
             and falls back to `local` after 0.4 s.",
        ),
        "status" if route.pattern == "/admin/v1/sessions" => (
            one_of(&["active", "ended"]),
            "Which sessions to list. The default is `active`.",
        ),
        "application" if route.pattern == "/v1/findings" => (
            json!({"type": "string"}),
            "With `user_id`, only the sessions of this application are considered.",
        ),
        "user_id" if route.pattern == "/admin/v1/audit" => (
            json!({"type": "string", "minLength": 1}),
            "Return only entries whose `target` names this user.",
        ),
        "since" if route.pattern == "/admin/v1/audit" => (
            json!({"type": "string", "format": "date-time"}),
            "Return only entries from this time or later.",
        ),
        "until" if route.pattern == "/admin/v1/audit" => (
            json!({"type": "string", "format": "date-time"}),
            "Return only entries from before this time.",
        ),
        "user_id" => (
            json!({"type": "string", "minLength": 1}),
            "Only the sessions of this user are considered.",
        ),
        "tag" => (
            json!({"type": "string", "minLength": 1}),
            "Only the sessions with this tag are considered.",
        ),
        "provider" => (
            json!({"type": "string", "minLength": 1}),
            "Only the sessions that are linked to this identity provider are considered.",
        ),
        "application" if route.pattern == "/v1/sessions" => (
            json!({"type": "string", "minLength": 1}),
            "Only this application and those that share its users are considered.",
        ),
        "issued_before" => (
            json!({"type": "string", "format": "date-time"}),
            "Only the sessions created before this time are considered.",
        ),
        "except_session_id" => (json!({"type": "string"}), "A session to leave out."),
        "ip_address" => (
            json!({"type": "string", "minLength": 1}),
            "List the sessions from this IP address.",
        ),
        "status" => (
            one_of(&["active", "all"]),
            "Which sessions to list. The default is `active`.",
        ),
        "confirm" => (
            one_of(&["quorum", "everywhere"]),
            "How far the revocation must propagate before the node responds. The default is `quorum`.",
        ),
        "alg" => (
            one_of(&["ES256", "RS256", "EdDSA", "all"]),
            "The algorithm whose keys to return. The default is the algorithm of the current signing key.",
        ),
        "ack" => (
            one_of(&["0", "1"]),
            "If `1`, the subscriber is a verifier that acknowledges revocations.",
        ),
        "stale" => (
            one_of(&["fail_closed", "ask", "accept"]),
            "What the verifier does while it is stale.",
        ),
        "accept_seconds" => (
            json!({"type": "integer", "minimum": 1}),
            "How long the verifier accepts JWTs while it is stale, in seconds.",
        ),
        "after" if route.pattern == "/admin/v1/audit" => (
            json!({"type": "integer", "minimum": 0}),
            "Return only entries with a higher index.",
        ),
        "key_name" => (
            json!({"type": "string"}),
            "Return only calls made with the API key that has this name.",
        ),
        "after" => (
            json!({"type": "string", "pattern": POSITION_PATTERN}),
            "Return only revocations after this position.",
        ),
        "nonce" => (
            json!({"type": "string", "pattern": "^[!-~]{1,128}$"}),
            "A value that the response echoes.",
        ),
        "until" => (
            json!({"type": "string"}),
            "The timestamp of the position in `after`, taken from `until` in the previous \
             response. Without it, the response is larger.",
        ),
        "source" => (
            json!({"type": "string"}),
            "The name of the source store, as given in the import.",
        ),
        "verbose" => (
            json!({"type": "string"}),
            "Includes the individual conditions in the `/readyz` response.",
        ),
        _ => (json!({"type": "string"}), ""),
    }
}
