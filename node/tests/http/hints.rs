//! The error for a wrong guess leads to the right request.

use crate::client::send;
use crate::node::node;
use curfew_http::ROUTES;
use serde_json::json;

const AUTHENTICATE: &str = "POST /v1/sessions/authenticate";

#[test]
fn unknown_path_lists_the_intended_route() {
    for (method, path, status, expected) in [
        ("POST", "/v1/sessions/renew", 405, AUTHENTICATE),
        ("POST", "/v1/sessions/extend", 405, AUTHENTICATE),
        ("POST", "/v1/sessions/verify", 405, AUTHENTICATE),
        ("POST", "/v1/sessions/validate", 405, AUTHENTICATE),
        (
            "POST",
            "/v1/sessions/logout",
            405,
            "POST /v1/sessions/revoke",
        ),
        ("POST", "/v1/sesions", 404, "POST /v1/sessions ("),
        ("POST", "/login", 404, "POST /v1/sessions ("),
        ("POST", "/v1/logout", 404, "POST /v1/sessions/revoke"),
        (
            "DELETE",
            "/v1/users/bo/sessions",
            405,
            "POST /v1/sessions/revoke",
        ),
        ("GET", "/api/v1/Device", 404, "GET /v1/devices"),
        ("GET", "/healthz", 404, "GET /readyz"),
        ("GET", "/jwks", 404, "GET /.well-known/jwks.json"),
        (
            "GET",
            "/admin/v1/policy",
            404,
            "Try GET /admin/v1/policy on the admin listener",
        ),
    ] {
        let response = send(node().api, method, path, &[], b"");
        assert_eq!(response.status, status, "{path}");
        assert!(
            response.detail().contains(expected),
            "{path}: {}",
            response.detail()
        );
    }
}

#[test]
fn unknown_path_lists_one_whole_group_and_is_not_quoted() {
    for (method, path, prefix) in [
        ("DELETE", "/admin/v1/nodes/hush", "/admin/v1/cluster"),
        ("DELETE", "/admin/v1/cluster/node/hush", "/admin/v1/cluster"),
        ("GET", "/admin/v1/cluster/members/hush", "/admin/v1/cluster"),
        ("POST", "/admin/v1/reset", "/admin/v1/cluster"),
        ("POST", "/admin/v1/policy/reset", "/admin/v1/policy"),
        ("DELETE", "/admin/v1/keys/hush", "/admin/v1/keys"),
        ("DELETE", "/admin/v1/apikeys/hush", "/admin/v1/api-keys"),
    ] {
        let response = send(node().admin, method, path, &[], b"");
        let detail = response.detail();
        for route in ROUTES {
            let name = format!("{} {} (", route.method, route.pattern);
            assert_eq!(
                detail.contains(&name),
                route.pattern.starts_with(prefix),
                "{path}: {detail}"
            );
        }
        assert!(!detail.contains("hush"), "{detail}");
    }
}

#[test]
fn unknown_field_lists_the_alternatives() {
    for (method, path, body, expected) in [
        (
            "POST",
            "/v1/sessions",
            json!({"userId": "ada"}),
            "user_id, ",
        ),
        (
            "POST",
            "/v1/sessions",
            json!({"user_id": "ada", "factors": ["pwd"]}),
            "its fields are method",
        ),
        (
            "POST",
            "/v1/sessions/refresh",
            json!({"session_jwt": "x"}),
            AUTHENTICATE,
        ),
        (
            "POST",
            "/v1/sessions/revoke",
            json!({"consistency": "local"}),
            "in the query string",
        ),
        (
            "POST",
            "/admin/v1/api-keys",
            json!({"name": "billing"}),
            "scopes is required. One or more of `sessions:read`, `sessions:write`",
        ),
        (
            "POST",
            "/admin/v1/keys/rotate?force=true",
            json!({}),
            "send force in the JSON body",
        ),
        (
            "PATCH",
            "/admin/v1/policy",
            json!({"jwt_ttl": 60}),
            "jwt_ttl_seconds",
        ),
    ] {
        let response = node().request(method, path, Some(&body));
        assert!(
            response.detail().contains(expected),
            "{path}: {}",
            response.detail()
        );
    }
}

#[test]
fn credential_of_the_wrong_kind_is_named_but_not_quoted() {
    let node = node();
    let session = node.create_session("wrong-credential");
    for (credential, kind, status, code) in [
        (&session.jwt, "a JWT;", 400, "invalid_request"),
        (&session.token, "a session token;", 401, "api_key_invalid"),
    ] {
        let bearer = format!("Bearer {credential}");
        let as_api_key = send(
            node.api,
            "GET",
            "/v1/findings",
            &[("Authorization", &bearer)],
            b"",
        );
        let as_refresh_token = node.post(
            "/v1/sessions/refresh",
            &json!({"refresh_token": credential}),
        );
        for response in [
            as_api_key.expect(status, code),
            as_refresh_token.expect(401, "token_invalid"),
        ] {
            let detail = response.detail();
            assert!(
                detail.contains(kind) && detail.contains(AUTHENTICATE),
                "{detail}"
            );
            assert!(!detail.contains(credential));
        }
    }
}
