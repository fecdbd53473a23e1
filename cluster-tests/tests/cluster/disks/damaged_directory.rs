//! G1: a node refuses to start on a damaged or foreign data directory. It prints one error and
//! leaves the directory unchanged.
//!
//! 1. A node writes data and stops. Each copy of its directory is damaged in a different way. One
//!    directory contains only another application's file.
//! 2. A node started on any of them prints one error and exits with a nonzero status without
//!    changing anything (sled may clean up its own files). The same happens on a second start, and
//!    when node 1's directory is used with node 2's settings.
//! 3. A second process on a directory that is in use fails the same way, and the first keeps
//!    running.

use cluster_tests::binary;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_for};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[test]
fn damaged_or_foreign_directory_stops_the_node() {
    // The spare, node 2, never runs on its own directory. Its settings use different ports, so a
    // process can run alongside node 1.
    let cluster = TestCluster::prepare(ClusterPlan::new("damaged_directory", 1).spares(1));
    cluster.start(1);
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let sessions: Vec<_> = (0..20).map(|_| client.start_with_retry(1, "ada")).collect();
    assert_startup_fails(
        cluster.config_file(2),
        cluster.data_dir(1),
        "a directory in use",
    );
    assert_eq!(cluster.terminate(1).code(), Some(0));

    let dir = tempfile::tempdir().expect("a temporary directory");
    let moved = dir.path().join("another seat");
    copy_dir(cluster.data_dir(1), &moved);
    assert_startup_fails(
        cluster.config_file(2),
        &moved,
        "the directory of node 1 under the settings of node 2",
    );
    for (name, is_detected_late, damage) in DAMAGE_CASES {
        let copy = dir.path().join(name);
        copy_dir(cluster.data_dir(1), &copy);
        let original = read_files(&copy);
        damage(&copy);
        let before = read_files(&copy);
        assert!(
            !changed_paths(&original, &before).is_empty(),
            "{name}: nothing was damaged"
        );
        assert_startup_fails(cluster.config_file(1), &copy, name);
        let after = read_files(&copy);
        let changed = changed_paths(&before, &after);
        assert!(
            changed
                .iter()
                .all(|path| *is_detected_late && is_database_file(path)),
            "{name}: the node changed {changed:?}"
        );
        assert_startup_fails(cluster.config_file(1), &copy, name);
    }
    cluster.start(1);
    cluster.wait_all_fresh();
    assert!(sessions.iter().all(|session| {
        client
            .authenticate(1, session, ReadLevel::Strict)
            .is_active()
    }));
    conditions::check_final_state(&cluster);
}

type DamageFn = fn(&Path);

/// Each case has a name, whether sled may modify its own files before the node detects the damage,
/// and a function that applies the damage.
const DAMAGE_CASES: &[(&str, bool, DamageFn)] = &[
    ("somebody else's directory", false, |data_dir| {
        std::fs::remove_dir_all(data_dir).expect("a copy can be removed");
        std::fs::create_dir(data_dir).expect("a directory can be made");
        std::fs::write(data_dir.join("diary.txt"), "Dear diary").expect("a file can be written");
    }),
    ("a format that nobody knows", false, |data_dir| {
        let text =
            std::fs::read_to_string(data_dir.join("FORMAT")).expect("the format header is text");
        let lines = text.lines().map(|line| {
            if line.starts_with("format ") {
                "format 999"
            } else {
                line
            }
        });
        std::fs::write(
            data_dir.join("FORMAT"),
            lines.collect::<Vec<_>>().join("\n") + "\n",
        )
        .expect("a file can be written");
    }),
    ("a flipped bit in the marker", false, |data_dir| {
        flip_bit(&data_dir.join("marker"), 0.5)
    }),
    ("a lost log", false, |data_dir| {
        std::fs::remove_dir_all(data_dir.join("log")).expect("a copy can be changed");
        // The tables alone would satisfy the marker check, so remove them too.
        std::fs::remove_dir_all(data_dir.join("tables")).expect("a copy can be changed");
    }),
    ("a log cut short", true, |data_dir| {
        truncate_to_half(&data_dir.join("log").join("db"))
    }),
];

