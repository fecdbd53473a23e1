//! Tests of the whole store.

mod concurrency;
mod corruption;
mod crash;
mod interrupted_startup;
mod old_formats;
mod permissions;
mod segments;
mod support;
mod tables;

use super::testing::{STORE_ID, SyncGate, TestDir, entries, log_pos};
use super::*;
use curfew_state::Row;
use futures::executor::block_on;
use std::fs;
use std::sync::Arc;
use std::sync::mpsc::channel;
use support::{ExpectedRows, append, filled_rows, load, row};

/// Modifies one of a closed store's databases directly.
fn modify_database(test_dir: &TestDir, database: &str, change: impl FnOnce(&mut database::Batch)) {
    let db = database::Database::open(
        &test_dir.settings().data_dir.join(database),
        1 << 20,
        STORE_ID,
        Arc::new(DataSyncer),
    )
    .unwrap();
    let mut batch = database::Batch::default();
    change(&mut batch);
    db.apply(batch).unwrap();
    db.sync().unwrap();
}

fn expect_open_error(test_dir: &TestDir) -> String {
    match test_dir.open() {
        Ok(_) => panic!("expected the store to fail to open"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn acknowledged_writes_survive_a_restart() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    assert!(!store.already_existed);
    let vote = Vote {
        term: 1,
        node: 2,
        committed: true,
    };
    block_on(store.log.save_vote(vote)).unwrap();
    append(&store, entries(0..50, 100));
    store.log.save_committed(Some(log_pos(40)));
    append(&store, entries(50..60, 20_000));
    block_on(store.tables.write(
        log_pos(40),
        Some((log_pos(3), "members".into())),
        vec![row(7, Some(b"seven".to_vec()))],
    ))
    .unwrap();
    assert_eq!(block_on(store.tables.sync()).unwrap(), Some(log_pos(40)));
    drop(store);

    let store = test_dir.open().unwrap();
    assert!(store.already_existed);
    assert_eq!(store.identity.store_uuid(), STORE_ID);
    assert_eq!(
        (store.log.vote(), store.log.committed()),
        (Some(vote), Some(log_pos(40)))
    );
    assert_eq!(
        store.log.bounds(),
        LogBounds {
            last_purged: None,
            last: Some(log_pos(59))
        }
    );
    let expected: Vec<_> = entries(0..50, 100)
        .into_iter()
        .chain(entries(50..60, 20_000))
        .collect();
    assert_eq!(block_on(store.log.read(0..100)).unwrap(), expected);
    let (rows, meta) = load(&store.tables);
    assert_eq!(rows, [(row(7, None).key, b"seven".to_vec())]);
    assert_eq!(
        meta,
        TablesMeta {
            last_applied: Some(log_pos(40)),
            membership: Some((Some(log_pos(3)), "members".into()))
        }
    );
}

#[test]
fn concurrent_appends_share_one_sync() {
    let test_dir = TestDir::new();
    let gate = SyncGate::open();
    let store = Store::open_with_syncer(
        &test_dir.settings(),
        STORE_ID,
        Arc::clone(&gate) as Arc<dyn Syncer>,
    )
    .unwrap();
    gate.set_closed(true);
    let (tx, rx) = channel();
    let callback = |number: u64| {
        let tx = tx.clone();
        move |result: Result<(), StoreError>| tx.send((number, result.is_ok())).unwrap()
    };
    let syncs_before = gate.completed_syncs();
    block_on(store.log.append(entries(0..1, 10), callback(0))).unwrap();
    gate.wait_for_blocked_sync();
    for number in 1..20 {
        block_on(
            store
                .log
                .append(entries(number..number + 1, 10), callback(number)),
        )
        .unwrap();
    }
    assert_eq!(
        store
            .log
            .read_cached(0..20, usize::MAX)
            .unwrap()
            .unwrap()
            .len(),
        20,
        "entries must be readable before they are durable"
    );
    assert!(
        rx.try_recv().is_err(),
        "an append was acknowledged before its sync"
    );
    assert_eq!(*store.log.watch_synced().borrow(), None);
    gate.set_closed(false);
    let order: Vec<_> = rx.iter().take(20).collect();
    assert_eq!(
        order,
        (0..20).map(|number| (number, true)).collect::<Vec<_>>()
    );
    assert_eq!(
        gate.completed_syncs() - syncs_before,
        2,
        "19 appends that waited together must share one sync"
    );
}

#[test]
fn failed_sync_fails_pending_appends_and_stops_store() {
    let test_dir = TestDir::new();
    let gate = SyncGate::open();
    let store = Store::open_with_syncer(
        &test_dir.settings(),
        STORE_ID,
        Arc::clone(&gate) as Arc<dyn Syncer>,
    )
    .unwrap();
    gate.set_closed(true);
    let (tx, rx) = channel();
    for number in 0..3 {
        let tx = tx.clone();
        block_on(
            store
                .log
                .append(entries(number..number + 1, 10), move |result| {
                    tx.send(result).unwrap()
                }),
        )
        .unwrap();
    }
    gate.wait_for_blocked_sync();
    gate.inject_failure();
    gate.set_closed(false);
    for _ in 0..3 {
        assert!(rx.recv().unwrap().is_err());
    }
    assert!(
        block_on(store.health.wait_for_failure())
            .to_string()
            .contains("the disk is broken")
    );
    // The disk works again but may have lost data, so the store must not retry or acknowledge
    // anything.
    gate.clear_failure();
    let syncs_before = gate.completed_syncs();
    assert!(
        block_on(store.log.append(entries(3..4, 10), |_| panic!(
            "acknowledged after a failure"
        )))
        .is_err()
    );
    assert!(block_on(store.log.truncate_after(Some(log_pos(1)))).is_err());
    assert!(block_on(store.log.purge(log_pos(1))).is_err());
    assert!(block_on(store.tables.write(log_pos(0), None, Vec::new())).is_err());
    assert!(block_on(store.log.save_vote(Vote::default())).is_err());
    assert!(block_on(store.tables.sync()).is_err());
    assert_eq!(*store.log.watch_synced().borrow(), None);
    let marker = fs::read(test_dir.settings().data_dir.join("marker")).unwrap();
    drop(store);
    assert_eq!(
        gate.completed_syncs(),
        syncs_before,
        "a failed sync was retried"
    );
    assert_eq!(
        fs::read(test_dir.settings().data_dir.join("marker")).unwrap(),
        marker,
        "a failed store updated the marker"
    );
}

#[test]
fn open_fails_if_log_was_deleted_or_emptied() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..10, 10));
    store.log.save_committed(Some(log_pos(9)));
    drop(store);
    let log_dir = test_dir.settings().data_dir.join("log");
    let backup_dir = test_dir.settings().data_dir.join("elsewhere");
    fs::rename(&log_dir, &backup_dir).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("under a new id"), "{error}");
    // An empty replacement database is missing the committed entries.
    database::Database::create(&log_dir, 1 << 20, STORE_ID).unwrap();
    fs::create_dir(log_dir.join("segments")).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("the log is empty"), "{error}");
    fs::remove_dir_all(&log_dir).unwrap();
    fs::rename(&backup_dir, &log_dir).unwrap();
    assert!(test_dir.open().is_ok());
}

