//! The session lifecycle, from creation to revocation or expiration.

use crate::node::node;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

#[test]
fn session_can_be_created_updated_and_revoked() {
    let node = node();
    let body = json!({"user_id": "life-1", "ttl_seconds": 86_400, "idle_timeout_seconds": 1_800, "attributes": {"ip_address": "203.0.113.9"},
        "factors": [{"method": "pwd", "at": "2026-01-01T10:00:00.000Z"}], "claims": {"role": "admin"}, "audience": ["billing"]});
    let response = node.post("/v1/sessions", &body).expect(201, "");
    let id = response.json_string("/session/session_id");
    assert_eq!(
        response.header("location"),
        Some(format!("/v1/sessions/{id}").as_str())
    );
    for field in ["attributes", "factors", "claims", "audience", "user_id"] {
        assert_eq!(response.body["session"][field], body[field], "{field}");
    }
    assert_eq!(
        (
            &response.body["session"]["status"],
            &response.body["session"]["version"]
        ),
        (&json!("active"), &json!(1))
    );
    assert!(
        response.json_string("/session_token").starts_with("cft_")
            && response.json_string("/session_jwt").starts_with("eyJ")
    );

    let token_response = node
        .authenticate(&json!({"session_token": response.json_string("/session_token")}))
        .expect(200, "");
    assert_eq!(token_response.json_string("/session/session_id"), id);
    assert_eq!(
        token_response.json_string("/session_jwt"),
        response.json_string("/session_jwt"),
        "a JWT is reused during the first half of its TTL"
    );
    assert!(
        token_response.body.get("session_token").is_none(),
        "the token is shown once"
    );
    let jwt_response = node
        .authenticate(
            &json!({"session_jwt": response.json_string("/session_jwt"), "consistency": "strict"}),
        )
        .expect(200, "");
    assert_eq!(jwt_response.json_string("/session/session_id"), id);

    let target = format!("/v1/sessions/{id}");
    let update = node
        .request(
            "PATCH",
            &target,
            Some(&json!({"claims": {"role": null, "team": "x"}})),
        )
        .expect(200, "");
    assert_eq!(
        (
            &update.body["session"]["claims"],
            &update.body["session"]["version"]
        ),
        (&json!({"team": "x"}), &json!(2))
    );
    let renewal = node
        .authenticate(&json!({"session_token": response.json_string("/session_token")}))
        .expect(200, "");
    assert_ne!(
        renewal.json_string("/session_jwt"),
        response.json_string("/session_jwt"),
        "changed claims are in the next JWT"
    );

    let revocation = node.request("DELETE", &target, None).expect(200, "");
    assert_eq!(revocation.body["revoked"], 1);
    assert_eq!(
        revocation.header("curfew-position"),
        Some(revocation.json_string("/position").as_str())
    );
    node.authenticate(&json!({"session_token": response.json_string("/session_token")}))
        .expect(401, "session_revoked");
    node.authenticate(&json!({"session_jwt": response.json_string("/session_jwt")}))
        .expect(401, "session_revoked");
    let details = node.get(&target).expect(200, "");
    assert_eq!(
        (
            &details.body["session"]["status"],
            &details.body["session"]["revoked"]["by"]
        ),
        (&json!("revoked"), &json!("root"))
    );
    assert_eq!(
        node.request("DELETE", &target, None).expect(200, "").body["revoked"],
        0,
        "a second revocation is a no-op"
    );
    node.request("PATCH", &target, Some(&json!({"claims": {}})))
        .expect(409, "session_ended");
}

