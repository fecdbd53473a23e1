//! OAuth clients that know only the issuer: metadata, introspection and revocation.

use crate::client::send;
use crate::node::{HttpNode, HttpSession, NewApiKey, ROOT_KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

fn post_form(node: HttpNode, path: &str, headers: &[(&str, &str)], form: &str) -> HttpResponse {
    send(
        node.api,
        "POST",
        path,
        &[&[FORM], headers].concat(),
        form.as_bytes(),
    )
}

fn introspect(node: HttpNode, key: &str, token: &str) -> HttpResponse {
    post_form(
        node,
        "/oauth2/introspect",
        &[("Authorization", &format!("Bearer {key}"))],
        &format!("token={token}&token_type_hint=access_token"),
    )
}

fn create_session(node: HttpNode, api_key: &NewApiKey, body: &Value) -> HttpSession {
    let response = node
        .request_as(&api_key.key, "POST", "/v1/sessions", Some(body))
        .expect(201, "");
    let position = response
        .header("curfew-position")
        .expect("a position")
        .to_owned();
    HttpSession {
        id: response.json_string("/session/session_id"),
        token: response.json_string("/session_token"),
        jwt: response.json_string("/session_jwt"),
        position,
    }
}

#[test]
fn metadata_lists_jwks_and_endpoint_urls() {
    let node = node();
    let session = node.create_session("oauth-1");
    let issuer = introspect(node, ROOT_KEY, &session.jwt)
        .expect(200, "")
        .json_string("/iss");
    for path in [
        "/.well-known/oauth-authorization-server",
        "/.well-known/openid-configuration",
    ] {
        let metadata = send(node.api, "GET", path, &[], b"").expect(200, "");
        assert_eq!(
            (
                metadata.header("content-type"),
                metadata.json_string("/issuer")
            ),
            (Some("application/json"), issuer.clone())
        );
        for (field, path) in [
            ("jwks_uri", "/.well-known/jwks.json"),
            ("introspection_endpoint", "/oauth2/introspect"),
            ("revocation_endpoint", "/oauth2/revoke"),
        ] {
            assert_eq!(metadata.body[field], format!("{issuer}{path}"));
        }
        assert_eq!(
            metadata.body["id_token_signing_alg_values_supported"],
            json!(["ES256"])
        );
    }
}

#[test]
fn introspection_is_limited_to_client_and_audience() {
    let node = node();
    let shop = node.create_api_key("oauth shop", &["sessions:read", "sessions:write"]);
    let billing = node.create_api_key("oauth billing", &["sessions:read"]);
    let other_client = node.create_api_key("oauth stranger", &["sessions:read"]);
    let body = json!({"user_id": "oauth-2", "audience": ["oauth billing"], "claims": {"scope": "read", "active": false}});
    let session = create_session(node, &shop, &body);
    for token in [&session.jwt, &session.token] {
        for reader in [&shop.key, &billing.key, &ROOT_KEY.to_owned()] {
            let response = introspect(node, reader, token).expect(200, "");
            assert_eq!(
                (
                    response.header("content-type"),
                    response.header("cache-control")
                ),
                (Some("application/json"), Some("no-store"))
            );
            let claims = json!([
                response.body["active"],
                response.body["sub"],
                response.body["sid"],
                response.body["client_id"],
                response.body["aud"],
                response.body["scope"]
            ]);
            assert_eq!(
                claims,
                json!([
                    true,
                    "oauth-2",
                    session.id,
                    "oauth shop",
                    "oauth billing",
                    "read"
                ]),
                "{response:?}"
            );
            assert!(
                response.body["exp"].as_u64() > response.body["iat"].as_u64()
                    && response.text.matches("\"active\"").count() == 1,
                "{response:?}"
            );
            assert!(
                !response.text.contains(&session.token) && !response.text.contains(&session.jwt),
                "a credential was leaked"
            );
        }
        assert_eq!(
            introspect(node, &other_client.key, token)
                .expect(200, "")
                .body,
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
fn client_can_use_every_standard_auth_method() {
    let node = node();
    let client = node.create_api_key("oauth 50% client", &["sessions:read", "sessions:write"]);
    let session = create_session(node, &client, &json!({"user_id": "oauth-3"}));
    let token = format!("token={}", session.token);
    let basic = |id: &str, key: &str| format!("Basic {}", STANDARD.encode(format!("{id}:{key}")));
    let percent_encode = |text: &str| -> String {
        text.bytes()
            .map(percent_encoding::percent_encode_byte)
            .collect()
    };
    for header in [
        basic("oauth 50% client", &client.key),
        basic(
            &percent_encode("oauth 50% client"),
            &percent_encode(&client.key),
        ),
        basic("oauth+50%25+client", &client.key),
        basic(&client.id, &client.key),
        format!("bearer {}", client.key),
    ] {
        assert_eq!(
            post_form(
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
    let form_with_credentials = format!(
        "{token}&client_id={}&client_secret={}",
        client.id, client.key
    );
    assert_eq!(
        post_form(node, "/oauth2/introspect", &[], &form_with_credentials)
            .expect(200, "")
            .body["active"],
        true
    );
    let assert_rejected = |headers: &[(&str, &str)], form: &str, status, error: &str| {
        let response = post_form(node, "/oauth2/introspect", headers, form);
        assert_eq!(
            (
                response.status,
                response.json_string("/error"),
                response.header("content-type")
            ),
            (status, error.to_owned(), Some("application/json"))
        );
        assert!(!response.text.contains(&client.key) && !response.text.contains(&session.token));
        response
    };
    let wrong_name = basic("another", &client.key);
    let rejection = assert_rejected(
        &[("Authorization", &wrong_name)],
        &token,
        401,
        "invalid_client",
    );
    assert_eq!(
        rejection.header("www-authenticate"),
        Some("Basic realm=\"curfew\"")
    );
    assert_rejected(
        &[("Authorization", &basic("oauth 50% client", "wrong"))],
        &token,
        401,
        "invalid_client",
    );
    let rejection = assert_rejected(
        &[("Authorization", "Bearer wrong")],
        &token,
        401,
        "invalid_client",
    );
    assert!(
        rejection
            .header("www-authenticate")
            .is_some_and(|challenge| challenge
                .starts_with("Bearer realm=\"curfew\", error=\"invalid_token\"")),
        "{rejection:?}"
    );
    assert_rejected(&[], &token, 401, "invalid_client");
    assert_rejected(
        &[("Authorization", &basic(&client.id, &client.key))],
        &form_with_credentials,
        400,
        "invalid_request",
    );
    assert_rejected(
        &[("Authorization", &basic(&client.id, &client.key))],
        "",
        400,
        "invalid_request",
    );
    assert_rejected(
        &[("Authorization", &basic(&client.id, &client.key))],
        &format!("{token}&{token}"),
        400,
        "invalid_request",
    );
    let writer = node.create_api_key("oauth writer", &["sessions:write"]);
    assert_rejected(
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
    let shop = node.create_api_key("oauth shop 2", &scopes);
    let other_client = node.create_api_key("oauth stranger 2", &scopes);
    let revoke = |key: &str, token: &str, extra_headers: &[(&str, &str)]| {
        let bearer = format!("Bearer {key}");
        post_form(
            node,
            "/oauth2/revoke",
            &[&[("Authorization", bearer.as_str())], extra_headers].concat(),
            &format!("token={token}"),
        )
    };
    for use_jwt in [false, true] {
        let session = create_session(node, &shop, &json!({"user_id": "oauth-4"}));
        let token = if use_jwt {
            &session.jwt
        } else {
            &session.token
        };
        let rejection = revoke(&other_client.key, token, &[]);
        assert_eq!(
            (rejection.status, rejection.json_string("/error")),
            (400, "unauthorized_client".to_owned())
        );
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
        let idempotency_header = [("Idempotency-Key", session.id.as_str())];
        let response = revoke(&shop.key, token, &idempotency_header).expect(200, "");
        assert!(response.header("curfew-position").is_some(), "{response:?}");
        assert_eq!(
            revoke(&shop.key, token, &idempotency_header)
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
        revoke(&shop.key, "x", &[("Idempotency-Key", "a b")]).json_string("/error"),
        "invalid_request"
    );
    for unknown in ["x", "cft_x", "a.b.c"] {
        revoke(&shop.key, unknown, &[]).expect(200, "");
    }
}

#[test]
fn default_issuer_names_the_port_that_the_node_listens_on() {
    let (node, _stopper) =
        crate::node::start_node_with("default-issuer", |config| config.cluster.issuer = None);
    let metadata = node.get("/.well-known/openid-configuration");
    let issuer = format!("http://{}", node.api);
    assert_eq!(metadata.json_string("/issuer"), issuer);
    assert!(metadata.json_string("/jwks_uri").starts_with(&issuer));
}