/// Starts a node on `data_dir` and asserts that it exits with exactly one error.
#[track_caller]
fn assert_startup_fails(settings: &Path, data_dir: &Path, case: &str) {
    let mut command = Command::new(binary::with_faults());
    command
        .arg("serve")
        .arg("--config")
        .arg(settings)
        .arg("--data-dir")
        .arg(data_dir);
    let output_path = data_dir.with_extension("said");
    let file = std::fs::File::create(&output_path).expect("a file can be written");
    command
        .stdin(Stdio::null())
        .stderr(file.try_clone().expect("a descriptor"))
        .stdout(file);
    let mut process = binary::spawn(&mut command).expect("the node can be run");
    let exit_status = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_for(&format!("the node rejects {case}"), || {
            process.try_wait().expect("a child can be waited for")
        })
    }));
    let _ = process.kill();
    let text = std::fs::read_to_string(&output_path).expect("the output is readable");
    let status = exit_status.unwrap_or_else(|_| panic!("{case}: the node did not exit: {text}"));
    assert!(
        !status.success() && status.code().is_some(),
        "{case}: {status}: {text}"
    );
    assert!(!text.contains("panicked"), "{case}: {text}");
    let errors: Vec<_> = text
        .lines()
        .filter(|line| line.starts_with("curfew: "))
        .collect();
    assert_eq!(
        errors.len(),
        1,
        "{case}: expected exactly one error: {text}"
    );
    println!("{case}: {}", errors[0]);
}

fn flip_bit(file: &Path, fraction: f64) {
    let mut bytes = std::fs::read(file).expect("a copy can be read");
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "an offset within a small file"
    )]
    let offset = (bytes.len() as f64 * fraction) as usize;
    bytes[offset] ^= 1;
    std::fs::write(file, bytes).expect("a copy can be written");
}

/// Truncates the file to half of its length, not counting trailing zeros.
fn truncate_to_half(file: &Path) {
    let mut bytes = std::fs::read(file).expect("the copy exists");
    let written = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("something was written");
    bytes.truncate(written / 2);
    std::fs::write(file, bytes).expect("a copy can be written");
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a directory can be made");
    std::fs::set_permissions(
        to,
        std::fs::metadata(from)
            .expect("the source exists")
            .permissions(),
    )
    .expect("a directory's mode can be set");
    for entry in std::fs::read_dir(from).expect("a directory can be read") {
        let entry = entry.expect("an entry can be read");
        let path = entry.path();
        let copy = to.join(entry.file_name());
        if path.is_dir() {
            copy_dir(&path, &copy);
        } else {
            std::fs::copy(&path, &copy).expect("a file can be copied");
        }
    }
}

/// Reads every file under `dir` except the lock, keyed by relative path.
fn read_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut pending_dirs = vec![dir.to_owned()];
    while let Some(next) = pending_dirs.pop() {
        for entry in std::fs::read_dir(&next).expect("a directory can be read") {
            let path = entry.expect("an entry can be read").path();
            if path.is_dir() {
                pending_dirs.push(path);
            } else if path.file_name().is_some_and(|name| name != "LOCK") {
                let bytes = std::fs::read(&path).expect("a file can be read");
                files.insert(
                    path.strip_prefix(dir)
                        .expect("a path under the root")
                        .to_owned(),
                    bytes,
                );
            }
        }
    }
    files
}

fn is_database_file(path: &Path) -> bool {
    path.starts_with("log") || path.starts_with("tables")
}

fn changed_paths<'a>(
    before: &'a BTreeMap<PathBuf, Vec<u8>>,
    after: &'a BTreeMap<PathBuf, Vec<u8>>,
) -> Vec<&'a PathBuf> {
    let paths = before
        .keys()
        .chain(after.keys().filter(|path| !before.contains_key(*path)));
    paths
        .filter(|path| before.get(*path) != after.get(*path))
        .collect()
}
