//! Tests for table checkpoints and compaction.

use super::*;
use crate::row::stored_size;
use curfew_platform::clock::wait::{Deadline, sleep_thread};
use parking_lot::Mutex;
use proptest::prelude::*;
use std::path::{Path, PathBuf};
use std::time::Duration;

impl ExpectedRows {
    fn create_snapshot(&self, store: &OpenStore) -> SnapshotFile {
        let meta = SnapshotMeta {
            last: store.log.bounds().last,
            ..SnapshotMeta::default()
        };
        store
            .snapshots
            .create(meta, self.0.clone().into_iter())
            .unwrap()
    }

    /// Installs a snapshot, which moves all rows into the base.
    fn install_snapshot(&self, store: &OpenStore) {
        block_on(store.tables.replace(self.create_snapshot(store))).unwrap();
    }

    fn total_bytes(&self) -> u64 {
        self.0
            .iter()
            .map(|(key, value)| stored_size(key, value.len()))
            .sum()
    }
}

fn table_files_size(data_dir: &Path) -> u64 {
    let files = ["tables/db", "tables.part/db"].map(|name| fs::metadata(data_dir.join(name)));
    files.iter().flatten().map(fs::Metadata::len).sum()
}

fn wait_until_compacted(test_dir: &TestDir) {
    let deadline = Deadline::after(Duration::from_secs(120));
    while table_files_size(&test_dir.settings().data_dir) > 5_000_000 {
        assert!(!deadline.has_passed(), "the file has not shrunk");
        sleep_thread(Duration::from_millis(10));
    }
}

/// Reads the raw table records that start with `prefix`. The store must be closed.
fn read_raw_records(test_dir: &TestDir, prefix: u8) -> Vec<(Vec<u8>, Vec<u8>)> {
    let dir = test_dir.settings().data_dir.join("tables");
    let db = database::Database::open(&dir, 1 << 20, STORE_ID, Arc::new(DataSyncer)).unwrap();
    let pairs = db.range(&[prefix], &[prefix + 1]).map(Result::unwrap);
    pairs
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

/// Creates a store with 210 base rows and one run that changes the first two. Returns the base
/// rows.
fn create_base_and_run(test_dir: &TestDir) -> ExpectedRows {
    let store = test_dir.open().unwrap();
    let mut base = ExpectedRows::default();
    base.write(&store, filled_rows(0..210, 1, 140));
    base.install_snapshot(&store);
    base.clone()
        .write(&store, [row(0, Some(vec![2])), row(1, None)]);
    base
}

/// A syncer that calls a closure with the file's directory instead of syncing.
struct SyncHook<F>(F);

impl<F: Fn(&Path) -> std::io::Result<()> + Send + Sync + 'static> Syncer for SyncHook<F> {
    fn sync(&self, path: &Path, _file: &fs::File) -> std::io::Result<()> {
        self.0(path.parent().unwrap())
    }
}

fn open_with_sync_hook(
    test_dir: &TestDir,
    on_sync: impl Fn(&Path) -> std::io::Result<()> + Send + Sync + 'static,
) -> OpenStore {
    Store::open_with_syncer(&test_dir.settings(), STORE_ID, Arc::new(SyncHook(on_sync))).unwrap()
}

#[test]
fn small_rows_are_stored_in_blocks() {
    let test_dir = TestDir::new();
    create_base_and_run(&test_dir);
    let count = |prefix| read_raw_records(&test_dir, prefix).len();
    assert_eq!((count(b'b'), count(b'r')), (10, 0));
}

#[test]
fn run_encoding_is_stable() {
    let test_dir = TestDir::new();
    create_base_and_run(&test_dir);
    let body_hex = |key: &[u8]| {
        let (_, record) = read_raw_records(&test_dir, key[0])
            .into_iter()
            .find(|pair| pair.0 == key)
            .unwrap();
        codec::hex(codec::verify_checksum(key, &record).unwrap())
    };
    let run = "0009 00000001 730000000000000000 02 0009 ffffffff 730000000000000001 ffff";
    assert_eq!(body_hex(b"y\0\0\0\0\0\0\0\0"), run.replace(' ', ""));
    let runs = "00000001 01 0000000000000001 0000000000000000 01 0000000000000001 0000000000000001";
    assert_eq!(body_hex(b"mruns"), runs.replace(' ', ""));
}

