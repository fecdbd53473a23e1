//! Lists, revocations, and changes of the sessions that a selector matches.

mod overlap;
mod replaced_tokens;
mod selectors;

use crate::feed::EventStream;
use crate::node::{HttpNode, HttpSession, start_node, start_shared};
use serde_json::{Value, json};
use std::sync::OnceLock;

const REVOKE: &str = "/v1/sessions/revoke";
const CHANGE: &str = "/v1/sessions/change";

/// Returns a node without stored logins, which would make the revocation of a tag fail.
fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("operations", |_| {}))
}

fn log_in(node: HttpNode, user: &str, tags: &[&str]) -> HttpSession {
    node.create_session_with(&json!({"user_id": user, "tags": tags, "claims": {"role": "admin"}}))
}

fn path(session: &HttpSession) -> String {
    format!("/v1/sessions/{}", session.id)
}

#[track_caller]
fn expect_token(node: HttpNode, session: &HttpSession, status: u16, code: &str) -> Value {
    let response = node.authenticate(&json!({"session_token": session.token}));
    response.expect(status, code).body
}

/// Follows the cursor to the last page.
fn list_ids(node: HttpNode, query: &str) -> Vec<String> {
    let mut ids = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = node.get(&format!("/v1/sessions?{query}{cursor}"));
        let page = page.expect(200, "").body;
        let sessions = page["sessions"].as_array().unwrap().iter();
        ids.extend(sessions.map(|session| session["session_id"].as_str().unwrap().to_owned()));
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return ids,
        }
    }
}

#[test]
fn list_dry_run_and_revocation_select_the_same_sessions() {
    let node = node();
    let ann = log_in(node, "select-ann", &["select:b", "select:a", "select:b"]);
    let bob = log_in(node, "select-bob", &["select:a"]);
    let other = log_in(node, "select-ann", &["select:c"]);
    let session = &expect_token(node, &ann, 200, "")["session"];
    assert_eq!(session["tags"], json!(["select:a", "select:b"]));
    assert_eq!(list_ids(node, "tag=select:a&limit=1"), [&*ann.id, &*bob.id]);
    assert_eq!(
        list_ids(node, "tag=select:a&user_id=select-ann"),
        [&*ann.id]
    );

    let dry_run = node.post(REVOKE, &json!({"tag": "select:a", "dry_run": true}));
    assert_eq!(dry_run.expect(200, "").body["revoked"], 2);
    expect_token(node, &bob, 200, "");
    for (selector, count) in [
        (json!({"tag": "select:a", "user_id": "select-ann"}), 1),
        (json!({"tag": "select:a", "except_session_id": bob.id}), 0),
        (json!({"tag": "select:a"}), 1),
    ] {
        let response = node.post(REVOKE, &selector).expect(200, "");
        assert_eq!(response.body["revoked"], count, "{selector}");
    }
    expect_token(node, &ann, 401, "session_revoked");
    expect_token(node, &bob, 401, "session_revoked");
    expect_token(node, &other, 200, "");
}

#[test]
fn invalid_tags_and_selectors_are_rejected() {
    let node = node();
    let many: Vec<_> = (0..17).map(|number| number.to_string()).collect();
    let login = |tags| json!({"user_id": "invalid-tags", "tags": tags});
    for (target, body) in [
        ("/v1/sessions", login(json!(many))),
        ("/v1/sessions", login(json!([""]))),
        ("/v1/sessions", login(json!(["a\nb"]))),
        ("/v1/sessions", login(json!(["x".repeat(129)]))),
        ("/v1/sessions", json!({"tags": ["anonymous"]})),
        (REVOKE, json!({"tag": ""})),
        (REVOKE, json!({"provider": "unknown"})),
        (REVOKE, json!({"tag": "a", "replace_token": true})),
        (CHANGE, json!({"claims": {"a": 1}})),
        (CHANGE, json!({"tag": "a"})),
        (CHANGE, json!({"tag": "a", "claims": {"sub": "eve"}})),
        (CHANGE, json!({"tag": "a", "max_age_seconds": 0})),
    ] {
        let response = node.post(target, &body);
        assert_eq!(response.status, 400, "{body}: {response:?}");
    }
    assert_eq!(node.get("/v1/sessions").status, 400);
}

