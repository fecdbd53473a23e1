//! Tests that startup failures respect the JSON log format.

use crate::node::{CommandExt as _, curfew_with_shell_setup};

#[test]
fn startup_panic_is_logged_as_json() {
    let dir = tempfile::tempdir().expect("a directory");
    // This file descriptor limit is too low to start the async runtime.
    let output = curfew_with_shell_setup("ulimit -n 8")
        .args(["serve", "--data-dir"])
        .arg(dir.path())
        .env("CURFEW__LOG__FORMAT", "json")
        .run();
    let stderr = String::from_utf8(output.stderr).expect("valid UTF-8");
    assert!(
        !output.status.success() && !stderr.is_empty() && output.stdout.is_empty(),
        "{stderr}"
    );
    for line in stderr.lines() {
        let event: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert_eq!(event["level"], "ERROR", "{line}");
    }
}
