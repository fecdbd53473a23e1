//! Keeps spare append connections open, so that a new leader can quickly replicate to distant
//! members. A new connection takes four round trips.

use super::wire::Frames;
use curfew_model::domain::NodeId;
use futures::{FutureExt as _, StreamExt as _};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// openraft uses one connection for entries and one for heartbeats.
const PER_MEMBER: usize = 2;

/// A member sends nothing on an unused connection, so any event means that it has closed.
fn is_open(frames: &mut Frames) -> bool {
    frames.next().now_or_never().is_none()
}

#[derive(Default)]
pub(crate) struct Spares(Mutex<BTreeMap<NodeId, Vec<Frames>>>);

impl Spares {
    pub(crate) fn take(&self, id: NodeId) -> Option<Frames> {
        let mut all = self.lock();
        let spares = all.get_mut(&id)?;
        spares.retain_mut(is_open);
        spares.pop()
    }

    /// Returns how many more spare connections the member needs.
    pub(crate) fn missing(&self, id: NodeId) -> usize {
        let mut all = self.lock();
        let spares = all.entry(id).or_default();
        spares.retain_mut(is_open);
        PER_MEMBER.saturating_sub(spares.len())
    }

    pub(crate) fn add(&self, id: NodeId, frames: Frames) {
        self.lock().entry(id).or_default().push(frames);
    }

    /// Closes the connections to members that don't match the predicate.
    pub(crate) fn keep(&self, is_kept: impl Fn(NodeId) -> bool) {
        self.lock().retain(|id, _| is_kept(*id));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<Frames>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
