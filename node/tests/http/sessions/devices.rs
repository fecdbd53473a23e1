//! "Your devices": a user's session lists and revokes that user's other sessions.

use crate::client::send;
use crate::node::{HttpNode, HttpSession, NewApiKey, node};
use serde_json::{Value, json};
use test_support::wait_until;

const CHROME: &str = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/131.0.0.0 Safari/537.36";

fn devices(node: HttpNode, session: &HttpSession) -> Vec<Value> {
    let reply = node
        .ask_as(&session.token, "GET", "/v1/devices", None)
        .expect(200, "");
    assert_eq!(reply.header("cache-control"), Some("no-store"));
    assert_eq!(reply.header("access-control-allow-origin"), None);
    reply.body["devices"].as_array().expect("a list").clone()
}

fn ids(devices: &[Value]) -> Vec<&str> {
    let ids = devices.iter().map(|it| it["session_id"].as_str());
    ids.map(|id| id.expect("an id")).collect()
}

/// Revokes devices and returns the number revoked.
fn end(node: HttpNode, by: &HttpSession, body: &Value) -> u64 {
    let reply = node.ask_as(&by.token, "POST", "/v1/devices/end", Some(body));
    reply.expect(200, "").body["revoked"]
        .as_u64()
        .expect("a number")
}

#[test]
fn session_lists_itself_before_the_others() {
    let node = node();
    let attributes = json!({"user_agent": CHROME, "ip_address": "203.0.113.69", "place": "Berlin"});
    let laptop = node.start_with(&json!({"user_id": "devices-1", "attributes": attributes}));
    let odd = json!({"user_agent": {"a": 1}, "ip_address": 7, "place": ""});
    let phone = node.start_with(&json!({"user_id": "devices-1", "attributes": odd}));
    let tablet = node.start("devices-1");
    node.start("devices-2");

    let found = devices(node, &laptop);
    assert_eq!(ids(&found), [&laptop.id, &tablet.id, &phone.id]);
    let shown = &found[0];
    assert_eq!(shown["current"], true);
    assert_eq!(shown["device"], "Chrome on macOS");
    assert_eq!(shown["place"], "Berlin");
    assert_eq!(shown["ip_address"], "203.0.113.69");
    assert!(shown["started_at"].is_string() && shown["last_seen_at"].is_string());
    assert_eq!(found[2]["current"], false);
    for name in ["device", "place", "ip_address"] {
        assert_eq!(found[2][name], Value::Null, "{name}");
    }
    let one = node.ask_as(&phone.token, "GET", "/v1/devices?limit=1", None);
    let one = one.expect(200, "").body["devices"].clone();
    assert_eq!(ids(one.as_array().expect("a list")), [&phone.id]);
}

#[test]
fn user_ends_one_device_or_all_others() {
    let node = node();
    let sessions: Vec<_> = (0..4).map(|_| node.start("devices-3")).collect();
    let stranger = node.start("devices-4");
    let [own, second, ..] = &sessions[..] else {
        unreachable!("there are four")
    };
    for unknown in [stranger.id.as_str(), "ses_AAAAAAAAAAAAAAAAAAAAAA", "x"] {
        assert_eq!(end(node, own, &json!({"session_id": unknown})), 0);
    }
    assert_eq!(devices(node, &stranger).len(), 1);

    assert_eq!(end(node, own, &json!({"session_id": second.id})), 1);
    node.authenticate(&json!({"session_token": second.token}))
        .expect(401, "session_revoked");
    let shown = node.get(&format!("/v1/sessions/{}", second.id)).body;
    assert_eq!(shown["session"]["revoked"]["by"], own.id.as_str());
    assert_eq!(shown["session"]["revoked"]["reason"], "ended by the user");

    let once = [("Idempotency-Key", "devices-3")];
    let bearer = format!("Bearer {}", own.token);
    let end_others = |key: &[(&str, &str)]| {
        let json = ("Content-Type", "application/json");
        let headers = [&[("Authorization", bearer.as_str()), json], key].concat();
        let body = br#"{"others":true}"#;
        send(node.api, "POST", "/v1/devices/end", &headers, body).expect(200, "")
    };
    assert_eq!(end_others(&once).body["revoked"], 2);
    let repeated = end_others(&once);
    assert_eq!(repeated.header("idempotency-replayed"), Some("true"));
    assert_eq!(repeated.body["revoked"], 2);
    assert_eq!(ids(&devices(node, own)), [&own.id]);
    assert_eq!(end_others(&[]).body["revoked"], 0);

    assert_eq!(end(node, own, &json!({"session_id": own.id})), 1);
    node.ask_as(&own.token, "GET", "/v1/devices", None)
        .expect(401, "session_revoked");
}

