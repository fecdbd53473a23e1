//! Limits on how many revocations the memory holds, and for how long.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The revocation memory is full. The caller must not renew the lease until the entire list has
/// been stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the memory for revocations is full")]
pub struct Full;

/// The number of stored revocations, and the limit.
pub(super) struct Room {
    pub(super) taken: AtomicUsize,
    pub(super) max: usize,
}

impl Room {
    pub(super) fn take(&self) -> Result<(), Full> {
        let more = |taken| (taken < self.max).then_some(taken + 1);
        self.taken
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .map(drop)
            .map_err(|_| Full)
    }

    pub(super) fn give_back(&self, count: usize) {
        self.taken.fetch_sub(count, Ordering::Relaxed);
    }
}

/// Boot clock seconds, rounded up. The maximum value (136 years) never expires.
pub(super) type Until = u32;
