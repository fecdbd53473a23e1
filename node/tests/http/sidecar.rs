//! Tests the sidecar's five routes against a real node.

use crate::client::send;
use crate::log_scanner;
use crate::node::{HttpNode, HttpSession, node};
use curfew_server::sidecar::{Sidecar, SidecarSettings};
use curfew_telemetry::Telemetry;
use curfew_verifier::StaleMode;
use curfew_verifier::middleware::Carrier;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;
use test_support::http::HttpResponse;
use test_support::wait_until;

/// Returns the shared sidecar, whose API key can only read the feed.
fn sidecar() -> (HttpNode, SocketAddr) {
    static SIDECAR: OnceLock<SocketAddr> = OnceLock::new();
    let node = node();
    let address = *SIDECAR.get_or_init(|| {
        start(
            vec![format!("http://{}", node.api)],
            &node.create_api_key("sidecar", &["revocations:read"]).key,
        )
    });
    wait_until("the sidecar is ready", || {
        send(address, "GET", "/readyz", &[], b"").status == 200
    });
    (node, address)
}

fn start(nodes: Vec<String>, api_key: &str) -> SocketAddr {
    start_with_mode(StaleMode::FailClosed, nodes, api_key)
}

fn start_with_mode(stale: StaleMode, nodes: Vec<String>, api_key: &str) -> SocketAddr {
    log_scanner::init();
    let settings = SidecarSettings {
        listen: "127.0.0.1:0".parse().expect("an address"),
        nodes,
        api_key: api_key.to_owned(),
        ca_pem: None,
        files: Default::default(),
        issuers: vec!["http://127.0.0.1:7400".to_owned()],
        audience: "curfew".to_owned(),
        leeway: Duration::from_secs(5),
        stale,
        carrier: Carrier::bearer_or_cookie("__Host-session").expect("a name"),
    };
    let (address_tx, address_rx) = mpsc::channel();
    std::thread::spawn(move || {
        actix_web::rt::System::new().block_on(async move {
            let telemetry = Telemetry::metrics_only().expect("the only recorder of this process");
            let sidecar = Sidecar::start(settings, telemetry).expect("the sidecar starts");
            address_tx
                .send(sidecar.address())
                .expect("the test is waiting");
            // The sidecar runs until the process exits.
            std::future::pending::<()>().await;
        });
    });
    address_rx
        .recv_timeout(test_support::DEADLINE)
        .expect("the sidecar started")
}

fn verify(sidecar: SocketAddr, body: &Value) -> HttpResponse {
    send(
        sidecar,
        "POST",
        "/verify",
        &[("Content-Type", "application/json")],
        body.to_string().as_bytes(),
    )
}

/// Creates a session and waits until the sidecar accepts its JWT, which may require fetching the
/// keys.
fn create_verified_session(node: HttpNode, sidecar: SocketAddr, user: &str) -> HttpSession {
    let session = node.create_session_with(
        &json!({"user_id": user, "claims": {"active": false, "role": "admin"}}),
    );
    wait_until("the JWT is accepted", || {
        verify(sidecar, &json!({ "jwt": session.jwt })).status == 200
    });
    session
}

