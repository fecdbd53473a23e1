//! Refresh token rotation through the HTTP API.

use crate::client::send;
use crate::node::{ROOT_KEY, node, start_node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

fn log_in() -> HttpResponse {
    let login = json!({"user_id": "rotating", "rotation": true});
    node().post("/v1/sessions", &login).expect(201, "")
}

fn refresh_token(response: &HttpResponse) -> String {
    response.json_string("/refresh_token")
}

fn refresh(token: &str) -> HttpResponse {
    node().post("/v1/sessions/refresh", &json!({"refresh_token": token}))
}

fn edit_token(token: &str, edit: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut bytes = URL_SAFE_NO_PAD.decode(&token[4..]).unwrap();
    edit(&mut bytes);
    format!("cft_{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Backdates a token so that it rotates, and returns its successor.
#[track_caller]
fn rotate(token: &str) -> String {
    refresh_token(&refresh(&edit_token(token, |bytes| bytes[64..].fill(0))).expect(200, ""))
}

fn update(login: &HttpResponse, change: &Value) -> HttpResponse {
    let path = login.header("location").unwrap();
    node().request("PATCH", path, Some(change)).expect(200, "")
}

#[test]
fn rotation_is_opt_in_and_idempotent() {
    let body = json!({"user_id": "rotating", "rotation": true});
    let key = [("Idempotency-Key", "rotating-login")];
    let [first, retry] = [(); 2].map(|()| {
        node()
            .request_with_headers("POST", "/v1/sessions", &key, Some(&body))
            .expect(201, "")
    });
    assert_eq!(refresh_token(&first), refresh_token(&retry));
    assert_eq!(first.body.get("session_token"), None);
    assert_eq!(first.body["session"]["rotation"], true);
    let ordinary = node().post("/v1/sessions", &json!({"user_id": "not-rotating"}));
    assert_eq!(ordinary.body.get("refresh_token"), None);
    assert_eq!(ordinary.body["session"]["rotation"], false);
    let custom_token = "a-token-that-the-application-chose";
    for body in [
        json!({"rotation": true}),
        json!({"rotation": true, "user_id": "a", "session_token": custom_token}),
    ] {
        node()
            .post("/v1/sessions", &body)
            .expect(400, "invalid_field");
    }
}

#[test]
fn concurrent_refreshes_and_lost_responses_are_not_treated_as_reuse() {
    let mut current = refresh_token(&log_in());
    for _ in 0..3 {
        let lost = rotate(&current);
        let slow = rotate(&current);
        let fast = rotate(&current);
        assert!(lost != slow && slow != fast);
        for new_token in [&fast, &slow, &fast] {
            let response = refresh(new_token).expect(200, "");
            // An echoed token could overwrite a newer one if its response were slow.
            assert_eq!(response.body.get("refresh_token"), None);
            let jwt = json!({"session_jwt": response.json_string("/session_jwt")});
            node().authenticate(&jwt).expect(200, "");
        }
        current = slow;
    }
}

#[test]
fn stolen_token_rotated_in_parallel_is_detected() {
    let login = log_in();
    let owner = rotate(&refresh_token(&login));
    let attacker = rotate(&refresh_token(&login));
    let attacker = rotate(&attacker);
    refresh(&owner).expect(401, "refresh_token_reused");
    refresh(&attacker).expect(401, "session_revoked");
    let jwt = json!({"session_jwt": login.json_string("/session_jwt")});
    node().authenticate(&jwt).expect(401, "session_revoked");

    let explanation = node().post("/v1/sessions/explain", &json!({"session_token": owner}));
    assert_eq!(
        explanation.body["revoked"]["reason"],
        "refresh token reused"
    );
}

#[test]
fn refresh_works_after_a_step_up() {
    let login = log_in();
    let old_token = rotate(&rotate(&refresh_token(&login)));
    let new_token = refresh_token(&update(&login, &json!({"add_factor": {"method": "otp"}})));
    refresh(&old_token).expect(401, "session_not_found");
    refresh(&rotate(&new_token)).expect(200, "");
}

#[test]
fn outdated_jwt_must_be_replaced_by_a_refresh() {
    let login = log_in();
    let jwt = json!({"session_jwt": login.json_string("/session_jwt")});
    update(
        &login,
        &json!({"claims": {"role": "admin"}, "apply": "next_jwt"}),
    );
    assert_eq!(
        node().authenticate(&jwt).body["session_jwt"],
        jwt["session_jwt"]
    );
    update(
        &login,
        &json!({"claims": {"role": "guest"}, "apply": "now"}),
    );
    node().authenticate(&jwt).expect(401, "session_changed");
    let jwt = json!({"session_jwt": refresh(&refresh_token(&login)).json_string("/session_jwt")});
    node().authenticate(&jwt).expect(200, "");
}

#[test]
fn copied_jwt_cannot_renew_itself_and_reuse_is_audited() {
    let (node, _stopper) = start_node("http-rotation");
    let policy = json!({"jwt_ttl_seconds": 10, "leeway_seconds": 0});
    node.request("PATCH", "/admin/v1/policy", Some(&policy))
        .expect(200, "");
    let login = node.post("/v1/sessions", &json!({"user_id": "ada", "rotation": true}));
    let jwt = json!({"session_jwt": login.json_string("/session_jwt")});
    wait_until("the JWT expires", || {
        node.authenticate(&jwt).body["session_jwt"] != jwt["session_jwt"]
    });
    node.authenticate(&jwt)
        .expect(401, "jwt_too_old_to_refresh");

    for (nonce, status, code) in [(0, 200, ""), (1, 401, "refresh_token_reused")] {
        let token = edit_token(&refresh_token(&login), |bytes| bytes[32..].fill(nonce));
        node.post("/v1/sessions/refresh", &json!({"refresh_token": token}))
            .expect(status, code);
    }
    let audit = node.get("/admin/v1/audit").body.to_string();
    let id = login.json_string("/session/session_id");
    assert!(
        audit.contains("refresh_token_reused") && audit.contains(&format!("{id} user_id ada")),
        "{audit}"
    );
}

#[test]
fn refresh_does_not_extend_the_absolute_lifetime() {
    let body = json!({"user_id": "rotating", "rotation": true, "ttl_seconds": 1});
    let token = edit_token(
        &refresh_token(&node().post("/v1/sessions", &body)),
        |bytes| bytes[64..].fill(0),
    );
    wait_until("the session expires", || refresh(&token).status != 200);
    refresh(&token).expect(401, "session_expired");
}

#[test]
fn refresh_tokens_and_session_tokens_are_not_interchangeable() {
    let token = refresh_token(&log_in());
    let secret = edit_token(&token, |bytes| bytes.truncate(32));
    for (text, code) in [(&secret, "session_not_found"), (&token, "token_invalid")] {
        node()
            .authenticate(&json!({"session_token": text}))
            .expect(401, code);
    }
    let padded = edit_token(&node().create_session("not-rotating").token, |bytes| {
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
    let (node, _stopper) = start_node("http-rotation-applications");
    let [shop, blog] = ["shop", "blog"].map(|name| {
        node.post("/admin/v1/applications", &json!({"name": name}))
            .json_string("/key")
    });
    let login = node.request_as(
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
        let body = json!({"refresh_token": edit_token(&refresh_token(&login), |bytes| bytes[32..].fill(nonce))});
        node.request_as(key, "POST", "/v1/sessions/refresh", Some(&body))
            .expect(status, code);
    }
}

#[test]
fn retired_token_can_still_log_out() {
    let logouts: [fn(&str) -> HttpResponse; 3] = [
        |token| node().post("/v1/sessions/revoke", &json!({"session_token": token})),
        |token| {
            node().post(
                "/v1/sessions",
                &json!({"user_id": "rotating", "replaces_token": token}),
            )
        },
        |token| {
            let bearer = format!("Bearer {ROOT_KEY}");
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
        let retired = refresh_token(&log_in());
        let current = rotate(&rotate(&retired));
        assert!(log_out(&retired).status < 300);
        refresh(&current).expect(401, "session_revoked");
    }
}
