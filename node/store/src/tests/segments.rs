//! Tests of a log that stores its entries in segments.

use super::*;
use proptest::prelude::*;
use std::path::PathBuf;

fn segment_files(test_dir: &TestDir) -> Vec<PathBuf> {
    let dir = test_dir.settings().data_dir.join("log/segments");
    let dir_entries = fs::read_dir(dir).unwrap();
    let mut files: Vec<_> = dir_entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Syncs the tables and then purges the log, both up to `upto`.
fn purge(store: &OpenStore, upto: LogPos) {
    block_on(store.tables.write(upto, None, Vec::new())).unwrap();
    block_on(store.tables.sync()).unwrap();
    block_on(store.log.purge(upto)).unwrap();
}

fn wait_until_purged(store: &OpenStore, entries: u64) {
    while Stats::get(&store.health.stats().purged_entries) < entries {
        std::thread::yield_now();
    }
}

/// Creates a store with entries 0 to 3 in two frames. Also returns the segment's path and the first
/// frame's length.
fn create_two_frames() -> (TestDir, PathBuf, usize) {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    append(&store, entries(0..2, 10));
    let file = segment_files(&test_dir).remove(0);
    let first_frame_len = fs::read(&file).unwrap().len();
    append(&store, entries(2..4, 10));
    drop(store);
    (test_dir, file, first_frame_len)
}

#[test]
fn torn_last_frame_is_discarded() {
    let (test_dir, file, first_frame_len) = create_two_frames();
    let original = fs::read(&file).unwrap();
    for prefix_len in (first_frame_len..original.len()).step_by(9) {
        // After a power failure, the end of the frame is either missing or zeroed.
        for len in [prefix_len, original.len()] {
            let mut torn = original[..prefix_len].to_vec();
            torn.resize(len, 0);
            fs::write(&file, torn).unwrap();
            let store = test_dir.open().unwrap();
            assert_eq!(
                store.log.bounds().last,
                Some(log_pos(1)),
                "{prefix_len} of {len}"
            );
        }
    }
    append(&test_dir.open().unwrap(), entries(2..3, 7));
    let expected = [entries(0..2, 10), entries(2..3, 7)].concat();
    let store = test_dir.open().unwrap();
    assert_eq!(block_on(store.log.read(0..9)).unwrap(), expected);
}

#[test]
fn open_fails_if_earlier_frame_is_corrupt() {
    let (test_dir, file, first_frame_len) = create_two_frames();
    let original = fs::read(&file).unwrap();
    for offset in (0..first_frame_len).step_by(3) {
        let mut corrupted = original.clone();
        corrupted[offset] ^= 1;
        fs::write(&file, &corrupted).unwrap();
        let error = expect_open_error(&test_dir);
        assert!(error.contains("wrong checksum"), "{offset}: {error}");
        assert_eq!(fs::read(&file).unwrap(), corrupted, "the file was changed");
    }
}

#[test]
fn open_fails_if_committed_entries_are_lost() {
    let (test_dir, file, first_frame_len) = create_two_frames();
    test_dir
        .open()
        .unwrap()
        .log
        .save_committed(Some(log_pos(3)));
    let original = fs::read(&file).unwrap();
    fs::write(&file, &original[..first_frame_len + 40]).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("the log ends at 1"), "{error}");
    fs::remove_file(&file).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("the log is empty"), "{error}");
    fs::remove_dir(file.parent().unwrap()).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("the directory is missing"), "{error}");
}

/// Opens a store with entries 0 to 14, five per segment.
fn create_three_segments() -> (TestDir, OpenStore) {
    let test_dir = TestDir::new();
    let store = test_dir.open().unwrap();
    for first in [0, 5, 10] {
        append(&store, entries(first..first + 5, 900_000));
    }
    assert_eq!(segment_files(&test_dir).len(), 3);
    (test_dir, store)
}

#[test]
fn open_fails_if_segment_is_missing_or_truncated() {
    let (test_dir, store) = create_three_segments();
    drop(store);
    let files = segment_files(&test_dir);
    let original = fs::read(&files[1]).unwrap();
    fs::write(&files[1], &original[..original.len() - 1]).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("is damaged"), "{error}");
    fs::remove_file(&files[1]).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("01.seg has lost data"), "{error}");
    fs::remove_file(&files[0]).unwrap();
    let error = expect_open_error(&test_dir);
    assert!(error.contains("entry 0 is missing"), "{error}");
}

