//! Enables Linux huge pages only for nodes with a large state.
//!
//! The allocator requests huge pages. They speed up lookups among many sessions, but waste about 65
//! MB, which is a third of a small node's memory. The kernel also merges sparsely used pages into
//! huge ones, which would undo the memory savings when sessions end.

use curfew_platform::clock::wait;
use curfew_platform::memory;
use curfew_store::{Health, Stats};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const LARGE_STATE_BYTES: u64 = 32 << 20;
const PURGE_MIN_KIB: std::ffi::c_long = 64;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

static IS_SUSPENDED: AtomicBool = AtomicBool::new(false);

/// Disables huge pages for now, unless the operator has disabled them permanently. If the kernel
/// rejects the call, the node merely uses more memory.
pub(crate) fn suspend() {
    let is_suspended = transparent_huge_pages_are_disabled() == Ok(false)
        && disable_transparent_huge_pages(true).is_ok();
    IS_SUSPENDED.store(is_suspended, Ordering::Relaxed);
    if is_memory_scarce() {
        // The allocator otherwise returns only whole huge pages, which one live value can prevent.
        mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_min_size, PURGE_MIN_KIB);
    }
}

fn is_memory_scarce() -> bool {
    memory::limit().is_some_and(|bytes| bytes < memory::AMPLE_BYTES)
}

/// Undoes [`suspend`] while the state is large, if the node has memory to spare.
pub(crate) async fn enable_for_large_state(disk: Health) {
    if is_memory_scarce() || !IS_SUSPENDED.load(Ordering::Relaxed) {
        return;
    }
    let mut is_enabled = false;
    let mut peak_bytes = 0;
    loop {
        let rows_bytes = Stats::get(&disk.stats().rows_bytes);
        peak_bytes = peak_bytes.max(rows_bytes);
        let should_enable = match rows_bytes {
            // Until the rows are loaded, estimate their size from the tables file.
            0 => Stats::get(&disk.stats().tables_bytes) / 3 >= LARGE_STATE_BYTES,
            _ => rows_bytes >= LARGE_STATE_BYTES.max(peak_bytes / 4 * 3),
        };
        if should_enable != is_enabled
            && let Err(error) = disable_transparent_huge_pages(!should_enable)
        {
            tracing::warn!(%error, "the node cannot enable or disable huge pages");
            return;
        }
        is_enabled = should_enable;
        wait::sleep(CHECK_INTERVAL).await;
    }
}
