//! "Your devices": a user's session lists and revokes that user's other sessions.

use crate::client::send;
use crate::node::{HttpNode, HttpSession, NewApiKey, node};
use serde_json::{Value, json};
use test_support::wait_until;

const CHROME: &str = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/131.0.0.0 Safari/537.36";

fn list_devices(node: HttpNode, session: &HttpSession) -> Vec<Value> {
    let response = node
        .request_as(&session.token, "GET", "/v1/devices", None)
        .expect(200, "");
    assert_eq!(response.header("cache-control"), Some("no-store"));
    assert_eq!(response.header("access-control-allow-origin"), None);
    response.body["devices"].as_array().expect("a list").clone()
}

fn ids(devices: &[Value]) -> Vec<&str> {
    let ids = devices.iter().map(|device| device["session_id"].as_str());
    ids.map(|id| id.expect("an id")).collect()
}

/// Revokes devices and returns the number revoked.
fn revoke_devices(node: HttpNode, session: &HttpSession, body: &Value) -> u64 {
    let response = node.request_as(&session.token, "POST", "/v1/devices/end", Some(body));
    response.expect(200, "").body["revoked"]
        .as_u64()
        .expect("a number")
}

#[test]
fn current_device_is_listed_first() {
    let node = node();
    let attributes = json!({"user_agent": CHROME, "ip_address": "203.0.113.69", "place": "Berlin"});
    let laptop =
        node.create_session_with(&json!({"user_id": "devices-1", "attributes": attributes}));
    let invalid_attributes = json!({"user_agent": {"a": 1}, "ip_address": 7, "place": ""});
    let phone = node
        .create_session_with(&json!({"user_id": "devices-1", "attributes": invalid_attributes}));
    let tablet = node.create_session("devices-1");
    node.create_session("devices-2");

    let devices = list_devices(node, &laptop);
    assert_eq!(ids(&devices), [&laptop.id, &tablet.id, &phone.id]);
    let current = &devices[0];
    assert_eq!(current["current"], true);
    assert_eq!(current["device"], "Chrome on macOS");
    assert_eq!(current["place"], "Berlin");
    assert_eq!(current["ip_address"], "203.0.113.69");
    assert!(current["started_at"].is_string() && current["last_seen_at"].is_string());
    assert_eq!(devices[2]["current"], false);
    for name in ["device", "place", "ip_address"] {
        assert_eq!(devices[2][name], Value::Null, "{name}");
    }
    let response = node.request_as(&phone.token, "GET", "/v1/devices?limit=1", None);
    let page = response.expect(200, "").body["devices"].clone();
    assert_eq!(ids(page.as_array().expect("a list")), [&phone.id]);
}

#[test]
fn user_can_revoke_one_device_or_all_others() {
    let node = node();
    let sessions: Vec<_> = (0..4).map(|_| node.create_session("devices-3")).collect();
    let other_user = node.create_session("devices-4");
    let [current, second, ..] = &sessions[..] else {
        unreachable!("there are four")
    };
    for unknown in [other_user.id.as_str(), "ses_AAAAAAAAAAAAAAAAAAAAAA"] {
        assert_eq!(
            revoke_devices(node, current, &json!({"session_id": unknown})),
            0
        );
    }
    for malformed in [
        json!({"session_id": "x"}),
        json!({"session_id": null, "others": true}),
    ] {
        node.request_as(&current.token, "POST", "/v1/devices/end", Some(&malformed))
            .expect(400, "invalid_field");
    }
    assert_eq!(list_devices(node, &other_user).len(), 1);

    assert_eq!(
        revoke_devices(node, current, &json!({"session_id": second.id})),
        1
    );
    node.authenticate(&json!({"session_token": second.token}))
        .expect(401, "session_revoked");
    let details = node.get(&format!("/v1/sessions/{}", second.id)).body;
    assert_eq!(details["session"]["revoked"]["by"], current.id.as_str());
    assert_eq!(details["session"]["revoked"]["reason"], "ended by the user");

    let idempotency_header = [("Idempotency-Key", "devices-3")];
    let bearer = format!("Bearer {}", current.token);
    let revoke_others = |extra_headers: &[(&str, &str)]| {
        let json = ("Content-Type", "application/json");
        let headers = [&[("Authorization", bearer.as_str()), json], extra_headers].concat();
        let body = br#"{"others":true}"#;
        send(node.api, "POST", "/v1/devices/end", &headers, body).expect(200, "")
    };
    assert_eq!(revoke_others(&idempotency_header).body["revoked"], 2);
    let retry = revoke_others(&idempotency_header);
    assert_eq!(retry.header("idempotency-replayed"), Some("true"));
    assert_eq!(retry.body["revoked"], 2);
    assert_eq!(ids(&list_devices(node, current)), [&current.id]);
    assert_eq!(revoke_others(&[]).body["revoked"], 0);

    assert_eq!(
        revoke_devices(node, current, &json!({"session_id": current.id})),
        1
    );
    node.request_as(&current.token, "GET", "/v1/devices", None)
        .expect(401, "session_revoked");
}

