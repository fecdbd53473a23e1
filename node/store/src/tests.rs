//! Tests of the whole store.

mod damage;
mod full_disk;
mod killed;
mod load;
mod private;
mod segments;
mod support;
mod tables;

use super::testing::{Home, STORE, SyncGate, at, entries};
use super::*;
use curfew_state::Row;
use futures::executor::block_on;
use std::fs;
use std::sync::Arc;
use std::sync::mpsc::channel;
use support::{ExpectedRows, append, filled, load, row};

/// Modifies one of a closed store's databases directly.
fn meddle(home: &Home, database: &str, change: impl FnOnce(&mut database::Batch)) {
    let db = database::Database::open(
        &home.settings().data_dir.join(database),
        1 << 20,
        STORE,
        Arc::new(RealSync),
    )
    .unwrap();
    let mut batch = database::Batch::default();
    change(&mut batch);
    db.apply(batch).unwrap();
    db.sync().unwrap();
}

fn refusal(home: &Home) -> String {
    match home.open() {
        Ok(_) => panic!("a store that should be refused was opened"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn acknowledged_writes_survive_a_restart() {
    for (home, existed) in [(Home::of_format_3(), true), (Home::new(), false)] {
        let opened = home.open().unwrap();
        assert_eq!(opened.resumed, existed);
        let vote = Vote {
            term: 1,
            node: 2,
            committed: true,
        };
        block_on(opened.log.save_vote(vote)).unwrap();
        append(&opened, entries(0..50, 100));
        opened.log.save_committed(Some(at(40)));
        append(&opened, entries(50..60, 20_000));
        block_on(opened.tables.write(
            at(40),
            Some((at(3), "members".into())),
            vec![row(7, Some(b"seven".to_vec()))],
        ))
        .unwrap();
        assert_eq!(block_on(opened.tables.sync()).unwrap(), Some(at(40)));
        drop(opened);

        let opened = home.open().unwrap();
        assert!(opened.resumed);
        assert_eq!(opened.identity.store_uuid(), STORE);
        assert_eq!(
            (opened.log.vote(), opened.log.committed()),
            (Some(vote), Some(at(40)))
        );
        assert_eq!(
            opened.log.state(),
            LogBounds {
                last_purged: None,
                last: Some(at(59))
            }
        );
        let expected: Vec<_> = entries(0..50, 100)
            .into_iter()
            .chain(entries(50..60, 20_000))
            .collect();
        assert_eq!(block_on(opened.log.read(0..100)).unwrap(), expected);
        let (rows, meta) = load(&opened.tables);
        assert_eq!(rows, [(row(7, None).key, b"seven".to_vec())]);
        assert_eq!(
            meta,
            TablesMeta {
                last_applied: Some(at(40)),
                membership: Some((Some(at(3)), "members".into()))
            }
        );
    }
}

#[test]
fn appends_share_the_sync_that_acknowledges_them() {
    for home in Home::of_each_format() {
        let gate = SyncGate::open();
        let opened = Store::open_with(
            &home.settings(),
            STORE,
            Arc::clone(&gate) as Arc<dyn Syncer>,
        )
        .unwrap();
        gate.shut(true);
        let (reported, endings) = channel();
        let tell = |number: u64| {
            let reported = reported.clone();
            move |result: Result<(), StoreError>| reported.send((number, result.is_ok())).unwrap()
        };
        let before = gate.passed();
        block_on(opened.log.append(entries(0..1, 10), tell(0))).unwrap();
        gate.until_one_waits();
        for number in 1..20 {
            block_on(
                opened
                    .log
                    .append(entries(number..number + 1, 10), tell(number)),
            )
            .unwrap();
        }
        assert_eq!(
            opened
                .log
                .read_memory(0..20, usize::MAX)
                .unwrap()
                .unwrap()
                .len(),
            20,
            "entries must be readable before they are durable"
        );
        assert!(
            endings.try_recv().is_err(),
            "an append was acknowledged before its sync"
        );
        assert_eq!(*opened.log.synced().borrow(), None);
        gate.shut(false);
        let order: Vec<_> = endings.iter().take(20).collect();
        assert_eq!(
            order,
            (0..20).map(|number| (number, true)).collect::<Vec<_>>()
        );
        assert_eq!(
            gate.passed() - before,
            2,
            "19 appends that waited together must share one sync"
        );
    }
}

#[test]
fn failed_sync_fails_all_appends_and_the_store() {
    for home in Home::of_each_format() {
        let gate = SyncGate::open();
        let opened = Store::open_with(
            &home.settings(),
            STORE,
            Arc::clone(&gate) as Arc<dyn Syncer>,
        )
        .unwrap();
        gate.shut(true);
        let (reported, endings) = channel();
        for number in 0..3 {
            let reported = reported.clone();
            block_on(
                opened
                    .log
                    .append(entries(number..number + 1, 10), move |result| {
                        reported.send(result).unwrap()
                    }),
            )
            .unwrap();
        }
        gate.until_one_waits();
        gate.break_it();
        gate.shut(false);
        for _ in 0..3 {
            assert!(endings.recv().unwrap().is_err());
        }
        assert!(
            block_on(opened.health.fatal())
                .to_string()
                .contains("the disk is broken")
        );
        // The disk works again but may have lost data, so the store must not retry or acknowledge
        // anything.
        gate.mend();
        let passed = gate.passed();
        assert!(
            block_on(opened.log.append(entries(3..4, 10), |_| panic!(
                "acknowledged after a failure"
            )))
            .is_err()
        );
        assert!(block_on(opened.log.truncate_after(Some(at(1)))).is_err());
        assert!(block_on(opened.log.purge(at(1))).is_err());
        assert!(block_on(opened.tables.write(at(0), None, Vec::new())).is_err());
        assert!(block_on(opened.log.save_vote(Vote::default())).is_err());
        assert!(block_on(opened.tables.sync()).is_err());
        assert_eq!(*opened.log.synced().borrow(), None);
        let marker = fs::read(home.settings().data_dir.join("marker")).unwrap();
        drop(opened);
        assert_eq!(gate.passed(), passed, "a failed sync was tried again");
        assert_eq!(
            fs::read(home.settings().data_dir.join("marker")).unwrap(),
            marker,
            "a failed store made a promise"
        );
    }
}

#[test]
fn deleted_or_emptied_log_is_refused() {
    let home = Home::of_format_3();
    let opened = home.open().unwrap();
    append(&opened, entries(0..10, 10));
    opened.log.save_committed(Some(at(9)));
    drop(opened);
    let log = home.settings().data_dir.join("log");
    let elsewhere = home.settings().data_dir.join("elsewhere");
    fs::rename(&log, &elsewhere).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("under a new id"), "{refused}");
    // An empty replacement database is missing the committed entries.
    database::Database::create(&log, 1 << 20, STORE).unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("the log is empty"), "{refused}");
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&elsewhere, &log).unwrap();
    assert!(home.open().is_ok());
}

