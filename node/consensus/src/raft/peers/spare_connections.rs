//! Keeps spare append connections open, so that a new leader can quickly replicate to distant
//! members. A new connection takes four round trips.

use super::wire::FramedStream;
use curfew_model::domain::NodeId;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// openraft uses one connection for entries and one for heartbeats.
const SPARES_PER_MEMBER: usize = 2;

/// A member sends nothing on an unused connection, so any event means that it has closed.
fn is_open(frames: &mut FramedStream) -> bool {
    frames.next().now_or_never().is_none()
}

#[derive(Default)]
pub(crate) struct SpareConnections(Mutex<BTreeMap<NodeId, Vec<FramedStream>>>);

impl SpareConnections {
    pub(crate) fn take(&self, id: NodeId) -> Option<FramedStream> {
        let mut members = self.0.lock();
        let spares = members.get_mut(&id)?;
        spares.retain_mut(is_open);
        spares.pop()
    }

    /// Returns how many more spare connections the member needs.
    pub(crate) fn missing_count(&self, id: NodeId) -> usize {
        let mut members = self.0.lock();
        let spares = members.entry(id).or_default();
        spares.retain_mut(is_open);
        SPARES_PER_MEMBER.saturating_sub(spares.len())
    }

    pub(crate) fn add(&self, id: NodeId, frames: FramedStream) {
        self.0.lock().entry(id).or_default().push(frames);
    }

    /// Closes the connections to members that don't match the predicate.
    pub(crate) fn retain(&self, predicate: impl Fn(NodeId) -> bool) {
        self.0.lock().retain(|id, _| predicate(*id));
    }
}
