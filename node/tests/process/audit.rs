//! Tests `curfew audit` against a running node.

use crate::node::{CommandExt as _, curfew, serve};
use std::path::Path;
use std::process::Output;
use test_support::{ServeProcess, wait_until};

struct Shell<'a> {
    node: &'a ServeProcess,
    folder: &'a Path,
}

impl Shell<'_> {
    fn run(&self, args: &[&str]) -> Output {
        curfew()
            .args(args)
            .at(self.node)
            .current_dir(self.folder)
            .run()
    }

    /// Asserts that the command succeeds and returns its stdout.
    #[track_caller]
    fn print(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("text")
    }

    /// Asserts that the command exits with status 1 and returns its stderr.
    #[track_caller]
    fn fail(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert_eq!(
            output.status.code(),
            Some(1),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stdout)
        );
        String::from_utf8(output.stderr).expect("text")
    }

    /// Waits until a recent audit entry contains `text`.
    fn wait_for_entry(&self, text: &str) {
        wait_until(&format!("the audit log has {text:?}"), || {
            self.print(&["audit", "list"]).contains(text)
        });
    }
}

fn start(folder: &Path) -> ServeProcess {
    serve(&folder.join("curfew-data"))
}

#[test]
fn exported_audit_log_is_verified() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = start(folder.path());
    let shell = Shell {
        node: &node,
        folder: folder.path(),
    };
    for name in ["one", "two", "three", "four"] {
        shell.print(&["api-keys", "create", name, "--scope", "sessions:read"]);
        shell.wait_for_entry(&format!("({name})"));
    }
    assert!(shell.print(&["audit", "verify"]).contains("entries 1 to "));
    assert!(
        shell
            .print(&["audit", "list", "--key-name", "root"])
            .contains("(two)")
    );
    assert!(
        !shell
            .print(&["audit", "list", "--key-name", "two"])
            .contains("(two)")
    );

    let exported = shell.print(&["audit", "export"]);
    let file = folder.path().join("audit.jsonl");
    let verify = |text: &str| {
        std::fs::write(&file, text).expect("written");
        ["audit", "verify", "audit.jsonl"]
    };
    let checked = shell.run(&verify(&exported));
    assert!(
        checked.status.success()
            && String::from_utf8_lossy(&checked.stderr).contains("match the cluster's audit log"),
        "{checked:?}"
    );

    let lines: Vec<&str> = exported.lines().collect();
    let created = lines
        .iter()
        .position(|line| line.contains("(two)"))
        .expect("the key was created");
    let altered = exported.replacen("(two)", "(tvo)", 1);
    let said = shell.fail(&verify(&altered));
    assert!(
        said.contains(&format!("entry {} was altered", created + 1)),
        "{said}"
    );
    let shorter: Vec<&str> = lines
        .iter()
        .enumerate()
        .filter(|(at, _)| *at != created)
        .map(|(_, line)| *line)
        .collect();
    let said = shell.fail(&verify(&shorter.join("\n")));
    assert!(
        said.contains(&format!("entry {} is missing", created + 1)),
        "{said}"
    );
}

#[test]
fn last_calls_are_written_before_a_clean_stop() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = start(folder.path());
    Shell {
        node: &node,
        folder: folder.path(),
    }
    .print(&[
        "session",
        "revoke",
        "--user",
        "ann",
        "--reason",
        "last-call",
    ]);
    assert!(node.terminate().success());

    let node = start(folder.path());
    let shell = Shell {
        node: &node,
        folder: folder.path(),
    };
    assert!(shell.print(&["audit", "list"]).contains("last-call"));
    let exported = shell.print(&["audit", "export"]);
    std::fs::write(folder.path().join("audit.jsonl"), exported).expect("written");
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
        .current_dir(folder.path());
    let checked = command.run();
    assert!(
        checked.status.success()
            && String::from_utf8_lossy(&checked.stderr).contains("was not compared"),
        "{checked:?}"
    );
}
