//! Tests restoring backups written by earlier releases.

use super::destination::{
    Destination, accepted, copy_dir, create_api_key, files_with_extension, revoke,
};
use crate::node::{ApiClient, LocalNode, path_str, run_curfew};
use curfew_backup::format::{ExportFile, ExportReader};
use curfew_platform::clock::Clock;
use curfew_server::boot::{ClockAction, RecoverClockRequest};
use serde_json::{Value, json};
use std::fs;
use std::io::BufReader;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Copies a sample backup destination and returns it with its credentials.
fn copy_sample(name: &str) -> (Destination, Value) {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(name);
    let destination = Destination::new();
    copy_dir(&sample, &destination.backups);
    let secret = destination
        .dir
        .data_dir_with_secret("old", &sample.join("cluster.secret"))
        .join("cluster.secret");
    fs::set_permissions(secret, fs::Permissions::from_mode(0o600)).expect("a private file");
    let credentials = fs::read(sample.join("credentials.json")).expect("the credentials");
    (
        destination,
        serde_json::from_slice(&credentials).expect("JSON"),
    )
}

#[test]
fn older_formats_restore_only_active_credentials() {
    for (sample, has_later_login) in [
        ("level-22-backups", false),
        ("level-23-backups", true),
        ("level-23-xxh3-backups", true),
    ] {
        let (destination, credentials) = copy_sample(sample);
        let credential = |name: &str| credentials[name].as_str().unwrap();
        destination.restore("new", &["--yes"], true);
        let new = destination.start_node("new", "7");
        let accepted =
            ["ada", "bob", "cai", "dan"].map(|user| new.root().accepts(credential(user)));
        assert_eq!(
            accepted,
            [[true; 3], [false; 3], [false; 3], [has_later_login; 3]],
            "{sample}"
        );
        let exists = |key| destination.call_redis(credential("shop"), &format!("EXISTS {key}"));
        assert_eq!(
            ["stays", "deleted", "shortened"].map(exists),
            [":1", ":0", ":0"],
            "{sample}"
        );
        let leaked = ApiClient::new(new.node.api, credential("leaked"));
        assert_eq!(
            leaked
                .post("/v1/sessions", &json!({"user_id": "eve"}))
                .status,
            401
        );
        drop(new);
        assert!(
            destination
                .restore("third", &["--yes"], true)
                .contains("verified the archive")
        );
    }
}

#[test]
fn older_archive_restores_to_a_point_in_time() {
    let (destination, _) = copy_sample("level-23-backups");
    for (name, time, sessions, discarded) in [
        ("before-logins", "2026-12-31T03:50:35Z", 0, 0),
        ("between-logouts", "2026-12-31T03:50:41Z", 3, 1),
    ] {
        let output = destination.restore(
            name,
            &["--yes", "--accept-resurrection", "--until", time],
            true,
        );
        assert!(
            output.contains(&format!("discarded: {discarded} ")),
            "{output}"
        );
        assert!(
            output.contains(&format!("stay active: {sessions}\n")),
            "{output}"
        );
    }

    let (destination, credentials) = copy_sample("level-23-upgrade-backups");
    let before_logout = ["--yes", "--until", "2027-01-01T06:20:42.500Z"];
    let output = destination.restore("new", &before_logout, false);
    assert!(output.contains("add --accept-resurrection"), "{output}");
    destination.restore(
        "new",
        &[&before_logout[..], &["--accept-resurrection"]].concat(),
        true,
    );
    let tokens = ["ada", "bob", "cai"].map(|user| credentials[user].as_str().unwrap());
    let expected = [true; 3];
    assert_eq!(
        accepted(&destination.start_node("new", "7"), tokens),
        expected
    );
    destination.restore("third", &["--yes"], true);
    assert_eq!(
        accepted(&LocalNode::start(&destination.dir, "third", &[]), tokens),
        expected
    );
}

