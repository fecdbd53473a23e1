//! Tests for table checkpoints and compaction.

use super::*;
use crate::row::stored_bytes;
use curfew_platform::clock::wait::{Deadline, sleep_thread};
use proptest::prelude::*;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

impl ExpectedRows {
    fn snapshot(&self, opened: &Opened) -> SnapshotFile {
        let meta = SnapshotMeta {
            last: opened.log.state().last,
            ..SnapshotMeta::default()
        };
        opened
            .snapshots
            .create(meta, self.0.clone().into_iter())
            .unwrap()
    }

    /// Installs a snapshot, which moves all rows into the base.
    fn install(&self, opened: &Opened) {
        block_on(opened.tables.replace(self.snapshot(opened))).unwrap();
    }

    fn bytes(&self) -> u64 {
        self.0
            .iter()
            .map(|(key, value)| stored_bytes(key, value.len()))
            .sum()
    }
}

fn file_bytes(data_dir: &Path) -> u64 {
    let files = ["tables/db", "tables.part/db"].map(|name| fs::metadata(data_dir.join(name)));
    files.iter().flatten().map(fs::Metadata::len).sum()
}

fn until_compacted(home: &Home) {
    let deadline = Deadline::after(Duration::from_secs(120));
    while file_bytes(&home.settings().data_dir) > 5_000_000 {
        assert!(!deadline.has_passed(), "the file has not shrunk");
        sleep_thread(Duration::from_millis(10));
    }
}

/// Reads the raw table records that start with `prefix`. The store must be closed.
fn stored(home: &Home, prefix: u8) -> Vec<(Vec<u8>, Vec<u8>)> {
    let dir = home.settings().data_dir.join("tables");
    let db = database::Database::open(&dir, 1 << 20, STORE, Arc::new(RealSync)).unwrap();
    let pairs = db.range(&[prefix], &[prefix + 1]).map(Result::unwrap);
    pairs
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

/// Creates a store with 210 base rows and one run that changes the first two. Returns the base
/// rows.
fn base_and_run(home: &Home) -> ExpectedRows {
    let (opened, mut base) = (home.open().unwrap(), ExpectedRows::default());
    base.write(&opened, filled(0..210, 1, 140));
    base.install(&opened);
    base.clone()
        .write(&opened, [row(0, Some(vec![2])), row(1, None)]);
    base
}

/// A syncer that calls a closure with the file's directory instead of syncing.
struct OnSync<F>(F);

impl<F: Fn(&Path) -> std::io::Result<()> + Send + Sync + 'static> Syncer for OnSync<F> {
    fn sync(&self, path: &Path, _file: &fs::File) -> std::io::Result<()> {
        self.0(path.parent().unwrap())
    }
}

fn open_with(
    home: &Home,
    on_sync: impl Fn(&Path) -> std::io::Result<()> + Send + Sync + 'static,
) -> Opened {
    Store::open_with(&home.settings(), STORE, Arc::new(OnSync(on_sync))).unwrap()
}

#[test]
fn only_format_4_has_blocks() {
    for (home, expected) in Home::of_each_format().iter().zip([(0, 210), (10, 0)]) {
        base_and_run(home);
        assert_eq!(
            (stored(home, b'b').len(), stored(home, b'r').len()),
            expected
        );
    }
}

#[test]
fn run_encoding_is_stable() {
    let home = Home::new();
    base_and_run(&home);
    let body_of = |key: &[u8]| {
        let (_, record) = stored(&home, key[0])
            .into_iter()
            .find(|it| it.0 == key)
            .unwrap();
        fields::hex(fields::unseal(key, &record).unwrap())
    };
    let run = "0009 00000001 730000000000000000 02 0009 ffffffff 730000000000000001 ffff";
    assert_eq!(body_of(b"y\0\0\0\0\0\0\0\0"), run.replace(' ', ""));
    let runs = "00000001 01 0000000000000001 0000000000000000 01 0000000000000001 0000000000000001";
    assert_eq!(body_of(b"mruns"), runs.replace(' ', ""));
}

/// Each step deletes 10% of the rows, inserts 10%, and updates 50%.
#[test]
fn churn_does_not_grow_the_tables() {
    for len in [500, 5_000, 50_000] {
        let (home, peak) = (Home::new(), Arc::new(Mutex::new(0)));
        let (data_dir, seen) = (home.settings().data_dir, Arc::clone(&peak));
        let opened = open_with(&home, move |_| {
            let mut peak = seen.lock().unwrap();
            *peak = file_bytes(&data_dir).max(*peak);
            Ok(())
        });
        let (mut expected, tenth) = (ExpectedRows::default(), 500_000 / len as u64);
        assert!(expected.are_in(&opened));
        for step in 0..20_u8 {
            let first = u64::from(step) * tenth;
            let gone = (first..first + tenth).map(|key| row(key, None));
            expected.write(
                &opened,
                gone.chain(filled(first + 5 * tenth..first + 11 * tenth, step, len)),
            );
        }
        let peak = *peak.lock().unwrap();
        assert!(
            peak <= 3 * expected.bytes() + 32_000_000,
            "{peak} bytes with rows of {len}"
        );
        assert_eq!(
            Stats::get(&opened.health.stats().rows_bytes),
            expected.bytes()
        );
        drop(opened);
        assert!(expected.are_in(&home.open().unwrap()));
    }
}

