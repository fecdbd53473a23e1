//! Commands that leave a request in the data directory must run as its owner, because the node
//! could not read the request otherwise.

use std::process::Command;

mod recover_clock {
    #[test]
    fn fails_if_data_dir_belongs_to_another_user() {
        super::assert_rejected(&["recover", "clock", "--accept"]);
    }
}

mod reset_root {
    #[test]
    fn fails_if_data_dir_belongs_to_another_user() {
        super::assert_rejected(&["api-keys", "reset-root"]);
    }
}

/// Runs `curfew` on another user's data directory, and checks that it fails without writing a file.
fn assert_rejected(args: &[&str]) {
    let data_dir = tempfile::tempdir().expect("a temporary directory");
    if std::os::unix::fs::chown(data_dir.path(), Some(4711), None).is_err() {
        return test_support::skip("only root can give a directory to another user");
    }
    let output = Command::new(env!("CARGO_BIN_EXE_curfew"))
        .args(args)
        .arg("--data-dir")
        .arg(data_dir.path())
        .output()
        .expect("the binary runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("belongs to another user"),
        "{output:?}"
    );
    let files = std::fs::read_dir(data_dir.path()).expect("the directory exists");
    assert_eq!(files.count(), 0);
}
