//! Forward authentication, in which a reverse proxy checks each request with a node.

use crate::client::send;
use crate::node::{HttpNode, node};
use serde_json::json;
use test_support::http::HttpResponse;

fn ask(node: HttpNode, method: &str, path: &str, headers: &[(&str, &str)]) -> HttpResponse {
    send(node.api, method, path, headers, b"")
}

#[test]
fn proxy_learns_the_user_of_a_request() {
    let node = node();
    let proxy = node.api_key("forward proxy", &["sessions:read"]);
    let session = node.start("forward/ü");
    let key = ("Curfew-Api-Key", proxy.key.as_str());
    let forged = [("X-Session-User", "root"), ("X-Session-Id", "ses_forged")];
    for token in [&session.jwt, &session.token] {
        let (bearer, cookie) = (
            format!("Bearer {token}"),
            format!("x=1; __Host-session={token}"),
        );
        for proof in [
            [("Authorization", bearer.as_str()), ("X", "1")],
            [("Cookie", &cookie), ("Curfew-Cookie", "__Host-session")],
        ] {
            for (method, path) in [
                ("GET", ""),
                ("HEAD", ""),
                ("POST", "/app/x?access_token=y"),
                ("BREW", "/"),
            ] {
                let passed = ask(
                    node,
                    method,
                    &format!("/v1/forward-auth{path}"),
                    &[&[key][..], &proof, &forged].concat(),
                )
                .expect(200, "");
                assert_eq!(
                    (passed.header("x-session-user"), passed.text.as_str()),
                    (Some("forward%2F%C3%BC"), "")
                );
                assert_eq!(
                    (
                        passed.header("x-session-id"),
                        passed.header("cache-control")
                    ),
                    (Some(session.id.as_str()), Some("no-store"))
                );
            }
        }
    }
    ask(node, "GET", "/v1/forward-authority", &[key]).expect(404, "not_found");
}

/// A Flask application's unrelated cookie with the same name.
const FLASK: &str = "session=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x";

#[test]
fn other_applications_credentials_lock_nobody_out() {
    let node = node();
    let proxy = node.api_key("forward proxy 3", &["sessions:read"]);
    let (ann, bob, old) = (
        node.start("forward-ann"),
        node.start("forward-bob"),
        node.start("forward-ann"),
    );
    node.post("/v1/sessions/revoke", &json!({"session_id": old.id}))
        .expect(200, "");
    let cookie = |token: &str| format!("session={token}");
    let ask = |headers: &[(&str, &str)]| {
        ask(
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
    let (own, ended, bobs) = (cookie(&ann.token), cookie(&old.token), cookie(&bob.token));
    let foreign_jwt = "Bearer eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJzdWIiOiJ4In0.c2ln";
    let ended_bearer = format!("Bearer {}", old.token);
    for (name, value) in [
        ("Cookie", FLASK),
        ("Cookie", &ended),
        ("Cookie", &own),
        ("Cookie", &cookie(&ann.jwt)),
        ("Cookie", "session="),
        ("Authorization", "Basic dXNlcjpwYXNz"),
        ("Authorization", foreign_jwt),
        ("Authorization", "Bearer of another application"),
        ("Authorization", &ended_bearer),
    ] {
        for headers in [
            [("Cookie", own.as_str()), (name, value)],
            [(name, value), ("Cookie", &own)],
        ] {
            let passed = ask(&headers).expect(200, "");
            assert_eq!(
                passed.header("x-session-user"),
                Some("forward-ann"),
                "{name}: {value}"
            );
        }
        if name == "Cookie" {
            ask(&[("Cookie", &format!("{value}; {own}"))]).expect(200, "");
            ask(&[("Cookie", &format!("{own}; {value}"))]).expect(200, "");
        }
    }
    let refused = ask(&[("Cookie", &format!("{own}; {bobs}"))]).expect(401, "invalid_request");
    assert!(
        refused.detail().contains("two users")
            && refused.header("curfew-error") == Some("invalid_request"),
        "{refused:?}"
    );
    ask(&[
        ("Cookie", &own),
        ("Authorization", &format!("Bearer {}", bob.jwt)),
    ])
    .expect(401, "invalid_request");
    ask(&[("Cookie", &format!("{FLASK}; {ended}"))]).expect(401, "session_revoked");
    ask(&[("Cookie", FLASK)]).expect(401, "token_missing");
}

#[test]
fn missing_login_differs_from_a_misconfigured_proxy() {
    let node = node();
    let (proxy, writer) = (
        node.api_key("forward proxy 2", &["sessions:read"]),
        node.api_key("forward writer", &["sessions:write"]),
    );
    let session = node.start_with(&json!({"user_id": "forward-2", "audience": ["shop"]}));
    let bearer = format!("Bearer {}", session.token);
    let user = ("Authorization", bearer.as_str());
    fn key(key: &str) -> (&str, &str) {
        ("Curfew-Api-Key", key)
    }
    let refused = |headers: &[(&str, &str)], status, code: &str| {
        let reply = ask(node, "GET", "/v1/forward-auth", headers).expect(status, code);
        assert_eq!(
            (reply.header("curfew-error"), reply.header("x-session-user")),
            (Some(code), None)
        );
        assert_eq!(
            reply.header("www-authenticate").is_some(),
            status == 401 || code == "insufficient_scope",
            "{reply:?}"
        );
    };
    refused(&[key(&proxy.key)], 401, "token_missing");
    refused(
        &[key(&proxy.key), ("Authorization", "Bearer a.b.c")],
        401,
        "token_invalid",
    );
    refused(
        &[key(&proxy.key), ("Authorization", "Bearer cft_x")],
        401,
        "token_invalid",
    );
    refused(&[key(&proxy.key), user, user], 401, "invalid_request");
    refused(&[user], 403, "api_key_missing");
    refused(&[user, key("wrong")], 403, "api_key_invalid");
    refused(&[user, key(&writer.key)], 403, "insufficient_scope");
    refused(
        &[user, key("wrong"), ("Curfew-Unavailable-Status", "503")],
        503,
        "api_key_invalid",
    );
    refused(
        &[user, key(&proxy.key), ("Curfew-Audience", "mail")],
        401,
        "token_invalid",
    );
    ask(
        node,
        "GET",
        "/v1/forward-auth",
        &[user, key(&proxy.key), ("Curfew-Audience", "shop")],
    )
    .expect(200, "");
    node.ask("DELETE", &format!("/v1/sessions/{}", session.id), None)
        .expect(200, "");
    refused(&[key(&proxy.key), user], 401, "session_revoked");
}
