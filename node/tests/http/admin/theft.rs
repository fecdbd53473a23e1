//! Responding to a compromise: what is revoked, and which requests are rejected before anything is
//! revoked.

use crate::node::{HttpNode, KEY, start_in};
use curfew_crypto::tokens;
use serde_json::{Value, json};
use test_support::wait_until;

const REPLACE: &str = "/admin/v1/secrets/replace";
const NEW_KEY: &str = "the-root-key-from-after-the-theft!!!";

/// SHA-256 of [`NEW_KEY`] in base64url.
fn new_hash() -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(tokens::hash_key(NEW_KEY).0)
}

fn status(node: HttpNode, key: &str) -> u16 {
    node.ask_as(key, "GET", "/v1/users/nobody/sessions", None)
        .status
}

#[test]
fn replacement_ends_root_key_sessions_and_api_keys() {
    let (node, stopper) = start_in("http-theft");
    let (session, key) = (
        node.start("theft-1"),
        node.api_key("theft-1", &["sessions:read"]),
    );
    node.post(REPLACE, &json!({})).expect(400, "invalid_field");
    node.post(REPLACE, &json!({"root_key_hash": "x"}))
        .expect(400, "invalid_field");
    let limited = node.api_key("theft-2", &["admin:keys"]);
    node.ask_as(
        &limited.key,
        "POST",
        REPLACE,
        Some(&json!({"dry_run": true})),
    )
    .expect(403, "insufficient_scope");
    let refused = node
        .post(REPLACE, &json!({"root_key_hash": new_hash()}))
        .expect(409, "conflict");
    assert!(
        refused
            .detail()
            .contains("already encrypts the signing keys"),
        "{refused:?}"
    );

    let plan = node
        .post(REPLACE, &json!({"dry_run": true, "rewrapped": true}))
        .expect(200, "");
    let ended =
        json!({"signing_keys": 2, "sessions": 1, "api_keys": 2, "invitations": 0, "cas": 0});
    assert_eq!(
        (
            &plan.body["ended"],
            &plan.body["replaced_at"],
            &plan.body["by_this_request"]
        ),
        (&ended, &Value::Null, &json!(false))
    );
    assert_eq!(plan.body["api_keys"], json!(["theft-1", "theft-2"]));
    assert!(
        status(node, KEY) == 200 && status(node, &key.key) == 200,
        "a dry run ends nothing"
    );

    let done = node
        .post(
            REPLACE,
            &json!({"root_key_hash": new_hash(), "rewrapped": true}),
        )
        .expect(200, "");
    assert_eq!(
        (&done.body["ended"], &done.body["by_this_request"]),
        (&ended, &json!(true))
    );
    assert_eq!(
        (
            status(node, KEY),
            status(node, &key.key),
            status(node, NEW_KEY)
        ),
        (401, 401, 200)
    );
    for credential in [
        json!({"session_token": session.token}),
        json!({"session_jwt": session.jwt}),
    ] {
        assert_eq!(
            node.ask_as(
                NEW_KEY,
                "POST",
                "/v1/sessions/authenticate",
                Some(&credential)
            )
            .status,
            401
        );
    }
    let again = json!({"root_key_hash": new_hash()});
    let again = node
        .ask_as(NEW_KEY, "POST", REPLACE, Some(&again))
        .expect(200, "");
    assert_eq!(
        (&again.body["replaced_at"], &again.body["by_this_request"]),
        (&done.body["replaced_at"], &json!(false))
    );

    let rotated = node
        .ask_as(
            NEW_KEY,
            "POST",
            &format!("{}/rotate", key.path()),
            Some(&json!({})),
        )
        .expect(200, "");
    assert_eq!(
        status(node, &rotated.text_of("/key")),
        200,
        "the API key goes on with a new secret"
    );
    let again = node
        .ask_as(NEW_KEY, "POST", REPLACE, Some(&json!({"dry_run": true})))
        .expect(200, "");
    assert_eq!(again.body["api_keys"], json!(["theft-2"]));
    wait_until("the call is in the audit log", || {
        let log = node.ask_as(NEW_KEY, "GET", "/admin/v1/audit?limit=1000", None);
        let mut entries = log.body["entries"].as_array().into_iter().flatten();
        entries.any(|entry| {
            entry["path"] == REPLACE && entry["status"] == 200 && entry["target"] == "stolen data"
        })
    });
    stopper.stop().expect("a clean stop");
}
