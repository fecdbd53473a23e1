//! Tests that the CLI passes user-chosen identifiers to the node unchanged.

use crate::node::{CommandExt as _, curfew, serve};
use serde_json::{Value, json};

const URL_UNSAFE_STRINGS: [&str; 10] = [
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
fn user_ids_and_key_names_preserve_special_characters() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let run = |args: &[&str], text: &str| -> Value {
        let output = curfew()
            .args(args)
            .target_node(&node)
            .args(["--json", "--", text])
            .current_dir(dir.path())
            .run();
        assert!(output.status.success(), "{args:?} {text:?}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    };
    for text in URL_UNSAFE_STRINGS {
        let response = run(&["session", "start"], text);
        let list = run(&["session", "list"], text);
        assert_eq!(response["session"]["user_id"], text);
        assert_eq!(list["sessions"], json!([response["session"]]), "{text:?}");

        let created_key = run(&["api-keys", "create", "--scope", "admin:read"], text);
        let rotated_key = run(&["api-keys", "rotate"], text);
        assert_eq!(rotated_key["api_key"]["name"], text);
        assert_eq!(rotated_key["api_key"]["id"], created_key["api_key"]["id"]);
        run(&["api-keys", "revoke"], text);
    }
}

#[test]
fn key_for_a_mistyped_application_gets_a_warning() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let warns = |line: &str| {
        let output = curfew()
            .args(line.split(' '))
            .args(["--admin-url", &format!("http://{}", node.admin)])
            .current_dir(dir.path())
            .run();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stderr).contains("the sessions of all applications")
    };
    assert!(!warns("api-keys create a --scope sessions:read"));
    warns("applications add shop");
    let create = "api-keys create --scope sessions:read --application";
    assert!(!warns(&format!("{create} shop b")));
    assert!(warns(&format!("{create} shopp c")));
}
