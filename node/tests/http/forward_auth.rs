//! Forward authentication, in which a reverse proxy checks each request with a node.

use crate::client::send;
use crate::node::{HttpNode, node};
use serde_json::json;
use test_support::http::HttpResponse;

fn request(node: HttpNode, method: &str, path: &str, headers: &[(&str, &str)]) -> HttpResponse {
    send(node.api, method, path, headers, b"")
}

#[test]
fn forward_auth_returns_user_and_session_headers() {
    let node = node();
    let proxy = node.create_api_key("forward proxy", &["sessions:read"]);
    let session = node.create_session("forward/ü");
    let key = ("Curfew-Api-Key", proxy.key.as_str());
    let forged = [("X-Session-User", "root"), ("X-Session-Id", "ses_forged")];
    for token in [&session.jwt, &session.token] {
        let bearer = format!("Bearer {token}");
        let cookie = format!("x=1; __Host-session={token}");
        for credentials in [
            [("Authorization", bearer.as_str()), ("X", "1")],
            [("Cookie", &cookie), ("Curfew-Cookie", "__Host-session")],
        ] {
            for (method, path) in [
                ("GET", ""),
                ("HEAD", ""),
                ("POST", "/app/x?access_token=y"),
                ("BREW", "/"),
            ] {
                let response = request(
                    node,
                    method,
                    &format!("/v1/forward-auth{path}"),
                    &[&[key][..], &credentials, &forged].concat(),
                )
                .expect(200, "");
                assert_eq!(
                    (response.header("x-session-user"), response.text.as_str()),
                    (Some("forward%2F%C3%BC"), "")
                );
                assert_eq!(
                    (
                        response.header("x-session-id"),
                        response.header("cache-control")
                    ),
                    (Some(session.id.as_str()), Some("no-store"))
                );
            }
        }
    }
    request(node, "GET", "/v1/forward-authority", &[key]).expect(404, "not_found");
}

/// A Flask application's unrelated cookie with the same name.
const FLASK_COOKIE: &str = "session=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x";

#[test]
fn unrelated_credentials_are_ignored() {
    let node = node();
    let proxy = node.create_api_key("forward proxy 3", &["sessions:read"]);
    let ann = node.create_session("forward-ann");
    let bob = node.create_session("forward-bob");
    let old = node.create_session("forward-ann");
    node.post("/v1/sessions/revoke", &json!({"session_id": old.id}))
        .expect(200, "");
    let cookie = |token: &str| format!("session={token}");
    let forward_auth = |headers: &[(&str, &str)]| {
        request(
            node,
            "GET",
            "/v1/forward-auth",
            &[
                &[
                    ("Curfew-Api-Key", &*proxy.key),
                    ("Curfew-Cookie", "session"),
                ],
                headers,
            ]
            .concat(),
        )
    };
    let ann_cookie = cookie(&ann.token);
    let revoked_cookie = cookie(&old.token);
    let bob_cookie = cookie(&bob.token);
    let foreign_jwt = "Bearer eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJzdWIiOiJ4In0.c2ln";
    let revoked_bearer = format!("Bearer {}", old.token);
    for (name, value) in [
        ("Cookie", FLASK_COOKIE),
        ("Cookie", &revoked_cookie),
        ("Cookie", &ann_cookie),
        ("Cookie", &cookie(&ann.jwt)),
        ("Cookie", "session="),
        ("Authorization", "Basic dXNlcjpwYXNz"),
        ("Authorization", foreign_jwt),
        ("Authorization", "Bearer of another application"),
        ("Authorization", &revoked_bearer),
    ] {
        for headers in [
            [("Cookie", ann_cookie.as_str()), (name, value)],
            [(name, value), ("Cookie", &ann_cookie)],
        ] {
            let response = forward_auth(&headers).expect(200, "");
            assert_eq!(
                response.header("x-session-user"),
                Some("forward-ann"),
                "{name}: {value}"
            );
        }
        if name == "Cookie" {
            forward_auth(&[("Cookie", &format!("{value}; {ann_cookie}"))]).expect(200, "");
            forward_auth(&[("Cookie", &format!("{ann_cookie}; {value}"))]).expect(200, "");
        }
    }
    let rejection = forward_auth(&[("Cookie", &format!("{ann_cookie}; {bob_cookie}"))])
        .expect(401, "invalid_request");
    assert!(
        rejection.detail().contains("two users")
            && rejection.header("curfew-error") == Some("invalid_request"),
        "{rejection:?}"
    );
    forward_auth(&[
        ("Cookie", &ann_cookie),
        ("Authorization", &format!("Bearer {}", bob.jwt)),
    ])
    .expect(401, "invalid_request");
    forward_auth(&[("Cookie", &format!("{FLASK_COOKIE}; {revoked_cookie}"))])
        .expect(401, "session_revoked");
    forward_auth(&[("Cookie", FLASK_COOKIE)]).expect(401, "token_missing");
}

