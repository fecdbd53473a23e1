//! The backup route. Restores are tested in `tests/process/backup/mod.rs`.

use crate::node::{ROOT_KEY, node};
use serde_json::json;

#[test]
fn backup_contains_no_plaintext_secrets() {
    let node = node();
    let session = node.create_session("backup-user-in-plain-text");
    let passphrase = "correct horse battery staple";
    for body in [None, Some(json!({ "passphrase": passphrase }))] {
        let response = node
            .request("POST", "/admin/v1/backup", body.as_ref())
            .expect(200, "");
        assert_eq!(
            response.header("content-type"),
            Some("application/octet-stream")
        );
        assert!(
            response.text.starts_with("CURFBKUP") && response.text.contains("\"cluster\""),
            "{}",
            response.text
        );
        for secret in [
            ROOT_KEY,
            passphrase,
            &session.token,
            &session.id,
            "backup-user-in-plain-text",
        ] {
            assert!(
                !response.text.contains(secret),
                "{secret} appears in plaintext"
            );
        }
    }
}

#[test]
fn invalid_passphrase_is_rejected_and_not_echoed() {
    for passphrase in ["short-one".to_owned(), "x".repeat(1_025)] {
        let response = node()
            .request(
                "POST",
                "/admin/v1/backup",
                Some(&json!({ "passphrase": passphrase })),
            )
            .expect(400, "invalid_field");
        assert!(
            response.detail().contains("at least 12 characters")
                && !response.text.contains(&passphrase),
            "{response:?}"
        );
    }
}
