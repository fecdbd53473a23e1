//! Tracks a stream's position in the log and in the ring.

use super::ring::Place;
use curfew_model::domain::{ClusterId, LogIndex, Position};

#[derive(PartialEq, Eq, Debug)]
pub(super) struct StreamCursor {
    pub(super) cluster: ClusterId,
    /// The client has received everything up to this index.
    pub(super) position: LogIndex,
    /// If set, read the state up to this index before reading the ring.
    pub(super) backlog: Option<LogIndex>,
    /// The offset of the next ring item to read.
    pub(super) place: Place,
    /// Set if the stream cannot resume from the client's position.
    pub(super) lost: bool,
    /// Number of heartbeats sent while the client was ahead of this node.
    pub(super) beats_ahead: u64,
    /// The index to send in a `confirm` frame once the backlog has been sent.
    pub(super) confirm: Option<LogIndex>,
}

impl StreamCursor {
    /// Creates a cursor that resumes from `after`. `ring_offset` must be the head of the ring.
    pub(super) fn new(
        after: Option<Position>,
        cluster: ClusterId,
        reported: LogIndex,
        floor: LogIndex,
        place: Place,
    ) -> Self {
        let lost = after.is_some_and(|after| after.cluster != cluster || after.index < floor);
        let position = after
            .filter(|_| !lost)
            .map_or(reported, |after| after.index);
        Self {
            cluster,
            position,
            backlog: (position < reported).then_some(reported),
            place,
            lost,
            beats_ahead: 0,
            confirm: None,
        }
    }

    /// Returns whether the client has received everything published so far. Only then may `hello`
    /// report the node as fresh.
    pub(super) fn is_live(&self) -> bool {
        self.backlog.is_none() && !self.lost
    }

    pub(super) fn resumes_below(&self, index: LogIndex) -> bool {
        !self.lost && self.backlog.is_some() && self.position < index
    }

    /// Returns the client's position, capped at the last published index.
    pub(super) fn reported_to_subscriber(&self, reported: LogIndex) -> LogIndex {
        self.position.min(reported)
    }

    /// Returns whether the node may report itself as fresh at `index`. A client that is ahead of
    /// this node must not rely on the node's freshness until the node has caught up. See also
    /// [`Hub::min_fresh_index`](super::Hub::min_fresh_index).
    pub(super) fn may_hear_fresh(&self, fresh_from: Option<LogIndex>, index: LogIndex) -> bool {
        self.position <= index && fresh_from.is_some_and(|from| from <= index)
    }

    /// Returns the index that the client implicitly acknowledges by resuming from it, or 0 if the
    /// client needs a `resync`.
    pub(super) fn declared(&self, reported: LogIndex) -> LogIndex {
        if self.lost {
            0
        } else {
            self.reported_to_subscriber(reported)
        }
    }

    /// Returns the event ID for `hello`, or `None` if a `resync` follows. The client must keep its
    /// old position until it has read the `resync`.
    pub(super) fn id_of_hello(&self) -> Option<LogIndex> {
        (!self.lost).then_some(self.position)
    }
}
