//! Tests of a log that stores its entries in segments.

use super::*;
use proptest::prelude::*;
use std::path::PathBuf;

fn segment_files(home: &Home) -> Vec<PathBuf> {
    let dir = home.settings().data_dir.join("log/segments");
    let names = fs::read_dir(dir).unwrap();
    let mut files: Vec<_> = names.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn format_of(home: &Home) -> String {
    let header = fs::read_to_string(home.settings().data_dir.join("FORMAT")).unwrap();
    header.lines().nth(1).unwrap().to_owned()
}

/// Syncs the tables and then purges the log, both up to `upto`.
fn purge(opened: &Opened, upto: LogPos) {
    block_on(opened.tables.write(upto, None, Vec::new())).unwrap();
    block_on(opened.tables.sync()).unwrap();
    block_on(opened.log.purge(upto)).unwrap();
}

fn until_purged(opened: &Opened, entries: u64) {
    while Stats::get(&opened.health.stats().purged_entries) < entries {
        std::thread::yield_now();
    }
}

/// Creates a store with entries 0 to 3 in two frames. Also returns the segment's path and the first
/// frame's length.
fn two_frames() -> (Home, PathBuf, usize) {
    let home = Home::new();
    let opened = home.open().unwrap();
    append(&opened, entries(0..2, 10));
    let file = segment_files(&home).remove(0);
    let first_bytes = fs::read(&file).unwrap().len();
    append(&opened, entries(2..4, 10));
    drop(opened);
    (home, file, first_bytes)
}

#[test]
fn g1_torn_last_frame_is_cut_off() {
    let (home, file, first_bytes) = two_frames();
    let whole = fs::read(&file).unwrap();
    for kept in (first_bytes..whole.len()).step_by(9) {
        // After a power failure, the end of the frame is either missing or zeroed.
        for len in [kept, whole.len()] {
            let mut torn = whole[..kept].to_vec();
            torn.resize(len, 0);
            fs::write(&file, torn).unwrap();
            let opened = home.open().unwrap();
            assert_eq!(opened.log.state().last, Some(at(1)), "{kept} of {len}");
        }
    }
    append(&home.open().unwrap(), entries(2..3, 7));
    let expected = [entries(0..2, 10), entries(2..3, 7)].concat();
    let opened = home.open().unwrap();
    assert_eq!(block_on(opened.log.read(0..9)).unwrap(), expected);
}

#[test]
fn g1_flipped_bit_before_last_frame_is_damage() {
    let (home, file, first_bytes) = two_frames();
    let whole = fs::read(&file).unwrap();
    for place in (0..first_bytes).step_by(3) {
        let mut flipped = whole.clone();
        flipped[place] ^= 1;
        fs::write(&file, &flipped).unwrap();
        let refused = refusal(&home);
        assert!(refused.contains("wrong checksum"), "{place}: {refused}");
        assert_eq!(fs::read(&file).unwrap(), flipped, "the file was changed");
    }
}

#[test]
fn g1_lost_committed_entries_are_refused() {
    let (home, file, first_bytes) = two_frames();
    home.open().unwrap().log.save_committed(Some(at(3)));
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..first_bytes + 40]).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("the log ends at 1"), "{refused}");
    fs::remove_file(&file).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("the log is empty"), "{refused}");
    fs::remove_dir(file.parent().unwrap()).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("the directory is missing"), "{refused}");
}

/// Opens a store with entries 0 to 14, five per segment.
fn three_segments() -> (Home, Opened) {
    let home = Home::new();
    let opened = home.open().unwrap();
    for first in [0, 5, 10] {
        append(&opened, entries(first..first + 5, 900_000));
    }
    assert_eq!(segment_files(&home).len(), 3);
    (home, opened)
}

#[test]
fn g1_missing_or_short_segment_is_refused() {
    let (home, opened) = three_segments();
    drop(opened);
    let files = segment_files(&home);
    let whole = fs::read(&files[1]).unwrap();
    fs::write(&files[1], &whole[..whole.len() - 1]).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("is damaged"), "{refused}");
    fs::remove_file(&files[1]).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("01.seg has lost data"), "{refused}");
    fs::remove_file(&files[0]).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("entry 0 is missing"), "{refused}");
}

