//! Tests the mode of a file that receives a command's standard output.

use crate::node::{CommandExt as _, LocalNode, TestDir, curfew};
use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

/// Creates a file as a shell would for `>`.
fn create_with_mode(path: &Path, mode: u32) -> File {
    let file = File::create(path).expect("create the file");
    file.set_permissions(Permissions::from_mode(mode))
        .expect("set the mode");
    file
}

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path)
        .expect("the file exists")
        .permissions()
        .mode()
        & 0o777
}

#[test]
fn file_is_private_exactly_if_it_receives_a_secret() {
    let dir = TestDir::new();
    let settings = [("CURFEW__OUTBOUND__ALLOW_NETWORKS", r#"["127.0.0.1/32"]"#)];
    let LocalNode { node } = LocalNode::start(&dir, "curfew-data", &settings);
    let receiver = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let receiver = receiver.local_addr().expect("the listener is bound");
    let add_webhook = format!("webhooks add crm --url https://{receiver}/");
    // Each row is a command, its output file, and how the secret in that file begins.
    for (line, name, secret) in [
        ("session start ada", "session", Some("cft_")),
        ("session start ada --json", "json", Some("cft_")),
        (
            "session authenticate --token-file session",
            "jwt",
            Some("eyJ"),
        ),
        (
            "api-keys create edge --scope admin:read",
            "key",
            Some("cfk_"),
        ),
        ("api-keys rotate edge --json", "rotated", Some("cfk_")),
        ("applications add shop", "shop.env", Some("cfk_")),
        ("cluster invite", "invitation", Some("cfi_")),
        (add_webhook.as_str(), "webhook", Some("whsec_")),
        ("webhooks rotate crm", "webhook-2", Some("whsec_")),
        ("secret new --json", "secret", Some("secret")),
        ("api-keys rotate edge --out edge.key", "summary", None),
        ("api-keys list", "keys", None),
        ("applications show shop", "application", None),
        ("session list ada", "sessions", None),
    ] {
        let path = dir.path(name);
        let mut command = curfew();
        command.args(line.split(' ')).current_dir(dir.path("."));
        if line.starts_with("webhooks") {
            command.args(["--admin-url", &format!("http://{}", node.admin)]);
        } else {
            command.target_node(&node);
        }
        command
            .stdout(create_with_mode(&path, 0o664))
            .run_checked(true);
        let text = fs::read_to_string(&path).expect("read the output");
        match secret {
            Some(prefix) => assert!(text.contains(prefix) && mode_of(&path) == 0o600, "{line}"),
            None => assert!(!text.contains("cfk_") && mode_of(&path) == 0o664, "{line}"),
        }
    }
}

#[test]
fn secret_is_not_printed_to_a_file_that_cannot_be_made_private() {
    const NOBODY: u32 = 65_534;
    if !rustix::process::geteuid().is_root() {
        return test_support::skip("running a command as another user requires root");
    }
    let dir = tempfile::tempdir().expect("create temp directory");
    // The other user may be unable to reach the build directory.
    let binary = dir.path().join("curfew");
    fs::copy(crate::node::BINARY, &binary).expect("copy the binary");
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("set the mode");
    let path = dir.path().join("secret");
    for (mode, succeeds) in [(0o644, false), (0o600, true)] {
        let text = std::process::Command::new(&binary)
            .args(["secret", "new"])
            .uid(NOBODY)
            .stdout(create_with_mode(&path, mode))
            .run_checked(succeeds);
        assert_eq!(text.contains("chmod 0600"), !succeeds, "{text}");
        assert_eq!(
            fs::read(&path).expect("read the output").is_empty(),
            !succeeds
        );
    }
}