#[test]
fn purge_deletes_segments_only_after_table_sync() {
    let (test_dir, store) = create_three_segments();
    block_on(store.log.purge(log_pos(8))).unwrap();
    append(&store, entries(15..16, 10));
    assert_eq!(
        segment_files(&test_dir).len(),
        4,
        "the log was purged beyond the tables"
    );
    block_on(store.tables.write(log_pos(8), None, Vec::new())).unwrap();
    block_on(store.tables.sync()).unwrap();
    wait_until_purged(&store, 5);
    drop(store);
    assert_eq!(segment_files(&test_dir).len(), 3);
    let store = test_dir.open().unwrap();
    let expected = [entries(9..15, 900_000), entries(15..16, 10)].concat();
    assert!(block_on(store.log.read(0..99)).unwrap() == expected);
    // The newest frame is retained even if all of its entries are purged.
    purge(&store, log_pos(15));
    wait_until_purged(&store, 10);
    drop(store);
    assert_eq!(segment_files(&test_dir).len(), 1);
    assert_eq!(
        test_dir.open().unwrap().log.bounds().last,
        Some(log_pos(15))
    );
}

/// An operation in a randomized log test.
#[derive(Clone, Copy, Debug)]
enum Step {
    Append(u64),
    /// Removes this many entries from the end and starts a new term.
    Truncate(usize),
    /// Purges this many entries from the start.
    Purge(usize),
    /// Installs a snapshot that is this far ahead of the log.
    InstallSnapshot(u64),
    Restart,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..6_u64).prop_map(Step::Append),
        2 => (1..9_usize).prop_map(Step::Truncate),
        2 => (1..9_usize).prop_map(Step::Purge),
        1 => (1..9_u64).prop_map(Step::InstallSnapshot),
        2 => Just(Step::Restart),
    ]
}

/// A reference model of the log.
#[derive(Default)]
struct ExpectedLog {
    entries: Vec<LogEntry>,
    purged: Option<LogPos>,
    term: u64,
}

impl ExpectedLog {
    fn last(&self) -> Option<LogPos> {
        self.entries.last().map(|entry| entry.pos).or(self.purged)
    }

    /// Returns the next entry's position, advanced by `offset`.
    fn next_pos(&self, offset: u64) -> LogPos {
        LogPos {
            term: self.term,
            index: self.last().map_or(0, |last| last.index + 1) + offset,
        }
    }

    fn apply(&mut self, step: Step, store: &OpenStore) {
        match step {
            Step::Append(count) => {
                let entry = |pos: LogPos| LogEntry {
                    pos,
                    payload: Payload::Command(vec![pos.term as u8; 3_000].into()),
                };
                let new_entries: Vec<_> = (0..count)
                    .map(|offset| entry(self.next_pos(offset)))
                    .collect();
                append(store, new_entries.clone());
                self.entries.extend(new_entries);
            }
            Step::Truncate(count) => {
                let new_len = self.entries.len().saturating_sub(count);
                self.entries.truncate(new_len);
                self.term += 1;
                block_on(store.log.truncate_after(self.last())).unwrap();
            }
            Step::Purge(count) => {
                let count = count.min(self.entries.len());
                if let Some(last) = self.entries.drain(..count).next_back() {
                    self.purged = Some(last.pos);
                    purge(store, last.pos);
                }
            }
            Step::InstallSnapshot(offset) => {
                self.purged = Some(self.next_pos(offset));
                self.entries.clear();
                let meta = SnapshotMeta {
                    last: self.purged,
                    ..SnapshotMeta::default()
                };
                let file = store.snapshots.create(meta, std::iter::empty()).unwrap();
                block_on(store.tables.replace(file)).unwrap();
                block_on(store.log.purge(self.purged.unwrap())).unwrap();
            }
            Step::Restart => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn log_matches_model(steps in prop::collection::vec(any_step(), 1..40)) {
        let test_dir = TestDir::new();
        // Disable the cache so that every read goes to disk.
        let settings = DataSettings { log_tail_entries: 0, ..test_dir.settings() };
        let mut store = Store::open(&settings, STORE_ID).unwrap();
        let mut expected = ExpectedLog::default();
        for step in steps.into_iter().chain([Step::Restart]) {
            expected.apply(step, &store);
            if matches!(step, Step::Restart) {
                drop(store);
                store = Store::open(&settings, STORE_ID).unwrap();
            }
            let LogBounds { last_purged, last } = store.log.bounds();
            prop_assert_eq!(last, expected.last());
            // A restart may come before the purged position is written.
            let first = expected.purged.map_or(0, |purged| purged.index + 1);
            prop_assert!(last_purged <= expected.purged);
            prop_assert!(block_on(store.log.read(first..u64::MAX)).unwrap() == expected.entries);
        }
    }
}