#[test]
fn every_other_credential_is_refused_clearly() {
    let node = node();
    let session = node.start("devices-5");
    let visitor = node.post("/v1/sessions", &json!({})).expect(201, "");
    let key = node.api_key("devices", &["sessions:read"]).key;
    let unknown = format!("cft_{}", "A".repeat(43));
    for (credential, code, says) in [
        (session.jwt.as_str(), "token_invalid", "not a JWT"),
        (&key, "token_invalid", "not an API key"),
        ("cft_x", "token_invalid", "malformed"),
        (
            &visitor.text_of("/session_token"),
            "token_invalid",
            "anonymous session",
        ),
        (&unknown, "session_not_found", "log in"),
    ] {
        for (method, path) in [("GET", "/v1/devices"), ("POST", "/v1/devices/end")] {
            let reply = node
                .ask_as(credential, method, path, None)
                .expect(401, code);
            assert!(reply.detail().contains(says), "{reply:?}");
            let challenge = reply.header("www-authenticate").expect("a challenge");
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
        node.ask_as(&session.token, "POST", "/v1/devices/end", Some(&body))
            .expect(400, "invalid_field");
    }
}

/// An `own_sessions` key must not gain access to other applications through its users' tokens.
#[test]
fn devices_are_those_of_one_application() {
    let node = node();
    let start = |key: &NewApiKey| {
        let body = json!({"user_id": "devices-6", "session_token": format!("{:x<30}", key.id)});
        let reply = node.ask_as(&key.key, "POST", "/v1/sessions", Some(&body));
        reply.expect(201, "").body
    };
    let keys = ["devices shop", "devices mail"].map(|name| node.api_key(name, &["sessions:write"]));
    let [shop, mail] = keys.each_ref().map(start);
    let token = shop["session_token"].as_str().expect("a token");
    let listed = node.ask_as(token, "GET", "/v1/devices", None).body;
    assert_eq!(listed["devices"].as_array().map(Vec::len), Some(1));
    let mail_id = &mail["session"]["session_id"];
    for body in [json!({"session_id": mail_id}), json!({"others": true})] {
        let ended = node.ask_as(token, "POST", "/v1/devices/end", Some(&body));
        assert_eq!(ended.expect(200, "").body["revoked"], 0);
    }
}

#[test]
fn audit_log_names_the_session_of_the_user() {
    let node = node();
    let (own, other) = (node.start("devices-7"), node.start("devices-7"));
    end(node, &own, &json!({"session_id": other.id}));
    end(node, &own, &json!({"others": true}));
    let mut found = Vec::new();
    wait_until("both calls are in the audit log", || {
        let path = format!("/admin/v1/audit?limit=1000&key_name={}", own.id);
        let entries = node.get(&path).expect(200, "").body["entries"].clone();
        found = entries.as_array().expect("a list").clone();
        found.len() == 2
    });
    let targets = found
        .iter()
        .map(|entry| entry["target"].as_str().expect("a target"));
    let expected = [
        format!("session_id {}", other.id),
        "the other sessions of user_id devices-7".to_owned(),
    ];
    assert_eq!(targets.collect::<Vec<_>>(), expected);
    assert_eq!(found[0]["key_id"], Value::Null);
    assert_eq!(found[0]["path"], "/v1/devices/end");
}