#[test]
fn jwt_is_accepted_until_its_session_is_revoked() {
    let (node, sidecar) = sidecar();
    let session = create_verified_session(node, sidecar, "sidecar-1");
    let response = verify(sidecar, &json!({ "jwt": session.jwt })).expect(200, "");
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert_eq!(
        (&response.body["active"], &response.body["user_id"]),
        (&json!(true), &json!("sidecar-1"))
    );
    assert_eq!(
        (
            &response.body["session_id"],
            &response.body["claims"]["sid"]
        ),
        (&json!(session.id), &json!(session.id))
    );
    assert_eq!(
        (
            &response.body["claims"]["role"],
            &response.body["claims"]["active"]
        ),
        (&json!("admin"), &json!(false))
    );
    assert_eq!(response.body["exp"], response.body["claims"]["exp"]);

    node.post("/v1/sessions/revoke", &json!({"session_id": session.id}))
        .expect(200, "");
    wait_until("the JWT is rejected", || {
        verify(sidecar, &json!({ "jwt": session.jwt })).status == 401
    });
    let rejection = verify(sidecar, &json!({ "jwt": session.jwt })).expect(401, "session_revoked");
    assert_eq!(
        rejection.header("content-type"),
        Some("application/problem+json")
    );
    assert_eq!(
        rejection.header("x-request-id"),
        rejection.body["request_id"].as_str()
    );
    assert!(
        rejection
            .header("www-authenticate")
            .is_some_and(|challenge| challenge.contains("error=\"invalid_token\"")),
        "{rejection:?}"
    );
    for (forged, case) in [
        (session.jwt.replace('.', ".x"), "signature mismatch"),
        ("a.b.c".to_owned(), "not a JWT"),
        (session.token, "not a JWT"),
    ] {
        let rejection = verify(sidecar, &json!({ "jwt": forged })).expect(401, "token_invalid");
        assert!(!rejection.text.contains(&forged), "{case}");
    }
}

