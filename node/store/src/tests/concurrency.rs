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
        self.0.set_closed(false);
    }
}

fn open_with_gate(test_dir: &TestDir) -> (OpenStore, GateGuard) {
    let gate = SyncGate::open();
    let store = Store::open_with_syncer(
        &test_dir.settings(),
        STORE_ID,
        Arc::clone(&gate) as Arc<dyn Syncer>,
    )
    .unwrap();
    (store, GateGuard(gate))
}

fn start_append(store: &OpenStore, new_entries: Vec<LogEntry>) {
    block_on(store.log.append(new_entries, |result| result.unwrap())).unwrap();
}

#[test]
fn table_sync_waits_for_all_earlier_writes() {
    let test_dir = TestDir::new();
    let (store, gate) = open_with_gate(&test_dir);
    append(&store, entries(0..5, 10));
    gate.set_closed(true);
    start_append(&store, entries(5..6, 10));
    gate.wait_for_blocked_sync();
    start_append(&store, entries(6..10, 10));
    // These entries are committed elsewhere and applied here, but this node's log has not yet
    // synced them.
    block_on(
        store
            .tables
            .write(log_pos(4), None, vec![row(4, Some(vec![4]))]),
    )
    .unwrap();
    block_on(store.tables.write(
        log_pos(9),
        Some((log_pos(9), "nine".into())),
        vec![row(9, Some(vec![9]))],
    ))
    .unwrap();
    let pending_sync = store.tables.sync();
    pin_mut!(pending_sync);
    assert!(pending_sync.as_mut().now_or_never().is_none());
    gate.set_closed(false);
    assert_eq!(
        block_on(pending_sync).unwrap(),
        Some(log_pos(9)),
        "sync returned before the queued changes were durable"
    );
    let (rows, meta) = load(&store.tables);
    assert_eq!(rows.len(), 2);
    assert_eq!(
        meta,
        TablesMeta {
            last_applied: Some(log_pos(9)),
            membership: Some((Some(log_pos(9)), "nine".into()))
        }
    );
    // The sync does not wait for entries that the log does not have.
    block_on(store.tables.write(log_pos(10), None, Vec::new())).unwrap();
    assert_eq!(block_on(store.tables.sync()).unwrap(), Some(log_pos(9)));
}

#[test]
fn table_sync_fails_when_the_log_fails() {
    let test_dir = TestDir::new();
    let (store, gate) = open_with_gate(&test_dir);
    gate.set_closed(true);
    block_on(
        store
            .log
            .append(entries(0..3, 10), |result| assert!(result.is_err())),
    )
    .unwrap();
    gate.wait_for_blocked_sync();
    block_on(store.tables.write(log_pos(2), None, Vec::new())).unwrap();
    let pending_sync = store.tables.sync();
    pin_mut!(pending_sync);
    assert!(pending_sync.as_mut().now_or_never().is_none());
    gate.inject_failure();
    gate.set_closed(false);
    assert!(block_on(pending_sync).is_err());
}
