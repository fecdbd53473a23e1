//! Tests restoring from a node's continuous archive.

use super::destination::{
    Destination, accepted, cluster_id, create_api_key, files_with_extension, revoke,
};
use crate::node::{ApiClient, CommandExt as _, LocalNode, curfew, path_str};
use curfew_backup::format::BackupHeader;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use test_support::wait_until;

#[test]
fn restore_keeps_everything_written_since_the_backup() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let leaked = create_api_key(&old, "leaked");
    let [ada, bob] = ["ada", "bob"].map(|user| old.root().create_session(user));
    let output = old.run(&["applications", "add", "shop"], 0);
    let start = output.find("cfk_").expect("an API key");
    let is_key_char = |c: &char| c.is_ascii_alphanumeric() || "_-".contains(*c);
    let shop: String = output[start..].chars().take_while(is_key_char).collect();
    let redis = |command: &str| destination.call_redis(&shop, command);
    old.run(&["applications", "fields", "shop", "--no-logins"], 0);
    for command in [
        "SET renewed a EX 600",
        "SET deleted a EX 600",
        "SET user:1 account",
    ] {
        assert_eq!(redis(command), "+OK");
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
    let later_key = create_api_key(&old, "later");
    assert_eq!(
        [redis("EXPIRE renewed 9999"), redis("DEL deleted")],
        [":1", ":1"]
    );
    let cai = old.root().create_session("cai");
    // The node is killed before it has archived this logout, and archives it after its restart.
    revoke(&old.root(), "bob");
    drop(old);
    let old = destination.start_node("old", "7");
    destination.wait_until_archived(&old, 3);
    // A clean shutdown loses nothing.
    let dan = old.root().create_session("dan");
    assert!(old.node.terminate().success());
    assert_eq!(
        files_with_extension(&destination.backups, "backup").len(),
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
    let new = destination.start_node("new", "7");
    assert!(new.run(&["config", "check"], 0).contains("127.0.0.2"));
    let accepted = [ada, bob, cai, dan].map(|session| new.root().accepts(&session[0]));
    assert_eq!(accepted, [[true; 3], [false; 3], [true; 3], [true; 3]]);
    assert_eq!(
        [redis("EXISTS deleted"), redis("TTL user:1")],
        [":0", ":-1"]
    );
    assert!(redis("TTL renewed")[1..].parse::<u64>().unwrap() > 9_000);
    assert!(new.run(&["policy", "get"], 0).contains("12345"));
    let log_in = |key: String| {
        ApiClient::new(new.node.api, &key)
            .post("/v1/sessions", &json!({"user_id": "eve"}))
            .status
    };
    assert_eq!([leaked, later_key].map(log_in), [401, 201]);
}

#[test]
fn archive_gap_blocks_restore_until_node_repairs_it() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let archive = destination.archive_dir(&cluster_id(&old));
    old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    revoke(&old.root(), "ada");
    destination.wait_until_archived(&old, 0);
    assert!(old.node.terminate().success());

    // Restore falls back to the full backup if the archive's base is corrupt.
    files_with_extension(&archive, "base")
        .iter()
        .for_each(|base| fs::write(base, "CURF").unwrap());
    assert!(
        destination
            .restore("first", &["--yes"], true)
            .contains("stay active: 0\n")
    );

    let segments = files_with_extension(&archive, "segment");
    let last = segments.last().unwrap();
    let wrong_segment = fs::read(&segments[0]).unwrap();
    let intact = fs::read(last).unwrap();
    for (bytes, problem) in [
        (&wrong_segment[..], "does not match its name"),
        (&intact[..intact.len() - 1], "is incomplete"),
    ] {
        fs::write(last, bytes).unwrap();
        let output = destination.restore("second", &["--yes"], false);
        assert!(
            output.contains("has damaged files") && output.contains(problem),
            "{output}"
        );
    }
    fs::remove_file(last).unwrap();
    let output = destination.restore("second", &["--yes"], true);
    assert!(
        output.contains("warning: the archive ends early"),
        "{output}"
    );

    let old = destination.start_node("old", "7");
    old.node
        .wait_for_stderr("files were missing from the archive");
    wait_until("the node has written a new base", || {
        files_with_extension(&archive, "base")
            .iter()
            .any(|base| fs::read(base).is_ok_and(|bytes| bytes != b"CURF"))
    });
    old.wait_until_finding_clears("backup_gap");
    destination.wait_until_archived(&old, 0);
}

