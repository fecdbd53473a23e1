//! Limits on how many revocations the memory holds, and for how long.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The revocation memory is full. The caller must not renew the lease until the entire list has
/// been stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the memory for revocations is full")]
pub struct Full;

/// The number of stored revocations, and the limit.
pub(super) struct Capacity {
    pub(super) used: AtomicUsize,
    pub(super) max: usize,
}

impl Capacity {
    pub(super) fn reserve(&self) -> Result<(), Full> {
        let increment = |used| (used < self.max).then_some(used + 1);
        self.used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, increment)
            .map(drop)
            .map_err(|_| Full)
    }

    pub(super) fn release(&self, count: usize) {
        self.used.fetch_sub(count, Ordering::Relaxed);
    }
}

/// Boot clock seconds, rounded up. The maximum value (136 years) never expires.
pub(super) type Expiry = u32;
