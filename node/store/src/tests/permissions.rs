//! Tests of the file permissions in the data directory.

use super::*;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().permissions().mode() & 0o777
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Returns `path` and all of its descendants.
fn list_recursively(path: &Path) -> Vec<PathBuf> {
    let mut paths = vec![path.to_owned()];
    if path.is_dir() {
        paths.extend(
            fs::read_dir(path)
                .unwrap()
                .flat_map(|entry| list_recursively(&entry.unwrap().path())),
        );
    }
    paths
}

fn find_non_private_files(path: &Path) -> Vec<(PathBuf, u32)> {
    list_recursively(path)
        .into_iter()
        .map(|path| (mode(&path), path))
        .filter(|(mode, _)| mode & 0o077 != 0)
        .map(|(mode, path)| (path, mode))
        .collect()
}

/// Runs every operation that creates a file.
fn create_all_files(store: &OpenStore, upto: u64) {
    append(store, entries(upto - 10..upto, 10));
    block_on(store.log.save_vote(Vote {
        term: upto,
        node: 1,
        committed: false,
    }))
    .unwrap();
    store
        .identity
        .set_cluster_id(curfew_model::domain::ClusterId(7))
        .unwrap();
    let meta = SnapshotMeta {
        last: Some(log_pos(upto - 1)),
        ..SnapshotMeta::default()
    };
    store.snapshots.create(meta, std::iter::empty()).unwrap();
}

fn open(test_dir: &TestDir) -> OpenStore {
    Store::open(
        &DataSettings {
            ballast_bytes: 4096,
            ..test_dir.settings()
        },
        STORE_ID,
    )
    .unwrap()
}

#[test]
fn every_file_is_private_to_its_owner() {
    let test_dir = TestDir::new();
    let dir = test_dir.settings().data_dir;
    let store = open(&test_dir);
    create_all_files(&store, 10);
    let files: Vec<_> = list_recursively(&dir)
        .into_iter()
        .map(|path| path.file_name().unwrap().to_string_lossy().into_owned())
        .collect();
    for name in [
        "LOCK",
        "FORMAT",
        "cluster",
        "marker",
        "ballast",
        "db",
        "conf",
        "00000000000000000000.seg",
        "00000000000000000009.snap",
    ] {
        assert!(
            files.iter().any(|file| file == name),
            "{name} was not created"
        );
    }
    assert_eq!(find_non_private_files(&dir), []);
    drop(store);
    // sled creates more files when it is reopened.
    let store = open(&test_dir);
    assert_eq!(find_non_private_files(&dir), []);
    drop(store);
}

#[test]
fn open_removes_group_and_other_permissions() {
    let test_dir = TestDir::new();
    let dir = test_dir.settings().data_dir;
    create_all_files(&open(&test_dir), 10);
    fs::write(dir.join("marker.part"), "left").unwrap();
    for path in list_recursively(&dir) {
        chmod(&path, if path.is_dir() { 0o755 } else { 0o644 });
    }
    let store = open(&test_dir);
    create_all_files(&store, 20);
    assert_eq!(find_non_private_files(&dir), []);
    assert_eq!(mode(&dir), 0o700);
}

#[test]
fn unrelated_directory_keeps_its_permissions() {
    let test_dir = TestDir::new();
    let dir = test_dir.settings().data_dir;
    fs::create_dir(&dir).unwrap();
    chmod(&dir, 0o755);
    fs::write(dir.join("thesis.txt"), "years of work").unwrap();
    assert!(matches!(
        test_dir.open(),
        Err(OpenError::NotDataDirectory(_))
    ));
    assert_eq!(mode(&dir), 0o755);
    fs::remove_file(dir.join("thesis.txt")).unwrap();
    let _store = test_dir.open().unwrap();
    assert_eq!(mode(&dir), 0o700);
}