#[test]
fn revocation_selects_a_session_or_a_user() {
    let node = node();
    for selector in ["session_id", "session_token", "session_jwt"] {
        let session = node.create_session("life-2");
        let value = match selector {
            "session_id" => &session.id,
            "session_token" => &session.token,
            _ => &session.jwt,
        };
        let dry_run = node
            .post(
                "/v1/sessions/revoke",
                &json!({selector: value, "dry_run": true}),
            )
            .expect(200, "");
        assert_eq!(
            (&dry_run.body["revoked"], &dry_run.body["dry_run"]),
            (&json!(1), &json!(true))
        );
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
        let response = node
            .post(
                "/v1/sessions/revoke",
                &json!({selector: value, "reason": "logout", "confirm": "quorum"}),
            )
            .expect(200, "");
        assert_eq!(response.body["revoked"], 1, "{selector}");
        assert!(
            response.body["index"].is_u64()
                && response.body["elapsed_ms"].is_u64()
                && response.body.get("confirmed").is_none()
        );
        node.authenticate(&json!({"session_token": session.token}))
            .expect(401, "session_revoked");
        assert_eq!(
            node.get(&format!("/v1/sessions/{}", session.id))
                .expect(200, "")
                .body["session"]["revoked"]["reason"],
            "logout"
        );
    }
    let exempt_session = node.create_session("life-3");
    let other_session = node.create_session("life-3");
    let response = node
        .post(
            "/v1/sessions/revoke",
            &json!({"user_id": "life-3", "except_session_id": exempt_session.id}),
        )
        .expect(200, "");
    assert_eq!(response.body["revoked"], 1);
    node.authenticate(&json!({"session_token": exempt_session.token}))
        .expect(200, "");
    node.authenticate(&json!({"session_token": other_session.token}))
        .expect(401, "session_revoked");
    node.create_session("life-3");
    let count_sessions = |query: &str| {
        node.get(&format!("/v1/users/life-3/sessions{query}"))
            .expect(200, "")
            .body["sessions"]
            .as_array()
            .map(Vec::len)
    };
    assert_eq!(
        (
            count_sessions(""),
            count_sessions("?status=active"),
            count_sessions("?status=all")
        ),
        (Some(2), Some(2), Some(3))
    );
}

#[test]
fn issued_before_revokes_only_older_sessions() {
    let node = node();
    let started_at = |id: &str| {
        node.get(&format!("/v1/sessions/{id}"))
            .expect(200, "")
            .json_string("/session/started_at")
    };
    let old_session = node.create_session("life-older");
    let exempt_session = node.create_session("life-older");
    let other_user = node.create_session("life-other");
    // Repeat until a session starts in a later millisecond.
    let new_session = loop {
        let session = node.create_session("life-older");
        if started_at(&session.id) > started_at(&exempt_session.id) {
            break session;
        }
    };
    let base_body = json!({"user_id": "life-older", "issued_before": started_at(&new_session.id), "except_session_id": exempt_session.id});
    let revoke = |extra_fields: Value| {
        let mut body = base_body.clone();
        body.as_object_mut()
            .expect("an object")
            .extend(extra_fields.as_object().expect("an object").clone());
        node.post("/v1/sessions/revoke", &body)
    };
    let dry_run_count = revoke(json!({"dry_run": true})).expect(200, "").body["revoked"]
        .as_u64()
        .expect("a number");
    assert!(dry_run_count >= 1);
    assert_eq!(
        revoke(json!({})).expect(200, "").body["revoked"],
        dry_run_count
    );
    node.authenticate(&json!({"session_token": old_session.token}))
        .expect(401, "session_revoked");
    for session in [exempt_session, new_session, other_user] {
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
    }
    assert!(
        revoke(json!({"issued_before": "2999-01-01T00:00:00.000Z"}))
            .expect(400, "invalid_field")
            .detail()
            .contains("future")
    );
}

#[test]
fn unknown_session_is_reported_as_not_found() {
    let node = node();
    let token = format!("cft_{}", "A".repeat(43));
    for consistency in ["local", "strict"] {
        node.authenticate(&json!({"session_token": token, "consistency": consistency}))
            .expect(401, "session_not_found");
    }
    node.get("/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA")
        .expect(404, "session_not_found");
    let unknown = json!({"session_id": "ses_AAAAAAAAAAAAAAAAAAAAAA", "reason": ""});
    assert_eq!(
        node.post("/v1/sessions/revoke", &unknown)
            .expect(200, "")
            .body["revoked"],
        0
    );
    // A malformed ID is not found either, and revoking it is an error.
    for id in [
        "ses_x",
        "x",
        "ses_AAAAAAAAAAAAAAAAAAAAAB",
        "9b0f3c5e-7b1b-4d38-9b3e-0c8f1c0f8a11",
    ] {
        node.get(&format!("/v1/sessions/{id}"))
            .expect(404, "session_not_found");
        node.get(&format!("/v1/sessions/{id}/explain"))
            .expect(404, "session_not_found");
        node.request("DELETE", &format!("/v1/sessions/{id}"), None)
            .expect(400, "invalid_field");
        node.post("/v1/sessions/revoke", &json!({"session_id": id}))
            .expect(400, "invalid_field");
    }
    node.request(
        "PATCH",
        "/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA",
        Some(&json!({"claims": {}})),
    )
    .expect(404, "session_not_found");
    let unknown_selectors = [
        json!({"session_id": "ses_AAAAAAAAAAAAAAAAAAAAAA"}),
        json!({"session_token": token}),
        json!({"session_token": "cft_x"}),
    ];
    for selector in unknown_selectors
        .into_iter()
        .chain([json!({"user_id": "life-nobody"})])
    {
        assert_eq!(
            node.post("/v1/sessions/revoke", &selector)
                .expect(200, "")
                .body["revoked"],
            0,
            "{selector}"
        );
    }
}