#[test]
fn status_distinguishes_user_errors_from_proxy_errors() {
    let node = node();
    let proxy = node.create_api_key("forward proxy 2", &["sessions:read"]);
    let writer = node.create_api_key("forward writer", &["sessions:write"]);
    let session = node.create_session_with(&json!({"user_id": "forward-2", "audience": ["shop"]}));
    let bearer = format!("Bearer {}", session.token);
    let user = ("Authorization", bearer.as_str());
    fn key(key: &str) -> (&str, &str) {
        ("Curfew-Api-Key", key)
    }
    let assert_rejected = |headers: &[(&str, &str)], status, code: &str| {
        let response = request(node, "GET", "/v1/forward-auth", headers).expect(status, code);
        assert_eq!(
            (
                response.header("curfew-error"),
                response.header("x-session-user")
            ),
            (Some(code), None)
        );
        assert_eq!(
            response.header("www-authenticate").is_some(),
            status == 401 || code == "insufficient_scope",
            "{response:?}"
        );
    };
    assert_rejected(&[key(&proxy.key)], 401, "token_missing");
    assert_rejected(
        &[key(&proxy.key), ("Authorization", "Bearer a.b.c")],
        401,
        "token_invalid",
    );
    assert_rejected(
        &[key(&proxy.key), ("Authorization", "Bearer cft_x")],
        401,
        "token_invalid",
    );
    assert_rejected(&[key(&proxy.key), user, user], 401, "invalid_request");
    assert_rejected(&[user], 403, "api_key_missing");
    assert_rejected(&[user, key("wrong")], 403, "api_key_invalid");
    assert_rejected(&[user, key(&writer.key)], 403, "insufficient_scope");
    assert_rejected(
        &[user, key("wrong"), ("Curfew-Unavailable-Status", "503")],
        503,
        "api_key_invalid",
    );
    assert_rejected(
        &[user, key(&proxy.key), ("Curfew-Audience", "mail")],
        401,
        "token_invalid",
    );
    request(
        node,
        "GET",
        "/v1/forward-auth",
        &[user, key(&proxy.key), ("Curfew-Audience", "shop")],
    )
    .expect(200, "");
    node.request("DELETE", &format!("/v1/sessions/{}", session.id), None)
        .expect(200, "");
    assert_rejected(&[key(&proxy.key), user], 401, "session_revoked");
}

#[test]
fn development_cookies_are_accepted_only_for_localhost() {
    let node = node();
    let proxy = node.create_api_key("forward proxy for localhost", &["sessions:read"]);
    let ann = node.create_session("localhost-ann").token;
    let bob = node.create_session("localhost-bob").token;
    let user = |host: Option<&str>, cookies: &str| {
        let mut headers = vec![
            ("Curfew-Api-Key", proxy.key.as_str()),
            ("Curfew-Cookie", "__Host-session"),
            ("Cookie", cookies),
        ];
        headers.extend(host.map(|host| ("X-Forwarded-Host", host)));
        let response = request(node, "GET", "/v1/forward-auth", &headers);
        response.header("x-session-user").map(str::to_owned)
    };
    for cookies in [
        format!("session={ann}"),
        format!("{FLASK_COOKIE}; curfew_session={ann}"),
    ] {
        for host in [
            "localhost",
            "localhost:8000",
            "127.0.0.1:8000",
            "[::1]:8000",
        ] {
            assert_eq!(user(Some(host), &cookies).as_deref(), Some("localhost-ann"));
        }
        for host in [
            "shop.example",
            "localhost.example",
            "localhost:1, shop.example",
        ] {
            assert_eq!(user(Some(host), &cookies), None, "{host}");
        }
        assert_eq!(user(None, &cookies), None);
    }
    for host in ["localhost", "shop.example"] {
        let cookies = format!("session={bob}; __Host-session={ann}");
        assert_eq!(user(Some(host), &cookies).as_deref(), Some("localhost-ann"));
    }
}
