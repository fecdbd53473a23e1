//! Counts the JWTs that this node signed in each interval of the last hour.

use curfew_model::domain::Timestamp;
use curfew_state::{ACTIVITY_STEP_MS, ACTIVITY_STEPS};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A ring buffer of (interval number, count) pairs that covers one hour.
pub(super) struct SignedJwts(Mutex<Vec<(u64, u64)>>);

impl SignedJwts {
    pub(super) fn new() -> Self {
        Self(Mutex::new(vec![(0, 0); ACTIVITY_STEPS]))
    }

    pub(super) fn add(&self, now: Timestamp) {
        let (step, place) = step_of(now);
        let mut ring = self.lock();
        let (counted, count) = ring[place];
        ring[place] = (step, if counted == step { count + 1 } else { 1 });
    }

    /// Returns the count for the interval containing `at`.
    pub(super) fn in_step(&self, at: Timestamp) -> u64 {
        let (step, place) = step_of(at);
        let (counted, count) = self.lock()[place];
        if counted == step { count } else { 0 }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the interval number and ring buffer index for `at`.
fn step_of(at: Timestamp) -> (u64, usize) {
    let step = at.0 / ACTIVITY_STEP_MS;
    (step, (step % ACTIVITY_STEPS as u64) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_replaces_the_one_an_hour_before() {
        let (signed, at) = (SignedJwts::new(), Timestamp(7_200_000));
        let hour_later = at.plus_ms(3_600_000);
        signed.add(at);
        signed.add(at.plus_ms(9_999));
        signed.add(at.plus_ms(10_000));
        assert_eq!((signed.in_step(at), signed.in_step(hour_later)), (2, 0));
        signed.add(hour_later);
        assert_eq!((signed.in_step(at), signed.in_step(hour_later)), (0, 1));
    }
}
