//! Tests of the conversion of a log that an earlier release stored in the database.

use super::*;
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

fn entry_key(index: u64) -> Vec<u8> {
    [&b"e"[..], &index.to_be_bytes()].concat()
}

fn encode_run(entries: &[LogEntry]) -> Vec<u8> {
    let mut run = Vec::new();
    for entry in entries {
        run.extend(u32::try_from(entry.encoded_len()).unwrap().to_be_bytes());
        entry.encode_to(&mut run);
    }
    run
}

fn put_run(batch: &mut database::Batch, entries: &[LogEntry]) {
    let key = entry_key(entries[0].pos.index);
    let run = encode_run(entries);
    let (head, rest) = codec::split(&run);
    batch.insert(&key, head);
    for (number, chunk) in rest {
        batch.insert(&codec::continuation_key(key.clone(), number), chunk);
    }
}

/// Creates a store whose segments contain `entries`, after a purge of all earlier ones.
fn create_store(entries: Vec<LogEntry>) -> TestDir {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    if let Some(purged) = (entries.first()).map(|entry| entry.pos.index - 1) {
        block_on(store.log.purge(log_pos(purged))).unwrap();
        append(&store, entries);
    }
    drop(store);
    modify_database(&test_dir, "log", |batch| batch.remove(b"mpurged"));
    test_dir
}

/// Creates a format 3 store with these runs, in which entry 9 is committed.
fn create_format_3_store<'a>(runs: impl Iterator<Item = &'a [LogEntry]>) -> TestDir {
    let test_dir = create_store(Vec::new());
    let dir = test_dir.settings().data_dir;
    fs::remove_dir_all(dir.join("log/segments")).unwrap();
    let header = format!("curfew-store\nformat 3\nstore {STORE_ID}\n");
    fs::write(dir.join("FORMAT"), header).unwrap();
    modify_database(&test_dir, "log", |batch| {
        runs.for_each(|run| put_run(batch, run));
        batch.insert_with_checksum(b"mcommitted", &log_pos(9).to_bytes());
    });
    test_dir
}

/// Creates a format 3 store with entries 0 to 9, each in its own run.
fn create_populated_store() -> TestDir {
    create_format_3_store(entries(0..10, 10).chunks(1))
}

fn entries_of_term_2(indexes: Range<u64>) -> Vec<LogEntry> {
    let mut entries = entries(indexes, 20);
    entries.iter_mut().for_each(|entry| entry.pos.term = 2);
    entries
}

/// Fails every sync after the given number.
struct FailingSyncer(AtomicUsize);

impl Syncer for FailingSyncer {
    fn sync(&self, _path: &Path, file: &File) -> std::io::Result<()> {
        (self.0)
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                left.checked_sub(1)
            })
            .map_err(|_| std::io::Error::other("the disk is broken"))?;
        file.sync_data()
    }
}

/// Interrupts the conversion at each of its syncs in turn, and checks that the next start ends it.
fn assert_conversion(create: impl Fn() -> TestDir, log: &[LogEntry], committed: Option<LogPos>) {
    for syncs in 0.. {
        let test_dir = create();
        let syncer = Arc::new(FailingSyncer(syncs.into()));
        let was_interrupted =
            Store::open_with_syncer(&test_dir.settings(), STORE_ID, syncer).is_err();
        for _ in 0..2 {
            let store = test_dir.open().unwrap();
            assert!(block_on(store.log.read(0..u64::MAX)).unwrap() == log);
            assert_eq!(store.log.committed(), committed, "after {syncs} syncs");
        }
        let dir = test_dir.settings().data_dir;
        let header = fs::read_to_string(dir.join("FORMAT")).unwrap();
        assert!(header.contains("format 5") && !dir.join("log/segments.part").exists());
        let db =
            database::Database::open(&dir.join("log"), 1 << 20, STORE_ID, Arc::new(DataSyncer));
        let db = db.unwrap();
        assert!(db.range(b"e", b"f").next().is_none() && db.get(b"mcommitted").unwrap().is_none());
        if !was_interrupted {
            return assert!(syncs >= 2, "the conversion was hardly interrupted");
        }
    }
}