#[test]
fn invalid_body_is_rejected() {
    let (_, sidecar) = sidecar();
    for (body, code) in [
        ("", "invalid_json"),
        ("{", "invalid_json"),
        ("[]", "invalid_json"),
        (r#"{"jwt":"a","jwt":"b"}"#, "invalid_json"),
        ("{}", "invalid_field"),
        (r#"{"jwt":7}"#, "invalid_field"),
        (r#"{"jwt":"a","session_token":"b"}"#, "unknown_field"),
    ] {
        let response = send(
            sidecar,
            "POST",
            "/verify",
            &[("Content-Type", "application/json")],
            body.as_bytes(),
        )
        .expect(400, code);
        assert!(
            response.header("x-request-id").is_some() && response.body["request_id"].is_string(),
            "{response:?}"
        );
    }
    send(
        sidecar,
        "POST",
        "/verify",
        &[("Content-Type", "text/plain")],
        br#"{"jwt":"a"}"#,
    )
    .expect(415, "unsupported_media_type");
    verify(sidecar, &json!({"jwt": "x".repeat(65 * 1024)})).expect(413, "body_too_large");
    send(
        sidecar,
        "POST",
        "/verify?jwt=a.b.c",
        &[("Content-Type", "application/json")],
        b"{}",
    )
    .expect(400, "credential_in_query");
}

#[test]
fn unknown_paths_and_methods_are_rejected() {
    let (_, sidecar) = sidecar();
    for path in ["/", "/verify/x", "/v1/sessions", "/forward-authority"] {
        // `send` checks statuses against the API of a node, which serves `/`.
        test_support::http::send_once(sidecar, "GET", path, &[], b"").expect(404, "not_found");
    }
    assert_eq!(
        send(sidecar, "GET", "/verify", &[], b"")
            .expect(405, "method_not_allowed")
            .header("allow"),
        Some("POST")
    );
    assert_eq!(
        send(sidecar, "POST", "/readyz", &[], b"")
            .expect(405, "method_not_allowed")
            .header("allow"),
        Some("GET, HEAD")
    );
}

#[test]
fn proxy_gets_200_or_401_for_any_request() {
    let (node, sidecar) = sidecar();
    let session = create_verified_session(node, sidecar, "sidecar/ü");
    let bearer = format!("Bearer {}", session.jwt);
    let cookie = format!("x=1; __Host-session={}", session.jwt);
    let forged = [
        ("X-Session-User", "root"),
        ("X-Session-Id", "ses_forged"),
        ("X-Session-Jwt", "a.b.c"),
    ];
    for (method, path) in [
        ("GET", "/forward-auth"),
        ("HEAD", "/forward-auth"),
        ("POST", "/forward-auth/app?session_token=x"),
        ("BREW", "/forward-auth"),
    ] {
        for credential in [
            ("Authorization", bearer.as_str()),
            ("Cookie", cookie.as_str()),
        ] {
            let response = send(
                sidecar,
                method,
                path,
                &[&[credential][..], &forged].concat(),
                b"",
            )
            .expect(200, "");
            assert_eq!(
                response.header("x-session-user"),
                Some("sidecar%2F%C3%BC"),
                "{method} {path}"
            );
            assert_eq!(response.header("x-session-id"), Some(session.id.as_str()));
            assert_eq!(
                (
                    response.header("cache-control"),
                    response.header("x-session-jwt")
                ),
                (Some("no-store"), None)
            );
            assert_eq!(
                (response.text.as_str(), response.header("content-length")),
                ("", Some("0"))
            );
        }
    }
    let token = format!("Bearer {}", session.token);
    for (headers, code) in [
        (vec![], "token_missing"),
        (
            vec![("Authorization", "Basic dXNlcjpwYXNz")],
            "token_missing",
        ),
        (vec![("Authorization", "Bearer a.b.c")], "token_invalid"),
        (vec![("Authorization", token.as_str())], "token_invalid"),
        (vec![("Authorization", "Bearer")], "invalid_request"),
        (
            vec![
                ("Authorization", bearer.as_str()),
                ("Authorization", bearer.as_str()),
            ],
            "invalid_request",
        ),
        (
            vec![("Cookie", "__Host-session=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x")],
            "token_missing",
        ),
    ] {
        let rejection = send(
            sidecar,
            "GET",
            "/forward-auth",
            &[&headers[..], &forged].concat(),
            b"",
        )
        .expect(401, code);
        assert_eq!(rejection.header("curfew-error"), Some(code));
        assert_eq!(
            rejection.header("x-request-id"),
            rejection.body["request_id"].as_str()
        );
        assert!(
            rejection.header("www-authenticate").is_some()
                && rejection.header("x-session-user").is_none(),
            "{rejection:?}"
        );
    }
}

#[test]
fn unrelated_credentials_are_ignored() {
    let (node, sidecar) = sidecar();
    let ann = create_verified_session(node, sidecar, "sidecar-ann");
    let bob = create_verified_session(node, sidecar, "sidecar-bob");
    let ann_cookie = format!("__Host-session={}", ann.jwt);
    let bob_cookie = format!("__Host-session={}", bob.jwt);
    let forward_auth =
        |headers: &[(&str, &str)]| send(sidecar, "GET", "/forward-auth", headers, b"");
    for extra_header in [
        ("Cookie", "__Host-session=eyJfZnJlc2giOmZhbHNlfQ.aUvVxQ.k0x"),
        ("Cookie", ann_cookie.as_str()),
        ("Cookie", &format!("__Host-session={}", ann.token)),
        ("Authorization", "Basic dXNlcjpwYXNz"),
        ("Authorization", "Bearer a.b.c"),
    ] {
        for headers in [
            [extra_header, ("Cookie", &ann_cookie)],
            [("Cookie", &ann_cookie), extra_header],
        ] {
            assert_eq!(
                forward_auth(&headers)
                    .expect(200, "")
                    .header("x-session-user"),
                Some("sidecar-ann"),
                "{extra_header:?}"
            );
        }
    }
    assert!(
        forward_auth(&[("Cookie", &format!("{ann_cookie}; {bob_cookie}"))])
            .expect(401, "invalid_request")
            .detail()
            .contains("two users")
    );
}

#[test]
fn error_explains_that_a_session_token_is_not_a_jwt() {
    let (node, sidecar) = sidecar();
    let session = create_verified_session(node, sidecar, "sidecar-5");
    let rejection = verify(sidecar, &json!({"jwt": session.token})).expect(401, "token_invalid");
    assert!(
        rejection.detail().contains("this is a session token")
            && !rejection.text.contains(&session.token),
        "{rejection:?}"
    );
}

#[test]
fn stale_sidecar_fails_closed() {
    let (node, _) = sidecar();
    let session = node.create_session("sidecar-2");
    // Nothing listens at this address.
    let stale_sidecar = start(
        vec![format!("http://{}", test_support::free_address())],
        "no-key-at-all",
    );
    let response =
        verify(stale_sidecar, &json!({ "jwt": session.jwt })).expect(503, "verifier_stale");
    assert!(
        response.header("retry-after").is_some() && response.header("www-authenticate").is_none(),
        "{response:?}"
    );
    let bearer = format!("Bearer {}", session.jwt);
    let response = send(
        stale_sidecar,
        "GET",
        "/forward-auth",
        &[("Authorization", &bearer)],
        b"",
    )
    .expect(403, "verifier_stale");
    assert_eq!(
        (
            response.header("curfew-error"),
            response.header("retry-after")
        ),
        (Some("verifier_stale"), None)
    );
    let prefer_503 = ("Curfew-Unavailable-Status", "503");
    let response = send(
        stale_sidecar,
        "GET",
        "/forward-auth",
        &[("Authorization", &bearer), prefer_503],
        b"",
    )
    .expect(503, "verifier_stale");
    assert!(
        response.header("retry-after").is_some()
            && response.header("curfew-error") == Some("verifier_stale"),
        "{response:?}"
    );
    send(stale_sidecar, "GET", "/forward-auth", &[prefer_503], b"").expect(401, "token_missing");
    send(stale_sidecar, "GET", "/forward-auth", &[], b"").expect(401, "token_missing");
    assert_eq!(send(stale_sidecar, "GET", "/livez", &[], b"").status, 200);
    let readiness = send(stale_sidecar, "GET", "/readyz?verbose", &[], b"");
    assert_eq!(
        (readiness.status, &readiness.body["failing"]),
        (503, &json!(["fresh", "keys"]))
    );
}

#[test]
fn stale_sidecar_falls_back_to_a_node_if_configured() {
    let (node, _) = sidecar();
    // This key can validate sessions but can't read the feed, so the sidecar is never fresh.
    let key = node.create_api_key("asks", &["sessions:read"]);
    let stale_sidecar = start_with_mode(
        StaleMode::AskANode,
        vec![format!("http://{}", node.api)],
        &key.key,
    );
    let session = create_verified_session(node, stale_sidecar, "sidecar-4");
    assert_eq!(send(stale_sidecar, "GET", "/readyz", &[], b"").status, 503);
    node.post("/v1/sessions/revoke", &json!({"session_id": session.id}))
        .expect(200, "");
    verify(stale_sidecar, &json!({ "jwt": session.jwt })).expect(401, "session_revoked");
    let bearer = format!("Bearer {}", session.jwt);
    send(
        stale_sidecar,
        "GET",
        "/forward-auth",
        &[("Authorization", &bearer)],
        b"",
    )
    .expect(401, "session_revoked");
}

#[test]
fn sidecar_reports_its_metrics() {
    let (node, sidecar) = sidecar();
    create_verified_session(node, sidecar, "sidecar-3");
    for needle in [
        "curfew_verifier_fresh ",
        "curfew_verifier_staleness_seconds ",
        "curfew_verifier_revocations ",
        "curfew_verifier_keys ",
        &format!("curfew_verifier_follows{{node=\"http://{}\"}} 1", node.api),
        "curfew_verifier_verdicts_total{code=\"accepted\"} ",
    ] {
        // Retry, because all sidecars in this process share these gauges and overwrite them when
        // scraped.
        wait_until(&format!("{needle} is reported"), || {
            send(sidecar, "GET", "/metrics", &[], b"")
                .text
                .contains(needle)
        });
    }
    let readiness = send(sidecar, "GET", "/readyz?verbose", &[], b"").expect(200, "");
    assert!(
        readiness.body["conditions"]
            .as_array()
            .is_some_and(|conditions| conditions
                .iter()
                .any(|condition| condition["name"] == "fresh" && condition["ok"] == true)),
        "{readiness:?}"
    );
}