#[test]
fn entries_of_a_replaced_leader_are_not_promised() {
    for (term, promised) in [(1, Some(at(4))), (2, None)] {
        let home = Home::new();
        let opened = home.open().unwrap();
        append(&opened, entries(0..5, 10));
        opened.log.save_committed(Some(LogPos { term, index: 100 }));
        drop(opened);
        assert_eq!(home.open().unwrap().log.promised(), promised);
    }
}

#[test]
fn lost_vote_is_detected() {
    let home = Home::new();
    let opened = home.open().unwrap();
    drop(opened);
    let marker = marker::Marker::open(home.settings().data_dir.join("marker"), STORE).unwrap();
    marker
        .promise_vote(Vote {
            term: 5,
            node: 1,
            committed: false,
        })
        .unwrap();
    let refused = refusal(&home);
    assert!(refused.contains("vote"), "{refused}");
}

#[test]
fn tables_beyond_the_log_mean_damage() {
    for home in Home::of_each_format() {
        let opened = home.open().unwrap();
        append(&opened, entries(0..10, 10));
        block_on(
            opened
                .tables
                .write(at(9), None, vec![row(1, Some(vec![1]))]),
        )
        .unwrap();
        block_on(
            opened
                .tables
                .write(at(10), None, vec![row(2, Some(vec![2]))]),
        )
        .unwrap();
        assert_eq!(
            block_on(opened.tables.sync()).unwrap(),
            Some(at(9)),
            "the tables passed the log"
        );
        block_on(opened.log.truncate_after(Some(at(5)))).unwrap();
        drop(opened);
        let refused = refusal(&home);
        assert!(refused.contains("the tables have entry 9"), "{refused}");
    }
}

