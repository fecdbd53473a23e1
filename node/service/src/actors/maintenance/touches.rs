//! Uncommitted last-seen times, and the requests that are waiting for them to be committed.

use curfew_consensus::propose::ProposeError;
use curfew_model::command::Touch;
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Maximum number of sessions with a pending last-seen time.
pub(crate) const PENDING_MAX: usize = 200_000;
/// Maximum number of sessions per log entry.
pub(crate) const BATCH_SIZE_MAX: usize = 10_000;

/// Sends the commit result to a waiting request.
pub(crate) type TouchReply = oneshot::Sender<Result<(), ProposeError>>;

/// The queue is full. Hands the reply channel back to the caller.
#[derive(Debug)]
pub(crate) struct TouchQueueFull(pub(crate) Option<TouchReply>);

#[derive(Default)]
pub(crate) struct TouchQueue {
    last_seen: BTreeMap<LogIndex, Timestamp>,
    waiters: BTreeMap<LogIndex, Vec<TouchReply>>,
}

/// The last-seen times for one log entry.
pub(crate) struct TouchBatch {
    last_seen: Vec<(LogIndex, Timestamp)>,
    waiters: Vec<TouchReply>,
}

impl TouchQueue {
    /// Records a session's latest use. Sessions with a waiting request are committed first.
    pub(super) fn record(
        &mut self,
        rev: LogIndex,
        at: Timestamp,
        reply: Option<TouchReply>,
    ) -> Result<(), TouchQueueFull> {
        if self.last_seen.len() >= PENDING_MAX && !self.last_seen.contains_key(&rev) {
            return Err(TouchQueueFull(reply));
        }
        let last_seen = self.last_seen.entry(rev).or_default();
        *last_seen = at.max(*last_seen);
        if let Some(reply) = reply {
            self.waiters.entry(rev).or_default().push(reply);
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.last_seen.len()
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    pub(crate) fn take_batch(&mut self) -> Option<TouchBatch> {
        let mut batch = TouchBatch {
            last_seen: Vec::new(),
            waiters: Vec::new(),
        };
        while batch.last_seen.len() < BATCH_SIZE_MAX
            && let Some((rev, replies)) = self.waiters.pop_first()
        {
            batch.waiters.extend(replies);
            batch.last_seen.extend(self.last_seen.remove_entry(&rev));
        }
        while batch.last_seen.len() < BATCH_SIZE_MAX
            && let Some(touch) = self.last_seen.pop_first()
        {
            batch.last_seen.push(touch);
        }
        batch.last_seen.sort_unstable();
        (!batch.last_seen.is_empty()).then_some(batch)
    }
}

impl TouchBatch {
    pub(super) fn to_command(&self) -> Touch {
        Touch {
            seen: self.last_seen.clone(),
        }
    }

    /// Sends the result to the waiters. On failure, requeues as many last-seen times as fit.
    pub(crate) fn complete(self, result: Result<(), ProposeError>, touches: &mut TouchQueue) {
        for reply in self.waiters {
            let _ = reply.send(result);
        }
        if result.is_err() {
            for (rev, at) in self.last_seen {
                let _ = touches.record(rev, at, None);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.last_seen.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::propose::NotApplied;

    #[test]
    fn repeated_touches_keep_the_latest_time() {
        let mut touches = TouchQueue::default();
        for at in [5, 9, 7] {
            touches.record(1, Timestamp(at), None).unwrap();
        }
        touches.record(2, Timestamp(6), None).unwrap();
        assert_eq!(
            touches.take_batch().unwrap().to_command().seen,
            [(1, Timestamp(9)), (2, Timestamp(6))]
        );
        assert!(touches.take_batch().is_none());
    }

    #[test]
    fn batch_is_bounded_and_prioritizes_waiters() {
        let mut touches = TouchQueue::default();
        let last_rev = BATCH_SIZE_MAX as u64 + 5;
        for rev in 1..last_rev {
            touches.record(rev, Timestamp(1), None).unwrap();
        }
        let (reply, mut receiver) = oneshot::channel();
        touches.record(last_rev, Timestamp(2), Some(reply)).unwrap();
        assert!(touches.has_waiters());
        let batch = touches.take_batch().unwrap();
        assert_eq!(
            (batch.len(), touches.len(), touches.has_waiters()),
            (BATCH_SIZE_MAX, 5, false)
        );
        assert_eq!(
            batch.to_command().seen.last(),
            Some(&(last_rev, Timestamp(2)))
        );
        batch.complete(Err(NotApplied::NoLeader.into()), &mut touches);
        assert_eq!(receiver.try_recv(), Ok(Err(NotApplied::NoLeader.into())));
        assert_eq!(
            (touches.len(), touches.has_waiters()),
            (BATCH_SIZE_MAX + 5, false),
            "a failed batch is requeued"
        );
    }

    #[test]
    fn full_queue_accepts_only_already_queued_sessions() {
        let mut touches = TouchQueue::default();
        for rev in 0..PENDING_MAX as u64 {
            touches.record(rev, Timestamp(1), None).unwrap();
        }
        assert!(
            touches
                .record(PENDING_MAX as u64, Timestamp(2), None)
                .is_err()
        );
        assert!(touches.record(0, Timestamp(2), None).is_ok());
    }
}