#[test]
fn response_waits_for_the_last_batch_and_a_retry_repeats_it() {
    let (node, _stopper) = start_node("http-operation-batches");
    let sessions: Vec<_> = (0..520)
        .map(|number| log_in(node, &format!("user-{number}"), &["org"]))
        .collect();
    let mut stream = EventStream::open(node, "", "");
    let body = json!({"tag": "org", "reason": "contract ended"});
    let revoke = || {
        let key = [("Idempotency-Key", "a-key-for-a-large-organization")];
        let response = node.request_with_headers("POST", REVOKE, &key, Some(&body));
        response.expect(200, "").body
    };
    let response = revoke();
    assert_eq!(response["revoked"], 520);
    expect_token(node, &sessions[519], 401, "session_revoked");
    let mut batches = Vec::new();
    loop {
        let event = stream.next_named("revocation").data;
        batches.push(event["revocations"].as_array().unwrap().len());
        if event["index"] == response["index"] {
            break;
        }
    }
    assert_eq!((batches[0], batches.iter().sum()), (250, 520));
    let (_, full_batches) = batches.split_last().unwrap();
    assert!(
        full_batches.iter().all(|size| (50..=250).contains(size)),
        "{batches:?}"
    );

    let later = log_in(node, "later", &["org"]);
    let retry = revoke();
    assert_eq!(
        [&retry["revoked"], &retry["index"]],
        [&response["revoked"], &response["index"]]
    );
    expect_token(node, &later, 200, "");
}

#[test]
fn change_merges_claims_lowers_limits_and_invalidates_jwts() {
    let node = node();
    let ann = log_in(node, "change-ann", &["change:a"]);
    let bob = log_in(node, "change-bob", &["change:b"]);
    let body = json!({"tag": "change:a", "claims": {"plan": "free"}, "idle_timeout_seconds": 900, "max_age_seconds": 3600});
    let response = node.post(CHANGE, &body).expect(200, "").body;
    assert_eq!([&response["changed"], &response["revoked"]], [1, 0]);
    let session = expect_token(node, &ann, 200, "")["session"].clone();
    assert_eq!(session["claims"], json!({"role": "admin", "plan": "free"}));
    assert_eq!(session["max_age_seconds"], 3600);
    assert!(session["idle_expires_at"].as_str() < session["expires_at"].as_str());
    let stored_jwt = |session: &HttpSession| {
        let response = node.authenticate(&json!({"session_jwt": session.jwt}));
        response.expect(200, "").body["session"]["version"].clone()
    };
    assert_eq!([stored_jwt(&ann), stored_jwt(&bob)], [2, 1]);

    let extend = json!({"session_token": ann.token, "extend_seconds": 86_400});
    let extended = node.authenticate(&extend);
    let raise = json!({"max_age_seconds": 7200});
    let raised = node.request("PATCH", &path(&ann), Some(&raise));
    for response in [extended, raised] {
        let expires_at = &response.expect(200, "").body["session"]["expires_at"];
        assert_eq!(*expires_at, session["expires_at"]);
    }
}

#[test]
fn switching_organizations_moves_a_session_to_the_new_tag() {
    let node = node();
    let session = log_in(node, "switch-ann", &["switch:a"]);
    let deferred = json!({"tags": ["switch:b"], "apply": "next_jwt"});
    (node.request("PATCH", &path(&session), Some(&deferred))).expect(400, "invalid_field");
    let response = node.request(
        "PATCH",
        &path(&session),
        Some(&json!({"tags": ["switch:b"]})),
    );
    assert!(response.expect(200, "").body["position"].is_string());
    assert!(list_ids(node, "tag=switch:a").is_empty());
    assert_eq!(list_ids(node, "tag=switch:b"), [&*session.id]);
}

#[test]
fn application_reaches_only_its_own_tags_and_needs_the_scopes() {
    let (node, _stopper) = start_node("http-operation-reach");
    let writer = node.create_api_key("writer", &["sessions:write"]).key;
    let [shop, blog] = ["shop", "blog"].map(|name| {
        let response = node.post("/admin/v1/applications", &json!({"name": name}));
        let key = response.expect(201, "").json_string("/key");
        let login = json!({"user_id": "ann", "tags": ["org"]});
        (node.request_as(&key, "POST", "/v1/sessions", Some(&login))).expect(201, "");
        key
    });
    let revoke = json!({"tag": "org"});
    let change = json!({"tag": "org", "claims": {"a": 1}});
    node.post(REVOKE, &revoke).expect(409, "user_ambiguous");
    node.post(CHANGE, &change).expect(409, "user_ambiguous");
    let as_shop = |target, body| node.request_as(&shop, "POST", target, Some(body)).body;
    assert_eq!(as_shop(CHANGE, &change)["changed"], 1);
    assert_eq!(as_shop(REVOKE, &revoke)["revoked"], 1);
    for (key, expected) in [(&shop, json!(null)), (&blog, json!({}))] {
        let page = node.request_as(key, "GET", "/v1/sessions?tag=org", None);
        assert_eq!(page.expect(200, "").body["sessions"][0]["claims"], expected);
    }

    for body in [
        json!({"tag": "org", "max_age_seconds": 1}),
        json!({"tag": "org", "claims": {"a": 1}, "dry_run": true}),
    ] {
        let response = node.request_as(&writer, "POST", CHANGE, Some(&body));
        response.expect(403, "insufficient_scope");
    }
}
