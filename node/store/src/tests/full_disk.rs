//! Tests of a startup that was interrupted by a crash or a full disk.

use super::*;
use std::path::Path;

/// Simulates a crash in sled by writing an unfinished copy of the latest page table, truncated to
/// `len` bytes.
fn leave_unfinished(database: &Path, len: usize) {
    let names = fs::read_dir(database)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let finished = names
        .filter(|path| {
            path.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with("snap.")
        })
        .max()
        .unwrap();
    let table = fs::read(finished).unwrap();
    fs::write(
        database.join("snap.7FFFFFFFFFFFFFFF.generating"),
        &table[..len.min(table.len())],
    )
    .unwrap();
}

/// Creates a store with entries 0 to 9 and one row. It is opened twice so that sled writes page
/// tables.
fn lived() -> Home {
    let home = Home::new();
    drop(home.open().unwrap());
    let opened = home.open().unwrap();
    append(&opened, entries(0..10, 100));
    opened.log.save_committed(Some(at(9)));
    block_on(
        opened
            .tables
            .write(at(9), None, vec![row(1, Some(vec![1]))]),
    )
    .unwrap();
    home
}

fn assert_whole(home: &Home) {
    let opened = home.open().unwrap();
    assert_eq!(
        block_on(opened.log.read(0..100)).unwrap(),
        entries(0..10, 100)
    );
    assert_eq!(load(&opened.tables).0, [(row(1, None).key, vec![1])]);
}

#[test]
fn unfinished_page_tables_are_removed() {
    let home = lived();
    for database in ["log", "tables"] {
        let dir = home.settings().data_dir.join(database);
        for len in [0, 1, 12, 40, usize::MAX] {
            leave_unfinished(&dir, len);
            assert_whole(&home);
            assert!(!dir.join("snap.7FFFFFFFFFFFFFFF.generating").exists());
        }
    }
}

#[test]
fn damaged_page_table_is_refused() {
    let home = lived();
    assert_whole(&home);
    let log = home.settings().data_dir.join("log");
    leave_unfinished(&log, 20);
    fs::rename(
        log.join("snap.7FFFFFFFFFFFFFFF.generating"),
        log.join("snap.7FFFFFFFFFFFFFFF"),
    )
    .unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("is damaged"), "{refused}");
}

#[test]
fn unfinished_files_do_not_prevent_opening() {
    let home = lived();
    for name in [
        "marker.part",
        "cluster.part",
        "snapshots/made-0.part",
        "ballast",
    ] {
        for text in ["", "half"] {
            fs::write(home.settings().data_dir.join(name), text).unwrap();
            assert_whole(&home);
        }
    }
}
