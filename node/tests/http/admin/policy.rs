//! The policy over HTTP. Each test has its own node.

use crate::client::send_once;
use crate::node::{HttpNode, KEY, start_in};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::wait_until;

#[test]
fn status_says_when_few_logins_fit() {
    let (node, _stopper) = start_in("http-few-logins");
    node.ask(
        "PATCH",
        "/admin/v1/policy",
        Some(&json!({"sessions_max": 11})),
    )
    .expect(200, "");
    let verdict = || node.get("/admin/v1/cluster").text_of("/findings/0/name");
    for user in 1..=9 {
        node.start(&format!("user-{user}"));
    }
    assert_eq!(verdict(), "healthy");
    node.start("user-10");
    assert_eq!(verdict(), "sessions_almost_full");
    wait_until("the metric says so too", || {
        node.get("/metrics")
            .text
            .contains("curfew_sessions_almost_full 1")
    });
    node.start("user-11");
    assert_eq!(verdict(), "sessions_full");
    let headers = [
        ("Authorization", &*format!("Bearer {KEY}")),
        ("Content-Type", "application/json"),
    ];
    let body = br#"{"user_id": "user-12"}"#;
    send_once(node.api, "POST", "/v1/sessions", &headers, body).expect(503, "overloaded");
    node.ask(
        "PATCH",
        "/admin/v1/policy",
        Some(&json!({"sessions_max": 100})),
    )
    .expect(200, "");
    assert_eq!(verdict(), "healthy");
}

