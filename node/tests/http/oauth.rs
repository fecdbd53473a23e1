//! OAuth clients that know only the issuer: metadata, introspection and revocation.

use crate::client::send;
use crate::node::{HttpNode, HttpSession, KEY, NewApiKey, node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

fn ask(node: HttpNode, path: &str, headers: &[(&str, &str)], form: &str) -> HttpResponse {
    send(
        node.api,
        "POST",
        path,
        &[&[FORM], headers].concat(),
        form.as_bytes(),
    )
}

fn introspect(node: HttpNode, key: &str, token: &str) -> HttpResponse {
    ask(
        node,
        "/oauth2/introspect",
        &[("Authorization", &format!("Bearer {key}"))],
        &format!("token={token}&token_type_hint=access_token"),
    )
}

fn start(node: HttpNode, by: &NewApiKey, body: &Value) -> HttpSession {
    let reply = node
        .ask_as(&by.key, "POST", "/v1/sessions", Some(body))
        .expect(201, "");
    let position = reply
        .header("curfew-position")
        .expect("a position")
        .to_owned();
    HttpSession {
        id: reply.text_of("/session/session_id"),
        token: reply.text_of("/session_token"),
        jwt: reply.text_of("/session_jwt"),
        position,
    }
}

#[test]
fn metadata_leads_to_keys_and_endpoints() {
    let node = node();
    let session = node.start("oauth-1");
    let issuer = introspect(node, KEY, &session.jwt)
        .expect(200, "")
        .text_of("/iss");
    for path in [
        "/.well-known/oauth-authorization-server",
        "/.well-known/openid-configuration",
    ] {
        let found = send(node.api, "GET", path, &[], b"").expect(200, "");
        assert_eq!(
            (found.header("content-type"), found.text_of("/issuer")),
            (Some("application/json"), issuer.clone())
        );
        for (member, path) in [
            ("jwks_uri", "/.well-known/jwks.json"),
            ("introspection_endpoint", "/oauth2/introspect"),
            ("revocation_endpoint", "/oauth2/revoke"),
        ] {
            assert_eq!(found.body[member], format!("{issuer}{path}"));
        }
        assert_eq!(
            found.body["id_token_signing_alg_values_supported"],
            json!(["ES256"])
        );
    }
}

#[test]
fn introspection_answers_only_client_and_audience() {
    let node = node();
    let (shop, billing) = (
        node.api_key("oauth shop", &["sessions:read", "sessions:write"]),
        node.api_key("oauth billing", &["sessions:read"]),
    );
    let stranger = node.api_key("oauth stranger", &["sessions:read"]);
    let body = json!({"user_id": "oauth-2", "audience": ["oauth billing"], "claims": {"scope": "read", "active": false}});
    let session = start(node, &shop, &body);
    for token in [&session.jwt, &session.token] {
        for reader in [&shop.key, &billing.key, &KEY.to_owned()] {
            let said = introspect(node, reader, token).expect(200, "");
            assert_eq!(
                (said.header("content-type"), said.header("cache-control")),
                (Some("application/json"), Some("no-store"))
            );
            let facts = json!([
                said.body["active"],
                said.body["sub"],
                said.body["sid"],
                said.body["client_id"],
                said.body["aud"],
                said.body["scope"]
            ]);
            assert_eq!(
                facts,
                json!([
                    true,
                    "oauth-2",
                    session.id,
                    "oauth shop",
                    "oauth billing",
                    "read"
                ]),
                "{said:?}"
            );
            assert!(
                said.body["exp"].as_u64() > said.body["iat"].as_u64()
                    && said.text.matches("\"active\"").count() == 1,
                "{said:?}"
            );
            assert!(
                !said.text.contains(&session.token) && !said.text.contains(&session.jwt),
                "a credential was given out"
            );
        }
        assert_eq!(
            introspect(node, &stranger.key, token).expect(200, "").body,
            json!({"active": false})
        );
    }
    for unknown in ["x", "cft_x", "a.b.c", &"A".repeat(9_000)] {
        assert_eq!(
            introspect(node, &shop.key, unknown).expect(200, "").body,
            json!({"active": false})
        );
    }
}

#[test]
fn client_authenticates_in_every_standard_way() {
    let node = node();
    let client = node.api_key("oauth 50% client", &["sessions:read", "sessions:write"]);
    let session = start(node, &client, &json!({"user_id": "oauth-3"}));
    let token = format!("token={}", session.token);
    let basic = |id: &str, key: &str| format!("Basic {}", STANDARD.encode(format!("{id}:{key}")));
    let encoded = |text: &str| {
        text.bytes()
            .map(|byte| format!("%{byte:02X}"))
            .collect::<String>()
    };
    for header in [
        basic("oauth 50% client", &client.key),
        basic(&encoded("oauth 50% client"), &encoded(&client.key)),
        basic("oauth+50%25+client", &client.key),
        basic(&client.id, &client.key),
        format!("bearer {}", client.key),
    ] {
        assert_eq!(
            ask(
                node,
                "/oauth2/introspect",
                &[("Authorization", &header)],
                &token
            )
            .expect(200, "")
            .body["active"],
            true,
            "{header}"
        );
    }
    let in_form = format!(
        "{token}&client_id={}&client_secret={}",
        client.id, client.key
    );
    assert_eq!(
        ask(node, "/oauth2/introspect", &[], &in_form)
            .expect(200, "")
            .body["active"],
        true
    );
    let refused = |headers: &[(&str, &str)], form: &str, status, error: &str| {
        let reply = ask(node, "/oauth2/introspect", headers, form);
        assert_eq!(
            (
                reply.status,
                reply.text_of("/error"),
                reply.header("content-type")
            ),
            (status, error.to_owned(), Some("application/json"))
        );
        assert!(!reply.text.contains(&client.key) && !reply.text.contains(&session.token));
        reply
    };
    let by_other_name = basic("another", &client.key);
    let wrong = refused(
        &[("Authorization", &by_other_name)],
        &token,
        401,
        "invalid_client",
    );
    assert_eq!(
        wrong.header("www-authenticate"),
        Some("Basic realm=\"curfew\"")
    );
    refused(
        &[("Authorization", &basic("oauth 50% client", "wrong"))],
        &token,
        401,
        "invalid_client",
    );
    let wrong = refused(
        &[("Authorization", "Bearer wrong")],
        &token,
        401,
        "invalid_client",
    );
    assert!(
        wrong
            .header("www-authenticate")
            .is_some_and(|it| it.starts_with("Bearer realm=\"curfew\", error=\"invalid_token\"")),
        "{wrong:?}"
    );
    refused(&[], &token, 401, "invalid_client");
    refused(
        &[("Authorization", &basic(&client.id, &client.key))],
        &in_form,
        400,
        "invalid_request",
    );
    refused(
        &[("Authorization", &basic(&client.id, &client.key))],
        "",
        400,
        "invalid_request",
    );
    refused(
        &[("Authorization", &basic(&client.id, &client.key))],
        &format!("{token}&{token}"),
        400,
        "invalid_request",
    );
    let writer = node.api_key("oauth writer", &["sessions:write"]);
    refused(
        &[("Authorization", &basic("oauth writer", &writer.key))],
        &token,
        403,
        "insufficient_scope",
    );
}

#[test]
fn client_revokes_only_its_own_sessions() {
    let node = node();
    let scopes = ["sessions:read", "sessions:write", "sessions:revoke"];
    let (shop, stranger) = (
        node.api_key("oauth shop 2", &scopes),
        node.api_key("oauth stranger 2", &scopes),
    );
    let revoke = |key: &str, token: &str, more: &[(&str, &str)]| {
        let bearer = format!("Bearer {key}");
        ask(
            node,
            "/oauth2/revoke",
            &[&[("Authorization", bearer.as_str())], more].concat(),
            &format!("token={token}"),
        )
    };
    for by_jwt in [false, true] {
        let session = start(node, &shop, &json!({"user_id": "oauth-4"}));
        let token = if by_jwt { &session.jwt } else { &session.token };
        let refused = revoke(&stranger.key, token, &[]);
        assert_eq!(
            (refused.status, refused.text_of("/error")),
            (400, "unauthorized_client".to_owned())
        );
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
        let keyed = [("Idempotency-Key", session.id.as_str())];
        let ended = revoke(&shop.key, token, &keyed).expect(200, "");
        assert!(ended.header("curfew-position").is_some(), "{ended:?}");
        assert_eq!(
            revoke(&shop.key, token, &keyed)
                .expect(200, "")
                .header("idempotency-replayed"),
            Some("true")
        );
        node.authenticate(&json!({"session_token": session.token}))
            .expect(401, "session_revoked");
        assert_eq!(
            introspect(node, &shop.key, token).expect(200, "").body,
            json!({"active": false})
        );
        revoke(&shop.key, token, &[]).expect(200, "");
    }
    assert_eq!(
        revoke(&shop.key, "x", &[("Idempotency-Key", "a b")]).text_of("/error"),
        "invalid_request"
    );
    for unknown in ["x", "cft_x", "a.b.c"] {
        revoke(&shop.key, unknown, &[]).expect(200, "");
    }
}
