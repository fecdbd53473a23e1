//! Limits how often this node tries to connect to a node that it cannot reach. All kinds of
//! connections share the limit.

use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::Deadline;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// A node that starts connects to the others, which ends the pause. Only a network that heals has to
/// wait this long.
const PAUSE_MAX: Duration = Duration::from_millis(500);

struct Unreached {
    pause: Duration,
    next_attempt: Deadline,
    why: String,
}

/// The nodes that the last attempt did not reach.
#[derive(Default)]
pub(crate) struct Backoff(Mutex<BTreeMap<NodeId, Unreached>>);

impl Backoff {
    /// Allows an attempt. The pause counts from now, so an attempt that times out needs none after it.
    ///
    /// # Errors
    /// Why the last attempt failed, if the next one is not due.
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

    /// Ends the pause, after a handshake that either side has begun.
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
