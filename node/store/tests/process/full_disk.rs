//! Runs a store on a full disk. The test re-executes itself in a new mount namespace with a 48 MiB
//! tmpfs.

use crate::support::{ExpectedRows, append, load, row};
use crate::testing::{STORE_ID, entries, log_pos};
use curfew_store::{DataSettings, LogBounds, OpenStore, Store};
use futures::executor::block_on;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::channel;
use std::{env, fs};

/// Passes the tmpfs mount point to the child process.
const MOUNT_POINT_ENV: &str = "CURFEW_TEST_SMALL_DISK";
/// The amounts of free space to test: none, less than a page table, less than a 512 KiB segment,
/// and a few segments.
const FREE_SPACE_KIB: [u64; 12] = [0, 4, 8, 12, 40, 300, 500, 530, 600, 1_100, 1_700, 2_500];

#[test]
fn full_disk_loses_nothing() {
    if let Some(disk) = env::var_os(MOUNT_POINT_ENV) {
        return run_on_small_disk(Path::new(&disk));
    }
    let disk = tempfile::tempdir().unwrap();
    let mount_script = "mount -t tmpfs -o size=48m tmpfs \"$0\" || exit 77; exec \"$@\"";
    let mut command = Command::new("unshare");
    command
        .args([
            "--user",
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            mount_script,
        ])
        .arg(disk.path())
        .arg(env::current_exe().unwrap());
    command
        .args([
            "full_disk::full_disk_loses_nothing",
            "--exact",
            "--nocapture",
        ])
        .env(MOUNT_POINT_ENV, disk.path());
    match command.output() {
        // Check that the test ran, because a filter that matches nothing also succeeds.
        Ok(output) if output.status.success() => {
            let stdout = String::from_utf8_lossy(&output.stdout);
            assert!(stdout.contains(" 1 passed;"), "{stdout}");
        }
        // `unshare` exits with status 1 if it isn't allowed to create a namespace.
        Ok(output) if matches!(output.status.code(), Some(1 | 77)) => {
            test_support::skip("this system does not allow mounting in a namespace");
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
fn fill_disk(disk: &Path, free_kib: u64) {
    let free = free_bytes(disk);
    let file = fs::File::create(disk.join("filler")).unwrap();
    rustix::fs::fallocate(
        &file,
        rustix::fs::FallocateFlags::empty(),
        0,
        free - (free_kib << 10),
    )
    .unwrap();
}

/// Checks that a checkpoint is deferred on a full disk, and that the next startup shrinks the
/// tables without copying them.
fn check_bloated_tables_shrink(disk: &Path) {
    let settings = DataSettings {
        data_dir: disk.join("grown"),
        ballast_bytes: 0,
        ..DataSettings::default()
    };
    let store = Store::open(&settings, STORE_ID).unwrap();
    let expected = ExpectedRows::write_bloated_tables(&store);
    fill_disk(disk, 2_000);
    append(&store, entries(10..11, 1));
    block_on(
        store
            .tables
            .write(log_pos(10), None, vec![row(0, Some(vec![0; 3_000_000]))]),
    )
    .unwrap();
    assert_eq!(block_on(store.tables.sync()).unwrap(), Some(log_pos(9)));
    drop(store);

    let store = Store::open(&settings, STORE_ID).unwrap();
    store
        .shrink_tables(load(&store.tables).0.into_iter())
        .unwrap();
    assert!(expected.matches_store(&store) && store.log.bounds().last == Some(log_pos(10)));
    assert!(free_bytes(disk) > 25_000_000);
    drop(store);
    fs::remove_file(disk.join("filler")).unwrap();
}

fn run_on_small_disk(disk: &Path) {
    check_bloated_tables_shrink(disk);
    for free_kib in FREE_SPACE_KIB {
        let settings = DataSettings {
            data_dir: disk.join("new"),
            ballast_bytes: 0,
            free_space_floor_bytes: 0,
            ..DataSettings::default()
        };
        fill_disk(disk, free_kib);
        (0..2).for_each(|_| drop(try_open(&settings)));
        fs::remove_file(disk.join("filler")).unwrap();
        append(
            &Store::open(&settings, STORE_ID).unwrap(),
            entries(0..1, 10),
        );
        fs::remove_dir_all(&settings.data_dir).unwrap();
    }
    let settings = DataSettings {
        data_dir: disk.join("old"),
        ballast_bytes: 0,
        free_space_floor_bytes: 0,
        ..DataSettings::default()
    };
    let mut next_index = 0;
    for free_kib in FREE_SPACE_KIB {
        fill_disk(disk, free_kib);
        for _ in 0..2 {
            if let Some(store) = try_open(&settings) {
                next_index = append_until_full(&store, next_index);
            }
        }
        fs::remove_file(disk.join("filler")).unwrap();
        let store = Store::open(&settings, STORE_ID).unwrap();
        next_index = verify_and_purge(&store, next_index);
    }
}

/// Opens a store, or returns `None` if the disk is full. Panics on any other error.
fn try_open(settings: &DataSettings) -> Option<OpenStore> {
    match Store::open(settings, STORE_ID) {
        Ok(store) => Some(store),
        Err(error) => {
            assert!(error.to_string().starts_with("the disk is full"), "{error}");
            None
        }
    }
}

/// Appends up to 200 entries, stopping if the disk fills up. Returns the index after the last
/// acknowledged entry.
fn append_until_full(store: &OpenStore, mut next_index: u64) -> u64 {
    for _ in 0..20 {
        let (tx, rx) = channel();
        let end = next_index + 10;
        let result = block_on(
            store
                .log
                .append(entries(next_index..end, 6_000), move |result| {
                    tx.send(result).unwrap()
                }),
        );
        if result.is_err() || rx.recv().unwrap().is_err() {
            break;
        }
        next_index = end;
        store.log.save_committed(Some(log_pos(next_index - 1)));
        let rows = (0..20)
            .map(|key| row(key, Some(vec![next_index as u8; 2_000])))
            .collect();
        if block_on(store.tables.write(log_pos(next_index - 1), None, rows)).is_err() {
            break;
        }
    }
    next_index
}

/// Checks that no entry below `acknowledged` is missing, then purges the log and returns its end
/// index.
fn verify_and_purge(store: &OpenStore, acknowledged: u64) -> u64 {
    let LogBounds { last_purged, last } = store.log.bounds();
    let first = last_purged.map_or(0, |purged| purged.index + 1);
    let end = last.map_or(0, |last| last.index + 1);
    assert!(
        end >= acknowledged,
        "{acknowledged} entries were acknowledged, and the log ends before {end}"
    );
    assert_eq!(
        block_on(store.log.read(0..end)).unwrap(),
        entries(first..end, 6_000)
    );
    let (rows, meta) = load(&store.tables);
    let applied = meta.last_applied.map_or(0, |applied| applied.index + 1);
    assert!(
        rows.iter()
            .all(|(_, value)| *value == vec![applied as u8; 2_000])
    );
    if applied < end {
        block_on(
            store.tables.write(
                log_pos(end - 1),
                None,
                (0..20)
                    .map(|key| row(key, Some(vec![end as u8; 2_000])))
                    .collect(),
            ),
        )
        .unwrap();
        block_on(store.tables.sync()).unwrap();
    }
    if end > 0 {
        block_on(store.log.purge(log_pos(end - 1))).unwrap();
    }
    end
}
