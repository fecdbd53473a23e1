//! Runs a store on a full disk. The test re-executes itself in a new mount namespace with a 48 MiB
//! tmpfs.

use crate::support::{ExpectedRows, append, load, row};
use crate::testing::{STORE, at, entries};
use curfew_store::{DataSettings, LogBounds, Opened, Store};
use futures::executor::block_on;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::channel;
use std::{env, fs};

/// Passes the tmpfs mount point to the child process.
const DISK: &str = "CURFEW_TEST_SMALL_DISK";
/// The amounts of free space to test: none, less than a page table, less than a 512 KiB segment,
/// and a few segments.
const LEFT_KIB: [u64; 12] = [0, 4, 8, 12, 40, 300, 500, 530, 600, 1_100, 1_700, 2_500];

#[test]
fn full_disk_loses_nothing() {
    if let Some(disk) = env::var_os(DISK) {
        return on_a_small_disk(Path::new(&disk));
    }
    let disk = tempfile::tempdir().unwrap();
    let mounted = "mount -t tmpfs -o size=48m tmpfs \"$0\" || exit 77; exec \"$@\"";
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", mounted])
        .arg(disk.path())
        .arg(env::current_exe().unwrap());
    command
        .args([
            "full_disk::full_disk_loses_nothing",
            "--exact",
            "--nocapture",
        ])
        .env(DISK, disk.path());
    match command.output() {
        // Check that the test ran, because a filter that matches nothing also succeeds.
        Ok(output) if output.status.success() => {
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(said.contains(" 1 passed;"), "{said}");
        }
        // `unshare` exits with status 1 if it isn't allowed to create a namespace.
        Ok(output) if matches!(output.status.code(), Some(1 | 77)) => {
            test_support::skip("this system allows no mount in a namespace");
        }
        Ok(output) => panic!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        ),
        Err(error) => test_support::skip(&format!("cannot run `unshare`: {error}")),
    }
}

fn free_bytes(disk: &Path) -> u64 {
    let stats = rustix::fs::statvfs(disk).unwrap();
    stats.f_bavail * stats.f_frsize
}

/// Allocates a file that leaves only `free_kib` KiB free.
fn fill(disk: &Path, left_kib: u64) {
    let free = free_bytes(disk);
    let file = fs::File::create(disk.join("filler")).unwrap();
    rustix::fs::fallocate(
        &file,
        rustix::fs::FallocateFlags::empty(),
        0,
        free - (left_kib << 10),
    )
    .unwrap();
}

/// Checks that a checkpoint is deferred on a full disk, and that the next startup shrinks the
/// tables without copying them.
fn grown_tables_shrink(disk: &Path) {
    let settings = DataSettings {
        data_dir: disk.join("grown"),
        ballast_bytes: 0,
        ..DataSettings::default()
    };
    let opened = Store::open(&settings, STORE).unwrap();
    let expected = ExpectedRows::in_grown_file(&opened);
    fill(disk, 2_000);
    append(&opened, entries(10..11, 1));
    block_on(
        opened
            .tables
            .write(at(10), None, vec![row(0, Some(vec![0; 3_000_000]))]),
    )
    .unwrap();
    assert_eq!(block_on(opened.tables.sync()).unwrap(), Some(at(9)));
    drop(opened);

    let opened = Store::open(&settings, STORE).unwrap();
    opened
        .shrink_tables(load(&opened.tables).0.into_iter())
        .unwrap();
    assert!(expected.are_in(&opened) && opened.log.state().last == Some(at(10)));
    assert!(free_bytes(disk) > 25_000_000);
    drop(opened);
    fs::remove_file(disk.join("filler")).unwrap();
}

fn on_a_small_disk(disk: &Path) {
    grown_tables_shrink(disk);
    for left_kib in LEFT_KIB {
        let settings = DataSettings {
            data_dir: disk.join("new"),
            ballast_bytes: 0,
            free_space_floor_bytes: 0,
            ..DataSettings::default()
        };
        fill(disk, left_kib);
        (0..2).for_each(|_| drop(open_or_full(&settings)));
        fs::remove_file(disk.join("filler")).unwrap();
        append(&Store::open(&settings, STORE).unwrap(), entries(0..1, 10));
        fs::remove_dir_all(&settings.data_dir).unwrap();
    }
    let settings = DataSettings {
        data_dir: disk.join("old"),
        ballast_bytes: 0,
        free_space_floor_bytes: 0,
        ..DataSettings::default()
    };
    let mut next = 0;
    for left_kib in LEFT_KIB {
        fill(disk, left_kib);
        for _ in 0..2 {
            if let Some(opened) = open_or_full(&settings) {
                next = append_until_full(&opened, next);
            }
        }
        fs::remove_file(disk.join("filler")).unwrap();
        let opened = Store::open(&settings, STORE).unwrap();
        next = assert_acknowledged(&opened, next);
    }
}

/// Opens a store, or returns `None` if the disk is full. Panics on any other error.
fn open_or_full(settings: &DataSettings) -> Option<Opened> {
    match Store::open(settings, STORE) {
        Ok(opened) => Some(opened),
        Err(error) => {
            assert!(error.to_string().starts_with("the disk is full"), "{error}");
            None
        }
    }
}

/// Appends up to 200 entries, stopping if the disk fills up. Returns the index after the last
/// acknowledged entry.
fn append_until_full(opened: &Opened, mut next: u64) -> u64 {
    for _ in 0..20 {
        let (reported, ending) = channel();
        let end = next + 10;
        let appended = block_on(opened.log.append(entries(next..end, 6_000), move |result| {
            reported.send(result).unwrap()
        }));
        if appended.is_err() || ending.recv().unwrap().is_err() {
            break;
        }
        next = end;
        opened.log.save_committed(Some(at(next - 1)));
        let rows = (0..20)
            .map(|key| row(key, Some(vec![next as u8; 2_000])))
            .collect();
        if block_on(opened.tables.write(at(next - 1), None, rows)).is_err() {
            break;
        }
    }
    next
}

/// Checks that no entry below `acknowledged` is missing, then purges the log and returns its end
/// index.
fn assert_acknowledged(opened: &Opened, acknowledged: u64) -> u64 {
    let LogBounds { last_purged, last } = opened.log.state();
    let (first, end) = (
        last_purged.map_or(0, |purged| purged.index + 1),
        last.map_or(0, |last| last.index + 1),
    );
    assert!(
        end >= acknowledged,
        "{acknowledged} entries were acknowledged, and the log ends before {end}"
    );
    assert_eq!(
        block_on(opened.log.read(0..end)).unwrap(),
        entries(first..end, 6_000)
    );
    let (rows, meta) = load(&opened.tables);
    let applied = meta.last_applied.map_or(0, |applied| applied.index + 1);
    assert!(
        rows.iter()
            .all(|(_, value)| *value == vec![applied as u8; 2_000])
    );
    if applied < end {
        block_on(
            opened.tables.write(
                at(end - 1),
                None,
                (0..20)
                    .map(|key| row(key, Some(vec![end as u8; 2_000])))
                    .collect(),
            ),
        )
        .unwrap();
        block_on(opened.tables.sync()).unwrap();
    }
    if end > 0 {
        block_on(opened.log.purge(at(end - 1))).unwrap();
    }
    end
}