#[test]
fn grown_file_shrinks_without_further_writes() {
    for home in Home::of_each_format() {
        let expected = ExpectedRows::in_grown_file(&home.open().unwrap());
        assert!(file_bytes(&home.settings().data_dir) > 30_000_000);
        let opened = home.open().unwrap();
        assert!(expected.are_in(&opened));
        until_compacted(&home);
        drop(opened);
        assert!(expected.are_in(&home.open().unwrap()));
    }
}

#[test]
fn failed_compaction_loses_nothing() {
    let (home, (failed, failures)) = (Home::new(), channel());
    let opened = open_with(&home, move |dir| {
        if dir.ends_with("tables.part") && fs::metadata(dir.join("db"))?.len() > 1 << 20 {
            failed.send(()).unwrap();
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        Ok(())
    });
    let mut expected = ExpectedRows::in_grown_file(&opened);
    assert!(expected.are_in(&opened));
    expected.write(&opened, filled(0..9, 99, 10));
    assert_eq!(failures.try_iter().count(), 1);
    assert!(!home.settings().data_dir.join("tables.part").exists());
    drop(opened);
    assert!(expected.are_in(&home.open().unwrap()));
}

#[test]
fn interrupted_swap_leaves_whole_tables() {
    let home = Home::new();
    let path = |name: &str| -> PathBuf { home.settings().data_dir.join(name) };
    let mut expected = ExpectedRows::default();
    expected.write(&home.open().unwrap(), filled(0..9, 1, 10));
    for (whole, other) in [
        ("tables", "tables.part"),
        ("tables.old", "tables.part"),
        ("tables", "tables.old"),
    ] {
        fs::rename(path("tables"), path(whole)).unwrap();
        database::Database::create(&path(other), 1 << 20, STORE).unwrap();
        assert!(expected.are_in(&home.open().unwrap()));
        assert!(!path("tables.part").exists() && !path("tables.old").exists());
    }
}

/// A run is ignored if its metadata is missing or an older release has since modified the base.
#[test]
fn unfinished_or_outdated_run_is_overwritten() {
    let changes: [fn(&mut database::Batch); 2] = [
        |batch| batch.remove(b"mruns"),
        |batch| batch.seal(b"mapplied", &at(1).to_bytes()),
    ];
    for change in changes {
        let home = Home::new();
        let mut base = base_and_run(&home);
        meddle(&home, "tables", change);
        assert!(base.are_in(&home.open().unwrap()));
        base.write(&home.open().unwrap(), filled(5..6, 3, 1));
        assert!(base.are_in(&home.open().unwrap()));
    }
}

#[test]
fn damaged_block_or_run_is_refused() {
    for (prefix, cause) in [
        (b'b', "wrong checksum"),
        (b'y', "wrong checksum"),
        (b'y', "is missing"),
    ] {
        let home = Home::new();
        base_and_run(&home);
        let (key, _) = stored(&home, prefix).remove(0);
        meddle(&home, "tables", |batch| match cause {
            "is missing" => batch.remove(&key),
            _ => batch.insert(&key, b"other bytes"),
        });
        let loaded = home.open().unwrap().tables.load(&mut |_, _| Ok(()));
        let error = loaded.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

/// Generates a key prefix, first key, row count, and value length. A length of `None` deletes the
/// rows.
fn burst() -> impl Strategy<Value = (u8, u64, u64, Option<usize>)> {
    let kind = prop::sample::select(vec![0, 5, 255]);
    let len = prop::sample::select(vec![
        None,
        None,
        Some(0),
        Some(140),
        Some(900),
        Some(3_985),
        Some(7_000),
    ]);
    (kind, 0..90_u64, 1..30_u64, len)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn tables_behave_like_an_ordered_map(writes in prop::collection::vec((prop::collection::vec(burst(), 1..4), 0..5), 1..12)) {
        let home = Home::new();
        let (mut opened, mut expected) = (home.open().unwrap(), ExpectedRows::default());
        for (number, (bursts, then)) in writes.into_iter().enumerate() {
            expected.write(&opened, bursts.into_iter().flat_map(|(kind, first, count, len)| {
                (first..first + count).map(move |key| Row {
                    key: [&[kind][..], &key.to_be_bytes()].concat(),
                    ..row(key, len.map(|len| vec![number as u8; len]))
                })
            }));
            if then == 0 {
                drop(opened);
                opened = home.open().unwrap();
            } else if then == 1 {
                expected.install(&opened);
            }
            prop_assert!(expected.are_in(&opened));
        }
    }
}