#[test]
fn marker_ignores_synced_entries_from_older_term() {
    for (term, expected) in [(1, Some(log_pos(4))), (2, None)] {
        let test_dir = TestDir::new();
        let store = test_dir.open().unwrap();
        append(&store, entries(0..5, 10));
        store.log.save_committed(Some(LogPos { term, index: 100 }));
        drop(store);
        assert_eq!(test_dir.open().unwrap().log.durable_committed(), expected);
    }
}

#[test]
fn lost_vote_is_detected() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    drop(store);
    let marker =
        marker::Marker::open(test_dir.settings().data_dir.join("marker"), STORE_ID).unwrap();
    marker
        .save_vote(Vote {
            term: 5,
            node: 1,
            committed: false,
        })
        .unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("vote"), "{error}");
}

#[test]
fn open_fails_if_tables_are_ahead_of_log() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..10, 10));
    block_on(
        store
            .tables
            .write(log_pos(9), None, vec![row(1, Some(vec![1]))]),
    )
    .unwrap();
    block_on(
        store
            .tables
            .write(log_pos(10), None, vec![row(2, Some(vec![2]))]),
    )
    .unwrap();
    assert_eq!(
        block_on(store.tables.sync()).unwrap(),
        Some(log_pos(9)),
        "the tables are ahead of the log"
    );
    block_on(store.log.truncate_after(Some(log_pos(5)))).unwrap();
    drop(store);
    let error = expect_open_error(&test_dir);
    assert!(error.contains("the tables have entry 9"), "{error}");
}

#[test]
fn read_stops_at_byte_limit() {
    let test_dir = TestDir::new();
    let settings = DataSettings {
        log_tail_entries: 5,
        ..test_dir.settings()
    };
    let store = Store::open(&settings, STORE_ID).unwrap();
    append(&store, entries(0..20, 100_000));
    let read_count = |from: u64, bytes_max| {
        let actual = block_on(store.log.read_limited(from..20, bytes_max)).unwrap();
        assert_eq!(actual, entries(from..from + actual.len() as u64, 100_000));
        actual.len()
    };
    // The last five entries are in memory.
    assert_eq!((read_count(0, 1), read_count(19, 1)), (1, 1));
    assert_eq!((read_count(0, 250_000), read_count(13, 250_000)), (3, 3));
    assert_eq!(
        (read_count(0, usize::MAX), read_count(20, usize::MAX)),
        (20, 0)
    );
}

#[test]
fn append_spanning_multiple_batches_loses_no_entries() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    let expected: Vec<LogEntry> = entries(0..4_200, 3_500);
    append(&store, expected.clone());
    drop(store);
    let store = test_dir.open().unwrap();
    assert_eq!(store.log.bounds().last, Some(log_pos(4_199)));
    assert!(
        block_on(store.log.read(0..4_200)).unwrap() == expected,
        "the stored entries differ"
    );
}

