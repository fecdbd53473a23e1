//! Impersonation: `actor` in `POST /v1/sessions`.

use crate::client::send;
use crate::node::{HttpNode, HttpSession, ROOT_KEY, node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;
use test_support::wait_until;

fn create_with_actor(node: HttpNode, user: &str, actor: &Value) -> HttpResponse {
    node.post("/v1/sessions", &json!({"user_id": user, "actor": actor}))
}

/// Creates a session in which `staff` impersonates `user`.
fn impersonate(node: HttpNode, user: &str, staff: &HttpSession) -> HttpResponse {
    let actor = json!({"session_token": staff.token, "reason": "ticket 4711"});
    create_with_actor(node, user, &actor).expect(201, "")
}

#[test]
fn every_response_includes_the_actor() {
    let node = node();
    let staff = node.create_session("acting-staff-1");
    for (field, value) in [
        ("session_token", &staff.token),
        ("session_jwt", &staff.jwt),
        ("session_id", &staff.id),
    ] {
        let response = create_with_actor(
            node,
            "acting-1",
            &json!({field: value, "reason": "ticket 4711"}),
        );
        let impersonation = response.expect(201, "").body;
        let actor =
            json!({"user_id": "acting-staff-1", "session_id": staff.id, "reason": "ticket 4711"});
        assert_eq!(impersonation["session"]["actor"], actor, "{field}");
        let credential = json!({"session_token": impersonation["session_token"]});
        let auth_body = node.authenticate(&credential).expect(200, "").body;
        assert_eq!(auth_body["session"]["actor"], actor);
        let jwt = auth_body["session_jwt"].as_str().expect("a JWT");
        let payload = jwt.split('.').nth(1).expect("a payload");
        let payload = URL_SAFE_NO_PAD.decode(payload).expect("base64url");
        let claims: Value = serde_json::from_slice(&payload).expect("JSON");
        assert_eq!(
            (&claims["sub"], &claims["act"]),
            (&json!("acting-1"), &json!({"sub": "acting-staff-1"}))
        );
        let bearer = format!("Bearer {ROOT_KEY}");
        let headers = [
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        for token in [jwt, credential["session_token"].as_str().expect("a token")] {
            let form = format!("token={token}");
            let path = "/oauth2/introspect";
            let introspection = send(node.api, "POST", path, &headers, form.as_bytes());
            assert_eq!(introspection.expect(200, "").body["act"], claims["act"]);
        }
    }
    let user_session = node.create_session("acting-1");
    let details = node
        .get(&format!("/v1/sessions/{}", user_session.id))
        .expect(200, "");
    assert_eq!(details.body["session"].get("actor"), None);
}

#[test]
fn impersonation_is_revoked_with_the_staff_session() {
    let node = node();
    let staff = node.create_session("acting-staff-2");
    let user = node.create_session("acting-2");
    let impersonation = impersonate(node, "acting-2", &staff).body;
    let body = json!({"user_id": "acting-staff-2", "reason": "left the company"});
    let revocation = node.post("/v1/sessions/revoke", &body).expect(200, "");
    assert_eq!(revocation.body["revoked"], 1);
    for credential in ["session_token", "session_jwt"] {
        node.authenticate(&json!({credential: impersonation[credential]}))
            .expect(401, "session_revoked");
    }
    let id = impersonation["session"]["session_id"]
        .as_str()
        .expect("an id");
    let details = node.get(&format!("/v1/sessions/{id}")).expect(200, "").body;
    assert_eq!(details["session"]["revoked"]["by"], staff.id.as_str());
    node.authenticate(&json!({"session_token": user.token}))
        .expect(200, "");
    let position = user.position;
    let response = node.get(&format!("/v1/revocations?after={position}&limit=1000"));
    let revocations = response.expect(200, "").body["revocations"].clone();
    let revocations = revocations.as_array().expect("a list").iter();
    let scopes: Vec<&str> = revocations
        .filter(|entry| entry["index"] == revocation.body["index"])
        .map(|entry| entry["scope"].as_str().expect("a scope"))
        .collect();
    assert_eq!(scopes, ["user", "session"]);
}

#[test]
fn user_can_see_and_revoke_an_impersonation() {
    let node = node();
    let staff = node.create_session("acting-staff-3");
    let user = node.create_session("acting-3");
    let impersonation = impersonate(node, "acting-3", &staff).body;
    let token = impersonation["session_token"].as_str().expect("a token");
    let list = node
        .request_as(&user.token, "GET", "/v1/devices", None)
        .expect(200, "")
        .body;
    let devices = list["devices"].as_array().expect("a list");
    assert_eq!(devices[0].get("actor"), None);
    let actor = json!({"user_id": "acting-staff-3", "reason": "ticket 4711"});
    assert_eq!(devices[1]["actor"], actor);

    for (method, path) in [("GET", "/v1/devices"), ("POST", "/v1/devices/end")] {
        node.request_as(token, method, path, None)
            .expect(403, "insufficient_scope");
    }
    let id = impersonation["session"]["session_id"]
        .as_str()
        .expect("an id");
    let path = format!("/v1/sessions/{id}");
    let factor = json!({"add_factor": {"method": "otp"}});
    let rejection = node.request("PATCH", &path, Some(&factor));
    assert!(
        rejection
            .expect(400, "invalid_field")
            .detail()
            .contains("staff")
    );
    let response = node.authenticate(&json!({"session_token": token, "extend_seconds": 86_400}));
    let expires_at = &response.expect(200, "").body["session"]["expires_at"];
    assert_eq!(
        *expires_at, impersonation["session"]["expires_at"],
        "impersonation is capped at one hour"
    );

    let body = json!({"session_id": id});
    let revocation = node.request_as(&user.token, "POST", "/v1/devices/end", Some(&body));
    assert_eq!(revocation.expect(200, "").body["revoked"], 1);
    node.authenticate(&json!({"session_token": token}))
        .expect(401, "session_revoked");
}

#[test]
fn invalid_actor_is_rejected_with_a_reason() {
    let node = node();
    let staff = node.create_session("acting-staff-4");
    let anonymous = node.post("/v1/sessions", &json!({})).expect(201, "");
    let impersonation_token = impersonate(node, "acting-4", &staff).json_string("/session_token");
    let revoked_session = node.create_session("acting-staff-4");
    node.post(
        "/v1/sessions/revoke",
        &json!({"session_id": revoked_session.id}),
    )
    .expect(200, "");
    let reason = "ticket 4711";
    for (actor, status, code, expected_detail) in [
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
            json!({"session_token": impersonation_token, "reason": reason}),
            400,
            "invalid_field",
            "own session",
        ),
        (
            json!({"session_token": anonymous.json_string("/session_token"), "reason": reason}),
            400,
            "invalid_field",
            "anonymous session",
        ),
        (
            json!({"session_token": revoked_session.token, "reason": reason}),
            401,
            "session_revoked",
            "actor: ",
        ),
        (
            json!({"session_id": revoked_session.id, "reason": reason}),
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
        let rejection = create_with_actor(node, "acting-4", &actor).expect(status, code);
        assert!(
            rejection.detail().contains(expected_detail),
            "{actor}: {rejection:?}"
        );
    }
    let actor = json!({"session_token": staff.token, "reason": reason});
    create_with_actor(node, "acting-staff-4", &actor).expect(400, "invalid_field");
    for body in [
        json!({"actor": actor}),
        json!({"user_id": "acting-4", "actor": actor, "factors": [{"method": "pwd"}]}),
    ] {
        node.post("/v1/sessions", &body)
            .expect(400, "invalid_field");
    }
    for (claim, expected_detail) in [("act", "actor"), ("sub", "sets"), ("cnf", "standard")] {
        let body = json!({"user_id": "acting-4", "claims": {claim: "x"}});
        let rejection = node
            .post("/v1/sessions", &body)
            .expect(400, "invalid_field");
        assert!(
            rejection.detail().contains(expected_detail),
            "{rejection:?}"
        );
    }
}

#[test]
fn impersonation_is_audited_with_its_reason() {
    let node = node();
    let staff = node.create_session("acting-staff-5");
    impersonate(node, "acting-5", &staff);
    let mut audit_entry = Value::Null;
    wait_until("the impersonation is in the audit log", || {
        let entries =
            node.get("/admin/v1/audit?limit=1000").expect(200, "").body["entries"].clone();
        let entries = entries.as_array().expect("a list");
        let is_impersonation = |entry: &&Value| {
            let target = entry["target"].as_str().unwrap_or_default();
            target.starts_with("user_id acting-5,")
        };
        audit_entry = entries
            .iter()
            .find(is_impersonation)
            .cloned()
            .unwrap_or_default();
        audit_entry != Value::Null
    });
    let target = format!(
        "user_id acting-5, actor acting-staff-5, session_id {}",
        staff.id
    );
    assert_eq!(audit_entry["target"], target);
    assert_eq!(
        (&audit_entry["reason"], &audit_entry["key_name"]),
        (&json!("ticket 4711"), &json!("root"))
    );
    assert_eq!(audit_entry["path"], "/v1/sessions");
    let entries = node.get("/admin/v1/audit?limit=1000").expect(200, "").body["entries"].clone();
    let is_regular_login = |entry: &Value| {
        let target = entry["target"].as_str().unwrap_or_default();
        entry["path"] == "/v1/sessions" && entry["status"] == 201 && !target.contains(", actor ")
    };
    let regular_login = entries
        .as_array()
        .expect("a list")
        .iter()
        .find(|entry| is_regular_login(entry));
    assert_eq!(regular_login, None, "regular logins are not audited");
}