#[test]
fn purge_deletes_segments_once_tables_have_them() {
    let (home, opened) = three_segments();
    block_on(opened.log.purge(at(8))).unwrap();
    append(&opened, entries(15..16, 10));
    assert_eq!(segment_files(&home).len(), 4, "the purge passed the tables");
    block_on(opened.tables.write(at(8), None, Vec::new())).unwrap();
    block_on(opened.tables.sync()).unwrap();
    until_purged(&opened, 5);
    drop(opened);
    assert_eq!(segment_files(&home).len(), 3);
    let opened = home.open().unwrap();
    let expected = [entries(9..15, 900_000), entries(15..16, 10)].concat();
    assert!(block_on(opened.log.read(0..99)).unwrap() == expected);
    // The newest frame is retained even if all of its entries are purged.
    purge(&opened, at(15));
    until_purged(&opened, 10);
    drop(opened);
    assert_eq!(segment_files(&home).len(), 1);
    assert_eq!(home.open().unwrap().log.state().last, Some(at(15)));
}

#[test]
fn format_3_stays_until_it_is_upgraded() {
    let home = Home::of_format_3();
    let opened = home.open().unwrap();
    append(&opened, entries(0..10, 4_000));
    drop(opened);
    let opened = home.open().unwrap();
    assert_eq!(format_of(&home), "format 3");
    block_on(opened.log.upgrade_format()).unwrap();
    assert_eq!(format_of(&home), "format 4");
    append(&opened, entries(10..20, 4_000));
    drop(opened);
    assert_eq!(segment_files(&home).len(), 1);
    let opened = home.open().unwrap();
    assert!(block_on(opened.log.read(0..99)).unwrap() == entries(0..20, 4_000));
    // A purge removes the earlier entries from the database.
    purge(&opened, at(12));
    until_purged(&opened, 10);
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
    Install(u64),
    UpgradeFormat,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..6_u64).prop_map(Step::Append),
        2 => (1..9_usize).prop_map(Step::Truncate),
        2 => (1..9_usize).prop_map(Step::Purge),
        1 => (1..9_u64).prop_map(Step::Install),
        2 => Just(Step::UpgradeFormat),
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
        self.entries.last().map(|entry| entry.at).or(self.purged)
    }

    /// Returns the next entry's position, advanced by `offset`.
    fn next(&self, ahead: u64) -> LogPos {
        LogPos {
            term: self.term,
            index: self.last().map_or(0, |last| last.index + 1) + ahead,
        }
    }

    fn take(&mut self, step: Step, opened: &Opened) {
        match step {
            Step::Append(count) => {
                let entry = |at: LogPos| LogEntry {
                    at,
                    payload: Payload::Command(vec![at.term as u8; 3_000].into()),
                };
                let new: Vec<_> = (0..count).map(|ahead| entry(self.next(ahead))).collect();
                append(opened, new.clone());
                self.entries.extend(new);
            }
            Step::Truncate(count) => {
                let kept = self.entries.len().saturating_sub(count);
                self.entries.truncate(kept);
                self.term += 1;
                block_on(opened.log.truncate_after(self.last())).unwrap();
            }
            Step::Purge(count) => {
                let count = count.min(self.entries.len());
                if let Some(last) = self.entries.drain(..count).next_back() {
                    self.purged = Some(last.at);
                    purge(opened, last.at);
                }
            }
            Step::Install(ahead) => {
                self.purged = Some(self.next(ahead));
                self.entries.clear();
                let meta = SnapshotMeta {
                    last: self.purged,
                    ..SnapshotMeta::default()
                };
                let file = opened.snapshots.create(meta, std::iter::empty()).unwrap();
                block_on(opened.tables.replace(file)).unwrap();
                block_on(opened.log.purge(self.purged.unwrap())).unwrap();
            }
            Step::UpgradeFormat => block_on(opened.log.upgrade_format()).unwrap(),
            Step::Restart => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn log_holds_the_same_in_both_formats(steps in prop::collection::vec(step(), 1..40)) {
        let home = Home::of_format_3();
        // Disable the cache so that every read goes to disk.
        let settings = DataSettings { log_tail_entries: 0, ..home.settings() };
        let mut opened = Store::open(&settings, STORE).unwrap();
        let mut expected = ExpectedLog::default();
        for step in steps.into_iter().chain([Step::Restart]) {
            expected.take(step, &opened);
            if matches!(step, Step::Restart) {
                drop(opened);
                opened = Store::open(&settings, STORE).unwrap();
            }
            let LogBounds { last_purged, last } = opened.log.state();
            prop_assert_eq!(last, expected.last());
            // A restart may come before the purged position is written.
            let first = expected.purged.map_or(0, |purged| purged.index + 1);
            prop_assert!(last_purged <= expected.purged);
            prop_assert!(block_on(opened.log.read(first..u64::MAX)).unwrap() == expected.entries);
        }
    }
}