#[test]
fn if_match_rejects_outdated_changes() {
    let node = node();
    let session = node.create_session("life-4");
    let target = format!("/v1/sessions/{}", session.id);
    let change = |version: &str, value: u64| {
        node.request_with_headers(
            "PATCH",
            &target,
            &[("If-Match", version)],
            Some(&json!({"attributes": {"a": value}})),
        )
    };
    assert_eq!(
        change("\"1\"", 1).expect(200, "").header("etag"),
        Some("\"2\"")
    );
    change("\"1\"", 2).expect(412, "version_mismatch");
    change("*", 3).expect(200, "");
    change("1", 4).expect(400, "invalid_field");
    for mismatched_tag in ["W/\"3\"", "\"x\"", "\"1\", \"2\""] {
        change(mismatched_tag, 4).expect(412, "version_mismatch");
    }
    let merge = [("Content-Type", "application/merge-patch+json")];
    let response = node
        .request_with_headers(
            "PATCH",
            &target,
            &merge,
            Some(&json!({"attributes": {"b": {"c": 1}}})),
        )
        .expect(200, "");
    assert_eq!(
        response.body["session"]["attributes"],
        json!({"a": 3, "b": {"c": 1}})
    );
    assert_eq!(
        node.get(&target).expect(200, "").header("etag"),
        Some("\"4\"")
    );
    let delete = |version: &str| {
        node.request_with_headers("DELETE", &target, &[("If-Match", version)], None)
    };
    delete("\"3\"").expect(412, "version_mismatch");
    assert_eq!(delete("\"3\", \"4\"").expect(200, "").body["revoked"], 1);
    let unknown = node.request_with_headers(
        "DELETE",
        "/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA",
        &[("If-Match", "\"1\"")],
        None,
    );
    unknown.expect(412, "version_mismatch");
}

