//! Tests how `curfew api-keys` handles a failure to save the new key.

use crate::node::{CommandExt as _, curfew, curfew_after, serve};
use std::path::Path;
use std::process::{Command, Output};
use test_support::ServeProcess;

/// Shell commands that make all file writes fail.
const WRITES_NO_FILE: &str = "trap '' XFSZ && ulimit -f 0";

fn api_keys(node: &ServeProcess, folder: &Path, mut command: Command, args: &[&str]) -> Output {
    command
        .arg("api-keys")
        .args(args)
        .args(["--admin-url", &format!("http://{}", node.admin)]);
    command.current_dir(folder).run()
}

#[test]
fn key_is_shown_if_its_file_fails() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = serve(&folder.path().join("curfew-data"));
    let run = |args: &[&str]| api_keys(&node, folder.path(), curfew(), args);
    assert!(
        run(&[
            "create",
            "shop",
            "--scope",
            "admin:read",
            "--out",
            "shop.key"
        ])
        .status
        .success()
    );

    let rotated = api_keys(
        &node,
        folder.path(),
        curfew_after(WRITES_NO_FILE),
        &["rotate", "shop", "--out", "shop.key"],
    );
    let said = String::from_utf8_lossy(&rotated.stderr);
    assert!(
        rotated.status.code() == Some(1)
            && said.contains("shop.key cannot be written")
            && said.contains("Save the API key above"),
        "{said}"
    );
    std::fs::write(folder.path().join("shown.key"), rotated.stdout).expect("written");
    let listed = run(&["list", "--key-file", "shown.key"]);
    assert!(
        listed.status.success(),
        "{}",
        String::from_utf8_lossy(&listed.stderr)
    );

    let refused = run(&["rotate", "shop", "--out", "missing/shop.key"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(
        refused.status.code() == Some(2) && said.contains("no changes were made"),
        "{said}"
    );
    assert!(
        run(&["list", "--key-file", "shown.key"]).status.success(),
        "the key is still valid"
    );
}
