//! Tests restoring from a node's continuous archive.

use super::destination::{Destination, cluster_id, files, new_key, revoke};
use crate::node::{ApiClient, CommandExt as _, OperatedNode, curfew, text};
use curfew_backup::BackupHeader;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use test_support::wait_until;

#[test]
fn restore_keeps_everything_written_since_the_backup() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let leaked = new_key(&old, "leaked");
    let [ada, bob] = ["ada", "bob"].map(|user| old.root().start(user));
    let added = old.run(&["applications", "add", "shop"], 0);
    let start = added.find("cfk_").expect("an API key");
    let is_in_key = |c: &char| c.is_ascii_alphanumeric() || "_-".contains(*c);
    let shop: String = added[start..].chars().take_while(is_in_key).collect();
    let ask = |command: &str| destination.ask_redis(&shop, command);
    for command in [
        "SET renewed a EX 600",
        "SET deleted a EX 600",
        "SET user:1 account",
    ] {
        assert_eq!(ask(command), "+OK");
    }
    destination.back_up(&old);

    old.run(
        &[
            "applications",
            "fields",
            "shop",
            "--yes",
            "--plain",
            "user:*",
        ],
        0,
    );
    old.run(&["api-keys", "revoke", "leaked"], 0);
    old.run(&["policy", "set", "sessions_max=12345"], 0);
    let added_later = new_key(&old, "later");
    assert_eq!(
        [ask("EXPIRE renewed 9999"), ask("DEL deleted")],
        [":1", ":1"]
    );
    let cai = old.root().start("cai");
    // The node is killed before it has archived this logout, and archives it after its restart.
    revoke(&old.root(), "bob");
    drop(old);
    let old = destination.start("old", "7");
    destination.wait_for(&old, 3);
    // A clean shutdown loses nothing.
    let dan = old.root().start("dan");
    assert!(old.node.terminate().success());
    assert_eq!(
        files(&destination.backups, "backup").len(),
        1,
        "a restart needs no full backup"
    );

    let output = destination.restore("new", &[], false);
    assert!(
        output.contains("Anything revoked after 2") && output.contains("add --yes"),
        "{output}"
    );
    let output = destination.restore("new", &["--yes", "--advertise", "127.0.0.2"], true);
    assert!(
        output.contains("stay active: 4\n") && output.contains("is not fenced"),
        "{output}"
    );
    let new = destination.start("new", "7");
    assert!(new.run(&["config", "check"], 0).contains("127.0.0.2"));
    let accepted = [ada, bob, cai, dan].map(|session| new.root().accepts(&session[0]));
    assert_eq!(accepted, [[true; 3], [false; 3], [true; 3], [true; 3]]);
    assert_eq!([ask("EXISTS deleted"), ask("TTL user:1")], [":0", ":-1"]);
    assert!(ask("TTL renewed")[1..].parse::<u64>().unwrap() > 9_000);
    assert!(new.run(&["policy", "get"], 0).contains("12345"));
    let log_in = |key: String| {
        ApiClient::new(new.node.api, &key)
            .post("/v1/sessions", &json!({"user_id": "eve"}))
            .status
    };
    assert_eq!([leaked, added_later].map(log_in), [401, 201]);
}

#[test]
fn restore_refuses_a_gap_and_the_node_repairs_it() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let archive = destination.archive(&cluster_id(&old));
    old.root().start("ada");
    destination.wait_for(&old, 1);
    revoke(&old.root(), "ada");
    destination.wait_for(&old, 0);
    assert!(old.node.terminate().success());

    // Restore falls back to the full backup if the archive's base is corrupt.
    files(&archive, "base")
        .iter()
        .for_each(|base| fs::write(base, "CURF").unwrap());
    assert!(
        destination
            .restore("first", &["--yes"], true)
            .contains("stay active: 0\n")
    );

    let segments = files(&archive, "segment");
    let last = segments.last().unwrap();
    let (other, intact) = (fs::read(&segments[0]).unwrap(), fs::read(last).unwrap());
    for (bytes, problem) in [
        (&other[..], "does not match its name"),
        (&intact[..intact.len() - 1], "is incomplete"),
    ] {
        fs::write(last, bytes).unwrap();
        let output = destination.restore("second", &["--yes"], false);
        assert!(
            output.contains("has a gap") && output.contains(problem),
            "{output}"
        );
    }
    fs::remove_file(last).unwrap();
    assert!(
        destination
            .restore("second", &["--yes"], false)
            .contains("has a gap")
    );
    let output = destination.restore("second", &["--accept-resurrection"], true);
    assert!(
        output.contains("warning: the archive has a gap"),
        "{output}"
    );

    let old = destination.start("old", "7");
    old.node
        .wait_for_stderr("files were missing from the archive");
    wait_until("the node has written a new base", || {
        files(&archive, "base").len() > 1
    });
    old.wait_without("backup_gap");
    destination.wait_for(&old, 0);
}

