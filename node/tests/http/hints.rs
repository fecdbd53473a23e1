//! The error for a wrong guess leads to the right request.

use crate::client::send;
use crate::node::node;
use serde_json::json;

const AUTHENTICATE: &str = "POST /v1/sessions/authenticate";

#[test]
fn unknown_path_suggests_the_intended_route_first() {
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
        ("GET", "/healthz", 404, "GET /readyz"),
        ("GET", "/jwks", 404, "GET /.well-known/jwks.json"),
        (
            "GET",
            "/admin/v1/policy",
            404,
            "GET /admin/v1/policy on the admin listener",
        ),
    ] {
        let response = send(node().api, method, path, &[], b"");
        assert_eq!(response.status, status, "{path}");
        assert!(
            response.detail().contains(&format!("Try {expected}")),
            "{path}: {}",
            response.detail()
        );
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
            "PUT",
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
