//! The session lifecycle, from creation to revocation or expiration.

use crate::node::node;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

#[test]
fn session_starts_changes_and_ends() {
    let node = node();
    let body = json!({"user_id": "life-1", "ttl_seconds": 86_400, "idle_timeout_seconds": 1_800, "attributes": {"ip_address": "203.0.113.9"},
        "factors": [{"method": "pwd", "at": "2026-01-01T10:00:00.000Z"}], "claims": {"role": "admin"}, "audience": ["billing"]});
    let reply = node.post("/v1/sessions", &body).expect(201, "");
    let id = reply.text_of("/session/session_id");
    assert_eq!(
        reply.header("location"),
        Some(format!("/v1/sessions/{id}").as_str())
    );
    for member in ["attributes", "factors", "claims", "audience", "user_id"] {
        assert_eq!(reply.body["session"][member], body[member], "{member}");
    }
    assert_eq!(
        (
            &reply.body["session"]["status"],
            &reply.body["session"]["version"]
        ),
        (&json!("active"), &json!(1))
    );
    assert!(
        reply.text_of("/session_token").starts_with("cft_")
            && reply.text_of("/session_jwt").starts_with("eyJ")
    );

    let by_token = node
        .authenticate(&json!({"session_token": reply.text_of("/session_token")}))
        .expect(200, "");
    assert_eq!(by_token.text_of("/session/session_id"), id);
    assert_eq!(
        by_token.text_of("/session_jwt"),
        reply.text_of("/session_jwt"),
        "more than half of its life is left"
    );
    assert!(
        by_token.body.get("session_token").is_none(),
        "the token is shown once"
    );
    let by_jwt = node
        .authenticate(
            &json!({"session_jwt": reply.text_of("/session_jwt"), "consistency": "strict"}),
        )
        .expect(200, "");
    assert_eq!(by_jwt.text_of("/session/session_id"), id);

    let target = format!("/v1/sessions/{id}");
    let patched = node
        .ask(
            "PATCH",
            &target,
            Some(&json!({"claims": {"role": null, "team": "x"}})),
        )
        .expect(200, "");
    assert_eq!(
        (
            &patched.body["session"]["claims"],
            &patched.body["session"]["version"]
        ),
        (&json!({"team": "x"}), &json!(2))
    );
    let fresh = node
        .authenticate(&json!({"session_token": reply.text_of("/session_token")}))
        .expect(200, "");
    assert_ne!(
        fresh.text_of("/session_jwt"),
        reply.text_of("/session_jwt"),
        "changed claims are in the next JWT"
    );

    let ended = node.ask("DELETE", &target, None).expect(200, "");
    assert_eq!(ended.body["revoked"], 1);
    assert_eq!(
        ended.header("curfew-position"),
        Some(ended.text_of("/position").as_str())
    );
    node.authenticate(&json!({"session_token": reply.text_of("/session_token")}))
        .expect(401, "session_revoked");
    node.authenticate(&json!({"session_jwt": reply.text_of("/session_jwt")}))
        .expect(401, "session_revoked");
    let shown = node.get(&target).expect(200, "");
    assert_eq!(
        (
            &shown.body["session"]["status"],
            &shown.body["session"]["revoked"]["by"]
        ),
        (&json!("revoked"), &json!("root"))
    );
    assert_eq!(
        node.ask("DELETE", &target, None).expect(200, "").body["revoked"],
        0,
        "what is ended ends no second time"
    );
    node.ask("PATCH", &target, Some(&json!({"claims": {}})))
        .expect(409, "session_ended");
}

