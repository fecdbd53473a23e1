//! Keeps spare append connections open, so that a new leader can quickly replicate to distant
//! members.
//!
//! A new connection takes four round trips. openraft then runs a binary search for the end of the
//! member's log, at one round trip per step. A spare connection knows how much of the log the
//! member has, so it can resolve most of these steps locally.

use super::wire::Frames;
use curfew_model::domain::{LogIndex, NodeId};
use futures::{FutureExt as _, StreamExt as _};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// openraft has one connection for the entries, and one for the heartbeats.
const PER_MEMBER: usize = 2;

/// A connection that has carried nothing yet.
pub(crate) struct Spare {
    pub(crate) frames: Frames,
    /// The last entry that the member has applied and synced. It has reported that while this connection
    /// was open, and so not before a restart with an older disk.
    pub(crate) reported: LogIndex,
}

impl Spare {
    /// The member sends nothing unasked, so anything that has arrived is the end.
    fn is_open(&mut self) -> bool {
        self.frames.next().now_or_never().is_none()
    }
}

/// The spare connections to each member.
#[derive(Default)]
pub(crate) struct Spares(Mutex<BTreeMap<NodeId, Vec<Spare>>>);

impl Spares {
    pub(crate) fn take(&self, id: NodeId) -> Option<Spare> {
        let mut all = self.lock();
        let spares = all.get_mut(&id)?;
        spares.retain_mut(Spare::is_open);
        spares.pop()
    }

    /// Notes what a member has reported. Returns how many connections to it are missing.
    pub(crate) fn note_reported(&self, id: NodeId, reported: LogIndex) -> usize {
        let mut all = self.lock();
        let spares = all.entry(id).or_default();
        spares.retain_mut(Spare::is_open);
        spares.iter_mut().for_each(|it| it.reported = reported);
        PER_MEMBER.saturating_sub(spares.len())
    }

    pub(crate) fn add(&self, id: NodeId, frames: Frames) {
        let spare = Spare {
            frames,
            reported: 0,
        };
        self.lock().entry(id).or_default().push(spare);
    }

    /// Closes the connections to all other members.
    pub(crate) fn keep(&self, is_kept: impl Fn(NodeId) -> bool) {
        self.lock().retain(|id, _| is_kept(*id));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<Spare>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
