//! Makes the transactions on a key take turns. This only reduces conflicts, so no guarantee depends
//! on it.
//!
//! The leader's transactions reach the log first, and would win every race against another node's.
//! So once the log shows a conflict on a key, a node pauses after its next success.

use curfew_model::domain::TokenHash;
use curfew_platform::clock::{BootTime, Clock, wait};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};

/// The length of a pause, in attempts. A follower must finish its current attempt and make another.
const PAUSE_ATTEMPTS: u64 = 3;
const PAUSE_MAX_MS: u64 = 100;

/// A fixed set of locks, selected by a key's hash.
pub(crate) struct KeyLocks(Box<[Slot]>);

#[derive(Default)]
struct Slot {
    paused_until: Mutex<BootTime>,
    has_conflict: AtomicBool,
}

pub(crate) struct Turn<'a> {
    paused_until: MutexGuard<'a, BootTime>,
    has_conflict: &'a AtomicBool,
}

impl KeyLocks {
    pub(crate) async fn lock(&self, key: TokenHash, clock: &Clock) -> Turn<'_> {
        let slot = self.slot(key);
        let paused_until = slot.paused_until.lock().await;
        if let pause_ms @ 1.. = paused_until.ms_since(clock.boot()) {
            wait::sleep(Duration::from_millis(pause_ms)).await;
        }
        Turn {
            paused_until,
            has_conflict: &slot.has_conflict,
        }
    }

    pub(crate) fn record_conflict(&self, key: TokenHash) {
        self.slot(key).has_conflict.store(true, Ordering::Relaxed);
    }

    fn slot(&self, TokenHash([high, low, ..]): TokenHash) -> &Slot {
        &self.0[usize::from(u16::from_be_bytes([high, low])) % self.0.len()]
    }
}

impl Default for KeyLocks {
    fn default() -> Self {
        Self((0..4_096).map(|_| Slot::default()).collect())
    }
}

impl Turn<'_> {
    /// Ends the turn after a successful attempt that began at `started`.
    pub(crate) fn finish(mut self, started: BootTime, now: BootTime) {
        if self.has_conflict.swap(false, Ordering::Relaxed) {
            let pause_ms = PAUSE_ATTEMPTS * (now.ms_since(started) + 1);
            *self.paused_until = now.plus_ms(pause_ms.min(PAUSE_MAX_MS));
        }
    }
}
