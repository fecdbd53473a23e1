//! Tests of a startup that was interrupted by a crash or a full disk.

use super::*;
use std::path::Path;

/// Simulates a crash in sled by writing an unfinished copy of the latest page table, truncated to
/// `len` bytes.
fn write_unfinished_page_table(database: &Path, len: usize) {
    let paths = fs::read_dir(database)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let latest_path = paths
        .filter(|path| {
            path.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with("snap.")
        })
        .max()
        .unwrap();
    let table = fs::read(latest_path).unwrap();
    fs::write(
        database.join("snap.7FFFFFFFFFFFFFFF.generating"),
        &table[..len.min(table.len())],
    )
    .unwrap();
}

/// Creates a store with entries 0 to 9 and one row. It is opened twice so that sled writes page
/// tables.
fn create_populated_store() -> TestDir {
    let test_dir = TestDir::new();
    drop(test_dir.open().unwrap());
    let store = test_dir.open().unwrap();
    append(&store, entries(0..10, 100));
    store.log.save_committed(Some(log_pos(9)));
    block_on(
        store
            .tables
            .write(log_pos(9), None, vec![row(1, Some(vec![1]))]),
    )
    .unwrap();
    test_dir
}

fn assert_intact(test_dir: &TestDir) {
    let store = test_dir.open().unwrap();
    assert_eq!(
        block_on(store.log.read(0..100)).unwrap(),
        entries(0..10, 100)
    );
    assert_eq!(load(&store.tables).0, [(row(1, None).key, vec![1])]);
}

#[test]
fn unfinished_page_tables_are_removed() {
    let test_dir = create_populated_store();
    for database in ["log", "tables"] {
        let dir = test_dir.settings().data_dir.join(database);
        for len in [0, 1, 12, 40, usize::MAX] {
            write_unfinished_page_table(&dir, len);
            assert_intact(&test_dir);
            assert!(!dir.join("snap.7FFFFFFFFFFFFFFF.generating").exists());
        }
    }
}

#[test]
fn open_fails_if_page_table_is_corrupt() {
    let test_dir = create_populated_store();
    assert_intact(&test_dir);
    let log = test_dir.settings().data_dir.join("log");
    write_unfinished_page_table(&log, 20);
    fs::rename(
        log.join("snap.7FFFFFFFFFFFFFFF.generating"),
        log.join("snap.7FFFFFFFFFFFFFFF"),
    )
    .unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("is damaged"), "{error}");
}

#[test]
fn unfinished_files_do_not_prevent_opening() {
    let test_dir = create_populated_store();
    for name in [
        "marker.part",
        "cluster.part",
        "snapshots/made-0.part",
        "ballast",
    ] {
        for text in ["", "half"] {
            fs::write(test_dir.settings().data_dir.join(name), text).unwrap();
            assert_intact(&test_dir);
        }
    }
}
