//! Tracks a stream's position in the Raft log and in the ring buffer of recent frames.

use super::ring::RingOffset;
use curfew_model::domain::{ClusterId, LogIndex, Position};

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct StreamCursor {
    pub(crate) cluster: ClusterId,
    /// The client has received everything up to this index.
    pub(crate) position: LogIndex,
    /// If set, the stream first sends revocations up to this index from the replicated state.
    pub(crate) backlog: Option<LogIndex>,
    /// The offset of the next ring item to read.
    pub(crate) ring_offset: RingOffset,
    /// Set if the stream cannot resume from the client's position.
    pub(crate) needs_resync: bool,
    /// Number of heartbeats sent while the client was ahead of this node.
    pub(crate) heartbeats_while_ahead: u64,
    /// The index to send in a `confirm` frame once the backlog has been sent.
    pub(crate) pending_confirm: Option<LogIndex>,
}

impl StreamCursor {
    /// Creates a cursor that resumes from `after`. `ring_offset` must be the head of the ring.
    pub(crate) fn new(
        after: Option<Position>,
        cluster: ClusterId,
        last_published: LogIndex,
        floor: LogIndex,
        ring_offset: RingOffset,
    ) -> Self {
        let needs_resync =
            after.is_some_and(|after| after.cluster != cluster || after.index < floor);
        let position = after
            .filter(|_| !needs_resync)
            .map_or(last_published, |after| after.index);
        Self {
            cluster,
            position,
            backlog: (position < last_published).then_some(last_published),
            ring_offset,
            needs_resync,
            heartbeats_while_ahead: 0,
            pending_confirm: None,
        }
    }

    /// Returns whether the client has received everything published so far. Only then may the
    /// stream's first event, `hello`, report the node as fresh (up to date).
    pub(crate) fn is_caught_up(&self) -> bool {
        self.backlog.is_none() && !self.needs_resync
    }

    pub(crate) fn resumes_before(&self, index: LogIndex) -> bool {
        !self.needs_resync && self.backlog.is_some() && self.position < index
    }

    /// Returns the client's position, capped at the last published index.
    pub(crate) fn delivered_index(&self, last_published: LogIndex) -> LogIndex {
        self.position.min(last_published)
    }

    /// Returns whether the node may report itself as fresh at `index`. A client that is ahead of
    /// this node must not rely on the node's freshness until the node has caught up. See also
    /// [`Hub::min_fresh_index`](super::Hub::min_fresh_index).
    pub(crate) fn can_report_fresh(
        &self,
        min_fresh_index: Option<LogIndex>,
        index: LogIndex,
    ) -> bool {
        self.position <= index && min_fresh_index.is_some_and(|min| min <= index)
    }

    /// Returns the index that the client implicitly acknowledges by resuming from it, or 0 if the
    /// client needs a `resync`.
    pub(crate) fn initial_acked_index(&self, last_published: LogIndex) -> LogIndex {
        if self.needs_resync {
            0
        } else {
            self.delivered_index(last_published)
        }
    }

    /// Returns the event ID for `hello`, or `None` if a `resync` follows. The client must keep its
    /// old position until it has read the `resync`.
    pub(crate) fn hello_event_id(&self) -> Option<LogIndex> {
        (!self.needs_resync).then_some(self.position)
    }
}