#[test]
fn revocation_selects_a_session_or_a_user() {
    let node = node();
    for by in ["session_id", "session_token", "session_jwt"] {
        let session = node.start("life-2");
        let value = match by {
            "session_id" => &session.id,
            "session_token" => &session.token,
            _ => &session.jwt,
        };
        let rehearsed = node
            .post("/v1/sessions/revoke", &json!({by: value, "dry_run": true}))
            .expect(200, "");
        assert_eq!(
            (&rehearsed.body["revoked"], &rehearsed.body["dry_run"]),
            (&json!(1), &json!(true))
        );
        node.authenticate(&json!({"session_token": session.token}))
            .expect(200, "");
        let reply = node
            .post(
                "/v1/sessions/revoke",
                &json!({by: value, "reason": "logout", "confirm": "quorum"}),
            )
            .expect(200, "");
        assert_eq!(reply.body["revoked"], 1, "{by}");
        assert!(
            reply.body["index"].is_u64()
                && reply.body["elapsed_ms"].is_u64()
                && reply.body.get("confirmed").is_none()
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
    let (kept, other) = (node.start("life-3"), node.start("life-3"));
    let reply = node
        .post(
            "/v1/sessions/revoke",
            &json!({"user_id": "life-3", "except_session_id": kept.id}),
        )
        .expect(200, "");
    assert_eq!(reply.body["revoked"], 1);
    node.authenticate(&json!({"session_token": kept.token}))
        .expect(200, "");
    node.authenticate(&json!({"session_token": other.token}))
        .expect(401, "session_revoked");
    node.start("life-3");
    let of = |query: &str| {
        node.get(&format!("/v1/users/life-3/sessions{query}"))
            .expect(200, "")
            .body["sessions"]
            .as_array()
            .map(Vec::len)
    };
    assert_eq!(
        (of(""), of("?status=active"), of("?status=all")),
        (Some(2), Some(2), Some(3))
    );
}

#[test]
fn only_the_older_sessions_of_a_user_end() {
    let node = node();
    let started_at = |id: &str| {
        node.get(&format!("/v1/sessions/{id}"))
            .expect(200, "")
            .text_of("/session/started_at")
    };
    let (old, excepted, other) = (
        node.start("life-older"),
        node.start("life-older"),
        node.start("life-other"),
    );
    // Repeat until a session starts in a later millisecond.
    let young = loop {
        let session = node.start("life-older");
        if started_at(&session.id) > started_at(&excepted.id) {
            break session;
        }
    };
    let older = json!({"user_id": "life-older", "issued_before": started_at(&young.id), "except_session_id": excepted.id});
    let revoke = |more: Value| {
        let mut body = older.clone();
        body.as_object_mut()
            .expect("an object")
            .extend(more.as_object().expect("an object").clone());
        node.post("/v1/sessions/revoke", &body)
    };
    let counted = revoke(json!({"dry_run": true})).expect(200, "").body["revoked"]
        .as_u64()
        .expect("a number");
    assert!(counted >= 1);
    assert_eq!(revoke(json!({})).expect(200, "").body["revoked"], counted);
    node.authenticate(&json!({"session_token": old.token}))
        .expect(401, "session_revoked");
    for kept in [excepted, young, other] {
        node.authenticate(&json!({"session_token": kept.token}))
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
    // A malformed ID gets the same response as an unknown ID.
    for none in [
        "ses_x",
        "x",
        "ses_AAAAAAAAAAAAAAAAAAAAAB",
        "9b0f3c5e-7b1b-4d38-9b3e-0c8f1c0f8a11",
    ] {
        node.get(&format!("/v1/sessions/{none}"))
            .expect(404, "session_not_found");
        node.get(&format!("/v1/sessions/{none}/explain"))
            .expect(404, "session_not_found");
        assert_eq!(
            node.ask("DELETE", &format!("/v1/sessions/{none}"), None)
                .expect(200, "")
                .body["revoked"],
            0
        );
        assert_eq!(
            node.post(
                "/v1/sessions/revoke",
                &json!({"session_id": none, "reason": ""})
            )
            .expect(200, "")
            .body["revoked"],
            0
        );
    }
    node.ask(
        "PATCH",
        "/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA",
        Some(&json!({"claims": {}})),
    )
    .expect(404, "session_not_found");
    let nobodys = [
        json!({"session_id": "ses_AAAAAAAAAAAAAAAAAAAAAA"}),
        json!({"session_token": token}),
        json!({"session_token": "cft_x"}),
    ];
    for selector in nobodys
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
fn if_match_refuses_outdated_changes() {
    let node = node();
    let session = node.start("life-4");
    let target = format!("/v1/sessions/{}", session.id);
    let change = |version: &str, value: u64| {
        node.ask_with(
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
    for of_no_version in ["W/\"3\"", "\"x\"", "\"1\", \"2\""] {
        change(of_no_version, 4).expect(412, "version_mismatch");
    }
    let merge = [("Content-Type", "application/merge-patch+json")];
    let reply = node
        .ask_with(
            "PATCH",
            &target,
            &merge,
            Some(&json!({"attributes": {"b": {"c": 1}}})),
        )
        .expect(200, "");
    assert_eq!(
        reply.body["session"]["attributes"],
        json!({"a": 3, "b": {"c": 1}})
    );
    assert_eq!(
        node.get(&target).expect(200, "").header("etag"),
        Some("\"4\"")
    );
    let delete = |version: &str| node.ask_with("DELETE", &target, &[("If-Match", version)], None);
    delete("\"3\"").expect(412, "version_mismatch");
    assert_eq!(delete("\"3\", \"4\"").expect(200, "").body["revoked"], 1);
    let unknown = node.ask_with(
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
    let session = node.start("life-5");
    let factor = json!({"add_factor": {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}});
    let reply = node
        .ask(
            "PATCH",
            &format!("/v1/sessions/{}", session.id),
            Some(&factor),
        )
        .expect(200, "");
    let token = reply.text_of("/session_token");
    assert_ne!(token, session.token);
    node.authenticate(&json!({"session_token": session.token}))
        .expect(401, "session_not_found");
    node.authenticate(&json!({"session_token": token}))
        .expect(200, "");
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
}

#[test]
fn old_jwt_does_not_gain_the_step_up() {
    let node = node();
    let session = node.start_with(&json!({"user_id": "life-9", "factors": [{"method": "pwd"}]}));
    let reply = node
        .ask(
            "PATCH",
            &format!("/v1/sessions/{}", session.id),
            Some(&json!({"add_factor": {"method": "otp"}})),
        )
        .expect(200, "");
    let proven = json!({"session_token": reply.text_of("/session_token"), "required_acr": "aal2", "max_factor_age_seconds": 60});
    let high = node
        .authenticate(&proven)
        .expect(200, "")
        .text_of("/session_jwt");
    node.authenticate(&json!({"session_jwt": high, "required_acr": "aal2"}))
        .expect(200, "");
    node.authenticate(&json!({"session_jwt": session.jwt, "required_acr": "aal2"}))
        .expect(401, "reauthentication_required");
    let same = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "")
        .text_of("/session_jwt");
    assert_eq!(
        same, session.jwt,
        "it is good for long enough, and says no more"
    );
}

#[test]
fn step_up_requires_more_or_newer_factors() {
    let node = node();
    let factors = json!([{"method": "pwd", "at": "2026-01-01T10:00:00.000Z"}, {"method": "otp", "at": "2026-01-01T10:00:00.000Z"}]);
    let session = node.start_with(&json!({"user_id": "life-6", "factors": factors}));
    let ask = |more: (&str, Value)| {
        let mut body = json!({"session_token": session.token});
        body[more.0] = more.1;
        node.authenticate(&body)
    };
    ask(("required_acr", json!("aal2"))).expect(200, "");
    let reply = ask(("required_acr", json!("aal3"))).expect(401, "reauthentication_required");
    let challenge = reply.header("www-authenticate").expect("a challenge");
    assert!(
        challenge.contains("insufficient_user_authentication")
            && challenge.contains("acr_values=\"aal3\""),
        "{challenge}"
    );
    ask(("max_factor_age_seconds", json!(4_000_000_000_u64))).expect(200, "");
    ask(("max_factor_age_seconds", json!(60))).expect(401, "reauthentication_required");
}

#[test]
fn extending_moves_the_absolute_expiry_within_the_cap() {
    let node = node();
    let session = node.start_with(&json!({"user_id": "life-7", "ttl_seconds": 600}));
    let extend = |seconds: u64| {
        node.authenticate(&json!({"session_token": session.token, "extend_seconds": seconds}))
    };
    let before = node
        .get(&format!("/v1/sessions/{}", session.id))
        .expect(200, "")
        .text_of("/session/expires_at");
    let reply = extend(3_600).expect(200, "");
    assert!(reply.text_of("/session/expires_at") > before);
    assert!(
        reply.header("curfew-position").is_some(),
        "an extension is a write"
    );
    let refused = extend(2_592_001).expect(400, "above_policy_cap");
    assert!(refused.detail().contains("2592000"), "{refused:?}");
    extend(0).expect(400, "invalid_field");
}

#[test]
fn expired_session_stays_expired() {
    let node = node();
    let session = node.start_with(&json!({"user_id": "life-8", "ttl_seconds": 1}));
    let status = || {
        node.get(&format!("/v1/sessions/{}", session.id))
            .expect(200, "")
            .text_of("/session/status")
    };
    wait_until("it has expired", || status() == "expired");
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
        let text = response.text_of(&format!("/session/{name}"));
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
        let path = format!("/v1/sessions/{}", last.text_of("/session/session_id"));
        // The session would expire before this time if its uses were not recorded.
        let until = time(&last, "started_at") + jiff::SignedDuration::from_secs(3 * idle_seconds);
        wait_until("the session reaches that time or expires", || {
            let response = node.authenticate(&token);
            if response.problem() == "session_expired" {
                return true;
            }
            last = response.expect(200, "");
            time(&last, "last_seen_at") >= until
        });
        let expired = wait_until("the session has expired", || {
            let shown = node.get(&path).expect(200, "");
            (shown.text_of("/session/status") == "expired").then_some(shown)
        });
        assert!(time(&expired, "ended_at") >= time(&last, "idle_expires_at"));
        node.authenticate(&token).expect(401, "session_expired");
        time(&last, "last_seen_at") >= until
    });
}

#[test]
fn revocation_warns_about_a_malformed_session_id() {
    let node = node();
    let session = node.start("mistaken-id");
    for (id, is_malformed) in [
        ("mistaken-id", true),
        (session.token.as_str(), true),
        ("ses_AAAAAAAAAAAAAAAAAAAAAA", false),
    ] {
        let body = json!({"session_id": id});
        let dry_run = json!({"session_id": id, "dry_run": true});
        for response in [
            node.post("/v1/sessions/revoke", &body),
            node.post("/v1/sessions/revoke", &dry_run),
            node.ask("DELETE", &format!("/v1/sessions/{id}"), None),
            node.ask_as(&session.token, "POST", "/v1/devices/end", Some(&body)),
        ] {
            let response = response.expect(200, "");
            assert_eq!(response.body["revoked"], 0);
            assert!(!response.text.contains(id), "{response:?}");
            if is_malformed {
                assert!(response.text_of("/warnings/0").contains("user_id"));
            } else {
                assert_eq!(response.body.get("warnings"), None);
            }
        }
    }
}
