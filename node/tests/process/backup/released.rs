//! Tests restoring backups written by earlier releases.

use super::destination::{Destination, files, new_key};
use crate::node::{ApiClient, run_curfew, text};
use curfew_backup::{ExportFile, ExportLines};
use serde_json::{Value, json};
use std::fs;
use std::io::BufReader;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

/// Copies a sample backup destination and returns it with its credentials.
fn copy_sample(name: &str) -> (Destination, Value) {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(name);
    let destination = Destination::new();
    let copied = Command::new("cp")
        .arg("-R")
        .args([&sample.join("."), &destination.backups])
        .status();
    assert!(copied.expect("cp runs").success());
    let secret = destination
        .home
        .with_secret("old", &sample.join("cluster.secret"))
        .join("cluster.secret");
    fs::set_permissions(secret, fs::Permissions::from_mode(0o600)).expect("a private file");
    let credentials = fs::read(sample.join("credentials.json")).expect("the credentials");
    (
        destination,
        serde_json::from_slice(&credentials).expect("JSON"),
    )
}

#[test]
fn sample_destinations_keep_only_what_has_not_ended() {
    for (sample, has_later_login) in [
        ("level-22-backups", false),
        ("level-23-backups", true),
        ("level-23-xxh3-backups", true),
    ] {
        let (destination, credentials) = copy_sample(sample);
        let credential = |name: &str| credentials[name].as_str().unwrap();
        destination.restore("new", &["--yes"], true);
        let new = destination.start("new", "7");
        let accepted =
            ["ada", "bob", "cai", "dan"].map(|user| new.root().accepts(credential(user)));
        assert_eq!(
            accepted,
            [[true; 3], [false; 3], [false; 3], [has_later_login; 3]],
            "{sample}"
        );
        let exists = |key| destination.ask_redis(credential("shop"), &format!("EXISTS {key}"));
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
        assert!(
            destination
                .restore("third", &["--yes"], true)
                .contains("verified the archive")
        );
    }
}

#[test]
fn incomplete_revocation_log_is_refused() {
    let (destination, _) = copy_sample("level-22-backups");
    let log = files(&destination.backups.join("revocations"), "ended");
    let (first, last) = (&log[0], &log[log.len() - 1]);
    let intact = [first, last].map(|file| fs::read(file).unwrap());
    let assert_refused = |problem| {
        let output = destination.restore("new", &["--yes"], false);
        assert!(output.contains(problem), "{output}");
    };
    fs::remove_file(first).unwrap();
    assert_refused("has a gap");
    fs::write(first, &intact[1]).unwrap();
    assert_refused("is damaged");
    fs::write(first, &intact[0]).unwrap();
    fs::write(last, &intact[1][..intact[1].len() - 1]).unwrap();
    assert_refused("No other file contains its logouts");
    fs::write(last, &intact[1]).unwrap();

    let newest = destination.backups.join("manual.backup");
    let bytes = fs::read(&newest).unwrap();
    fs::write(&newest, &bytes[..bytes.len() - 1]).unwrap();
    assert!(
        destination
            .restore("older", &["--yes"], true)
            .contains("trying the previous backup")
    );
    files(&destination.backups, "backup")
        .iter()
        .for_each(|file| fs::remove_file(file).unwrap());
    assert_refused("has no intact backup");
}

/// Copies an export, simulating a release with or without the `early_ends` field.
fn copy_export(from: &Path, to: &Path, has_early_ends: bool) {
    let file = BufReader::new(fs::File::open(from).expect("the export"));
    let mut lines = ExportLines::begin(file).expect("an export");
    let mut copy = ExportFile::create(to, lines.start).expect("a new file");
    while let Some(mut part) = lines.next_part().expect("a part") {
        part.early_ends = has_early_ends.then(Vec::new);
        copy.append(part).expect("written");
    }
}

#[test]
fn restore_says_what_an_earlier_release_has_not_noted() {
    let destination = Destination::new();
    let old = destination.start("old", "7");
    let answer = destination.ask_redis(&new_key(&old, "shop"), "SET key value EX 9999");
    assert_eq!(answer, "+OK");
    let path = |name| destination.home.path(name);
    let (backup, export, secret) = (
        destination.back_up(&old),
        path("export"),
        path("old/cluster.secret"),
    );
    let files = ["--backup", text(&backup), "--out", text(&export)];
    old.run(
        &[&["revocations", "export", "--once"][..], &files].concat(),
        0,
    );
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let [old_backup, old_export, old_secret] =
        [".backup", ".export", "/cluster.secret"].map(|it| released.join(format!("level-21{it}")));
    let (by_old_program, by_new_program) = (path("by-old"), path("by-new"));
    copy_export(&export, &by_old_program, false);
    copy_export(&old_export, &by_new_program, true);

    for (name, backup, export, secret, warns_of) in [
        ("a", &backup, &export, &secret, None),
        ("b", &backup, &by_old_program, &secret, Some("1")),
        ("c", &old_backup, &old_export, &old_secret, Some("7")),
        ("d", &old_backup, &by_new_program, &old_secret, Some("7")),
    ] {
        let data_dir = destination.home.with_secret(name, secret);
        let restore = ["restore", text(backup), "--yes", "--revocations"];
        let files = [text(export), "--data-dir", text(&data_dir)];
        let output = run_curfew(&[&restore[..], &files].concat(), true);
        let count = output.split_once("Stored sessions that stay: ");
        assert_eq!(count.map(|it| &it.1[..1]), warns_of, "{name}: {output}");
    }
}