#[test]
fn format_3_log_survives_an_interrupted_conversion() {
    // The large entries need several frames, and the small ones several deletion batches.
    let (small, large) = (entries(0..2_400, 10), entries(2_400..2_403, 600_000));
    let create = || create_format_3_store(small.chunks(2).chain(large.chunks(1)));
    assert_conversion(create, &[&small[..], &large].concat(), Some(log_pos(9)));
}

#[test]
fn segments_replace_the_end_of_the_log_in_the_database() {
    let create = || {
        let test_dir = create_store(entries_of_term_2(7..12));
        modify_database(&test_dir, "log", |batch| {
            (entries(0..15, 10).chunks(5)).for_each(|run| put_run(batch, run));
            batch.insert_with_checksum(b"mcommitted", &log_pos(2).to_bytes());
        });
        test_dir
    };
    let log = [entries(0..7, 10), entries_of_term_2(7..12)].concat();
    assert_conversion(create, &log, None);
}

#[test]
fn purged_log_keeps_its_committed_position() {
    let create = || {
        let test_dir = create_populated_store();
        modify_database(&test_dir, "tables", |batch| {
            batch.insert_with_checksum(b"mapplied", &log_pos(9).to_bytes())
        });
        modify_database(&test_dir, "log", |batch| {
            batch.insert_with_checksum(b"mpurged", &log_pos(9).to_bytes())
        });
        test_dir
    };
    assert_conversion(create, &[], Some(log_pos(9)));
}

#[test]
fn old_release_may_run_after_an_interrupted_conversion() {
    // The conversion has replaced the segments, but not the header.
    let test_dir = create_populated_store();
    let path = test_dir.settings().data_dir.join("FORMAT");
    let header = fs::read(&path).unwrap();
    drop(test_dir.open().unwrap());
    fs::write(&path, header).unwrap();
    modify_database(&test_dir, "log", |batch| {
        put_run(batch, &entries(0..12, 10))
    });
    let store = test_dir.open().unwrap();
    assert_eq!(block_on(store.log.read(0..99)).unwrap(), entries(0..12, 10));
}

#[test]
fn open_fails_if_log_entries_are_missing() {
    for (removed, message) in [
        (0..1, "entry 0 is missing"),
        (3..5, "entry 3 is missing"),
        (8..10, "the log ends at 7"),
    ] {
        let test_dir = create_populated_store();
        modify_database(&test_dir, "log", |batch| {
            removed.for_each(|index| batch.remove(&entry_key(index)))
        });
        for _ in 0..2 {
            let error = expect_open_error(&test_dir);
            assert!(error.contains(message), "{error}");
        }
    }
}

#[test]
fn log_must_start_right_after_purged_position() {
    // An interrupted purge left entries 0 and 1 behind.
    let create = |removed: Range<u64>| {
        let test_dir = create_populated_store();
        modify_database(&test_dir, "tables", |batch| {
            batch.insert_with_checksum(b"mapplied", &log_pos(9).to_bytes())
        });
        modify_database(&test_dir, "log", |batch| {
            batch.insert_with_checksum(b"mpurged", &log_pos(3).to_bytes());
            removed.for_each(|index| batch.remove(&entry_key(index)));
        });
        test_dir
    };
    assert_conversion(|| create(2..4), &entries(4..10, 10), Some(log_pos(9)));
    let error = expect_open_error(&create(2..5));
    assert!(error.contains("entry 4 is missing"), "{error}");
}

#[test]
fn open_fails_if_log_entry_is_corrupt() {
    // The first offset is in the length prefix.
    for offset in [3, 18] {
        let test_dir = create_populated_store();
        let mut run = encode_run(&entries(4..5, 10));
        run[offset] ^= 1;
        modify_database(&test_dir, "log", |batch| batch.insert(&entry_key(4), &run));
        let error = expect_open_error(&test_dir);
        assert!(error.contains("entry 4 has a wrong checksum"), "{error}");
    }
}
