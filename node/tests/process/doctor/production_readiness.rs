//! Tests the production readiness findings of `curfew doctor`, and how commands locate their node.

use crate::node::{LocalNode, TestDir, path_str, run_curfew};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use test_support::http::HttpConnection;
use test_support::wait_until;

#[test]
fn each_readiness_finding_clears_after_its_fix() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]);
    assert!(node.finding("service_missing").is_some() && node.finding("backup_missing").is_some());

    wait_until("the node has seen its key", || {
        node.finding("root_key_in_data")
    });
    let save_dir = dir.path("saved");
    let key = node.root().key;
    let inside_data_dir = node.node.data_dir.join("saved");
    assert!(
        node.run(&["secret", "save", "--out", path_str(&inside_data_dir)], 2)
            .contains("is inside the data directory")
    );
    for _ in 0..2 {
        node.run(&["secret", "save", "--out", path_str(&save_dir)], 0);
    }
    assert_eq!(node.finding("root_key_in_data"), None);
    let key_file = save_dir.join("root.key");
    assert_eq!(fs::read_to_string(&key_file).expect("the key").trim(), key);
    assert_eq!(
        fs::metadata(&key_file)
            .expect("the key")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    let secrets = [&save_dir, &node.node.data_dir]
        .map(|path| fs::read(path.join("cluster.secret")).expect("the secret"));
    assert_eq!(secrets[0], secrets[1]);
    assert!(
        node.run(&["cluster", "status"], 2)
            .contains("`curfew secret save` moves it")
    );
    node.run(&["cluster", "status", "--key-file", path_str(&key_file)], 0);
    drop(node);

    let backups = dir.path("backups");
    fs::create_dir(&backups).expect("create directory");
    let mut settings = vec![
        ("CURFEW__NODE__SUPERVISED", "true"),
        ("CURFEW__BACKUP__DIRECTORY", path_str(&backups)),
    ];
    settings.push(("CURFEW__BACKUP__REVOCATIONS", "false"));
    let node = LocalNode::start(&dir, "data", &settings);
    wait_until("a backup exists", || node.finding("backup_made"));
    assert!(
        node.finding("backup_ends_sessions").is_some() && !backups.join("revocations").exists()
    );
    assert_eq!(
        [
            node.finding("service_missing"),
            node.finding("backup_missing")
        ],
        [None, None]
    );
    drop(node);

    let node = LocalNode::start(&dir, "data", &settings[..2]);
    wait_until("the node has checked the backup directory", || {
        node.finding("backup_on_own_disk")
    });
    node.wait_until_finding_clears("backup_ends_sessions");
    drop(node);

    let device = |path: &&str| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    let candidates = ["/dev/shm", env!("CARGO_TARGET_TMPDIR")];
    let other_disk = candidates
        .iter()
        .find(|path| device(path) != device(&path_str(&backups)));
    let Some(other_disk) = other_disk.and_then(|path| tempfile::tempdir_in(path).ok()) else {
        return test_support::skip("this machine has no second file system");
    };
    settings[1].1 = path_str(other_disk.path());
    let node = LocalNode::start(&dir, "data", &settings[..2]);
    wait_until("a backup exists", || node.finding("backup_made"));
    assert_eq!(node.finding("backup_on_own_disk"), None);
}

#[test]
fn doctor_reports_missing_api_key() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[("CURFEW__ADMIN__BEHIND_TLS_PROXY", "true")]);
    let key_file = dir.path("root.key");
    fs::rename(node.node.data_dir.join("root.key"), &key_file).expect("moved");
    let output = node.run(&["doctor"], 1);
    assert!(
        output.contains("requires an API key, but none was sent") && !output.contains("rejects"),
        "{output}"
    );
    assert!(
        node.run(&["doctor", "--key-file", path_str(&key_file)], 0)
            .contains("Healthy")
    );
}

#[test]
fn unreachable_issuer_is_reported_after_restore() {
    let dir = TestDir::new();
    let old = LocalNode::start(&dir, "old", &[]);
    let issuer = format!("http://{}", old.node.api);
    let backup = dir.path("backup");
    old.run(&["policy", "set", &format!("issuer={issuer}")], 0);
    old.run(&["backup", "--out", path_str(&backup)], 0);
    let data_dir = dir.data_dir_with_secret("new", &old.node.data_dir.join("cluster.secret"));
    drop(old);

    run_curfew(
        &[
            "restore",
            path_str(&backup),
            "--data-dir",
            path_str(&data_dir),
        ],
        true,
    );
    let new = LocalNode::start(&dir, "new", &[]);
    let finding = new.finding("address_fails").expect("a finding").to_string();
    assert!(
        finding.contains(&issuer) && finding.contains("curfew policy set issuer="),
        "{finding}"
    );

    // The first URL is a member's address. The second one has to be probed.
    for host in ["127.0.0.1", "localhost"] {
        let setting = format!("issuer=http://{host}:{}", new.node.api.port());
        new.run(&["policy", "set", &setting], 0);
        new.wait_until_finding_clears("address_fails");
    }
}

#[test]
fn explicit_url_prevents_fallback_to_local_node() {
    let dir = TestDir::new();
    let local = LocalNode::start(&dir, "data", &[]);
    let remote_url = format!("http://{}", test_support::free_address());
    assert!(
        local
            .run(&["applications", "add", "shop", "--url", &remote_url], 2)
            .contains("set --admin-url")
    );
    assert!(
        local
            .run(&["session", "start", "ada", "--admin-url", &remote_url], 2)
            .contains("set --url")
    );
    let local_url = format!("http://localhost:{}/", local.node.api.port());
    assert!(
        !local
            .run(&["applications", "list", "--url", &local_url], 0)
            .contains("shop")
    );
}

#[test]
fn new_node_reports_ready_only_when_commands_work() {
    let dir = TestDir::new();
    let starting = LocalNode::spawn(&dir, "early", &[]);
    wait_until("the node has its directory", || {
        starting.node.data_dir.join("LOCK").exists()
    });
    starting.run(&["cluster", "invite"], 0);

    let with_tls = LocalNode::spawn(&dir, "tls", &[("CURFEW__NODE__TLS", "true")]);
    let mut admin = HttpConnection::open(with_tls.node.admin);
    wait_until("the node is ready", || admin.get("/readyz").status == 200);
    assert!(with_tls.node.data_dir.join("ca.pem").exists());
}

#[test]
fn edited_policy_is_reported_until_it_is_applied() {
    let dir = TestDir::new();
    let node = LocalNode::start(&dir, "data", &[]);
    node.run(&["policy", "set", "jwt_ttl_seconds=2m"], 0);
    assert_eq!(node.finding("setting_ignored"), None);
    drop(node);

    let settings = [
        ("CURFEW__POLICY__PRESET", "aal2"),
        ("CURFEW__POLICY__SESSION_TTL_SECONDS", "7200"),
    ];
    let node = LocalNode::start(&dir, "data", &settings);
    let finding = node
        .finding("setting_ignored")
        .expect("the settings differ");
    let command = finding["remedy"][0]
        .as_str()
        .and_then(|step| step.split('`').nth(1))
        .expect("a command");
    assert!(
        command.contains("session_ttl_seconds=7200") && command.contains("idle_timeout_seconds="),
        "{command}"
    );
    node.node.wait_for_stderr(command);
    node.run(&command.split(' ').skip(1).collect::<Vec<_>>(), 0);
    assert_eq!(node.finding("setting_ignored"), None);
}
