//! The policy over HTTP. Each test has its own node.

use crate::client::send_once;
use crate::node::{HttpNode, ROOT_KEY, start_node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::wait_until;

#[test]
fn status_warns_when_session_capacity_is_low() {
    let (node, _stopper) = start_node("http-few-logins");
    node.request(
        "PATCH",
        "/admin/v1/policy",
        Some(&json!({"sessions_max": 11})),
    )
    .expect(200, "");
    let verdict = || {
        node.get("/admin/v1/cluster")
            .json_string("/findings/0/name")
    };
    for user in 1..=8 {
        node.create_session(&format!("user-{user}"));
    }
    assert_eq!(verdict(), "healthy");
    node.create_session("user-9");
    assert_eq!(verdict(), "capacity_low");
    node.create_session("user-10");
    assert_eq!(verdict(), "sessions_almost_full");
    wait_until("the metric is updated", || {
        node.get("/metrics")
            .text
            .contains("curfew_sessions_almost_full 1")
    });
    node.create_session("user-11");
    assert_eq!(verdict(), "sessions_full");
    let headers = [
        ("Authorization", &*format!("Bearer {ROOT_KEY}")),
        ("Content-Type", "application/json"),
    ];
    let body = br#"{"user_id": "user-12"}"#;
    send_once(node.api, "POST", "/v1/sessions", &headers, body).expect(503, "overloaded");
    node.request(
        "PATCH",
        "/admin/v1/policy",
        Some(&json!({"sessions_max": 100})),
    )
    .expect(200, "");
    assert_eq!(verdict(), "healthy");
}

#[test]
fn policy_supports_read_dry_run_and_update() {
    let (node, stopper) = start_node("http-policy");
    let patch_policy = |body: &Value| node.request("PATCH", "/admin/v1/policy", Some(body));
    let initial = node.get("/admin/v1/policy").expect(200, "");
    assert_eq!(
        (
            initial.header("etag"),
            &initial.body["version"],
            &initial.body["policy"]["jwt_ttl_seconds"]
        ),
        (Some("\"1\""), &json!(1), &json!(300))
    );
    assert_eq!(initial.body["policy"]["session_ttl_seconds"], 2_592_000);

    let dry_run = patch_policy(&json!({"dry_run": true, "preset": "aal2"})).expect(200, "");
    assert_eq!(
        (
            &dry_run.body["dry_run"],
            &dry_run.body["policy"]["session_ttl_seconds"]
        ),
        (&json!(true), &json!(86_400))
    );
    assert_eq!(
        node.get("/admin/v1/policy").expect(200, "").body["policy"],
        initial.body["policy"],
        "nothing was changed"
    );

    let update = patch_policy(&json!({"jwt_ttl_seconds": 20, "sessions_per_user_max": 2, "sessions_per_user_mode": "refuse"})).expect(200, "");
    assert_eq!(
        (update.header("etag"), &update.body["version"]),
        (Some("\"2\""), &json!(2))
    );
    assert_eq!(
        update.header("curfew-position"),
        Some(update.json_string("/position").as_str())
    );
    assert_eq!(
        update.body["changed"][0],
        json!({"name": "jwt_ttl_seconds", "from": 300, "to": 20})
    );
    let current_policy = node
        .get("/admin/v1/policy?consistency=strict")
        .expect(200, "")
        .body["policy"]
        .clone();
    assert_eq!(
        patch_policy(&current_policy).expect(200, "").body["changed"],
        json!([]),
        "the returned policy can be sent back"
    );
    let document = node
        .get("/admin/v1/policy?consistency=strict")
        .expect(200, "")
        .body;
    assert_eq!(
        patch_policy(&document).expect(200, "").body["changed"],
        json!([]),
        "the entire response can be sent back"
    );
    patch_policy(&json!({"policy": {}, "version": 1})).expect(412, "version_mismatch");
    patch_policy(&json!({"policy": {}, "jwt_ttl_seconds": 20})).expect(400, "unknown_field");

    for stale in ["\"1\"", "\"3\""] {
        node.request_with_headers(
            "PATCH",
            "/admin/v1/policy",
            &[("If-Match", stale)],
            Some(&json!({"leeway_seconds": 1})),
        )
        .expect(412, "version_mismatch");
    }
    node.request_with_headers(
        "PATCH",
        "/admin/v1/policy",
        &[("If-Match", "\"2\"")],
        Some(&json!({"leeway_seconds": 1})),
    )
    .expect(200, "");
    let rejection = patch_policy(&json!({"leeway_seconds": 31})).expect(400, "invalid_field");
    assert!(
        rejection
            .json_string("/detail")
            .contains("leeway_seconds: must be 0 to 30, not 31")
    );
    patch_policy(&json!({"leeway": 1})).expect(400, "unknown_field");
    let merge = [("Content-Type", "application/merge-patch+json")];
    let patch_response = node
        .request_with_headers(
            "PATCH",
            "/admin/v1/policy",
            &merge,
            Some(&json!({"leeway_seconds": 1})),
        )
        .expect(200, "");
    assert_eq!(
        (
            &patch_response.body["changed"],
            &patch_response.body["version"]
        ),
        (&json!([]), &json!(3))
    );

    node.create_session("policy-1");
    let second = node.create_session("policy-1");
    node.post("/v1/sessions", &json!({"user_id": "policy-1"}))
        .expect(409, "session_limit_reached");
    assert_eq!(
        jwt_ttl_seconds(
            &node
                .authenticate(&json!({"session_token": second.token}))
                .expect(200, "")
                .json_string("/session_jwt")
        ),
        20
    );
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn jwts_stay_valid_when_the_issuer_changes() {
    let (node, stopper) = start_node("http-policy-issuer");
    let old_session = node.create_session("issuer-1");
    let issuer = "https://sessions.example/new";
    node.request(
        "PATCH",
        "/admin/v1/policy",
        Some(&json!({"issuer": "id.example"})),
    )
    .expect(400, "invalid_field");
    let update = node
        .request(
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"issuer": issuer})),
        )
        .expect(200, "");
    assert_eq!(
        (
            &update.body["version"],
            &update.body["policy"]["issuer"],
            &update.body["changed"][0]["to"]
        ),
        (&json!(2), &json!(issuer), &json!(issuer))
    );
    node.authenticate(&json!({"session_jwt": old_session.jwt}))
        .expect(200, "");
    assert_eq!(
        jwt_claims(&node.create_session("issuer-1").jwt)["iss"],
        issuer
    );
    assert_ne!(jwt_claims(&old_session.jwt)["iss"], issuer);
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn saved_policy_is_restored_in_one_step() {
    let (node, stopper) = start_node("http-policy-saved");
    let put = |headers: &[(&str, &str)], body: &Value| {
        node.request_with_headers("PATCH", "/admin/v1/policy", headers, Some(body))
    };
    let saved_policy = node.get("/admin/v1/policy").expect(200, "").body["policy"].clone();
    let new_policy = json!({"leeway_seconds": 1, "jwt_alg": "EdDSA", "issuer": "https://other.example", "jwt_typ": "JWT", "audit_entries_max": 5_000});

    // A request with an invalid value or the wrong version changes nothing.
    let mut invalid_policy = new_policy.clone();
    invalid_policy["audit_entries_max"] = json!(1_000_001);
    put(&[], &invalid_policy).expect(400, "invalid_field");
    put(&[("If-Match", "\"7\"")], &new_policy).expect(412, "version_mismatch");
    let dry_run = put(&[], &json!({"dry_run": true, "policy": new_policy})).expect(200, "");
    assert_eq!(
        (
            &dry_run.body["policy"]["issuer"],
            &dry_run.body["policy"]["jwt_typ"]
        ),
        (&new_policy["issuer"], &new_policy["jwt_typ"])
    );
    assert_eq!(
        node.get("/admin/v1/policy?consistency=strict")
            .expect(200, "")
            .body["policy"],
        saved_policy
    );

    let update = put(&[("If-Match", "\"1\"")], &new_policy).expect(200, "");
    assert_eq!(
        (
            &update.body["version"],
            update.body["changed"].as_array().map(Vec::len)
        ),
        (&json!(2), Some(5)),
        "{update:?}"
    );
    assert!(
        new_policy
            .as_object()
            .expect("an object")
            .iter()
            .all(|(name, value)| update.body["policy"][name] == *value),
        "{update:?}"
    );

    let key = [("Idempotency-Key", "restore-1")];
    for _ in 0..2 {
        let response = put(&key, &saved_policy).expect(200, "");
        assert_eq!(
            (&response.body["version"], &response.body["policy"]),
            (&json!(3), &saved_policy)
        );
    }
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn policy_sets_the_type_of_new_jwts() {
    let (node, stopper) = start_node("http-policy-typ");
    let typ = |jwt: &str| decode_segment(jwt, 0)["typ"].clone();
    let old_session = node.create_session("typ-1");
    let change = |value: &str| {
        node.request(
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"jwt_typ": value})),
        )
    };
    let update = change("JWT").expect(200, "");
    assert_eq!(
        update.body["changed"],
        json!([{"name": "jwt_typ", "from": "at+jwt", "to": "JWT"}])
    );
    let new_session = node.create_session("typ-1");
    assert_eq!(
        (typ(&old_session.jwt), typ(&new_session.jwt)),
        (json!("at+jwt"), json!("JWT"))
    );
    for jwt in [&old_session.jwt, &new_session.jwt] {
        node.authenticate(&json!({"session_jwt": jwt}))
            .expect(200, "");
    }
    change("jose").expect(400, "invalid_field");
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn concurrent_policy_changes_are_all_applied() {
    const CHANGES: u64 = 20;
    let (node, stopper) = start_node("http-policy-races");
    std::thread::scope(|scope| {
        for index in 1..=CHANGES {
            scope.spawn(move || set_policy(&node, &json!({"sessions_max": 1_000 + index})));
        }
    });
    assert_eq!(
        node.get("/admin/v1/policy").expect(200, "").body["version"],
        1 + CHANGES
    );
    assert_eq!(stopper.stop(), Ok(()));
}

