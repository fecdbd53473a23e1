//! Enables Linux huge pages only for nodes with a large state.
//!
//! The allocator requests huge pages. They speed up lookups among many sessions, but waste about 65
//! MB, which is a third of a small node's memory. The kernel also merges sparsely used pages into
//! huge ones, which would undo the memory savings when sessions end.

use curfew_platform::clock::wait;
use curfew_store::{Health, Stats};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const LOG_TARGET: &str = "curfew_node::boot::huge_pages";

const LARGE_ROWS_BYTES: u64 = 32 << 20;
const LOOK_EVERY: Duration = Duration::from_secs(1);

static ARE_POSTPONED: AtomicBool = AtomicBool::new(false);

/// Disables huge pages for now, unless the operator has disabled them permanently. If the kernel
/// rejects the call, the node merely uses more memory.
pub(super) fn postpone() {
    let are_postponed = transparent_huge_pages_are_disabled() == Ok(false)
        && disable_transparent_huge_pages(true).is_ok();
    ARE_POSTPONED.store(are_postponed, Ordering::Relaxed);
}

/// Undoes [`suspend`] while the state is large.
pub(super) async fn allow_while_large(disk: Health) {
    if !ARE_POSTPONED.load(Ordering::Relaxed) {
        return;
    }
    let (mut are_allowed, mut peak_bytes) = (false, 0);
    loop {
        let rows_bytes = Stats::get(&disk.stats().rows_bytes);
        peak_bytes = peak_bytes.max(rows_bytes);
        let are_useful = match rows_bytes {
            // Until the rows are loaded, estimate their size from the tables file.
            0 => Stats::get(&disk.stats().tables_bytes) / 3 >= LARGE_ROWS_BYTES,
            _ => rows_bytes >= LARGE_ROWS_BYTES.max(peak_bytes / 4 * 3),
        };
        if are_useful != are_allowed
            && let Err(error) = disable_transparent_huge_pages(!are_useful)
        {
            tracing::warn!(target: LOG_TARGET, %error, "the node cannot enable or disable huge pages");
            return;
        }
        are_allowed = are_useful;
        wait::sleep(LOOK_EVERY).await;
    }
}