#[test]
fn restore_preserves_shortened_ttls_and_flushes() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let shop = create_api_key(&old, "shop");
    let redis = |command: &str| destination.call_redis(&shop, command);
    let [expired, shortened, unchanged] =
        ["a", "b", "c"].map(|suffix| format!("sess:{}", suffix.repeat(32)));
    let login = r#"{"cookie":{},"passport":{"user":"ada"}}"#;
    for key in [&expired, &shortened, &unchanged] {
        assert_eq!(redis(&format!("SET {key} {login} EX 9999")), "+OK");
    }
    assert_eq!(redis("SELECT 1; SET flushed encrypted EX 9999"), "+OK");
    let backup = destination.back_up(&old);
    assert_eq!(redis(&format!("EXPIRE {shortened} 3000")), ":1");
    assert_eq!(redis(&format!("PEXPIRE {expired} 1")), ":1");
    assert_eq!(redis("SELECT 1; FLUSHDB"), "+OK");
    destination.wait_until_archived(&old, 2);
    drop(old);

    destination.restore("latest", &["--yes"], true);
    let output = destination.restore_file("older", &backup);
    assert!(!output.contains("anonymous"), "{output}");
    let ttl = |key: &str| {
        redis(&format!("TTL {key}"))[1..]
            .parse::<i64>()
            .expect("a number")
    };
    for name in ["latest", "older"] {
        let _node = destination.start_node(name, "7");
        assert_eq!(ttl(&expired), -2);
        assert_eq!(redis("SELECT 1; TTL flushed"), ":-2");
        assert!((2800..=3000).contains(&ttl(&shortened)) && ttl(&unchanged) > 9000);
    }
}

#[test]
fn archive_that_ends_before_the_backup_is_reported() {
    let destination = Destination::new();
    drop(destination.start_node("old", "7"));
    let old = LocalNode::start(&destination.dir, "old", &[]);
    wait_until("the archive is much older than the backup", || {
        destination.back_up(&old);
        let output = old.run(&["backup", "check", path_str(&destination.backups)], 0);
        output.contains("no logout after the backup is known")
    });
}

#[test]
fn restore_drops_short_lived_api_key_revoked_after_backup() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    old.root().create_session("ada");
    create_api_key(&old, "brief");
    let backup = destination.back_up(&old);
    old.run(&["api-keys", "revoke", "brief"], 0);
    revoke(&old.root(), "ada");
    destination.wait_until_archived(&old, 0);
    drop(old);
    let output = destination.restore_file("new", &backup);
    assert!(output.contains("replaced since: 1"), "{output}");
}

#[test]
fn ca_or_secret_rotation_triggers_backup() {
    let destination = Destination::new();
    let start = |secrets: &str| {
        let settings = [
            ("CURFEW__BACKUP__DIRECTORY", path_str(&destination.backups)),
            ("CURFEW__NODE__TLS", "true"),
            ("CURFEW_CLUSTER_SECRET", secrets),
        ];
        LocalNode::start(&destination.dir, "old", &settings)
    };
    let [old_secret, new_secret] =
        ["old", "new"].map(|name| format!("the-{name}-secret-0123456789-abcdefghijklmnop"));
    let node = start(&old_secret);
    let latest_fingerprint = || {
        let newest =
            fs::File::open(files_with_extension(&destination.backups, "backup").pop()?).ok()?;
        BackupHeader::read_from(newest).ok()?.config_fingerprint
    };
    let first = wait_until("the cluster has a backup", latest_fingerprint);
    node.run(&["ca", "add"], 0);
    node.run(&["ca", "activate"], 0);
    wait_until("a backup has the new CA", || {
        latest_fingerprint().filter(|fingerprint| *fingerprint != first)
    });
    drop(node);
    let node = start(&format!("{new_secret} {old_secret}"));
    node.run(&["secret", "rewrap"], 0);
    drop(node);

    let _node = start(&new_secret);
    let file = destination.dir.path("new.secret");
    fs::write(&file, new_secret).expect("write file");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("a private file");
    wait_until("the new secret alone opens the newest backup", || {
        let mut check = curfew();
        check.args([
            "backup",
            "check",
            path_str(&destination.backups),
            "--secret-file",
            path_str(&file),
        ]);
        let output = check.run().stderr;
        String::from_utf8_lossy(&output).contains("intact and fully readable")
    });
}