/// Each step deletes 10% of the rows, inserts 10%, and updates 50%.
#[test]
fn churn_does_not_grow_the_tables() {
    for len in [500, 5_000, 50_000] {
        let test_dir = TestDir::new();
        let peak = Arc::new(Mutex::new(0));
        let data_dir = test_dir.settings().data_dir;
        let shared_peak = Arc::clone(&peak);
        let store = open_with_sync_hook(&test_dir, move |_| {
            let mut peak = shared_peak.lock();
            *peak = table_files_size(&data_dir).max(*peak);
            Ok(())
        });
        let mut expected = ExpectedRows::default();
        let tenth = 500_000 / len as u64;
        assert!(expected.matches_store(&store));
        for step in 0..20_u8 {
            let first = u64::from(step) * tenth;
            let deletions = (first..first + tenth).map(|key| row(key, None));
            expected.write(
                &store,
                deletions.chain(filled_rows(
                    first + 5 * tenth..first + 11 * tenth,
                    step,
                    len,
                )),
            );
        }
        let peak = *peak.lock();
        assert!(
            peak <= 3 * expected.total_bytes() + 32_000_000,
            "{peak} bytes with rows of {len}"
        );
        assert_eq!(
            Stats::get(&store.health.stats().rows_bytes),
            expected.total_bytes()
        );
        drop(store);
        assert!(expected.matches_store(&test_dir.open().unwrap()));
    }
}

#[test]
fn bloated_file_is_compacted_while_idle() {
    let test_dir = TestDir::new();
    let expected = ExpectedRows::write_bloated_tables(&test_dir.open().unwrap());
    assert!(table_files_size(&test_dir.settings().data_dir) > 30_000_000);
    let store = test_dir.open().unwrap();
    assert!(expected.matches_store(&store));
    wait_until_compacted(&test_dir);
    drop(store);
    assert!(expected.matches_store(&test_dir.open().unwrap()));
}

