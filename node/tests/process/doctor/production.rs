//! Tests the production readiness findings of `curfew doctor`, and how commands locate their node.

use crate::node::{OperatedNode, TestFolders, run_curfew, text};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use test_support::http::HttpConnection;
use test_support::wait_until;

#[test]
fn each_lack_ends_with_its_command() {
    let home = TestFolders::new();
    let first = OperatedNode::start(
        &home,
        "data",
        &[("CURFEW__POLICY__SESSIONS_MAX", "50000000")],
    );
    assert!(
        first.finding("service_missing").is_some() && first.finding("backup_missing").is_some()
    );

    let memory = first
        .finding("memory_short")
        .expect("no test machine has 120 GB");
    let remedy = memory["remedy"][0]
        .as_str()
        .and_then(|it| it.split('`').nth(1));
    first.run(
        &remedy
            .expect("a command")
            .split(' ')
            .skip(1)
            .collect::<Vec<_>>(),
        0,
    );
    first.wait_without("memory_short");

    wait_until("the node has seen its key", || {
        first.finding("root_key_in_data")
    });
    let (saved, key) = (home.path("saved"), first.root().key);
    let inside = first.node.data_dir.join("saved");
    assert!(
        first
            .run(&["secret", "save", "--out", text(&inside)], 2)
            .contains("is inside the data directory")
    );
    for _ in 0..2 {
        first.run(&["secret", "save", "--out", text(&saved)], 0);
    }
    first.wait_without("root_key_in_data");
    let key_file = saved.join("root.key");
    assert_eq!(fs::read_to_string(&key_file).expect("the key").trim(), key);
    assert_eq!(
        fs::metadata(&key_file)
            .expect("the key")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    let secrets = [&saved, &first.node.data_dir]
        .map(|it| fs::read(it.join("cluster.secret")).expect("the secret"));
    assert_eq!(secrets[0], secrets[1]);
    assert!(
        first
            .run(&["cluster", "status"], 2)
            .contains("`curfew secret save` moves it")
    );
    first.run(&["cluster", "status", "--key-file", text(&key_file)], 0);
    drop(first);

    let backups = home.path("backups");
    fs::create_dir(&backups).expect("a folder");
    let mut settings = vec![
        ("CURFEW__NODE__SUPERVISED", "true"),
        ("CURFEW__BACKUP__DIRECTORY", text(&backups)),
    ];
    settings.push(("CURFEW__BACKUP__REVOCATIONS", "false"));
    let second = OperatedNode::start(&home, "data", &settings);
    wait_until("it has a backup", || second.finding("backup_made"));
    assert!(
        second.finding("backup_ends_sessions").is_some() && !backups.join("revocations").exists()
    );
    assert_eq!(
        [
            second.finding("service_missing"),
            second.finding("backup_missing")
        ],
        [None, None]
    );
    drop(second);

    let third = OperatedNode::start(&home, "data", &settings[..2]);
    wait_until("it has looked at the directory", || {
        third.finding("backup_on_own_disk")
    });
    third.wait_without("backup_ends_sessions");
    drop(third);

    let device = |path: &&str| fs::metadata(path).map(|it| it.dev()).ok();
    let places = ["/dev/shm", env!("CARGO_TARGET_TMPDIR")];
    let other = places
        .iter()
        .find(|it| device(it) != device(&text(&backups)));
    let Some(other) = other.and_then(|it| tempfile::tempdir_in(it).ok()) else {
        return test_support::skip("this machine has no second file system");
    };
    settings[1].1 = text(other.path());
    let fourth = OperatedNode::start(&home, "data", &settings[..2]);
    wait_until("it has a backup", || fourth.finding("backup_made"));
    assert_eq!(fourth.finding("backup_on_own_disk"), None);
}

#[test]
fn doctor_says_when_it_has_no_key() {
    let home = TestFolders::new();
    let open = OperatedNode::start(
        &home,
        "data",
        &[("CURFEW__ADMIN__BEHIND_TLS_PROXY", "true")],
    );
    let key_file = home.path("root.key");
    fs::rename(open.node.data_dir.join("root.key"), &key_file).expect("moved");
    let said = open.run(&["doctor"], 1);
    assert!(
        said.contains("requires an API key, but none was sent") && !said.contains("rejects"),
        "{said}"
    );
    assert!(
        open.run(&["doctor", "--key-file", text(&key_file)], 0)
            .contains("Healthy")
    );
}

#[test]
fn issuer_of_a_lost_machine_is_reported_after_a_restore() {
    let home = TestFolders::new();
    let old = OperatedNode::start(&home, "old", &[]);
    let (issuer, backup) = (format!("http://{}", old.node.api), home.path("backup"));
    old.run(&["policy", "set", &format!("issuer={issuer}")], 0);
    old.run(&["backup", "--out", text(&backup)], 0);
    let data_dir = home.with_secret("new", &old.node.data_dir.join("cluster.secret"));
    let key_file = old.node.data_dir.join("root.key");
    drop(old);

    run_curfew(
        &["restore", text(&backup), "--data-dir", text(&data_dir)],
        true,
    );
    let new = OperatedNode::start(&home, "new", &[]);
    let finding = new.finding("address_fails").expect("a finding").to_string();
    assert!(
        finding.contains(&issuer) && finding.contains("curfew policy set issuer="),
        "{finding}"
    );

    // The first URL is a member's address. The second one has to be probed.
    for host in ["127.0.0.1", "localhost"] {
        let setting = format!("issuer=http://{host}:{}", new.node.api.port());
        new.run(
            &["policy", "set", &setting, "--key-file", text(&key_file)],
            0,
        );
        new.wait_without("address_fails");
    }
}

#[test]
fn command_asks_no_other_node_than_named() {
    let home = TestFolders::new();
    let here = OperatedNode::start(&home, "data", &[]);
    let other = format!("http://{}", test_support::free_address());
    assert!(
        here.run(&["applications", "add", "shop", "--url", &other], 2)
            .contains("set --admin-url")
    );
    assert!(
        here.run(&["session", "start", "ada", "--admin-url", &other], 2)
            .contains("set --url")
    );
    let own = format!("http://localhost:{}/", here.node.api.port());
    assert!(
        !here
            .run(&["applications", "list", "--url", &own], 0)
            .contains("shop")
    );
}

#[test]
fn first_start_is_ready_only_when_commands_work() {
    let home = TestFolders::new();
    let early = OperatedNode::launch(&home, "early", &[]);
    wait_until("the node has its directory", || {
        early.node.data_dir.join("LOCK").exists()
    });
    early.run(&["cluster", "invite"], 0);

    let with_tls = OperatedNode::launch(&home, "tls", &[("CURFEW__NODE__TLS", "true")]);
    let mut admin = HttpConnection::open(with_tls.node.admin);
    wait_until("the node is ready", || admin.get("/readyz").status == 200);
    assert!(with_tls.node.data_dir.join("ca.pem").exists());
}
