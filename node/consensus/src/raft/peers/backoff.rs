//! Exponential backoff for connecting to unreachable nodes, shared by all connection kinds.

use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::Deadline;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// A restarted node resets the backoff by connecting to its peers, so this delay only matters when
/// a partition heals.
const PAUSE_MAX: Duration = Duration::from_millis(500);

struct Unreached {
    pause: Duration,
    next_attempt: Deadline,
    why: String,
}

/// The retry state of each node whose last connection attempt failed.
#[derive(Default)]
pub(crate) struct Backoff(Mutex<BTreeMap<NodeId, Unreached>>);

impl Backoff {
    /// Starts a connection attempt if one is due. The delay is measured from the start of the
    /// attempt, so an attempt that times out can be retried immediately.
    ///
    /// # Errors
    /// Returns the previous error if the next attempt is not due yet.
    pub(crate) fn attempt(&self, id: NodeId) -> Result<(), String> {
        let mut all = self.lock();
        let Some(unreached) = all.get_mut(&id) else {
            return Ok(());
        };
        if !unreached.next_attempt.has_passed() {
            return Err(unreached.why.clone());
        }
        unreached.pause = (unreached.pause * 2).min(PAUSE_MAX);
        unreached.next_attempt = Deadline::after(unreached.pause);
        Ok(())
    }

    pub(crate) fn note_failure(&self, id: NodeId, why: String) {
        let mut all = self.lock();
        let unreached = all.entry(id).or_insert_with(|| Unreached {
            pause: FIRST_PAUSE,
            next_attempt: Deadline::after(FIRST_PAUSE),
            why: String::new(),
        });
        unreached.why = why;
    }

    /// Clears the backoff after a successful handshake in either direction.
    pub(crate) fn note_reached(&self, id: NodeId) {
        self.lock().remove(&id);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Unreached>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::HANG_TIMEOUT;

    #[test]
    fn dead_node_gets_few_attempts_until_it_calls() {
        let backoff = Backoff::default();
        let due_in =
            |delay| backoff.lock().get_mut(&2).unwrap().next_attempt = Deadline::after(delay);
        for pause_ms in [20, 40, 80, 160, 320, 500, 500] {
            let pause = Duration::from_millis(pause_ms);
            let earliest = Deadline::after(pause);
            assert_eq!(backoff.attempt(2), Ok(()));
            backoff.note_failure(2, "refused".to_owned());
            assert_eq!(backoff.lock()[&2].pause, pause);
            assert!(backoff.lock()[&2].next_attempt >= earliest);
            due_in(Duration::ZERO);
        }
        due_in(HANG_TIMEOUT);
        assert_eq!(backoff.attempt(2), Err("refused".to_owned()));
        assert_eq!(backoff.attempt(3), Ok(()), "another node");
        backoff.note_reached(2);
        assert_eq!((backoff.attempt(2), backoff.attempt(2)), (Ok(()), Ok(())));
    }
}