#[test]
fn upgraded_node_keeps_serving_and_continues_its_archive() {
    let (destination, credentials) = copy_sample("level-23-upgrade-backups");
    let data_dir = destination.dir.path("old");
    copy_dir(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/level-23"),
        &data_dir,
    );
    // The sample's last entry may be more than 30 days old.
    RecoverClockRequest::submit(&data_dir, ClockAction::Accept, Clock::system().wall_ms()).unwrap();
    let [ada, bob, cai] = ["ada", "bob", "cai"].map(|user| credentials[user].as_str().unwrap());
    let old = destination.start_node("old", "7");
    assert_eq!(accepted(&old, [ada, bob, cai]), [true, false, true]);
    revoke(&old.root(), "cai");
    destination.wait_until_archived(&old, 1);
    drop(old);
    let old = destination.start_node("old", "7");
    let [dan, _] = old.root().create_session("dan");
    destination.wait_until_archived(&old, 2);
    drop(old);

    destination.restore("new", &["--yes"], true);
    let new = LocalNode::start(&destination.dir, "new", &[]);
    assert_eq!(
        accepted(&new, [ada, bob, cai, &dan]),
        [true, false, false, true]
    );
}

#[test]
fn incomplete_revocation_log_is_rejected() {
    let (destination, _) = copy_sample("level-22-backups");
    let log = files_with_extension(&destination.backups.join("revocations"), "ended");
    let first = &log[0];
    let last = &log[log.len() - 1];
    let intact = [first, last].map(|file| fs::read(file).unwrap());
    let assert_rejected = |problem| {
        let output = destination.restore("new", &["--yes"], false);
        assert!(output.contains(problem), "{output}");
    };
    fs::remove_file(first).unwrap();
    assert_rejected("has a gap");
    fs::write(first, &intact[1]).unwrap();
    assert_rejected("is damaged");
    fs::write(first, &intact[0]).unwrap();
    fs::write(last, &intact[1][..intact[1].len() - 1]).unwrap();
    assert_rejected("No other file contains its logouts");
    fs::write(last, &intact[1]).unwrap();

    let newest = destination.backups.join("manual.backup");
    let bytes = fs::read(&newest).unwrap();
    fs::write(&newest, &bytes[..bytes.len() - 1]).unwrap();
    assert!(
        destination
            .restore("older", &["--yes"], true)
            .contains("trying the previous backup")
    );
    files_with_extension(&destination.backups, "backup")
        .iter()
        .for_each(|file| fs::remove_file(file).unwrap());
    assert_rejected("has no intact backup");
}

/// Copies an export, simulating a release with or without the `early_ends` field.
fn copy_export(from: &Path, to: &Path, has_early_ends: bool) {
    let file = BufReader::new(fs::File::open(from).expect("the export"));
    let mut reader = ExportReader::new(file).expect("an export");
    let mut copy = ExportFile::create(to, reader.start).expect("a new file");
    while let Some(mut part) = reader.next_part().expect("a part") {
        part.early_ends = has_early_ends.then(Vec::new);
        copy.append(part).expect("write file");
    }
}

#[test]
fn restore_warns_about_incomplete_exports_from_older_releases() {
    let destination = Destination::new();
    let old = destination.start_node("old", "7");
    let reply = destination.call_redis(&create_api_key(&old, "shop"), "SET key value EX 9999");
    assert_eq!(reply, "+OK");
    let path = |name| destination.dir.path(name);
    let backup = destination.back_up(&old);
    let export = path("export");
    let secret = path("old/cluster.secret");
    let files = ["--backup", path_str(&backup), "--out", path_str(&export)];
    old.run(
        &[&["revocations", "export", "--once"][..], &files].concat(),
        0,
    );
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let [old_backup, old_export, old_secret] = [".backup", ".export", "/cluster.secret"]
        .map(|suffix| released.join(format!("level-21{suffix}")));
    let old_cli_export = path("by-old");
    let new_cli_export = path("by-new");
    copy_export(&export, &old_cli_export, false);
    copy_export(&old_export, &new_cli_export, true);

    for (name, backup, export, secret, expected_count) in [
        ("a", &backup, &export, &secret, None),
        ("b", &backup, &old_cli_export, &secret, Some("1")),
        ("c", &old_backup, &old_export, &old_secret, Some("7")),
        ("d", &old_backup, &new_cli_export, &old_secret, Some("7")),
    ] {
        let data_dir = destination.dir.data_dir_with_secret(name, secret);
        let restore = ["restore", path_str(backup), "--yes", "--revocations"];
        let files = [path_str(export), "--data-dir", path_str(&data_dir)];
        let output = run_curfew(&[&restore[..], &files].concat(), true);
        let count = output.split_once("Stored sessions that stay: ");
        assert_eq!(
            count.map(|parts| &parts.1[..1]),
            expected_count,
            "{name}: {output}"
        );
    }
}
