//! Lets only a node with a large state use the huge pages of Linux.
//!
//! The allocator asks for them. They make lookups among many sessions faster, but leave about 65 MB
//! unused, which is a third of a small node.

use curfew_base::clock::wait;
use curfew_consensus::store::{Health, Stats};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const LARGE_ROWS_BYTES: u64 = 32 << 20;
const LOOK_EVERY: Duration = Duration::from_secs(1);

static ARE_POSTPONED: AtomicBool = AtomicBool::new(false);

/// Turns huge pages off, unless the operator has done that for good. If the kernel refuses, the node only
/// needs more memory.
pub(super) fn postpone() {
    let are_postponed = transparent_huge_pages_are_disabled() == Ok(false)
        && disable_transparent_huge_pages(true).is_ok();
    ARE_POSTPONED.store(are_postponed, Ordering::Relaxed);
}

/// Undoes [`postpone`] when the state is large.
pub(super) async fn allow_when_large(disk: Health) {
    if !ARE_POSTPONED.load(Ordering::Relaxed) {
        return;
    }
    // Until the rows are loaded, only their file says how large they are.
    let mut rows_bytes = Stats::get(&disk.stats().tables_bytes) / 3;
    while rows_bytes < LARGE_ROWS_BYTES {
        wait::sleep(LOOK_EVERY).await;
        rows_bytes = Stats::get(&disk.stats().rows_bytes);
    }
    if let Err(error) = disable_transparent_huge_pages(false) {
        tracing::warn!(%error, "the node cannot use huge pages, so it is a little slower");
    }
}
