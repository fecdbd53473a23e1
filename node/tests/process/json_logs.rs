//! Tests that startup failures respect the JSON log format.

use crate::node::{CommandExt as _, curfew_after};

#[test]
fn panic_before_the_start_is_json() {
    let dir = tempfile::tempdir().expect("a directory");
    // This file descriptor limit is too low to start the async runtime.
    let ended = curfew_after("ulimit -n 8")
        .args(["serve", "--data-dir"])
        .arg(dir.path())
        .env("CURFEW__LOG__FORMAT", "json")
        .run();
    let said = String::from_utf8(ended.stderr).expect("text");
    assert!(
        !ended.status.success() && !said.is_empty() && ended.stdout.is_empty(),
        "{said}"
    );
    for line in said.lines() {
        let event: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert_eq!(event["level"], "ERROR", "{line}");
    }
}
