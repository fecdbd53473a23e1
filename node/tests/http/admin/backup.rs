//! The backup route. Restores are tested in `tests/process/backup/mod.rs`.

use crate::node::{KEY, node};
use serde_json::json;

#[test]
fn backup_has_nothing_in_plain_text() {
    let node = node();
    let session = node.start("backup-user-in-plain-text");
    let passphrase = "correct horse battery staple";
    for body in [None, Some(json!({ "passphrase": passphrase }))] {
        let reply = node
            .ask("POST", "/admin/v1/backup", body.as_ref())
            .expect(200, "");
        assert_eq!(
            reply.header("content-type"),
            Some("application/octet-stream")
        );
        assert!(
            reply.text.starts_with("CURFBKUP") && reply.text.contains("\"cluster\""),
            "{}",
            reply.text
        );
        for plain in [
            KEY,
            passphrase,
            &session.token,
            &session.id,
            "backup-user-in-plain-text",
        ] {
            assert!(!reply.text.contains(plain), "{plain} can be read");
        }
    }
}

#[test]
fn weak_passphrase_is_refused_and_not_repeated() {
    for weak in ["short-one".to_owned(), "x".repeat(1_025)] {
        let reply = node()
            .ask(
                "POST",
                "/admin/v1/backup",
                Some(&json!({ "passphrase": weak })),
            )
            .expect(400, "invalid_field");
        assert!(
            reply.detail().contains("at least 12 characters") && !reply.text.contains(&weak),
            "{reply:?}"
        );
    }
}