#[test]
fn archive_reports_lag_and_catches_up_without_gap() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    old.root().create_session("ada");
    destination.back_up(&old);
    destination.wait_until_archived(&old, 1);
    let moved_dir = destination.dir.path("away");
    fs::rename(&destination.backups, &moved_dir).expect("moved");
    revoke(&old.root(), "ada");
    let admin = ApiClient::admin(&old.node);
    wait_until("the metric shows the lag", || {
        admin
            .metric("curfew_backup_lag_seconds")
            .filter(|seconds| *seconds > 10.0)
    });
    let lag = wait_until("the lag is reported", || old.finding("backup_lags"));
    assert!(
        lag["remedy"].to_string().contains("cannot be written"),
        "{lag}"
    );

    fs::rename(&moved_dir, &destination.backups).expect("moved");
    old.wait_until_finding_clears("backup_lags");
    old.wait_until_finding_clears("backup_failed");
    old.wait_until_finding_clears("backup_gap");
    destination.wait_until_archived(&old, 0);
    assert_eq!(
        (
            old.finding("backup_gap"),
            files_with_extension(&destination.backups, "backup").len()
        ),
        (None, 1)
    );
}

#[test]
fn hanging_destination_blocks_neither_requests_nor_shutdown() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    // Opening a named pipe blocks forever, like a file on an unresponsive network file system.
    let pipe = destination
        .archive_dir(&cluster_id(&old))
        .join("head.1.part");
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
    old.root().create_session("ada");
    revoke(&old.root(), "ada");
    assert!(old.node.terminate().success());
    old.node
        .wait_for_stderr("could not archive its last changes");
}

#[test]
fn revocations_after_a_damaged_or_missing_segment_still_apply() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let archive = destination.archive_dir(&cluster_id(&old));
    let [[ada, _], [bob, _]] = ["ada", "bob"].map(|user| old.root().create_session(user));
    destination.wait_until_archived(&old, 2);
    old.root().create_session("cai");
    destination.wait_until_archived(&old, 3);
    let segment = files_with_extension(&archive, "segment").pop().unwrap();
    revoke(&old.root(), "bob");
    destination.wait_until_archived(&old, 2);
    drop(old);

    let check_restore = |name, problem: &str| {
        let output = destination.restore(name, &["--yes"], false);
        assert!(output.contains(problem), "{output}");
        let output = destination.restore(name, &["--accept-resurrection"], true);
        assert!(
            output.contains(&format!("warning: the archive {problem}")),
            "{output}"
        );
        let new = LocalNode::start(&destination.dir, name, &[]);
        assert_eq!(accepted(&new, [&ada, &bob]), [true, false]);
    };
    fs::write(&segment, "CURF").unwrap();
    check_restore("damaged", "has damaged files");
    fs::remove_file(&segment).unwrap();
    check_restore("missing", "has a gap");
}

/// A tool such as `rsync` lists the files first, so it copies a newer `head` but no newer segments.
#[test]
fn copy_of_a_live_destination_restores_up_to_its_last_segment() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let archive = destination.archive_dir(&cluster_id(&old));
    let [ada, _] = old.root().create_session("ada");
    destination.wait_until_archived(&old, 1);
    let listed_count = files_with_extension(&archive, "segment").len();
    let [bob, _] = old.root().create_session("bob");
    destination.wait_until_archived(&old, 2);
    drop(old);
    for segment in &files_with_extension(&archive, "segment")[listed_count..] {
        fs::remove_file(segment).unwrap();
    }

    let output = destination.restore("new", &["--yes"], true);
    assert!(
        output.contains("ends early") && !output.contains("has a gap"),
        "{output}"
    );
    let new = LocalNode::start(&destination.dir, "new", &[]);
    assert_eq!(accepted(&new, [&ada, &bob]), [true, false]);
}
