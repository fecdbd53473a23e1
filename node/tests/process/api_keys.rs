//! Tests how `curfew api-keys` saves a new key.

use crate::node::{
    ApiClient, CommandExt as _, LocalNode, TestDir, curfew, curfew_with_shell_setup, serve,
};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use test_support::{ServeProcess, wait_until};

/// Shell commands that make all file writes fail.
const DISABLE_FILE_WRITES: &str = "trap '' XFSZ && ulimit -f 0";

fn run_api_keys(node: &ServeProcess, dir: &Path, mut command: Command, args: &[&str]) -> Output {
    command
        .arg("api-keys")
        .args(args)
        .args(["--admin-url", &format!("http://{}", node.admin)]);
    command.current_dir(dir).run()
}

#[test]
fn key_is_printed_if_it_cannot_be_saved() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let run = |args: &[&str]| run_api_keys(&node, dir.path(), curfew(), args);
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

    let output = run_api_keys(
        &node,
        dir.path(),
        curfew_with_shell_setup(DISABLE_FILE_WRITES),
        &["rotate", "shop", "--out", "shop.key"],
    );
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1)
            && stderr.contains("shop.key cannot be written")
            && stderr.contains("Save the API key above"),
        "{stderr}"
    );
    std::fs::write(dir.path().join("shown.key"), output.stdout).expect("write file");
    let output = run(&["list", "--key-file", "shown.key"]);
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let output = run(&["rotate", "shop", "--out", "missing/shop.key"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && stderr.contains("no changes were made"),
        "{stderr}"
    );
    assert!(
        run(&["list", "--key-file", "shown.key"]).status.success(),
        "the key is still valid"
    );
}

#[test]
fn rotation_keeps_the_other_variables_of_an_environment_file() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let run = |args: &[&str]| run_api_keys(&node, dir.path(), curfew(), args);
    let file = dir.path().join("shop.env");
    let rotate = |contents: &str| {
        std::fs::write(&file, contents).expect("write file");
        std::fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("set the mode");
        let output = run(&["rotate", "shop", "--out", "shop.env"]);
        (
            output.status.code(),
            std::fs::read_to_string(&file).expect("read file"),
        )
    };
    let environment = |key: &str| {
        format!(
            "# Shop\r\nexport CURFEW_API_KEY=\"{key}\"\r\nREDIS_URL=redis://:{key}@host\r\nPORT=80\r\n"
        )
    };
    let old_key = run(&["create", "shop", "--scope", "admin:read"]).stdout;
    let old_key = std::str::from_utf8(&old_key)
        .expect("the key is text")
        .trim();

    assert_eq!(rotate("PORT=80\n"), (Some(2), "PORT=80\n".to_owned()));
    let (status, contents) = rotate(&format!("\u{feff}{}", environment(old_key)));
    let new_key = contents.split('"').nth(1).expect("the key is quoted");
    assert_ne!(new_key, old_key);
    let mode = file
        .metadata()
        .expect("the file exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o640);
    assert_eq!((status, &contents), (Some(0), &environment(new_key)));
    assert!(run(&["list", "--key-file", "shop.env"]).status.success());
}

#[test]
fn expiring_key_is_reported_by_doctor_and_in_the_metrics() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]);
    let admin = ApiClient::admin(&node.node);
    let gauge = || admin.metric(r#"curfew_findings{name="key_expires",level="warning"}"#);
    for (name, lifetime) in [("soon", "5d"), ("later", "90d")] {
        node.run(
            &[
                "api-keys",
                "create",
                name,
                "--scope",
                "sessions:read",
                "--expires-in",
                lifetime,
            ],
            0,
        );
    }
    assert!(node.finding("key_expires").is_some());
    wait_until("the finding is exported", || gauge() == Some(1.0));
    node.run(&["api-keys", "revoke", "soon"], 0);
    wait_until("the finding is cleared", || gauge() == Some(0.0));
}