#[test]
fn log_is_not_purged_beyond_the_tables() {
    let home = Home::of_format_3();
    let opened = home.open().unwrap();
    append(&opened, entries(0..1_500, 4_000));
    opened.log.save_committed(Some(at(1_499)));
    block_on(opened.log.purge(at(1_249))).unwrap();
    assert_eq!(opened.log.state().last_purged, Some(at(1_249)));
    assert_eq!(block_on(opened.log.read(0..1_500)).unwrap().len(), 250);
    append(&opened, entries(1_500..1_501, 10));
    assert_eq!(
        Stats::get(&opened.health.stats().purged_entries),
        0,
        "the log was purged beyond the tables"
    );
    block_on(opened.tables.write(at(1_300), None, Vec::new())).unwrap();
    block_on(opened.tables.sync()).unwrap();
    while Stats::get(&opened.health.stats().purged_entries) < 1_250 {
        std::thread::yield_now();
    }
    drop(opened);
    let opened = home.open().unwrap();
    assert_eq!(
        opened.log.state(),
        LogBounds {
            last_purged: Some(at(1_249)),
            last: Some(at(1_500))
        }
    );
    assert_eq!(load(&opened.tables).1.last_applied, Some(at(1_300)));
}

#[test]
fn run_can_be_truncated_and_purged_partly() {
    let home = Home::of_format_3();
    let opened = home.open().unwrap();
    append(&opened, entries(0..1_000, 10));
    block_on(opened.log.truncate_after(Some(at(499)))).unwrap();
    append(&opened, entries(500..510, 10));
    block_on(opened.log.truncate_after(Some(at(504)))).unwrap();
    opened.log.save_committed(Some(at(504)));
    append(&opened, entries(505..520, 10));
    block_on(opened.tables.write(at(519), None, Vec::new())).unwrap();
    block_on(opened.tables.sync()).unwrap();
    // A partially purged run stays on disk until all of its entries are purged.
    block_on(opened.log.purge(at(2))).unwrap();
    append(&opened, entries(520..521, 10));
    assert_eq!(Stats::get(&opened.health.stats().purged_entries), 0);
    block_on(opened.log.purge(at(501))).unwrap();
    while Stats::get(&opened.health.stats().purged_entries) < 500 {
        std::thread::yield_now();
    }
    drop(opened);
    let opened = home.open().unwrap();
    assert_eq!(
        opened.log.state(),
        LogBounds {
            last_purged: Some(at(501)),
            last: Some(at(520))
        }
    );
    assert_eq!(
        block_on(opened.log.read(0..1_000)).unwrap(),
        entries(502..521, 10)
    );
    assert_eq!(
        block_on(opened.log.read(507..509)).unwrap(),
        entries(507..509, 10)
    );
}

#[test]
fn read_stops_at_its_limit() {
    for home in Home::of_each_format() {
        let settings = DataSettings {
            log_tail_entries: 5,
            ..home.settings()
        };
        let opened = Store::open(&settings, STORE).unwrap();
        append(&opened, entries(0..20, 100_000));
        let read = |from: u64, bytes_max| {
            let read = block_on(opened.log.read_some(from..20, bytes_max)).unwrap();
            assert_eq!(read, entries(from..from + read.len() as u64, 100_000));
            read.len()
        };
        // The last five entries are in memory.
        assert_eq!((read(0, 1), read(19, 1)), (1, 1));
        assert_eq!((read(0, 250_000), read(13, 250_000)), (3, 3));
        assert_eq!((read(0, usize::MAX), read(20, usize::MAX)), (20, 0));
    }
}

#[test]
fn round_of_several_batches_loses_no_entry() {
    for home in Home::of_each_format() {
        let opened = home.open().unwrap();
        // Each run fits only one of these entries. After flushing a batch, the writer must start a
        // new run instead of reusing the flushed run's key.
        let many: Vec<LogEntry> = entries(0..4_200, 3_500);
        append(&opened, many.clone());
        drop(opened);
        let opened = home.open().unwrap();
        assert_eq!(opened.log.state().last, Some(at(4_199)));
        assert!(
            block_on(opened.log.read(0..4_200)).unwrap() == many,
            "an entry is not what was appended"
        );
    }
}

