//! Tests that the CLI passes user-chosen identifiers to the node unchanged.

use crate::node::{CommandExt as _, curfew, serve};
use serde_json::{Value, json};

const TEXTS: [&str; 10] = [
    ".",
    "..",
    "%2e%2e",
    "a/b",
    "../x",
    "a?b#c&d",
    "%",
    "+",
    " ",
    "Zoë 😀",
];

#[test]
fn user_ids_and_key_names_stay_text() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = serve(&folder.path().join("curfew-data"));
    let run = |args: &[&str], text: &str| -> Value {
        let ran = curfew()
            .args(args)
            .at(&node)
            .args(["--json", "--", text])
            .current_dir(folder.path())
            .run();
        assert!(ran.status.success(), "{args:?} {text:?}: {ran:?}");
        serde_json::from_slice(&ran.stdout).expect("JSON")
    };
    for text in TEXTS {
        let started = run(&["session", "start"], text);
        let listed = run(&["session", "list"], text);
        assert_eq!(started["session"]["user_id"], text);
        assert_eq!(listed["sessions"], json!([started["session"]]), "{text:?}");

        let created = run(&["api-keys", "create", "--scope", "admin:read"], text);
        let rotated = run(&["api-keys", "rotate"], text);
        assert_eq!(rotated["api_key"]["name"], text);
        assert_eq!(rotated["api_key"]["id"], created["api_key"]["id"]);
        run(&["api-keys", "revoke"], text);
    }
}

#[test]
fn key_for_a_mistyped_application_gets_a_warning() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = serve(&folder.path().join("curfew-data"));
    let warns = |line: &str| {
        let ran = curfew()
            .args(line.split(' '))
            .args(["--admin-url", &format!("http://{}", node.admin)])
            .current_dir(folder.path())
            .run();
        assert!(ran.status.success(), "{line}: {ran:?}");
        String::from_utf8_lossy(&ran.stderr).contains("the sessions of all applications")
    };
    assert!(!warns("api-keys create a --scope sessions:read"));
    warns("applications add shop");
    let create = "api-keys create --scope sessions:read --application";
    assert!(!warns(&format!("{create} shop b")));
    assert!(warns(&format!("{create} shopp c")));
}
