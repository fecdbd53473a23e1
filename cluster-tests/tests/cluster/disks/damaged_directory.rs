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
use cluster_tests::facts::{self, wait_for};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[test]
fn damaged_or_foreign_directory_stops_the_node() {
    // The spare, node 2, never runs on its own directory. Its settings use different ports, so a
    // process can run alongside node 1.
    let cluster = TestCluster::planned(ClusterPlan::new("damaged_directory", 1).spares(1));
    cluster.start(1);
    cluster.all_fresh();
    let client = cluster.client("test");
    let sessions: Vec<_> = (0..20).map(|_| client.start_with_retry(1, "ada")).collect();
    refuses(
        cluster.config_file(2),
        cluster.data_dir(1),
        "a directory in use",
    );
    assert_eq!(cluster.terminate(1).code(), Some(0));

    let folder = tempfile::tempdir().expect("a temporary directory");
    let moved = folder.path().join("another seat");
    copy_all(cluster.data_dir(1), &moved);
    refuses(
        cluster.config_file(2),
        &moved,
        "the directory of node 1 under the settings of node 2",
    );
    for (name, shows_late, damage) in DAMAGES {
        let copy = folder.path().join(name);
        copy_all(cluster.data_dir(1), &copy);
        let whole = contents(&copy);
        damage(&copy);
        let before = contents(&copy);
        assert!(
            !difference(&whole, &before).is_empty(),
            "{name}: nothing was damaged"
        );
        refuses(cluster.config_file(1), &copy, name);
        let after = contents(&copy);
        let changed = difference(&before, &after);
        assert!(
            changed.iter().all(|it| *shows_late && is_a_database(it)),
            "{name}: the node changed {changed:?}"
        );
        refuses(cluster.config_file(1), &copy, name);
    }
    cluster.start(1);
    cluster.all_fresh();
    assert!(
        sessions
            .iter()
            .all(|it| client.authenticate(1, it, ReadLevel::Strict).is_active())
    );
    facts::check_final_state(&cluster);
}

type InflictDamage = fn(&Path);

/// Each case has a name, whether sled may modify its own files before the node detects the damage,
/// and a function that applies the damage.
const DAMAGES: &[(&str, bool, InflictDamage)] = &[
    ("somebody else's directory", false, |data| {
        std::fs::remove_dir_all(data).expect("a copy can be removed");
        std::fs::create_dir(data).expect("a folder can be made");
        std::fs::write(data.join("diary.txt"), "Dear diary").expect("a file can be written");
    }),
    ("a format that nobody knows", false, |data| {
        let text = std::fs::read_to_string(data.join("FORMAT")).expect("the format header is text");
        let lines = text.lines().map(|it| {
            if it.starts_with("format ") {
                "format 999"
            } else {
                it
            }
        });
        std::fs::write(
            data.join("FORMAT"),
            lines.collect::<Vec<_>>().join("\n") + "\n",
        )
        .expect("a file can be written");
    }),
    ("a flipped bit in the marker", false, |data| {
        flip(&data.join("marker"), 0.5)
    }),
    ("a lost log", false, |data| {
        std::fs::remove_dir_all(data.join("log")).expect("a copy can be changed");
        // The tables alone would satisfy the marker check, so remove them too.
        std::fs::remove_dir_all(data.join("tables")).expect("a copy can be changed");
    }),
    ("a log cut short", true, |data| {
        cut(&data.join("log").join("db"))
    }),
];

/// Starts a node on `data_dir` and asserts that it exits with exactly one error.
#[track_caller]
fn refuses(settings: &Path, data: &Path, what: &str) {
    let mut command = Command::new(binary::with_faults());
    command
        .arg("serve")
        .arg("--config")
        .arg(settings)
        .arg("--data-dir")
        .arg(data);
    let said = data.with_extension("said");
    let file = std::fs::File::create(&said).expect("a file can be written");
    command
        .stdin(Stdio::null())
        .stderr(file.try_clone().expect("a descriptor"))
        .stdout(file);
    let mut process = binary::start(&mut command).expect("the node can be run");
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_for(&format!("the node refuses {what}"), || {
            process.try_wait().expect("a child can be waited for")
        })
    }));
    let _ = process.kill();
    let text = std::fs::read_to_string(&said).expect("what was said can be read");
    let status = ended.unwrap_or_else(|_| panic!("{what}: the node did not end: {text}"));
    assert!(
        !status.success() && status.code().is_some(),
        "{what}: {status}: {text}"
    );
    assert!(!text.contains("panicked"), "{what}: {text}");
    let errors: Vec<_> = text
        .lines()
        .filter(|it| it.starts_with("curfew: "))
        .collect();
    assert_eq!(errors.len(), 1, "{what}: one sentence says it: {text}");
    println!("{what}: {}", errors[0]);
}

fn flip(file: &Path, at: f64) {
    let mut bytes = std::fs::read(file).expect("a copy can be read");
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a place within a small file"
    )]
    let place = (bytes.len() as f64 * at) as usize;
    bytes[place] ^= 1;
    std::fs::write(file, bytes).expect("a copy can be written");
}

/// Truncates the file to half of its length, not counting trailing zeros.
fn cut(file: &Path) {
    let mut bytes = std::fs::read(file).expect("the copy is there");
    let written = bytes
        .iter()
        .rposition(|it| *it != 0)
        .expect("something was written");
    bytes.truncate(written / 2);
    std::fs::write(file, bytes).expect("a copy can be written");
}

fn copy_all(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a folder can be made");
    std::fs::set_permissions(
        to,
        std::fs::metadata(from).expect("it is there").permissions(),
    )
    .expect("a folder's mode can be set");
    for entry in std::fs::read_dir(from).expect("a folder can be read") {
        let entry = entry.expect("an entry can be read");
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy_all(&path, &copy);
        } else {
            std::fs::copy(&path, &copy).expect("a file can be copied");
        }
    }
}

/// Reads every file under `dir` except the lock, keyed by relative path.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(&next).expect("a folder can be read") {
            let path = entry.expect("an entry can be read").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.file_name().is_some_and(|it| it != "LOCK") {
                let bytes = std::fs::read(&path).expect("a file can be read");
                found.insert(
                    path.strip_prefix(folder).expect("it lies below").to_owned(),
                    bytes,
                );
            }
        }
    }
    found
}

fn is_a_database(path: &Path) -> bool {
    path.starts_with("log") || path.starts_with("tables")
}

fn difference<'a>(
    before: &'a BTreeMap<PathBuf, Vec<u8>>,
    after: &'a BTreeMap<PathBuf, Vec<u8>>,
) -> Vec<&'a PathBuf> {
    let all = before
        .keys()
        .chain(after.keys().filter(|it| !before.contains_key(*it)));
    all.filter(|it| before.get(*it) != after.get(*it)).collect()
}
