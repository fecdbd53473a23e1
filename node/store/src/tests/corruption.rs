//! Tests for missing or corrupt data.

use super::*;

/// Creates a store with committed entries 0 to 9, each synced separately.
fn create_populated_store() -> TestDir {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    (0..10).for_each(|index| append(&store, entries(index..index + 1, 10)));
    store.log.save_committed(Some(log_pos(9)));
    test_dir
}

/// Creates a snapshot with three rows.
fn create_snapshot(store: &OpenStore, index: u64) -> SnapshotFile {
    let meta = SnapshotMeta {
        last: Some(log_pos(index)),
        membership: "m".into(),
        membership_pos: Some(log_pos(0)),
        row_count: 0,
    };
    store
        .snapshots
        .create(meta, (0..3).map(|key| (row(key, None).key, vec![7; 100])))
        .unwrap()
}

fn snapshot_path(test_dir: &TestDir, index: u64) -> std::path::PathBuf {
    test_dir
        .settings()
        .data_dir
        .join(format!("snapshots/{index:020}.snap"))
}

/// Flips one bit in a snapshot row, leaving the header and trailer intact.
fn corrupt_snapshot(test_dir: &TestDir, index: u64) {
    let path = snapshot_path(test_dir, index);
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn newest_snapshot_pos(store: &OpenStore) -> Option<LogPos> {
    store.snapshots.newest().and_then(|file| file.meta().last)
}

#[test]
fn open_fails_if_tables_conflict_with_log() {
    let test_dir = create_populated_store();
    modify_database(&test_dir, "tables", |batch| {
        batch.insert_with_checksum(b"mapplied", &LogPos { term: 7, index: 5 }.to_bytes())
    });
    let error = expect_open_error(&test_dir);
    assert!(
        error.contains("the log has entry 5 of term 1, but the tables have entry 5 of term 7"),
        "{error}"
    );
    // The check also works when the entry was purged and only its position is known.
    modify_database(&test_dir, "log", |batch| {
        batch.insert_with_checksum(b"mpurged", &log_pos(5).to_bytes())
    });
    let error = expect_open_error(&test_dir);
    assert!(
        error.contains("the tables have entry 5 of term 7"),
        "{error}"
    );
    modify_database(&test_dir, "tables", |batch| {
        batch.insert_with_checksum(b"mapplied", &log_pos(5).to_bytes())
    });
    assert!(test_dir.open().is_ok());
}

#[test]
fn older_snapshot_is_used_if_newest_is_corrupt() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..10, 10));
    for index in [3, 5] {
        create_snapshot(&store, index);
    }
    drop(store);
    corrupt_snapshot(&test_dir, 5);

    let store = test_dir.open().unwrap();
    assert_eq!(
        newest_snapshot_pos(&store),
        Some(log_pos(3)),
        "a snapshot with a flipped bit was offered"
    );
    assert!(
        snapshot_path(&test_dir, 5)
            .with_extension("damaged")
            .exists()
    );
    // The damaged snapshot doesn't count toward the retention limit of two.
    create_snapshot(&store, 7);
    assert!(
        snapshot_path(&test_dir, 3).exists(),
        "a damaged snapshot displaced an intact one"
    );
    drop(store);

    // Only the newest damaged snapshot is kept.
    corrupt_snapshot(&test_dir, 7);
    let store = test_dir.open().unwrap();
    assert_eq!(newest_snapshot_pos(&store), Some(log_pos(3)));
    let is_quarantined = |index| {
        snapshot_path(&test_dir, index)
            .with_extension("damaged")
            .exists()
    };
    assert_eq!((is_quarantined(5), is_quarantined(7)), (false, true));
}

#[test]
fn much_larger_old_snapshot_is_removed() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    let rows = (0..3).map(|key| (row(key, None).key, vec![7; 11 << 20]));
    let large = store
        .snapshots
        .create(SnapshotMeta::default(), rows)
        .unwrap();
    assert!(large.path().exists());
    create_snapshot(&store, 3);
    assert!(!large.path().exists());
}

#[test]
fn partial_snapshot_is_ignored() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    let snapshot = create_snapshot(&store, 3);
    let partial_bytes = snapshot.read_chunk(0, 200).unwrap();
    let mut receiver = store.snapshots.receive("peer").unwrap();
    receiver.write_at(0, &partial_bytes).unwrap();
    assert!(matches!(receiver.finish(), Err(StoreError::Damaged { .. })));
    assert_eq!(newest_snapshot_pos(&store), Some(log_pos(3)));
    drop(store);
    fs::write(snapshot_path(&test_dir, 4), &partial_bytes).unwrap();
    fs::write(
        test_dir.settings().data_dir.join("snapshots/made-0.part"),
        &partial_bytes,
    )
    .unwrap();
    let store = test_dir.open().unwrap();
    assert_eq!(newest_snapshot_pos(&store), Some(log_pos(3)));
    assert!(
        !test_dir
            .settings()
            .data_dir
            .join("snapshots/made-0.part")
            .exists()
    );
}

#[test]
fn snapshot_older_than_purged_position_is_ignored() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..10, 10));
    for index in [3, 5] {
        create_snapshot(&store, index);
    }
    block_on(store.tables.write(log_pos(9), None, Vec::new())).unwrap();
    block_on(store.tables.sync()).unwrap();
    drop(store);
    modify_database(&test_dir, "log", |batch| {
        batch.insert_with_checksum(b"mpurged", &log_pos(5).to_bytes())
    });
    corrupt_snapshot(&test_dir, 5);
    // The log and the tables are complete, so the node starts. It creates a new snapshot when it
    // needs one.
    let store = test_dir.open().unwrap();
    assert_eq!(
        newest_snapshot_pos(&store),
        None,
        "a snapshot was offered that leaves a gap before the log"
    );
    create_snapshot(&store, 9);
    assert_eq!(newest_snapshot_pos(&store), Some(log_pos(9)));
    drop(store);

    // If the tables need the snapshot, the store does not open without it.
    modify_database(&test_dir, "log", |batch| {
        batch.insert_with_checksum(b"mpurged", &log_pos(8).to_bytes())
    });
    modify_database(&test_dir, "tables", |batch| {
        batch.insert_with_checksum(b"mapplied", &log_pos(4).to_bytes())
    });
    corrupt_snapshot(&test_dir, 9);
    let error = expect_open_error(&test_dir);
    assert!(error.contains("no intact snapshot"), "{error}");
}
