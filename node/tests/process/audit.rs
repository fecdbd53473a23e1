//! Tests `curfew audit` against a running node.

use crate::node::{CommandExt as _, curfew, serve};
use std::path::Path;
use std::process::Output;
use test_support::{ServeProcess, wait_until};

struct Cli<'a> {
    node: &'a ServeProcess,
    dir: &'a Path,
}

impl Cli<'_> {
    fn run(&self, args: &[&str]) -> Output {
        curfew()
            .args(args)
            .target_node(self.node)
            .current_dir(self.dir)
            .run()
    }

    /// Asserts that the command succeeds and returns its stdout.
    #[track_caller]
    fn run_ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("valid UTF-8")
    }

    /// Asserts that the command exits with status 1 and returns its stderr.
    #[track_caller]
    fn run_err(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(
            output.status.code(),
            Some(1),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stdout)
        );
        String::from_utf8(output.stderr).expect("valid UTF-8")
    }

    /// Waits until a recent audit entry contains `text`.
    fn wait_for_entry(&self, text: &str) {
        wait_until(&format!("the audit log has {text:?}"), || {
            self.run_ok(&["audit", "list"]).contains(text)
        });
    }
}

fn start_node(dir: &Path) -> ServeProcess {
    serve(&dir.join("curfew-data"))
}

#[test]
fn verify_detects_altered_and_missing_entries() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = start_node(dir.path());
    let cli = Cli {
        node: &node,
        dir: dir.path(),
    };
    for name in ["one", "two", "three", "four"] {
        cli.run_ok(&["api-keys", "create", name, "--scope", "sessions:read"]);
        cli.wait_for_entry(&format!("({name})"));
    }
    assert!(cli.run_ok(&["audit", "verify"]).contains("entries 1 to "));
    assert!(
        cli.run_ok(&["audit", "list", "--key-name", "root"])
            .contains("(two)")
    );
    assert!(
        !cli.run_ok(&["audit", "list", "--key-name", "two"])
            .contains("(two)")
    );

    let export = cli.run_ok(&["audit", "export"]);
    let file = dir.path().join("audit.jsonl");
    let prepare_verify = |text: &str| {
        std::fs::write(&file, text).expect("write file");
        ["audit", "verify", "audit.jsonl"]
    };
    let output = cli.run(&prepare_verify(&export));
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("match the cluster's audit log"),
        "{output:?}"
    );

    let lines: Vec<&str> = export.lines().collect();
    let line_index = lines
        .iter()
        .position(|line| line.contains("(two)"))
        .expect("the key was created");
    let altered = export.replacen("(two)", "(tvo)", 1);
    let stderr = cli.run_err(&prepare_verify(&altered));
    assert!(
        stderr.contains(&format!("entry {} was altered", line_index + 1)),
        "{stderr}"
    );
    let remaining_lines: Vec<&str> = lines
        .iter()
        .enumerate()
        .filter(|(i, _)| *i != line_index)
        .map(|(_, line)| *line)
        .collect();
    let stderr = cli.run_err(&prepare_verify(&remaining_lines.join("\n")));
    assert!(
        stderr.contains(&format!("entry {} is missing", line_index + 1)),
        "{stderr}"
    );
}

#[test]
fn audit_log_is_flushed_on_clean_shutdown() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = start_node(dir.path());
    Cli {
        node: &node,
        dir: dir.path(),
    }
    .run_ok(&[
        "session",
        "revoke",
        "--user",
        "ann",
        "--reason",
        "last-call",
    ]);
    assert!(node.terminate().success());

    let node = start_node(dir.path());
    let cli = Cli {
        node: &node,
        dir: dir.path(),
    };
    assert!(cli.run_ok(&["audit", "list"]).contains("last-call"));
    let export = cli.run_ok(&["audit", "export"]);
    std::fs::write(dir.path().join("audit.jsonl"), export).expect("write file");
    let address = node.admin.to_string();
    assert!(node.terminate().success());
    let mut command = curfew();
    command
        .args([
            "audit",
            "verify",
            "audit.jsonl",
            "--admin-url",
            &format!("http://{address}"),
        ])
        .current_dir(dir.path());
    let output = command.run();
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("was not compared"),
        "{output:?}"
    );
}

#[test]
fn list_filters_by_user_and_time() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = start_node(dir.path());
    let cli = Cli {
        node: &node,
        dir: dir.path(),
    };
    for user in ["ada", "ada king", "ada&x=1"] {
        cli.run_ok(&["session", "start", user]);
        cli.run_ok(&["session", "revoke", "--user", user]);
        cli.wait_for_entry(&format!("user_id {user}"));
    }
    let list = |filter: &[&str]| {
        let text = cli.run_ok(&[&["audit", "list", "--json"], filter].concat());
        let page: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        page["entries"].as_array().expect("a list").clone()
    };
    for user in ["ada", "ada king", "ada&x=1"] {
        let entries = list(&["--user", user]);
        assert_eq!(entries.len(), 1, "{entries:?}");
        assert_eq!(entries[0]["target"], format!("user_id {user}"));
    }
    let entry = list(&["--user", "ada king"]).remove(0);
    let at = entry["at"].as_str().expect("a time");
    let (since, until) = (list(&["--since", at]), list(&["--until", at]));
    assert!(since.contains(&entry) && since.iter().all(|entry| entry["at"].as_str() >= Some(at)));
    assert!(!until.is_empty() && until.iter().all(|entry| entry["at"].as_str() < Some(at)));
    assert!(list(&["--user", "ada", "--since", at]).is_empty());
    assert!(
        cli.run_err(&["audit", "list", "--user", ""])
            .contains("must not be empty")
    );
}
