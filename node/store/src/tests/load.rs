//! Tests for concurrent appends, syncs, and purges.

use super::*;
use futures::FutureExt as _;
use futures::pin_mut;
use std::ops::Deref;

/// Opens the gate on drop, even if the test fails. Otherwise, dropping a store with a blocked sync
/// would hang.
struct GateGuard(Arc<SyncGate>);

impl Deref for GateGuard {
    type Target = SyncGate;

    fn deref(&self) -> &SyncGate {
        &self.0
    }
}

impl Drop for GateGuard {
    fn drop(&mut self) {
        self.0.shut(false);
    }
}

fn gated(home: &Home) -> (Opened, GateGuard) {
    let gate = SyncGate::open();
    let opened = Store::open_with(
        &home.settings(),
        STORE,
        Arc::clone(&gate) as Arc<dyn Syncer>,
    )
    .unwrap();
    (opened, GateGuard(gate))
}

fn queue(opened: &Opened, new: Vec<LogEntry>) {
    block_on(opened.log.append(new, |result| result.unwrap())).unwrap();
}

#[test]
fn table_sync_waits_for_all_earlier_writes() {
    let home = Home::new();
    let (opened, gate) = gated(&home);
    append(&opened, entries(0..5, 10));
    gate.shut(true);
    queue(&opened, entries(5..6, 10));
    gate.until_one_waits();
    queue(&opened, entries(6..10, 10));
    // These entries are committed elsewhere and applied here, but this node's log has not yet
    // synced them.
    block_on(
        opened
            .tables
            .write(at(4), None, vec![row(4, Some(vec![4]))]),
    )
    .unwrap();
    block_on(opened.tables.write(
        at(9),
        Some((at(9), "nine".into())),
        vec![row(9, Some(vec![9]))],
    ))
    .unwrap();
    let synced = opened.tables.sync();
    pin_mut!(synced);
    assert!(synced.as_mut().now_or_never().is_none());
    gate.shut(false);
    assert_eq!(
        block_on(synced).unwrap(),
        Some(at(9)),
        "a sync answered before what was queued was durable"
    );
    let (rows, meta) = load(&opened.tables);
    assert_eq!(rows.len(), 2);
    assert_eq!(
        meta,
        TablesMeta {
            last_applied: Some(at(9)),
            membership: Some((Some(at(9)), "nine".into()))
        }
    );
    // The sync does not wait for entries that the log does not have.
    block_on(opened.tables.write(at(10), None, Vec::new())).unwrap();
    assert_eq!(block_on(opened.tables.sync()).unwrap(), Some(at(9)));
}

#[test]
fn table_sync_fails_when_the_log_fails() {
    let home = Home::new();
    let (opened, gate) = gated(&home);
    gate.shut(true);
    block_on(
        opened
            .log
            .append(entries(0..3, 10), |result| assert!(result.is_err())),
    )
    .unwrap();
    gate.until_one_waits();
    block_on(opened.tables.write(at(2), None, Vec::new())).unwrap();
    let synced = opened.tables.sync();
    pin_mut!(synced);
    assert!(synced.as_mut().now_or_never().is_none());
    gate.break_it();
    gate.shut(false);
    assert!(block_on(synced).is_err());
}

#[test]
fn a_purge_gives_way_to_appends() {
    let home = Home::of_format_3();
    let (opened, gate) = gated(&home);
    // Entries of this size are each stored in a separate run.
    let entries = |indexes| entries(indexes, 4_000);
    append(&opened, entries(0..1_500));
    block_on(opened.tables.write(at(1_499), None, Vec::new())).unwrap();
    block_on(opened.tables.sync()).unwrap();
    let purged = || Stats::get(&opened.health.stats().purged_entries);
    gate.shut(true);
    queue(&opened, entries(1_500..1_501));
    gate.until_one_waits();
    block_on(opened.log.purge(at(1_399))).unwrap();
    let mut last = 1_501;
    for appended in [1, 10, 1, 50] {
        queue(&opened, entries(last..last + appended));
        last += appended;
        gate.on_to_the_next();
        let before = purged();
        // The blocked batch has `batch_size` entries. Only one purge step follows it, because more
        // jobs are already queued.
        queue(&opened, entries(last..last + 1));
        last += 1;
        gate.on_to_the_next();
        assert!(
            (1..=2 * appended).contains(&(purged() - before)),
            "{} entries removed after an append of {appended}",
            purged() - before
        );
    }
    gate.shut(false);
    while purged() < 1_400 {
        std::thread::yield_now();
    }
    assert_eq!(
        block_on(opened.log.read(0..10_000)).unwrap().len() as u64,
        last - 1_400
    );
}
