//! Responding to a compromise: what is revoked, and which requests are rejected before anything is
//! revoked.

use crate::node::{HttpNode, ROOT_KEY, start_node};
use curfew_crypto::tokens;
use serde_json::{Value, json};
use test_support::wait_until;

const REPLACE_PATH: &str = "/admin/v1/secrets/replace";
const NEW_KEY: &str = "the-root-key-from-after-the-theft!!!";

/// SHA-256 of [`NEW_KEY`] in base64url.
fn new_hash() -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(tokens::hash_api_key(NEW_KEY).0)
}

fn status_with_key(node: HttpNode, key: &str) -> u16 {
    node.request_as(key, "GET", "/v1/users/nobody/sessions", None)
        .status
}

#[test]
fn secret_replacement_revokes_root_key_sessions_and_api_keys() {
    let (node, stopper) = start_node("http-theft");
    let session = node.create_session("theft-1");
    let key = node.create_api_key("theft-1", &["sessions:read"]);
    node.post(REPLACE_PATH, &json!({}))
        .expect(400, "invalid_field");
    node.post(REPLACE_PATH, &json!({"root_key_hash": "x"}))
        .expect(400, "invalid_field");
    let limited_key = node.create_api_key("theft-2", &["admin:keys"]);
    node.request_as(
        &limited_key.key,
        "POST",
        REPLACE_PATH,
        Some(&json!({"dry_run": true})),
    )
    .expect(403, "insufficient_scope");
    let rejection = node
        .post(REPLACE_PATH, &json!({"root_key_hash": new_hash()}))
        .expect(409, "conflict");
    assert!(
        rejection
            .detail()
            .contains("already encrypts the signing keys"),
        "{rejection:?}"
    );

    let plan = node
        .post(REPLACE_PATH, &json!({"dry_run": true, "rewrapped": true}))
        .expect(200, "");
    let expected_counts =
        json!({"signing_keys": 2, "sessions": 1, "api_keys": 2, "invitations": 0, "cas": 0});
    assert_eq!(
        (
            &plan.body["ended"],
            &plan.body["replaced_at"],
            &plan.body["by_this_request"]
        ),
        (&expected_counts, &Value::Null, &json!(false))
    );
    assert_eq!(plan.body["api_keys"], json!(["theft-1", "theft-2"]));
    assert!(
        status_with_key(node, ROOT_KEY) == 200 && status_with_key(node, &key.key) == 200,
        "a dry run revokes nothing"
    );

    let replacement = node
        .post(
            REPLACE_PATH,
            &json!({"root_key_hash": new_hash(), "rewrapped": true}),
        )
        .expect(200, "");
    assert_eq!(
        (
            &replacement.body["ended"],
            &replacement.body["by_this_request"]
        ),
        (&expected_counts, &json!(true))
    );
    assert_eq!(
        (
            status_with_key(node, ROOT_KEY),
            status_with_key(node, &key.key),
            status_with_key(node, NEW_KEY)
        ),
        (401, 401, 200)
    );
    for credential in [
        json!({"session_token": session.token}),
        json!({"session_jwt": session.jwt}),
    ] {
        assert_eq!(
            node.request_as(
                NEW_KEY,
                "POST",
                "/v1/sessions/authenticate",
                Some(&credential)
            )
            .status,
            401
        );
    }
    let body = json!({"root_key_hash": new_hash()});
    let retry = node
        .request_as(NEW_KEY, "POST", REPLACE_PATH, Some(&body))
        .expect(200, "");
    assert_eq!(
        (&retry.body["replaced_at"], &retry.body["by_this_request"]),
        (&replacement.body["replaced_at"], &json!(false))
    );

    let rotation = node
        .request_as(
            NEW_KEY,
            "POST",
            &format!("{}/rotate", key.path()),
            Some(&json!({})),
        )
        .expect(200, "");
    assert_eq!(
        status_with_key(node, &rotation.json_string("/key")),
        200,
        "the API key works again with a new secret"
    );
    let dry_run = node
        .request_as(
            NEW_KEY,
            "POST",
            REPLACE_PATH,
            Some(&json!({"dry_run": true})),
        )
        .expect(200, "");
    assert_eq!(dry_run.body["api_keys"], json!(["theft-2"]));
    wait_until("the call is in the audit log", || {
        let log = node.request_as(NEW_KEY, "GET", "/admin/v1/audit?limit=1000", None);
        let mut entries = log.body["entries"].as_array().into_iter().flatten();
        entries.any(|entry| {
            entry["path"] == REPLACE_PATH
                && entry["status"] == 200
                && entry["target"] == "stolen data"
        })
    });
    stopper.stop().expect("a clean stop");
}
