//! Impersonation: `actor` in `POST /v1/sessions`.

use crate::client::send;
use crate::node::{HttpNode, HttpSession, KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

fn start(node: HttpNode, user: &str, actor: &Value) -> HttpResponse {
    node.post("/v1/sessions", &json!({"user_id": user, "actor": actor}))
}

/// Creates a session in which `staff` impersonates `user`.
fn acting(node: HttpNode, user: &str, staff: &HttpSession) -> HttpResponse {
    let actor = json!({"session_token": staff.token, "reason": "ticket 4711"});
    start(node, user, &actor).expect(201, "")
}

#[test]
fn every_response_names_the_actor() {
    let node = node();
    let staff = node.start("acting-staff-1");
    for (member, value) in [
        ("session_token", &staff.token),
        ("session_jwt", &staff.jwt),
        ("session_id", &staff.id),
    ] {
        let started = start(
            node,
            "acting-1",
            &json!({member: value, "reason": "ticket 4711"}),
        );
        let started = started.expect(201, "").body;
        let actor =
            json!({"user_id": "acting-staff-1", "session_id": staff.id, "reason": "ticket 4711"});
        assert_eq!(started["session"]["actor"], actor, "{member}");
        let by_token = json!({"session_token": started["session_token"]});
        let again = node.authenticate(&by_token).expect(200, "").body;
        assert_eq!(again["session"]["actor"], actor);
        let jwt = again["session_jwt"].as_str().expect("a JWT");
        let payload = jwt.split('.').nth(1).expect("a payload");
        let payload = URL_SAFE_NO_PAD.decode(payload).expect("base64url");
        let claims: Value = serde_json::from_slice(&payload).expect("JSON");
        assert_eq!(
            (&claims["sub"], &claims["act"]),
            (&json!("acting-1"), &json!({"sub": "acting-staff-1"}))
        );
        let bearer = format!("Bearer {KEY}");
        let headers = [
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        for token in [jwt, by_token["session_token"].as_str().expect("a token")] {
            let form = format!("token={token}");
            let path = "/oauth2/introspect";
            let introspected = send(node.api, "POST", path, &headers, form.as_bytes());
            assert_eq!(introspected.expect(200, "").body["act"], claims["act"]);
        }
    }
    let own = node.start("acting-1");
    let shown = node
        .get(&format!("/v1/sessions/{}", own.id))
        .expect(200, "");
    assert_eq!(shown.body["session"].get("actor"), None);
}

#[test]
fn acting_session_ends_with_the_staff_members_own() {
    let node = node();
    let (staff, user) = (node.start("acting-staff-2"), node.start("acting-2"));
    let started = acting(node, "acting-2", &staff).body;
    let body = json!({"user_id": "acting-staff-2", "reason": "left the company"});
    let ended = node.post("/v1/sessions/revoke", &body).expect(200, "");
    assert_eq!(ended.body["revoked"], 1);
    for credential in ["session_token", "session_jwt"] {
        node.authenticate(&json!({credential: started[credential]}))
            .expect(401, "session_revoked");
    }
    let id = started["session"]["session_id"].as_str().expect("an id");
    let shown = node.get(&format!("/v1/sessions/{id}")).expect(200, "").body;
    assert_eq!(shown["session"]["revoked"]["by"], staff.id.as_str());
    node.authenticate(&json!({"session_token": user.token}))
        .expect(200, "");
    let position = user.position;
    let listed = node.get(&format!("/v1/revocations?after={position}&limit=1000"));
    let listed = listed.expect(200, "").body["revocations"].clone();
    let listed = listed.as_array().expect("a list").iter();
    let of_entry: Vec<&str> = listed
        .filter(|it| it["index"] == ended.body["index"])
        .map(|it| it["scope"].as_str().expect("a scope"))
        .collect();
    assert_eq!(of_entry, ["user", "session"]);
}

#[test]
fn user_sees_who_acts_and_can_end_it() {
    let node = node();
    let (staff, user) = (node.start("acting-staff-3"), node.start("acting-3"));
    let started = acting(node, "acting-3", &staff).body;
    let token = started["session_token"].as_str().expect("a token");
    let listed = node
        .ask_as(&user.token, "GET", "/v1/devices", None)
        .expect(200, "")
        .body;
    let devices = listed["devices"].as_array().expect("a list");
    assert_eq!(devices[0].get("actor"), None);
    let actor = json!({"user_id": "acting-staff-3", "reason": "ticket 4711"});
    assert_eq!(devices[1]["actor"], actor);

    for (method, path) in [("GET", "/v1/devices"), ("POST", "/v1/devices/end")] {
        node.ask_as(token, method, path, None)
            .expect(403, "insufficient_scope");
    }
    let id = started["session"]["session_id"].as_str().expect("an id");
    let path = format!("/v1/sessions/{id}");
    let factor = json!({"add_factor": {"method": "otp"}});
    let refused = node.ask("PATCH", &path, Some(&factor));
    assert!(
        refused
            .expect(400, "invalid_field")
            .detail()
            .contains("staff")
    );
    let extended = node.authenticate(&json!({"session_token": token, "extend_seconds": 86_400}));
    let extended = &extended.expect(200, "").body["session"]["expires_at"];
    assert_eq!(
        *extended, started["session"]["expires_at"],
        "an hour at most"
    );

    let end = json!({"session_id": id});
    let ended = node.ask_as(&user.token, "POST", "/v1/devices/end", Some(&end));
    assert_eq!(ended.expect(200, "").body["revoked"], 1);
    node.authenticate(&json!({"session_token": token}))
        .expect(401, "session_revoked");
}

#[test]
fn wrong_actor_is_refused_clearly() {
    let node = node();
    let staff = node.start("acting-staff-4");
    let visitor = node.post("/v1/sessions", &json!({})).expect(201, "");
    let second = acting(node, "acting-4", &staff).text_of("/session_token");
    let ended = node.start("acting-staff-4");
    node.post("/v1/sessions/revoke", &json!({"session_id": ended.id}))
        .expect(200, "");
    let reason = "ticket 4711";
    for (actor, status, code, says) in [
        (
            json!({"session_token": staff.token}),
            400,
            "invalid_field",
            "reason",
        ),
        (
            json!({"session_token": staff.token, "reason": ""}),
            400,
            "invalid_field",
            "actor.reason",
        ),
        (
            json!({"reason": reason}),
            400,
            "invalid_field",
            "exactly one",
        ),
        (
            json!({"session_token": second, "reason": reason}),
            400,
            "invalid_field",
            "own session",
        ),
        (
            json!({"session_token": visitor.text_of("/session_token"), "reason": reason}),
            400,
            "invalid_field",
            "anonymous session",
        ),
        (
            json!({"session_token": ended.token, "reason": reason}),
            401,
            "session_revoked",
            "actor: ",
        ),
        (
            json!({"session_id": ended.id, "reason": reason}),
            401,
            "session_revoked",
            "actor: ",
        ),
        (
            json!({"session_id": "ses_AAAAAAAAAAAAAAAAAAAAAA", "reason": reason}),
            401,
            "session_not_found",
            "actor: ",
        ),
    ] {
        let refused = start(node, "acting-4", &actor).expect(status, code);
        assert!(refused.detail().contains(says), "{actor}: {refused:?}");
    }
    let actor = json!({"session_token": staff.token, "reason": reason});
    start(node, "acting-staff-4", &actor).expect(400, "invalid_field");
    for body in [
        json!({"actor": actor}),
        json!({"user_id": "acting-4", "actor": actor, "factors": [{"method": "pwd"}]}),
    ] {
        node.post("/v1/sessions", &body)
            .expect(400, "invalid_field");
    }
    for (claim, says) in [("act", "actor"), ("sub", "sets"), ("cnf", "standard")] {
        let body = json!({"user_id": "acting-4", "claims": {claim: "x"}});
        let refused = node
            .post("/v1/sessions", &body)
            .expect(400, "invalid_field");
        assert!(refused.detail().contains(says), "{refused:?}");
    }
}

#[test]
fn audit_log_has_the_reason() {
    let node = node();
    let staff = node.start("acting-staff-5");
    acting(node, "acting-5", &staff);
    let mut found = Value::Null;
    wait_until("the start is in the audit log", || {
        let entries =
            node.get("/admin/v1/audit?limit=1000").expect(200, "").body["entries"].clone();
        let entries = entries.as_array().expect("a list");
        let is_start = |entry: &&Value| {
            let target = entry["target"].as_str().unwrap_or_default();
            target.starts_with("user_id acting-5,")
        };
        found = entries.iter().find(is_start).cloned().unwrap_or_default();
        found != Value::Null
    });
    let target = format!(
        "user_id acting-5, actor acting-staff-5, session_id {}",
        staff.id
    );
    assert_eq!(found["target"], target);
    assert_eq!(
        (&found["reason"], &found["key_name"]),
        (&json!("ticket 4711"), &json!("root"))
    );
    assert_eq!(found["path"], "/v1/sessions");
    let entries = node.get("/admin/v1/audit?limit=1000").expect(200, "").body["entries"].clone();
    let is_other = |entry: &Value| {
        let target = entry["target"].as_str().unwrap_or_default();
        entry["path"] == "/v1/sessions" && entry["status"] == 201 && !target.contains(", actor ")
    };
    let others = entries
        .as_array()
        .expect("a list")
        .iter()
        .find(|it| is_other(it));
    assert_eq!(others, None, "other starts are not recorded");
}
