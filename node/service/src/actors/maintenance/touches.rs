//! Uncommitted last-seen times, and the requests that are waiting for them to be committed.

use curfew_consensus::propose::ProposeError;
use curfew_model::command::Touch;
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The most sessions whose last-seen time may be pending.
pub(crate) const PENDING_MAX: usize = 200_000;
/// The most sessions in one log entry.
pub(crate) const PER_ENTRY_MAX: usize = 10_000;

/// Tells a waiting request that the last-seen time is committed or has failed.
pub(crate) type TouchReply = oneshot::Sender<Result<(), ProposeError>>;

/// There is no room for another session. Returns the reply channel.
#[derive(Debug)]
pub(crate) struct TouchesFull(pub(crate) Option<TouchReply>);

/// The pending last-seen times.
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
    /// Notes that a session was seen. Keeps only the latest time. Sessions with a waiting request
    /// are reported first.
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

    /// Whether a request waits for any of the sessions.
    pub(crate) fn urgent(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Takes out the sessions for the next log entry; `None` if there are none.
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

    /// Sends the result to the waiting requests. After a failure, the times are noted again as far
    /// as there is room, without the requests.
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
