//! Exponential backoff for connecting to unreachable nodes, shared by all connection kinds.

use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::Deadline;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_millis(20);
/// A restarted node resets the backoff by connecting to its peers, so this delay only matters when
/// a partition heals.
const DELAY_MAX: Duration = Duration::from_millis(500);

struct RetryState {
    delay: Duration,
    next_attempt: Deadline,
    last_error: String,
}

/// The next connection attempt must wait.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct NotDue {
    pub(crate) last_error: String,
}

/// The retry state of each node whose last connection attempt failed.
#[derive(Default)]
pub(crate) struct Backoff(Mutex<BTreeMap<NodeId, RetryState>>);

impl Backoff {
    /// Starts a connection attempt if one is due. The delay is measured from the start of the
    /// attempt, so an attempt that times out can be retried immediately.
    pub(crate) fn begin_attempt(&self, id: NodeId) -> Result<(), NotDue> {
        let mut nodes = self.lock();
        let Some(state) = nodes.get_mut(&id) else {
            return Ok(());
        };
        if !state.next_attempt.has_passed() {
            let last_error = state.last_error.clone();
            return Err(NotDue { last_error });
        }
        state.delay = (state.delay * 2).min(DELAY_MAX);
        state.next_attempt = Deadline::after(state.delay);
        Ok(())
    }

    pub(crate) fn record_failure(&self, id: NodeId, error: String) {
        let mut nodes = self.lock();
        let state = nodes.entry(id).or_insert_with(|| RetryState {
            delay: INITIAL_DELAY,
            next_attempt: Deadline::after(INITIAL_DELAY),
            last_error: String::new(),
        });
        state.last_error = error;
    }

    /// Clears the backoff after a successful handshake in either direction.
    pub(crate) fn reset(&self, id: NodeId) {
        self.lock().remove(&id);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, RetryState>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::HANG_TIMEOUT;

    #[test]
    fn delay_doubles_until_reset() {
        let backoff = Backoff::default();
        let schedule_attempt =
            |delay| backoff.lock().get_mut(&2).unwrap().next_attempt = Deadline::after(delay);
        for delay_ms in [20, 40, 80, 160, 320, 500, 500] {
            let delay = Duration::from_millis(delay_ms);
            let earliest = Deadline::after(delay);
            assert_eq!(backoff.begin_attempt(2), Ok(()));
            backoff.record_failure(2, "refused".to_owned());
            assert_eq!(backoff.lock()[&2].delay, delay);
            assert!(backoff.lock()[&2].next_attempt >= earliest);
            schedule_attempt(Duration::ZERO);
        }
        schedule_attempt(HANG_TIMEOUT);
        assert_eq!(backoff.begin_attempt(2).unwrap_err().last_error, "refused");
        assert_eq!(backoff.begin_attempt(3), Ok(()), "another node");
        backoff.reset(2);
        assert_eq!(
            (backoff.begin_attempt(2), backoff.begin_attempt(2)),
            (Ok(()), Ok(()))
        );
    }
}
