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
fn key_for_a_mistyped_application_is_not_created() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let run = |line: &str, succeeds| {
        curfew()
            .args(line.split(' '))
            .args(["--admin-url", &format!("http://{}", node.admin)])
            .current_dir(dir.path())
            .run_checked(succeeds)
    };
    run("api-keys create a --scope sessions:read", true);
    run("applications add shop", true);
    let create = "api-keys create --scope sessions:read";
    run(&format!("{create} --application shop b"), true);
    let error = run(&format!("{create} --application shopp c"), false);
    assert!(error.contains("the known ones are shop."), "{error}");
    assert!(run(&format!("{create} c"), false).contains("--all-applications"));
    run(&format!("{create} --all-applications c"), true);
}