fn set_policy(node: &HttpNode, change: &Value) {
    node.request("PATCH", "/admin/v1/policy", Some(change))
        .expect(200, "");
}

#[test]
fn policy_decides_whether_expired_jwts_are_exchanged() {
    let (node, stopper) = start_node("http-policy-exchange");
    set_policy(
        &node,
        &json!({"jwt_ttl_seconds": 10, "leeway_seconds": 0, "refresh_by_expired_jwt": "off"}),
    );
    let session = node.create_session("exchange-1");
    let exchange = || node.authenticate(&json!({"session_jwt": session.jwt}));
    exchange().expect(200, "");
    wait_until("the JWT has expired", || exchange().status != 200);
    exchange().expect(401, "jwt_too_old_to_refresh");
    node.authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    set_policy(&node, &json!({"refresh_by_expired_jwt": "on"}));
    let fresh = exchange().expect(200, "");
    assert_ne!(fresh.json_string("/session_jwt"), session.jwt);
    set_policy(
        &node,
        &json!({"refresh_by_expired_jwt": {"within_seconds": 3600}}),
    );
    exchange().expect(200, "");
    set_policy(
        &node,
        &json!({"refresh_by_expired_jwt": {"within_seconds": 1}}),
    );
    wait_until("a second has passed since its expiry", || {
        exchange().status != 200
    });
    exchange().expect(401, "jwt_too_old_to_refresh");
    set_policy(&node, &json!({"refresh_by_expired_jwt": "within"}));
    exchange().expect(200, "");

    // A long-lived JWT issued under an earlier policy stays valid.
    set_policy(&node, &json!({"jwt_ttl_seconds": 3600}));
    let long_lived = node.create_session("exchange-2");
    assert_eq!(jwt_ttl_seconds(&long_lived.jwt), 3_600);
    set_policy(&node, &json!({"jwt_ttl_seconds": 10}));
    node.authenticate(&json!({"session_jwt": long_lived.jwt}))
        .expect(200, "");
    let revocation = node
        .post("/v1/sessions/revoke", &json!({"session_id": long_lived.id}))
        .expect(200, "");
    let path = format!("/v1/revocations?after={}", session.position);
    let entry = node.get(&path).expect(200, "").body["revocations"][0].clone();
    assert_eq!(entry["index"], revocation.body["index"]);
    let seconds = |name: &str| {
        entry[name]
            .as_str()
            .and_then(|text| text.parse::<jiff::Timestamp>().ok())
            .expect("a timestamp")
            .as_second()
    };
    assert!(seconds("until") - seconds("at") >= 3_600, "{entry}");
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn caps_and_factors_follow_the_policy() {
    let (node, stopper) = start_node("http-policy-caps");
    let old = node.create_session_with(&json!({"user_id": "caps-1", "factors": [{"method": "pwd", "at": "2026-01-01T10:00:00.000Z"}]}));
    set_policy(
        &node,
        &json!({"session_ttl_seconds": 600, "session_ttl_max_seconds": 1200, "idle_timeout_max_seconds": 900}),
    );
    for (field, cap) in [("ttl_seconds", 1200), ("idle_timeout_seconds", 900)] {
        let rejection = node
            .post(
                "/v1/sessions",
                &json!({"user_id": "caps-2", field: cap + 1}),
            )
            .expect(400, "above_policy_cap");
        assert!(
            rejection
                .detail()
                .contains(&format!("{field} may be at most {cap}")),
            "{rejection:?}"
        );
    }
    let session = node
        .authenticate(&json!({"session_token": old.token}))
        .expect(200, "")
        .body["session"]
        .clone();
    assert_eq!(
        session["idle_expires_at"],
        Value::Null,
        "existing sessions are unaffected"
    );
    let rejection = node
        .authenticate(&json!({"session_token": old.token, "extend_seconds": 1201}))
        .expect(400, "above_policy_cap");
    assert!(
        rejection
            .detail()
            .contains("extend_seconds may be at most 1200"),
        "{rejection:?}"
    );
    let extended = node
        .authenticate(&json!({"session_token": old.token, "extend_seconds": 60}))
        .expect(200, "")
        .body["session"]
        .clone();
    assert!(
        extended["idle_expires_at"].is_string()
            && extended["expires_at"].as_str() < session["expires_at"].as_str(),
        "{extended}"
    );

    // `pwd` alone is aal1 until the policy says otherwise. `auth_time` is the time of the newest
    // factor.
    let authenticate = |extra_fields: Value| {
        let mut body = json!({"session_token": old.token});
        body.as_object_mut()
            .unwrap()
            .extend(extra_fields.as_object().unwrap().clone());
        node.authenticate(&body)
    };
    authenticate(json!({"required_acr": "aal2"})).expect(401, "reauthentication_required");
    set_policy(
        &node,
        &json!({"acr": {"aal2": [["pwd"]], "aal3": [["pwd", "otp"]]}}),
    );
    let response = authenticate(json!({"required_acr": "aal2"})).expect(200, "");
    let claims = jwt_claims(&response.json_string("/session_jwt"));
    assert_eq!(
        (&claims["acr"], &claims["amr"], &claims["auth_time"]),
        (&json!("aal2"), &json!(["pwd"]), &json!(1_767_261_600))
    );
    let factor = json!({"add_factor": {"method": "otp", "at": "2026-01-01T11:00:00.000Z"}});
    let patch_response = node
        .request("PATCH", &format!("/v1/sessions/{}", old.id), Some(&factor))
        .expect(200, "");
    node.authenticate(&json!({"session_token": old.token}))
        .expect(401, "session_not_found");
    let token = patch_response.json_string("/session_token");
    let claims = jwt_claims(
        &node
            .authenticate(&json!({"session_token": token, "required_acr": "aal3"}))
            .expect(200, "")
            .json_string("/session_jwt"),
    );
    assert_eq!(
        (&claims["acr"], &claims["amr"], &claims["auth_time"]),
        (
            &json!("aal3"),
            &json!(["pwd", "otp"]),
            &json!(1_767_265_200)
        )
    );
    node.authenticate(&json!({"session_token": token, "max_factor_age_seconds": 60}))
        .expect(401, "reauthentication_required");

    set_policy(&node, &json!({"rotate_on_reauthentication": false}));
    let patch_response = node
        .request("PATCH", &format!("/v1/sessions/{}", old.id), Some(&factor))
        .expect(200, "");
    assert!(patch_response.body.get("session_token").is_none());
    node.authenticate(&json!({"session_token": token}))
        .expect(200, "");
    assert_eq!(stopper.stop(), Ok(()));
}

fn jwt_ttl_seconds(jwt: &str) -> u64 {
    let claims = jwt_claims(jwt);
    claims["exp"].as_u64().expect("exp") - claims["iat"].as_u64().expect("iat")
}

fn jwt_claims(jwt: &str) -> Value {
    decode_segment(jwt, 1)
}

fn decode_segment(jwt: &str, index: usize) -> Value {
    let text = jwt.split('.').nth(index).expect("three parts");
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).expect("base64url")).expect("JSON")
}