#[test]
fn g5_shortened_and_flushed_sessions_stay_ended() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let shop = new_key(&old, "shop");
    let ask = |command: &str| destination.ask_redis(&shop, command);
    let [expired, shortened, stays] = ["a", "b", "c"].map(|it| format!("sess:{}", it.repeat(32)));
    let login = r#"{"cookie":{},"passport":{"user":"ada"}}"#;
    for key in [&expired, &shortened, &stays] {
        assert_eq!(ask(&format!("SET {key} {login} EX 9999")), "+OK");
    }
    assert_eq!(ask("SET flushed encrypted EX 9999"), "+OK");
    let backup = destination.back_up(&old);
    assert_eq!(ask(&format!("EXPIRE {shortened} 3000")), ":1");
    assert_eq!(ask(&format!("PEXPIRE {expired} 1")), ":1");
    // With this API key, `FLUSHDB` removes only anonymous sessions.
    assert_eq!(ask("FLUSHDB"), "+OK");
    destination.wait_for(&old, 2);
    drop(old);

    destination.restore("latest", &["--yes"], true);
    let output = destination.restore_file("older", &backup);
    assert!(!output.contains("anonymous"), "{output}");
    let left = |key: &str| {
        ask(&format!("TTL {key}"))[1..]
            .parse::<i64>()
            .expect("a number")
    };
    for name in ["latest", "older"] {
        let _node = destination.start(name, "7");
        assert_eq!([left(&expired), left("flushed")], [-2, -2]);
        assert!((2800..=3000).contains(&left(&shortened)) && left(&stays) > 9000);
    }
}

#[test]
fn archive_that_ends_before_the_backup_is_reported() {
    let destination = Destination::new();
    drop(destination.start("old", "7"));
    let old = OperatedNode::start(&destination.home, "old", &[]);
    wait_until("the archive is much older than the backup", || {
        destination.back_up(&old);
        let output = old.run(&["backup", "check", text(&destination.backups)], 0);
        output.contains("no logout after the backup is known")
    });
}

#[test]
fn key_that_lived_only_around_the_backup_is_gone() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    old.root().start("ada");
    new_key(&old, "brief");
    let backup = destination.back_up(&old);
    old.run(&["api-keys", "revoke", "brief"], 0);
    revoke(&old.root(), "ada");
    destination.wait_for(&old, 0);
    drop(old);
    let output = destination.restore_file("new", &backup);
    assert!(output.contains("replaced since: 1"), "{output}");
}

#[test]
fn new_ca_and_new_secret_bring_a_backup() {
    let destination = Destination::new();
    let start = |secrets: &str| {
        let settings = [
            ("CURFEW__BACKUP__DIRECTORY", text(&destination.backups)),
            ("CURFEW__NODE__TLS", "true"),
            ("CURFEW_CLUSTER_SECRET", secrets),
        ];
        OperatedNode::start(&destination.home, "old", &settings)
    };
    let [old, new] =
        ["old", "new"].map(|it| format!("the-{it}-secret-0123456789-abcdefghijklmnop"));
    let node = start(&old);
    let made_with = || {
        let newest = fs::File::open(files(&destination.backups, "backup").pop()?).ok()?;
        BackupHeader::read_from(newest).ok()?.made_with
    };
    let first = wait_until("the cluster has a backup", made_with);
    node.run(&["ca", "add"], 0);
    node.run(&["ca", "activate"], 0);
    wait_until("a backup has the new CA", || {
        made_with().filter(|it| *it != first)
    });
    drop(node);
    let node = start(&format!("{new} {old}"));
    node.run(&["secret", "rewrap"], 0);
    drop(node);

    let (_node, file) = (start(&new), destination.home.path("new.secret"));
    fs::write(&file, new).expect("written");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("a private file");
    wait_until("the new secret alone opens the newest backup", || {
        let mut check = curfew();
        check.args([
            "backup",
            "check",
            text(&destination.backups),
            "--secret-file",
            text(&file),
        ]);
        let output = check.run().stderr;
        String::from_utf8_lossy(&output).contains("intact and fully readable")
    });
}

#[test]
fn lag_is_found_and_leaves_no_gap() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    old.root().start("ada");
    destination.back_up(&old);
    destination.wait_for(&old, 1);
    let away = destination.home.path("away");
    fs::rename(&destination.backups, &away).expect("moved");
    revoke(&old.root(), "ada");
    let admin = ApiClient::admin(&old.node);
    wait_until("the metric shows the lag", || {
        admin
            .metric("curfew_backup_lag_seconds")
            .filter(|seconds| *seconds > 10.0)
    });
    let lag = wait_until("the lag is found", || old.finding("backup_lags"));
    assert!(
        lag["remedy"].to_string().contains("cannot be written"),
        "{lag}"
    );

    fs::rename(&away, &destination.backups).expect("moved");
    old.wait_without("backup_lags");
    old.wait_without("backup_failed");
    old.wait_without("backup_gap");
    destination.wait_for(&old, 0);
    assert_eq!(
        (
            old.finding("backup_gap"),
            files(&destination.backups, "backup").len()
        ),
        (None, 1)
    );
}

#[test]
fn hanging_destination_blocks_neither_requests_nor_shutdown() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    // Opening a named pipe blocks forever, like a file on an unresponsive network file system.
    let pipe = destination.archive(&cluster_id(&old)).join("head.1.part");
    wait_until("the pipe exists", || {
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    });
    let admin = ApiClient::admin(&old.node);
    wait_until("the archive lags", || {
        admin.metric("curfew_backup_lag_seconds") > Some(7.0)
    });
    old.root().start("ada");
    revoke(&old.root(), "ada");
    assert!(old.node.terminate().success());
    old.node
        .wait_for_stderr("could not archive its last changes");
}
