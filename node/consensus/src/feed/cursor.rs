//! Tracks a stream's position in the log and in the ring.

use super::ring::Place;
use curfew_model::domain::{ClusterId, LogIndex, Position};

/// The cursor of a stream.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct StreamCursor {
    pub(super) cluster: ClusterId,
    /// The client has received everything up to this index.
    pub(super) position: LogIndex,
    /// If set, read the state up to this index before reading the ring.
    pub(super) backlog: Option<LogIndex>,
    /// The next item in the ring.
    pub(super) place: Place,
    /// The client's position cannot be served, so it needs a `resync`.
    pub(super) lost: bool,
    /// Number of heartbeats sent while the client was ahead of this node.
    pub(super) beats_ahead: u64,
    /// A caller waits for acknowledgements up to this index, but this stream has not sent the
    /// `confirm` frame. It is sent after the backlog.
    pub(super) confirm: Option<LogIndex>,
}

impl StreamCursor {
    /// Creates a cursor when `reported` is the last published index and `place` is the end of the ring.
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

    /// Whether the client has everything that was published, so that `hello` may say that the node
    /// is fresh.
    pub(super) fn is_live(&self) -> bool {
        self.backlog.is_none() && !self.lost
    }

    /// Whether the client resumes from a position below `index`.
    pub(super) fn resumes_below(&self, index: LogIndex) -> bool {
        !self.lost && self.backlog.is_some() && self.position < index
    }

    /// The index up to which the client has everything that this node has published.
    pub(super) fn reported_to_subscriber(&self, reported: LogIndex) -> LogIndex {
        self.position.min(reported)
    }

    /// Whether the client may be told that the node is fresh at `index`. A client that is ahead of
    /// this node must not rely on the node's freshness until the node has caught up. For
    /// `fresh_from`, see [`Hub::fresh_from`](super::Hub::fresh_from).
    pub(super) fn may_hear_fresh(&self, fresh_from: Option<LogIndex>, index: LogIndex) -> bool {
        self.position <= index && fresh_from.is_some_and(|from| from <= index)
    }

    /// The index that the client has applied, according to its start position; 0 if that position
    /// cannot be served.
    pub(super) fn declared(&self, reported: LogIndex) -> LogIndex {
        if self.lost {
            0
        } else {
            self.reported_to_subscriber(reported)
        }
    }

    /// The position in `hello`. `None` before a `resync`: the client must keep its old position
    /// until it has read the `resync`.
    pub(super) fn id_of_hello(&self) -> Option<LogIndex> {
        (!self.lost).then_some(self.position)
    }
}