#[test]
fn policy_limits_session_data_size() {
    let (node, stopper) = start_node("http-policy-data");
    let start = |role: &str| {
        let body = json!({"user_id": "ada", "claims": {"role": role}, "attributes": {"a": 1}});
        node.request("POST", "/v1/sessions", Some(&body))
    };
    let existing = start(&"x".repeat(40)).expect(201, "");
    set_policy(&node, &json!({"session_data_max_bytes": 30}));
    start("admin").expect(201, "");
    let rejection = start(&"x".repeat(40)).expect(400, "session_data_too_large");
    assert!(
        rejection
            .json_string("/detail")
            .contains("session_data_max_bytes allows 30"),
        "{rejection:?}"
    );
    let path = format!(
        "/v1/sessions/{}",
        existing.json_string("/session/session_id")
    );
    let change = |body: &Value| node.request("PATCH", &path, Some(body));
    change(&json!({"attributes": {"a": 2}})).expect(200, "");
    change(&json!({"attributes": {"a": 20}})).expect(400, "session_data_too_large");
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn change_reports_overriding_settings_and_shortened_sessions() {
    let (node, _stopper) = start_node("http-policy-effects");
    let change = |body: Value| {
        let response = node.request("PATCH", "/admin/v1/policy", Some(&body));
        response.expect(200, "").body
    };
    for ttl_seconds in [600, 100_000, 200_000] {
        node.create_session_with(&json!({"user_id": "ada", "ttl_seconds": ttl_seconds}));
    }
    let declared = node.post(
        "/admin/v1/apply",
        &json!({"policy": {"preset": "aal2"}, "dry_run": true}),
    );
    let preview = change(json!({"preset": "aal2", "dry_run": true}));
    for response in [declared.body, preview, change(json!({"preset": "aal2"}))] {
        assert_eq!(response["sessions_shortened"], 2, "{response}");
        assert!(
            response["warnings"]
                .to_string()
                .contains("shortens 2 existing sessions")
        );
    }

    let week = 7 * 86_400;
    for (body, cap) in [
        (
            json!({"session_ttl_seconds": week, "session_ttl_max_seconds": week}),
            "session_max_age_seconds=86400",
        ),
        (
            json!({"idle_timeout_seconds": null}),
            "idle_timeout_max_seconds",
        ),
        (json!({"visitors_max": 6_000_000}), "sessions_max"),
    ] {
        let response = change(body);
        let warning = response["warnings"][0].as_str().expect("a warning");
        assert!(
            warning.contains(&format!("overridden by {cap}")),
            "{warning}"
        );
        assert_eq!(response.get("sessions_shortened"), None);
    }
    let raised = change(json!({"session_max_age_seconds": week}));
    assert_eq!(raised.get("warnings"), None);
}