#[test]
fn interrupted_snapshot_install_completes_on_restart() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..10, 10));
    block_on(
        store
            .tables
            .write(log_pos(5), None, vec![row(1, Some(b"old".to_vec()))]),
    )
    .unwrap();
    let rows: Vec<_> = (2..2_500_u64)
        .map(|key| (row(key, None).key, vec![9; 30]))
        .collect();
    let meta = SnapshotMeta {
        last: Some(log_pos(100)),
        membership: "m".into(),
        membership_pos: Some(log_pos(90)),
        row_count: 0,
    };
    let file = store.snapshots.create(meta, rows.iter().cloned()).unwrap();
    let mut receiver = store.snapshots.receive("peer").unwrap();
    for offset in (0..file.len()).step_by(1000) {
        receiver
            .write_at(offset, &file.read_chunk(offset, 1000).unwrap())
            .unwrap();
    }
    assert!(receiver.write_at(file.len() + 1, b"x").is_err());
    let file = receiver.finish().unwrap();
    block_on(store.tables.replace(file)).unwrap();
    // Simulate a crash before the log is purged.
    drop(store);
    let store = test_dir.open().unwrap();
    assert_eq!(
        store.log.bounds(),
        LogBounds {
            last_purged: Some(log_pos(100)),
            last: Some(log_pos(100))
        }
    );
    assert_eq!(
        load(&store.tables),
        (
            rows.clone(),
            TablesMeta {
                last_applied: Some(log_pos(100)),
                membership: Some((Some(log_pos(90)), "m".into()))
            }
        )
    );
    append(&store, entries(101..103, 10));
    drop(store);

    // Simulate a crash while loading the snapshot.
    let dir = test_dir.settings().data_dir;
    modify_database(&test_dir, "tables", |batch| {
        batch.insert_with_checksum(
            b"mloading",
            &SnapshotMeta {
                last: Some(log_pos(100)),
                ..SnapshotMeta::default()
            }
            .encode(),
        );
        batch.remove(&[b"r", &row(7, None).key[..]].concat());
    });
    fs::write(dir.join("snapshots/left.part"), "half").unwrap();
    let store = test_dir.open().unwrap();
    assert_eq!(load(&store.tables).0, rows);
    assert_eq!(store.log.bounds().last, Some(log_pos(102)));
    assert!(!dir.join("snapshots/left.part").exists());
}

#[test]
fn large_values_do_not_create_blob_files() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..200, 10_000));
    append(&store, entries(200..203, 1_000_000));
    let build_rows = |len| {
        (0..200)
            .map(|key| row(key, Some(vec![key as u8; len])))
            .collect::<Vec<_>>()
    };
    block_on(store.tables.write(log_pos(5), None, build_rows(12_000))).unwrap();
    block_on(store.tables.sync()).unwrap();
    block_on(store.tables.write(log_pos(6), None, build_rows(7_000))).unwrap();
    block_on(
        store
            .tables
            .write(log_pos(7), None, vec![row(3, None), row(4, Some(vec![4]))]),
    )
    .unwrap();
    block_on(store.tables.sync()).unwrap();
    for database in ["log", "tables"] {
        let blobs = fs::read_dir(test_dir.settings().data_dir.join(database).join("blobs"))
            .unwrap()
            .count();
        assert_eq!(
            blobs, 0,
            "{database} has pages in files that sled does not sync"
        );
    }
    drop(store);
    let store = test_dir.open().unwrap();
    assert_eq!(block_on(store.log.read(0..300)).unwrap().len(), 203);
    let (rows, _) = load(&store.tables);
    assert_eq!(rows.len(), 199);
    assert!(
        rows.iter()
            .all(|(key, value)| value.len() == if key[8] == 4 { 1 } else { 7_000 })
    );
}

#[test]
fn sled_stores_large_pages_in_blob_files() {
    let dir = tempfile::tempdir().unwrap();
    let db = sled::Config::new()
        .path(dir.path())
        .cache_capacity(1 << 20)
        .flush_every_ms(None)
        .open()
        .unwrap();
    for index in 0..200_u64 {
        db.insert((index * 7919 % 200).to_be_bytes(), vec![1; 20_000])
            .unwrap();
    }
    db.flush().unwrap();
    assert!(
        fs::read_dir(dir.path().join("blobs")).unwrap().count() > 0,
        "sled no longer needs large values to be chunked"
    );
}

#[test]
fn load_progress_counts_the_rows() {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..1, 10));
    let rows = (0..3).map(|key| row(key, Some(vec![0]))).collect();
    block_on(store.tables.write(log_pos(0), None, rows)).unwrap();
    block_on(store.tables.sync()).unwrap();
    let progress = store.health.load_progress();
    let mut messages = Vec::new();
    let mut record_progress = |_: &[u8], _: &[u8]| {
        messages.push(progress.to_string());
        Ok(())
    };
    store.tables.load(&mut record_progress).unwrap();
    assert_eq!(
        messages,
        [1, 2, 3].map(|rows| format!("loading the sessions, {rows} rows so far"))
    );
}