#[test]
fn added_factor_replaces_the_session_token() {
    let node = node();
    let session = node.create_session("life-5");
    let factor = json!({"add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}});
    let response = node
        .request(
            "PATCH",
            &format!("/v1/sessions/{}", session.id),
            Some(&factor),
        )
        .expect(200, "");
    let token = response.json_string("/session_token");
    assert_ne!(token, session.token);
    node.authenticate(&json!({"session_token": session.token}))
        .expect(401, "session_not_found");
    node.authenticate(&json!({"session_token": token}))
        .expect(200, "");
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(401, "session_not_found");
}

#[test]
fn step_up_does_not_elevate_an_older_jwt() {
    let node = node();
    let session =
        node.create_session_with(&json!({"user_id": "life-9", "factors": [{"method": "pwd"}]}));
    let response = node
        .request(
            "PATCH",
            &format!("/v1/sessions/{}", session.id),
            Some(&json!({"add_factor": {"method": "otp"}})),
        )
        .expect(200, "");
    let step_up_check = json!({"session_token": response.json_string("/session_token"), "required_acr": "aal2", "max_factor_age_seconds": 60});
    let elevated_jwt = node
        .authenticate(&step_up_check)
        .expect(200, "")
        .json_string("/session_jwt");
    node.authenticate(&json!({"session_jwt": elevated_jwt, "required_acr": "aal2"}))
        .expect(200, "");
    node.authenticate(&json!({"session_jwt": session.jwt, "required_acr": "aal2"}))
        .expect(401, "session_not_found");
}

#[test]
fn step_up_requires_more_or_newer_factors() {
    let node = node();
    let factors = json!([{"method": "pwd", "at": "2026-01-01T10:00:00.000Z"}, {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}]);
    let session = node.create_session_with(&json!({"user_id": "life-6", "factors": factors}));
    let authenticate = |requirement: (&str, Value)| {
        let mut body = json!({"session_token": session.token});
        body[requirement.0] = requirement.1;
        node.authenticate(&body)
    };
    authenticate(("required_acr", json!("aal2"))).expect(200, "");
    let response =
        authenticate(("required_acr", json!("aal3"))).expect(401, "reauthentication_required");
    let challenge = response.header("www-authenticate").expect("a challenge");
    assert!(
        challenge.contains("insufficient_user_authentication")
            && challenge.contains("acr_values=\"aal3\""),
        "{challenge}"
    );
    authenticate(("max_factor_age_seconds", json!(4_000_000_000_u64))).expect(200, "");
    authenticate(("max_factor_age_seconds", json!(60))).expect(401, "reauthentication_required");
}

#[test]
fn extending_moves_the_absolute_expiry_within_the_cap() {
    let node = node();
    let session = node.create_session_with(&json!({"user_id": "life-7", "ttl_seconds": 600}));
    let extend = |seconds: u64| {
        node.authenticate(&json!({"session_token": session.token, "extend_seconds": seconds}))
    };
    let before = node
        .get(&format!("/v1/sessions/{}", session.id))
        .expect(200, "")
        .json_string("/session/expires_at");
    let response = extend(3_600).expect(200, "");
    assert!(response.json_string("/session/expires_at") > before);
    assert!(
        response.header("curfew-position").is_some(),
        "an extension is a write"
    );
    let rejection = extend(2_592_001).expect(400, "above_policy_cap");
    assert!(rejection.detail().contains("2592000"), "{rejection:?}");
    extend(0).expect(400, "invalid_field");
}

#[test]
fn expired_session_stays_expired() {
    let node = node();
    let session = node.create_session_with(&json!({"user_id": "life-8", "ttl_seconds": 1}));
    let status = || {
        node.get(&format!("/v1/sessions/{}", session.id))
            .expect(200, "")
            .json_string("/session/status")
    };
    wait_until("the session has expired", || status() == "expired");
    node.authenticate(&json!({"session_token": session.token}))
        .expect(401, "session_expired");
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(401, "session_expired");
    assert_eq!(status(), "expired");
    assert_eq!(
        node.post("/v1/sessions/revoke", &json!({"session_id": session.id}))
            .expect(200, "")
            .body["revoked"],
        0
    );
}

/// Even with the shortest idle timeout, a session must not expire before the last `idle_expires_at`
/// that was returned.
#[test]
fn session_stays_active_until_its_last_idle_expiry() {
    let node = node();
    let time = |response: &HttpResponse, name: &str| {
        let text = response.json_string(&format!("/session/{name}"));
        text.parse::<jiff::Timestamp>().expect("a timestamp")
    };
    // On a busy machine, the test may stall long enough for the session to expire. The assertions
    // still hold, and the next attempt uses a longer timeout.
    let mut idle_seconds = 0;
    wait_until("a session outlives three idle timeouts", || {
        idle_seconds += 1;
        let body = json!({"user_id": "life-9", "idle_timeout_seconds": idle_seconds});
        let mut last = node.post("/v1/sessions", &body).expect(201, "");
        let token = json!({"session_token": last.body["session_token"]});
        let path = format!("/v1/sessions/{}", last.json_string("/session/session_id"));
        // The session would expire before this time if its uses were not recorded.
        let until = time(&last, "started_at") + jiff::SignedDuration::from_secs(3 * idle_seconds);
        wait_until("the session reaches that time or expires", || {
            let response = node.authenticate(&token);
            if response.problem_code() == "session_expired" {
                return true;
            }
            last = response.expect(200, "");
            time(&last, "last_seen_at") >= until
        });
        let expired = wait_until("the session has expired", || {
            let details = node.get(&path).expect(200, "");
            (details.json_string("/session/status") == "expired").then_some(details)
        });
        assert!(time(&expired, "ended_at") >= time(&last, "idle_expires_at"));
        node.authenticate(&token).expect(401, "session_expired");
        time(&last, "last_seen_at") >= until
    });
}

#[test]
fn revocation_fails_if_session_id_identifies_a_session_in_another_way() {
    let node = node();
    let session = node.create_session("mistaken-id");
    let custom_token = "custom-token-that-was-sent-as-an-id";
    let login = json!({"user_id": "mistaken-id", "session_token": custom_token});
    node.post("/v1/sessions", &login).expect(201, "");
    for (id, right_field) in [
        ("mistaken-id", "user_id"),
        (session.token.as_str(), "session_token"),
        (custom_token, "session_token"),
    ] {
        let dry_run = json!({"session_id": id, "dry_run": true});
        for response in [
            node.post("/v1/sessions/revoke", &json!({"session_id": id})),
            node.post("/v1/sessions/revoke", &dry_run),
            node.request("DELETE", &format!("/v1/sessions/{id}"), None),
        ] {
            let response = response.expect(400, "invalid_field");
            assert!(
                response
                    .json_string("/detail")
                    .contains(&format!("as {right_field}"))
            );
            assert!(!response.text.contains(id), "{response:?}");
        }
    }
    let device = json!({"session_id": session.token});
    node.request_as(&session.token, "POST", "/v1/devices/end", Some(&device))
        .expect(400, "invalid_field");

    // A user ID is valid in its own field, whatever its format.
    let lookalike = node.create_session(&session.id);
    let revoked = node.post("/v1/sessions/revoke", &json!({"user_id": session.id}));
    assert_eq!(revoked.expect(200, "").body["revoked"], 1);
    node.authenticate(&json!({"session_token": lookalike.token}))
        .expect(401, "session_revoked");
}

#[test]
fn token_replaced_by_a_step_up_still_logs_out() {
    let node = node();
    let session = node.create_session_with(&json!({"user_id": "replaced-token"}));
    let path = format!("/v1/sessions/{}", session.id);
    for method in ["otp", "hwk"] {
        let factor = json!({"add_factor": {"method": method}});
        node.request("PATCH", &path, Some(&factor)).expect(200, "");
    }
    let replaced = json!({"session_token": session.token});
    node.authenticate(&replaced)
        .expect(401, "session_not_found");
    let response = node.post("/v1/sessions/revoke", &replaced).expect(200, "");
    assert_eq!(response.body["revoked"], 1);
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(401, "session_revoked");
}

#[test]
fn login_can_lower_but_not_raise_the_session_limit() {
    let (node, _stop) = crate::node::start_node("login-limit");
    let login = |max: u64| {
        node.post(
            "/v1/sessions",
            &json!({"user_id": "ada", "sessions_per_user_max": max}),
        )
    };
    let tokens = [2, 2, 2].map(|max| login(max).json_string("/session_token"));
    assert_eq!(
        tokens.map(|token| node.authenticate(&json!({"session_token": token})).status),
        [401, 200, 200]
    );
    let policy = json!({"sessions_per_user_max": 3, "sessions_per_user_mode": "refuse"});
    node.request("PATCH", "/admin/v1/policy", Some(&policy))
        .expect(200, "");
    assert_eq!(
        [0, 2, 9, 9].map(|max| login(max).status),
        [400, 409, 201, 409]
    );
    node.post("/v1/sessions", &json!({"sessions_per_user_max": 1}))
        .expect(400, "invalid_field");
}

#[test]
fn revocation_rejects_every_credential_in_the_wrong_field() {
    let node = node();
    let session = node.create_session("misplaced");
    let refresh_token = node
        .post(
            "/v1/sessions",
            &json!({"user_id": "misplaced", "rotation": true}),
        )
        .json_string("/refresh_token");
    let key = node.create_api_key("misplaced", &["sessions:read"]).key;
    for (right_field, value) in [
        ("session_id", &session.id),
        ("session_token", &session.token),
        ("session_token", &refresh_token),
        ("session_jwt", &session.jwt),
        ("", &key),
    ] {
        for field in [
            "session_id",
            "session_token",
            "session_jwt",
            "user_id",
            "application",
        ] {
            let response = node.post(
                "/v1/sessions/revoke",
                &json!({field: value, "dry_run": true}),
            );
            assert_eq!(
                response.status == 400,
                field != right_field,
                "{right_field} in {field}"
            );
            assert!(!response.text.contains(value));
        }
    }
}