#[test]
fn failed_compaction_loses_nothing() {
    let test_dir = TestDir::new();
    let (failure_tx, failure_rx) = channel();
    let store = open_with_sync_hook(&test_dir, move |dir| {
        if dir.ends_with("tables.part") && fs::metadata(dir.join("db"))?.len() > 1 << 20 {
            failure_tx.send(()).unwrap();
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        Ok(())
    });
    let mut expected = ExpectedRows::write_bloated_tables(&store);
    assert!(expected.matches_store(&store));
    expected.write(&store, filled_rows(0..9, 99, 10));
    assert_eq!(failure_rx.try_iter().count(), 1);
    assert!(!test_dir.settings().data_dir.join("tables.part").exists());
    drop(store);
    assert!(expected.matches_store(&test_dir.open().unwrap()));
}

#[test]
fn old_values_are_freed_while_the_table_writer_is_busy() {
    let test_dir = TestDir::new();
    let gate = Arc::new(Mutex::new(()));
    let (blocked_tx, blocked_rx) = channel();
    let writer_gate = Arc::clone(&gate);
    let store = open_with_sync_hook(&test_dir, move |dir| {
        if dir.ends_with("tables") && writer_gate.try_lock().is_none() {
            blocked_tx.send(()).unwrap();
            drop(writer_gate.lock());
        }
        Ok(())
    });
    append(&store, entries(0..1_000, 1));
    let queue_version = |index: u64| {
        let row = Row {
            old_len: (index > 0).then_some(64 << 10),
            ..row(1, Some(vec![index as u8; 64 << 10]))
        };
        let value = Arc::downgrade(row.value.as_ref().unwrap());
        store.tables.queue(log_pos(index), None, vec![row]).unwrap();
        value
    };
    let kept = std::thread::scope(|scope| {
        let _closed = gate.lock();
        queue_version(0);
        scope.spawn(|| block_on(store.tables.sync()).unwrap());
        blocked_rx.recv().unwrap();
        let values = Vec::from_iter((1..1_000).map(queue_version));
        let kept = values.iter().filter(|value| value.strong_count() > 0);
        kept.count()
    });
    assert!(kept * (64 << 10) <= 32 << 20, "{kept} values");
    drop(store);
    let Row { key, .. } = row(1, None);
    let expected = ExpectedRows([(key, vec![999_u64 as u8; 64 << 10])].into());
    assert!(expected.matches_store(&test_dir.open().unwrap()));
}

#[test]
fn interrupted_directory_swap_leaves_tables_intact() {
    let test_dir = TestDir::new();
    let path = |name: &str| -> PathBuf { test_dir.settings().data_dir.join(name) };
    let mut expected = ExpectedRows::default();
    expected.write(&test_dir.open().unwrap(), filled_rows(0..9, 1, 10));
    for (intact_dir, leftover_dir) in [
        ("tables", "tables.part"),
        ("tables.old", "tables.part"),
        ("tables", "tables.old"),
    ] {
        fs::rename(path("tables"), path(intact_dir)).unwrap();
        database::Database::create(&path(leftover_dir), 1 << 20, STORE_ID).unwrap();
        assert!(expected.matches_store(&test_dir.open().unwrap()));
        assert!(!path("tables.part").exists() && !path("tables.old").exists());
    }
}

/// A run is ignored if its metadata is missing or an older release has since modified the base.
#[test]
fn unfinished_or_outdated_run_is_overwritten() {
    let changes: [fn(&mut database::Batch); 2] = [
        |batch| batch.remove(b"mruns"),
        |batch| batch.insert_with_checksum(b"mapplied", &log_pos(1).to_bytes()),
    ];
    for change in changes {
        let test_dir = TestDir::new();
        let mut base = create_base_and_run(&test_dir);
        modify_database(&test_dir, "tables", change);
        assert!(base.matches_store(&test_dir.open().unwrap()));
        base.write(&test_dir.open().unwrap(), filled_rows(5..6, 3, 1));
        assert!(base.matches_store(&test_dir.open().unwrap()));
    }
}

#[test]
fn load_fails_if_block_or_run_is_corrupt() {
    for (prefix, cause) in [
        (b'b', "wrong checksum"),
        (b'y', "wrong checksum"),
        (b'y', "is missing"),
    ] {
        let test_dir = TestDir::new();
        create_base_and_run(&test_dir);
        let (key, _) = read_raw_records(&test_dir, prefix).remove(0);
        modify_database(&test_dir, "tables", |batch| match cause {
            "is missing" => batch.remove(&key),
            _ => batch.insert(&key, b"other bytes"),
        });
        let result = test_dir.open().unwrap().tables.load(&mut |_, _| Ok(()));
        let error = result.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

/// Generates a key prefix, first key, row count, and value length. A length of `None` deletes the
/// rows.
fn any_row_batch() -> impl Strategy<Value = (u8, u64, u64, Option<usize>)> {
    let prefix = prop::sample::select(vec![0, 5, 255]);
    let len = prop::sample::select(vec![
        None,
        None,
        Some(0),
        Some(140),
        Some(900),
        Some(3_985),
        Some(7_000),
    ]);
    (prefix, 0..90_u64, 1..30_u64, len)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn tables_behave_like_an_ordered_map(writes in prop::collection::vec((prop::collection::vec(any_row_batch(), 1..4), 0..5), 1..12)) {
        let test_dir = TestDir::new();
        let mut store = test_dir.open().unwrap();
        let mut expected = ExpectedRows::default();
        for (number, (batches, next_action)) in writes.into_iter().enumerate() {
            expected.write(&store, batches.into_iter().flat_map(|(prefix, first, count, len)| {
                (first..first + count).map(move |key| Row {
                    key: [&[prefix][..], &key.to_be_bytes()].concat(),
                    ..row(key, len.map(|len| vec![number as u8; len]))
                })
            }));
            if next_action == 0 {
                drop(store);
                store = test_dir.open().unwrap();
            } else if next_action == 1 {
                expected.install_snapshot(&store);
            }
            prop_assert!(expected.matches_store(&store));
        }
    }
}