#[test]
fn device_routes_accept_only_a_user_session_token() {
    let node = node();
    let session = node.create_session("devices-5");
    let anonymous = node.post("/v1/sessions", &json!({})).expect(201, "");
    let key = node.create_api_key("devices", &["sessions:read"]).key;
    let unknown = format!("cft_{}", "A".repeat(43));
    for (credential, code, expected_detail) in [
        (session.jwt.as_str(), "token_invalid", "not a JWT"),
        (&key, "token_invalid", "not an API key"),
        ("cft_x", "token_invalid", "malformed"),
        (
            &anonymous.json_string("/session_token"),
            "token_invalid",
            "anonymous session",
        ),
        (&unknown, "session_not_found", "log in"),
    ] {
        for (method, path) in [("GET", "/v1/devices"), ("POST", "/v1/devices/end")] {
            let response = node
                .request_as(credential, method, path, None)
                .expect(401, code);
            assert!(response.detail().contains(expected_detail), "{response:?}");
            let challenge = response.header("www-authenticate").expect("a challenge");
            assert!(challenge.contains("error=\"invalid_token\""), "{challenge}");
        }
    }
    for headers in [&[][..], &[("Authorization", "Basic cm9vdDpyb290")]] {
        send(node.api, "GET", "/v1/devices", headers, b"").expect(401, "token_missing");
    }
    for body in [
        json!({}),
        json!({"others": false}),
        json!({"session_id": ""}),
        json!({"session_id": session.id, "others": true}),
    ] {
        node.request_as(&session.token, "POST", "/v1/devices/end", Some(&body))
            .expect(400, "invalid_field");
    }
}

/// An `own_sessions` key must not gain access to other applications through its users' tokens.
#[test]
fn devices_are_scoped_to_the_application() {
    let node = node();
    let start = |key: &NewApiKey| {
        let body = json!({"user_id": "devices-6", "session_token": format!("{:x<30}", key.id)});
        let response = node.request_as(&key.key, "POST", "/v1/sessions", Some(&body));
        response.expect(201, "").body
    };
    let keys =
        ["devices shop", "devices mail"].map(|name| node.create_api_key(name, &["sessions:write"]));
    let [shop, mail] = keys.each_ref().map(start);
    let token = shop["session_token"].as_str().expect("a token");
    let list = node.request_as(token, "GET", "/v1/devices", None).body;
    assert_eq!(list["devices"].as_array().map(Vec::len), Some(1));
    let mail_id = &mail["session"]["session_id"];
    for body in [json!({"session_id": mail_id}), json!({"others": true})] {
        let response = node.request_as(token, "POST", "/v1/devices/end", Some(&body));
        assert_eq!(response.expect(200, "").body["revoked"], 0);
    }
}

#[test]
fn audit_log_records_the_calling_session() {
    let node = node();
    let current = node.create_session("devices-7");
    let other = node.create_session("devices-7");
    revoke_devices(node, &current, &json!({"session_id": other.id}));
    revoke_devices(node, &current, &json!({"others": true}));
    let mut audit_entries = Vec::new();
    wait_until("both calls are in the audit log", || {
        let path = format!("/admin/v1/audit?limit=1000&key_name={}", current.id);
        let entries = node.get(&path).expect(200, "").body["entries"].clone();
        audit_entries = entries.as_array().expect("a list").clone();
        audit_entries.len() == 2
    });
    let targets = audit_entries
        .iter()
        .map(|entry| entry["target"].as_str().expect("a target"));
    let expected = [
        format!("session_id {} user_id devices-7", other.id),
        format!("user_id devices-7 except {}", current.id),
    ];
    assert_eq!(targets.collect::<Vec<_>>(), expected);
    assert_eq!(audit_entries[0]["key_id"], Value::Null);
    assert_eq!(audit_entries[0]["path"], "/v1/devices/end");
}
