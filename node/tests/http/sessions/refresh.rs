//! Refresh token rotation through the HTTP API.

use crate::client::send;
use crate::node::{KEY, node, start_in};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

fn log_in() -> HttpResponse {
    let login = json!({"user_id": "rotating", "rotation": true});
    node().post("/v1/sessions", &login).expect(201, "")
}

fn token_of(response: &HttpResponse) -> String {
    response.text_of("/refresh_token")
}

fn refresh(token: &str) -> HttpResponse {
    node().post("/v1/sessions/refresh", &json!({"refresh_token": token}))
}

fn edited(token: &str, edit: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut bytes = URL_SAFE_NO_PAD.decode(&token[4..]).unwrap();
    edit(&mut bytes);
    format!("cft_{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Backdates a token so that it rotates, and returns its successor.
#[track_caller]
fn rotate(token: &str) -> String {
    token_of(&refresh(&edited(token, |bytes| bytes[64..].fill(0))).expect(200, ""))
}

fn update(login: &HttpResponse, change: &Value) -> HttpResponse {
    let path = login.header("location").unwrap();
    node().ask("PATCH", path, Some(change)).expect(200, "")
}

#[test]
fn rotation_is_opt_in_and_idempotent() {
    let body = json!({"user_id": "rotating", "rotation": true});
    let key = [("Idempotency-Key", "rotating-login")];
    let [first, retry] = [(); 2].map(|()| {
        node()
            .ask_with("POST", "/v1/sessions", &key, Some(&body))
            .expect(201, "")
    });
    assert_eq!(token_of(&first), token_of(&retry));
    assert_eq!(first.body.get("session_token"), None);
    assert_eq!(first.body["session"]["rotation"], true);
    let ordinary = node().post("/v1/sessions", &json!({"user_id": "not-rotating"}));
    assert_eq!(ordinary.body.get("refresh_token"), None);
    assert_eq!(ordinary.body["session"]["rotation"], false);
    let own_token = "a-token-that-the-application-chose";
    for body in [
        json!({"rotation": true}),
        json!({"rotation": true, "user_id": "a", "session_token": own_token}),
    ] {
        node()
            .post("/v1/sessions", &body)
            .expect(400, "invalid_field");
    }
}

#[test]
fn racing_tabs_and_lost_responses_raise_no_alarm() {
    let mut held = token_of(&log_in());
    for _ in 0..3 {
        let (lost, slow, fast) = (rotate(&held), rotate(&held), rotate(&held));
        assert!(lost != slow && slow != fast);
        for young in [&fast, &slow, &fast] {
            let response = refresh(young).expect(200, "");
            // An echoed token could overwrite a newer one if its response were slow.
            assert_eq!(response.body.get("refresh_token"), None);
            let jwt = json!({"session_jwt": response.text_of("/session_jwt")});
            node().authenticate(&jwt).expect(200, "");
        }
        held = slow;
    }
}

#[test]
fn attacker_who_keeps_pace_is_detected_and_reported() {
    let login = log_in();
    let (owner, attacker) = (rotate(&token_of(&login)), rotate(&token_of(&login)));
    let attacker = rotate(&attacker);
    refresh(&owner).expect(401, "refresh_token_reused");
    refresh(&attacker).expect(401, "session_revoked");
    let jwt = json!({"session_jwt": login.text_of("/session_jwt")});
    node().authenticate(&jwt).expect(401, "session_revoked");

    let why = node().post("/v1/sessions/explain", &json!({"session_token": owner}));
    assert_eq!(why.body["revoked"]["reason"], "refresh token reused");
}

#[test]
fn refresh_works_after_a_step_up() {
    let login = log_in();
    let old = rotate(&rotate(&token_of(&login)));
    let new = token_of(&update(&login, &json!({"add_factor": {"method": "otp"}})));
    refresh(&old).expect(401, "session_not_found");
    refresh(&rotate(&new)).expect(200, "");
}

#[test]
fn outdated_jwt_must_be_replaced_by_a_refresh() {
    let login = log_in();
    let jwt = json!({"session_jwt": login.text_of("/session_jwt")});
    update(&login, &json!({"claims": {"role": "admin"}}));
    assert_eq!(
        node().authenticate(&jwt).body["session_jwt"],
        jwt["session_jwt"]
    );
    update(
        &login,
        &json!({"claims": {"role": "guest"}, "apply": "now"}),
    );
    node().authenticate(&jwt).expect(401, "session_changed");
    let jwt = json!({"session_jwt": refresh(&token_of(&login)).text_of("/session_jwt")});
    node().authenticate(&jwt).expect(200, "");
}

#[test]
fn copied_jwt_cannot_renew_itself_and_reuse_is_audited() {
    let (node, _stopper) = start_in("http-rotation");
    let policy = json!({"jwt_ttl_seconds": 10, "leeway_seconds": 0});
    node.ask("PATCH", "/admin/v1/policy", Some(&policy))
        .expect(200, "");
    let login = node.post("/v1/sessions", &json!({"user_id": "ada", "rotation": true}));
    let jwt = json!({"session_jwt": login.text_of("/session_jwt")});
    wait_until("the JWT expires", || {
        node.authenticate(&jwt).body["session_jwt"] != jwt["session_jwt"]
    });
    node.authenticate(&jwt)
        .expect(401, "jwt_too_old_to_refresh");

    for (nonce, status, code) in [(0, 200, ""), (1, 401, "refresh_token_reused")] {
        let token = edited(&token_of(&login), |bytes| bytes[32..].fill(nonce));
        node.post("/v1/sessions/refresh", &json!({"refresh_token": token}))
            .expect(status, code);
    }
    let audit = node.get("/admin/v1/audit").body.to_string();
    let id = login.text_of("/session/session_id");
    assert!(
        audit.contains("refresh_token_reused") && audit.contains(&id),
        "{audit}"
    );
}

#[test]
fn refresh_does_not_extend_the_absolute_lifetime() {
    let body = json!({"user_id": "rotating", "rotation": true, "ttl_seconds": 1});
    let token = edited(&token_of(&node().post("/v1/sessions", &body)), |bytes| {
        bytes[64..].fill(0)
    });
    wait_until("the session expires", || refresh(&token).status != 200);
    refresh(&token).expect(401, "session_expired");
}

#[test]
fn refresh_tokens_and_session_tokens_are_not_interchangeable() {
    let token = token_of(&log_in());
    let secret = edited(&token, |bytes| bytes.truncate(32));
    for (text, code) in [(&secret, "session_not_found"), (&token, "token_invalid")] {
        node()
            .authenticate(&json!({"session_token": text}))
            .expect(401, code);
    }
    let padded = edited(&node().start("not-rotating").token, |bytes| {
        bytes.resize(72, 0)
    });
    refresh(&padded).expect(401, "session_not_found");
    for malformed in [
        "",
        "cft_",
        &secret,
        &token[1..],
        &format!("{token}\n"),
        &"é".repeat(50),
    ] {
        refresh(malformed).expect(401, "token_invalid");
    }
}

#[test]
fn another_application_cannot_refresh_or_trigger_reuse() {
    let (node, _stopper) = start_in("http-rotation-applications");
    let [shop, blog] = ["shop", "blog"].map(|name| {
        node.post("/admin/v1/applications", &json!({"name": name}))
            .text_of("/key")
    });
    let login = node.ask_as(
        &shop,
        "POST",
        "/v1/sessions",
        Some(&json!({"user_id": "ada", "rotation": true})),
    );
    for (key, nonce, status, code) in [
        (&shop, 0, 200, ""),
        (&blog, 0, 401, "session_not_found"),
        (&blog, 1, 401, "session_not_found"),
        (&shop, 0, 200, ""),
    ] {
        let body =
            json!({"refresh_token": edited(&token_of(&login), |bytes| bytes[32..].fill(nonce))});
        node.ask_as(key, "POST", "/v1/sessions/refresh", Some(&body))
            .expect(status, code);
    }
}

#[test]
fn even_a_retired_token_can_log_out() {
    let logouts: [fn(&str) -> HttpResponse; 3] = [
        |token| node().post("/v1/sessions/revoke", &json!({"session_token": token})),
        |token| {
            node().post(
                "/v1/sessions",
                &json!({"user_id": "rotating", "replaces_token": token}),
            )
        },
        |token| {
            let bearer = format!("Bearer {KEY}");
            let headers = [
                ("Authorization", &*bearer),
                ("Content-Type", "application/x-www-form-urlencoded"),
            ];
            send(
                node().api,
                "POST",
                "/oauth2/revoke",
                &headers,
                format!("token={token}").as_bytes(),
            )
        },
    ];
    for log_out in logouts {
        let retired = token_of(&log_in());
        let current = rotate(&rotate(&retired));
        assert!(log_out(&retired).status < 300);
        refresh(&current).expect(401, "session_revoked");
    }
}
