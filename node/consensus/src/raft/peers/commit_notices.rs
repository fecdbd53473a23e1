//! Notifies a distant member of the commit index while entries are still in flight to it.
//!
//! openraft would do this with an empty append. The response to the preceding entries would then
//! have to wait for the response to that append (`AppendRun::next_is_empty`), adding up to one
//! round trip to their write. A notice is the same message, but is sent without involving openraft.

use super::local::Local;
use super::wire::Append;
use crate::raft::engine::types::{Engine, pos, to_vote};
use curfew_model::domain::NodeId;
use curfew_store::{LogPos, Vote};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;

/// A nearer member gets no notices: the wait is short, and watching the log costs processor time.
const FAR_MS: u64 = 5;

/// What the last append has told a far member.
pub(super) struct CommitNotices {
    metrics: WatchReceiverOf<Engine, RaftMetrics<Engine>>,
    vote: Vote,
    last: Option<LogPos>,
    committed: Option<LogPos>,
}

impl CommitNotices {
    /// `None` if the member is near.
    pub(super) fn after(append: &Append, local: &Local, member: NodeId) -> Option<Self> {
        let is_far = local.round_trips.ms_to(member) >= Some(FAR_MS);
        Some(Self {
            metrics: local.raft().filter(|_| is_far)?.metrics(),
            vote: append.vote,
            last: append.last(),
            committed: append.committed,
        })
    }

    /// Whether the next request of openraft would be an empty append.
    pub(super) fn has_sent_all(&self) -> bool {
        let metrics = self.metrics.borrow_watched();
        // What a later leader has committed says nothing about the entries that were sent.
        to_vote(&metrics.vote) == self.vote && metrics.last_log_index <= index(self.last)
    }

    /// Waits until a notice is due, and returns it. Returns `None` when openraft has more to send.
    pub(super) async fn next(&mut self) -> Option<Append> {
        loop {
            // Read before the vote, so that it is not from a later leader.
            let committed = self.metrics.borrow_watched().local_committed;
            let committed = committed.as_ref().map(pos);
            if !self.has_sent_all() {
                return None;
            }
            if index(committed) > index(self.committed) {
                return Some(Append {
                    vote: self.vote,
                    prev: self.last,
                    entries: Vec::new(),
                    committed,
                });
            }
            if self.metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn index(at: Option<LogPos>) -> Option<u64> {
    at.map(|at| at.index)
}