#[test]
fn snapshot_replaces_tables_and_log_despite_a_crash() {
    for home in Home::of_each_format() {
        let opened = home.open().unwrap();
        append(&opened, entries(0..10, 10));
        block_on(
            opened
                .tables
                .write(at(5), None, vec![row(1, Some(b"old".to_vec()))]),
        )
        .unwrap();
        let rows: Vec<_> = (2..2_500_u64)
            .map(|key| (row(key, None).key, vec![9; 30]))
            .collect();
        let meta = SnapshotMeta {
            last: Some(at(100)),
            membership: "m".into(),
            membership_at: Some(at(90)),
            rows: 0,
        };
        let file = opened.snapshots.create(meta, rows.iter().cloned()).unwrap();
        let mut receiving = opened.snapshots.receive("peer").unwrap();
        for offset in (0..file.len()).step_by(1000) {
            receiving
                .write_at(offset, &file.read_chunk(offset, 1000).unwrap())
                .unwrap();
        }
        assert!(receiving.write_at(file.len() + 1, b"x").is_err());
        let file = receiving.finish().unwrap();
        block_on(opened.tables.replace(file)).unwrap();
        // Simulate a crash before the log is purged.
        drop(opened);
        let opened = home.open().unwrap();
        assert_eq!(
            opened.log.state(),
            LogBounds {
                last_purged: Some(at(100)),
                last: Some(at(100))
            }
        );
        assert_eq!(
            load(&opened.tables),
            (
                rows.clone(),
                TablesMeta {
                    last_applied: Some(at(100)),
                    membership: Some((Some(at(90)), "m".into()))
                }
            )
        );
        append(&opened, entries(101..103, 10));
        drop(opened);

        // Simulate a crash while loading the snapshot.
        let dir = home.settings().data_dir;
        meddle(&home, "tables", |batch| {
            batch.seal(
                b"mloading",
                &SnapshotMeta {
                    last: Some(at(100)),
                    ..SnapshotMeta::default()
                }
                .encode(),
            );
            batch.remove(&[b"r", &row(7, None).key[..]].concat());
        });
        fs::write(dir.join("snapshots/left.part"), "half").unwrap();
        let opened = home.open().unwrap();
        assert_eq!(load(&opened.tables).0, rows);
        assert_eq!(opened.log.state().last, Some(at(102)));
        assert!(!dir.join("snapshots/left.part").exists());
    }
}

#[test]
fn long_values_stay_in_the_synced_file() {
    for home in Home::of_each_format() {
        let opened = home.open().unwrap();
        append(&opened, entries(0..200, 10_000));
        append(&opened, entries(200..203, 1_000_000));
        let wide = |len| {
            (0..200)
                .map(|key| row(key, Some(vec![key as u8; len])))
                .collect::<Vec<_>>()
        };
        block_on(opened.tables.write(at(5), None, wide(12_000))).unwrap();
        block_on(opened.tables.sync()).unwrap();
        block_on(opened.tables.write(at(6), None, wide(7_000))).unwrap();
        block_on(
            opened
                .tables
                .write(at(7), None, vec![row(3, None), row(4, Some(vec![4]))]),
        )
        .unwrap();
        block_on(opened.tables.sync()).unwrap();
        for database in ["log", "tables"] {
            let blobs = fs::read_dir(home.settings().data_dir.join(database).join("blobs"))
                .unwrap()
                .count();
            assert_eq!(
                blobs, 0,
                "{database} has pages in files that sled does not sync"
            );
        }
        drop(opened);
        let opened = home.open().unwrap();
        assert_eq!(block_on(opened.log.read(0..300)).unwrap().len(), 203);
        let (rows, _) = load(&opened.tables);
        assert_eq!(rows.len(), 199);
        assert!(
            rows.iter()
                .all(|(key, value)| value.len() == if key[8] == 4 { 1 } else { 7_000 })
        );
    }
}

#[test]
fn sled_moves_long_pages_into_unsynced_files() {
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
        "sled no longer needs long values in pieces"
    );
}

#[test]
fn load_progress_counts_the_rows() {
    let home = Home::new();
    let opened = home.open().unwrap();
    append(&opened, entries(0..1, 10));
    let rows = (0..3).map(|key| row(key, Some(vec![0]))).collect();
    block_on(opened.tables.write(at(0), None, rows)).unwrap();
    block_on(opened.tables.sync()).unwrap();
    let (progress, mut seen) = (opened.health.load_progress(), Vec::new());
    let mut note = |_: &[u8], _: &[u8]| {
        seen.push(progress.to_string());
        Ok(())
    };
    opened.tables.load(&mut note).unwrap();
    assert_eq!(
        seen,
        [1, 2, 3].map(|rows| format!("loading the sessions, {rows} rows so far"))
    );
}
