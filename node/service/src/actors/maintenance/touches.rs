//! Uncommitted last-seen times, and the requests that are waiting for them to be committed.

use curfew_consensus::propose::ProposeError;
use curfew_model::command::Touch;
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Maximum number of sessions with a pending last-seen time.
pub(crate) const PENDING_MAX: usize = 200_000;
/// Maximum number of sessions per log entry.
pub(crate) const PER_ENTRY_MAX: usize = 10_000;

/// Sends the commit result to a waiting request.
pub(crate) type TouchReply = oneshot::Sender<Result<(), ProposeError>>;

/// The queue is full. Hands the reply channel back to the caller.
#[derive(Debug)]
pub(crate) struct TouchesFull(pub(crate) Option<TouchReply>);

#[derive(Default)]
pub(crate) struct Touches {
    seen: BTreeMap<LogIndex, Timestamp>,
    waiting: BTreeMap<LogIndex, Vec<TouchReply>>,
}

/// The last-seen times for one log entry.
pub(crate) struct TouchBatch {
    seen: Vec<(LogIndex, Timestamp)>,
    waiting: Vec<TouchReply>,
}

impl Touches {
    /// Records a session's latest use. Sessions with a waiting request are committed first.
    pub(super) fn note(
        &mut self,
        rev: LogIndex,
        at: Timestamp,
        reply: Option<TouchReply>,
    ) -> Result<(), TouchesFull> {
        if self.seen.len() >= PENDING_MAX && !self.seen.contains_key(&rev) {
            return Err(TouchesFull(reply));
        }
        let seen = self.seen.entry(rev).or_default();
        *seen = at.max(*seen);
        if let Some(reply) = reply {
            self.waiting.entry(rev).or_default().push(reply);
        }
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.seen.len()
    }

    pub(crate) fn urgent(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn batch(&mut self) -> Option<TouchBatch> {
        let mut batch = TouchBatch {
            seen: Vec::new(),
            waiting: Vec::new(),
        };
        while batch.seen.len() < PER_ENTRY_MAX
            && let Some((rev, replies)) = self.waiting.pop_first()
        {
            batch.waiting.extend(replies);
            batch.seen.extend(self.seen.remove_entry(&rev));
        }
        while batch.seen.len() < PER_ENTRY_MAX
            && let Some(seen) = self.seen.pop_first()
        {
            batch.seen.push(seen);
        }
        batch.seen.sort_unstable();
        (!batch.seen.is_empty()).then_some(batch)
    }
}

impl TouchBatch {
    pub(super) fn command(&self) -> Touch {
        Touch {
            seen: self.seen.clone(),
        }
    }

    /// Sends the result to the waiters. On failure, requeues as many last-seen times as fit.
    pub(crate) fn ended(self, ending: Result<(), ProposeError>, touches: &mut Touches) {
        for reply in self.waiting {
            let _ = reply.send(ending);
        }
        if ending.is_err() {
            for (rev, at) in self.seen {
                let _ = touches.note(rev, at, None);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.seen.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::propose::NotDone;

    #[test]
    fn repeated_touch_keeps_only_the_last_time() {
        let mut touches = Touches::default();
        for at in [5, 9, 7] {
            touches.note(1, Timestamp(at), None).unwrap();
        }
        touches.note(2, Timestamp(6), None).unwrap();
        assert_eq!(
            touches.batch().unwrap().command().seen,
            [(1, Timestamp(9)), (2, Timestamp(6))]
        );
        assert!(touches.batch().is_none());
    }

    #[test]
    fn entry_is_bounded_and_awaited_touches_go_first() {
        let mut touches = Touches::default();
        let last = PER_ENTRY_MAX as u64 + 5;
        for rev in 1..last {
            touches.note(rev, Timestamp(1), None).unwrap();
        }
        let (reply, mut ending) = oneshot::channel();
        touches.note(last, Timestamp(2), Some(reply)).unwrap();
        assert!(touches.urgent());
        let batch = touches.batch().unwrap();
        assert_eq!(
            (batch.len(), touches.len(), touches.urgent()),
            (PER_ENTRY_MAX, 5, false)
        );
        assert_eq!(batch.command().seen.last(), Some(&(last, Timestamp(2))));
        batch.ended(Err(NotDone::NoLeader.into()), &mut touches);
        assert_eq!(ending.try_recv(), Ok(Err(NotDone::NoLeader.into())));
        assert_eq!(
            (touches.len(), touches.urgent()),
            (PER_ENTRY_MAX + 5, false),
            "what was not done is to be done again"
        );
    }

    #[test]
    fn full_set_accepts_only_known_sessions() {
        let mut touches = Touches::default();
        for rev in 0..PENDING_MAX as u64 {
            touches.note(rev, Timestamp(1), None).unwrap();
        }
        assert!(
            touches
                .note(PENDING_MAX as u64, Timestamp(2), None)
                .is_err()
        );
        assert!(touches.note(0, Timestamp(2), None).is_ok());
    }
}