#[test]
fn policy_can_be_read_tried_and_changed() {
    let (node, stopper) = start_in("http-policy");
    let policy = |body: &Value| node.ask("PUT", "/admin/v1/policy", Some(body));
    let shown = node.get("/admin/v1/policy").expect(200, "");
    assert_eq!(
        (
            shown.header("etag"),
            &shown.body["version"],
            &shown.body["policy"]["jwt_ttl_seconds"]
        ),
        (Some("\"1\""), &json!(1), &json!(300))
    );
    assert_eq!(shown.body["policy"]["session_ttl_seconds"], 2_592_000);

    let rehearsed = policy(&json!({"dry_run": true, "preset": "aal2"})).expect(200, "");
    assert_eq!(
        (
            &rehearsed.body["dry_run"],
            &rehearsed.body["policy"]["session_ttl_seconds"]
        ),
        (&json!(true), &json!(86_400))
    );
    assert_eq!(
        node.get("/admin/v1/policy").expect(200, "").body["policy"],
        shown.body["policy"],
        "nothing was changed"
    );

    let changed = policy(&json!({"jwt_ttl_seconds": 20, "sessions_per_user_max": 2, "sessions_per_user_mode": "refuse"})).expect(200, "");
    assert_eq!(
        (changed.header("etag"), &changed.body["version"]),
        (Some("\"2\""), &json!(2))
    );
    assert_eq!(
        changed.header("curfew-position"),
        Some(changed.text_of("/position").as_str())
    );
    assert_eq!(
        changed.body["changed"][0],
        json!({"name": "jwt_ttl_seconds", "from": 300, "to": 20})
    );
    let whole = node
        .get("/admin/v1/policy?consistency=strict")
        .expect(200, "")
        .body["policy"]
        .clone();
    assert_eq!(
        policy(&whole).expect(200, "").body["changed"],
        json!([]),
        "what was got may be put"
    );
    let document = node
        .get("/admin/v1/policy?consistency=strict")
        .expect(200, "")
        .body;
    assert_eq!(
        policy(&document).expect(200, "").body["changed"],
        json!([]),
        "the whole of it, too"
    );
    policy(&json!({"policy": {}, "version": 1})).expect(412, "version_mismatch");
    policy(&json!({"policy": {}, "jwt_ttl_seconds": 20})).expect(400, "unknown_field");

    for stale in ["\"1\"", "\"3\""] {
        node.ask_with(
            "PUT",
            "/admin/v1/policy",
            &[("If-Match", stale)],
            Some(&json!({"leeway_seconds": 1})),
        )
        .expect(412, "version_mismatch");
    }
    node.ask_with(
        "PUT",
        "/admin/v1/policy",
        &[("If-Match", "\"2\"")],
        Some(&json!({"leeway_seconds": 1})),
    )
    .expect(200, "");
    let refused = policy(&json!({"leeway_seconds": 31})).expect(400, "invalid_field");
    assert!(
        refused
            .text_of("/detail")
            .contains("leeway_seconds: must be 0 to 30, not 31")
    );
    policy(&json!({"leeway": 1})).expect(400, "unknown_field");
    let merge = [("Content-Type", "application/merge-patch+json")];
    let patched = node
        .ask_with(
            "PATCH",
            "/admin/v1/policy",
            &merge,
            Some(&json!({"leeway_seconds": 1})),
        )
        .expect(200, "");
    assert_eq!(
        (&patched.body["changed"], &patched.body["version"]),
        (&json!([]), &json!(3))
    );

    node.start("policy-1");
    let second = node.start("policy-1");
    node.post("/v1/sessions", &json!({"user_id": "policy-1"}))
        .expect(409, "session_limit_reached");
    assert_eq!(
        life(
            &node
                .authenticate(&json!({"session_token": second.token}))
                .expect(200, "")
                .text_of("/session_jwt")
        ),
        20
    );
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn jwts_stay_valid_when_the_issuer_changes() {
    let (node, stopper) = start_in("http-policy-issuer");
    let before = node.start("issuer-1");
    let issuer = "https://sessions.example/new";
    node.ask(
        "PUT",
        "/admin/v1/policy",
        Some(&json!({"issuer": "id.example"})),
    )
    .expect(400, "invalid_field");
    let changed = node
        .ask("PUT", "/admin/v1/policy", Some(&json!({"issuer": issuer})))
        .expect(200, "");
    assert_eq!(
        (
            &changed.body["version"],
            &changed.body["policy"]["issuer"],
            &changed.body["changed"][0]["to"]
        ),
        (&json!(2), &json!(issuer), &json!(issuer))
    );
    node.authenticate(&json!({"session_jwt": before.jwt}))
        .expect(200, "");
    assert_eq!(claims(&node.start("issuer-1").jwt)["iss"], issuer);
    assert_ne!(claims(&before.jwt)["iss"], issuer);
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn saved_policy_is_restored_in_one_step() {
    let (node, stopper) = start_in("http-policy-saved");
    let put = |headers: &[(&str, &str)], body: &Value| {
        node.ask_with("PUT", "/admin/v1/policy", headers, Some(body))
    };
    let saved = node.get("/admin/v1/policy").expect(200, "").body["policy"].clone();
    let other = json!({"leeway_seconds": 1, "jwt_alg": "EdDSA", "issuer": "https://other.example", "jwt_typ": "JWT", "audit_entries_max": 5_000});

    // A request with an invalid value or the wrong version changes nothing.
    let mut wrong = other.clone();
    wrong["audit_entries_max"] = json!(1_000_001);
    put(&[], &wrong).expect(400, "invalid_field");
    put(&[("If-Match", "\"7\"")], &other).expect(412, "version_mismatch");
    let tried = put(&[], &json!({"dry_run": true, "policy": other})).expect(200, "");
    assert_eq!(
        (
            &tried.body["policy"]["issuer"],
            &tried.body["policy"]["jwt_typ"]
        ),
        (&other["issuer"], &other["jwt_typ"])
    );
    assert_eq!(
        node.get("/admin/v1/policy?consistency=strict")
            .expect(200, "")
            .body["policy"],
        saved
    );

    let changed = put(&[("If-Match", "\"1\"")], &other).expect(200, "");
    assert_eq!(
        (
            &changed.body["version"],
            changed.body["changed"].as_array().map(Vec::len)
        ),
        (&json!(2), Some(5)),
        "{changed:?}"
    );
    assert!(
        other
            .as_object()
            .expect("an object")
            .iter()
            .all(|(name, value)| changed.body["policy"][name] == *value),
        "{changed:?}"
    );

    let key = [("Idempotency-Key", "restore-1")];
    for _ in 0..2 {
        let restored = put(&key, &saved).expect(200, "");
        assert_eq!(
            (&restored.body["version"], &restored.body["policy"]),
            (&json!(3), &saved)
        );
    }
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn policy_sets_the_type_of_new_jwts() {
    let (node, stopper) = start_in("http-policy-typ");
    let typ = |jwt: &str| part(jwt, 0)["typ"].clone();
    let before = node.start("typ-1");
    let change = |value: &str| {
        node.ask(
            "PATCH",
            "/admin/v1/policy",
            Some(&json!({"jwt_typ": value})),
        )
    };
    let changed = change("JWT").expect(200, "");
    assert_eq!(
        changed.body["changed"],
        json!([{"name": "jwt_typ", "from": "at+jwt", "to": "JWT"}])
    );
    let after = node.start("typ-1");
    assert_eq!(
        (typ(&before.jwt), typ(&after.jwt)),
        (json!("at+jwt"), json!("JWT"))
    );
    for jwt in [&before.jwt, &after.jwt] {
        node.authenticate(&json!({"session_jwt": jwt}))
            .expect(200, "");
    }
    change("jose").expect(400, "invalid_field");
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn concurrent_policy_changes_are_all_applied() {
    const CHANGES: u64 = 20;
    let (node, stopper) = start_in("http-policy-races");
    std::thread::scope(|scope| {
        for at in 1..=CHANGES {
            scope.spawn(move || set(&node, &json!({"sessions_max": 1_000 + at})));
        }
    });
    assert_eq!(
        node.get("/admin/v1/policy").expect(200, "").body["version"],
        1 + CHANGES
    );
    assert_eq!(stopper.stop(), Ok(()));
}

fn set(node: &HttpNode, change: &Value) {
    node.ask("PUT", "/admin/v1/policy", Some(change))
        .expect(200, "");
}

#[test]
fn policy_decides_whether_expired_jwts_are_exchanged() {
    let (node, stopper) = start_in("http-policy-exchange");
    set(
        &node,
        &json!({"jwt_ttl_seconds": 10, "leeway_seconds": 0, "refresh_by_expired_jwt": "off"}),
    );
    let session = node.start("exchange-1");
    let exchange = || node.authenticate(&json!({"session_jwt": session.jwt}));
    exchange().expect(200, "");
    wait_until("the JWT has expired", || exchange().status != 200);
    exchange().expect(401, "jwt_too_old_to_refresh");
    node.authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    set(&node, &json!({"refresh_by_expired_jwt": "on"}));
    let fresh = exchange().expect(200, "");
    assert_ne!(fresh.text_of("/session_jwt"), session.jwt);
    set(
        &node,
        &json!({"refresh_by_expired_jwt": {"within_seconds": 3600}}),
    );
    exchange().expect(200, "");
    set(
        &node,
        &json!({"refresh_by_expired_jwt": {"within_seconds": 1}}),
    );
    wait_until("a second has passed since its expiry", || {
        exchange().status != 200
    });
    exchange().expect(401, "jwt_too_old_to_refresh");
    set(&node, &json!({"refresh_by_expired_jwt": "within"}));
    exchange().expect(200, "");

    // A long-lived JWT issued under an earlier policy stays valid.
    set(&node, &json!({"jwt_ttl_seconds": 3600}));
    let long = node.start("exchange-2");
    assert_eq!(life(&long.jwt), 3_600);
    set(&node, &json!({"jwt_ttl_seconds": 10}));
    node.authenticate(&json!({"session_jwt": long.jwt}))
        .expect(200, "");
    let revoked = node
        .post("/v1/sessions/revoke", &json!({"session_id": long.id}))
        .expect(200, "");
    let after = format!("/v1/revocations?after={}", session.position);
    let listed = node.get(&after).expect(200, "").body["revocations"][0].clone();
    assert_eq!(listed["index"], revoked.body["index"]);
    let seconds = |name: &str| {
        listed[name]
            .as_str()
            .and_then(|text| text.parse::<jiff::Timestamp>().ok())
            .expect("a moment")
            .as_second()
    };
    assert!(seconds("until") - seconds("at") >= 3_600, "{listed}");
    assert_eq!(stopper.stop(), Ok(()));
}

#[test]
fn caps_and_factors_follow_the_policy() {
    let (node, stopper) = start_in("http-policy-caps");
    let old = node.start_with(&json!({"user_id": "caps-1", "factors": [{"method": "pwd", "at": "2026-01-01T10:00:00.000Z"}]}));
    set(
        &node,
        &json!({"session_ttl_seconds": 600, "session_ttl_max_seconds": 1200, "idle_timeout_max_seconds": 900}),
    );
    for (member, cap) in [("ttl_seconds", 1200), ("idle_timeout_seconds", 900)] {
        let above = node
            .post(
                "/v1/sessions",
                &json!({"user_id": "caps-2", member: cap + 1}),
            )
            .expect(400, "above_policy_cap");
        assert!(
            above
                .detail()
                .contains(&format!("{member} may be at most {cap}")),
            "{above:?}"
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
        "a session that is there is left alone"
    );
    let above = node
        .authenticate(&json!({"session_token": old.token, "extend_seconds": 1201}))
        .expect(400, "above_policy_cap");
    assert!(
        above
            .detail()
            .contains("extend_seconds may be at most 1200"),
        "{above:?}"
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
    let ask = |more: Value| {
        let mut body = json!({"session_token": old.token});
        body.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        node.authenticate(&body)
    };
    ask(json!({"required_acr": "aal2"})).expect(401, "reauthentication_required");
    set(
        &node,
        &json!({"acr": {"aal2": [["pwd"]], "aal3": [["pwd", "otp"]]}}),
    );
    let stepped = ask(json!({"required_acr": "aal2"})).expect(200, "");
    let said = claims(&stepped.text_of("/session_jwt"));
    assert_eq!(
        (&said["acr"], &said["amr"], &said["auth_time"]),
        (&json!("aal2"), &json!(["pwd"]), &json!(1_767_261_600))
    );
    let factor = json!({"add_factor": {"method": "otp", "at": "2026-01-01T11:00:00.000Z"}});
    let patched = node
        .ask("PATCH", &format!("/v1/sessions/{}", old.id), Some(&factor))
        .expect(200, "");
    node.authenticate(&json!({"session_token": old.token}))
        .expect(401, "session_not_found");
    let token = patched.text_of("/session_token");
    let said = claims(
        &node
            .authenticate(&json!({"session_token": token, "required_acr": "aal3"}))
            .expect(200, "")
            .text_of("/session_jwt"),
    );
    assert_eq!(
        (&said["acr"], &said["amr"], &said["auth_time"]),
        (
            &json!("aal3"),
            &json!(["pwd", "otp"]),
            &json!(1_767_265_200)
        )
    );
    node.authenticate(&json!({"session_token": token, "max_factor_age_seconds": 60}))
        .expect(401, "reauthentication_required");

    set(&node, &json!({"rotate_on_reauthentication": false}));
    let patched = node
        .ask("PATCH", &format!("/v1/sessions/{}", old.id), Some(&factor))
        .expect(200, "");
    assert!(patched.body.get("session_token").is_none());
    node.authenticate(&json!({"session_token": token}))
        .expect(200, "");
    assert_eq!(stopper.stop(), Ok(()));
}

fn life(jwt: &str) -> u64 {
    let claims = claims(jwt);
    claims["exp"].as_u64().expect("exp") - claims["iat"].as_u64().expect("iat")
}

fn claims(jwt: &str) -> Value {
    part(jwt, 1)
}

fn part(jwt: &str, at: usize) -> Value {
    let text = jwt.split('.').nth(at).expect("three parts");
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).expect("base64url")).expect("JSON")
}

#[test]
fn policy_bounds_the_data_of_a_session() {
    let (node, stopper) = start_in("http-policy-data");
    let start = |role: &str| {
        let body = json!({"user_id": "ada", "claims": {"role": role}, "attributes": {"a": 1}});
        node.ask("POST", "/v1/sessions", Some(&body))
    };
    let older = start(&"x".repeat(40)).expect(201, "");
    set(&node, &json!({"session_data_max_bytes": 30}));
    start("admin").expect(201, "");
    let refused = start(&"x".repeat(40)).expect(400, "invalid_field");
    assert!(
        refused
            .text_of("/detail")
            .contains("session_data_max_bytes allows 30"),
        "{refused:?}"
    );
    let path = format!("/v1/sessions/{}", older.text_of("/session/session_id"));
    let change = |body: &Value| node.ask("PATCH", &path, Some(body));
    change(&json!({"attributes": {"a": 2}})).expect(200, "");
    change(&json!({"attributes": {"a": 20}})).expect(400, "invalid_field");
    assert_eq!(stopper.stop(), Ok(()));
}
