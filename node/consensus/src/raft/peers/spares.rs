//! Keeps connections for appends ready, so that a new leader is quick at a distance.
//!
//! A new connection takes four round trips. After it, openraft searches for the end of the member's
//! log by halving, with one round trip for each step. A spare connection knows how much of the log the
//! member has, which answers most of these steps.

use super::handshake::dial_member;
use super::local::Local;
use super::wire::{ConnectionKind, Frames};
use curfew_core::domain::{LogIndex, NodeId};
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// openraft has one connection for the entries, and one for the heartbeats.
const PER_MEMBER: usize = 2;
/// A nearer member gets none, milliseconds.
const ROUND_TRIP_MIN_MS: u64 = 5;

/// A connection that has carried nothing yet.
pub(crate) struct Spare {
    pub(crate) frames: Frames,
    /// The member has reported [`durable_index`] while this connection was open. So the report is not
    /// from before a restart with an older disk.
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

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<Spare>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The last entry that this node has both applied and synced.
pub(crate) fn durable_index(local: &Local) -> LogIndex {
    let synced = local.store.log.synced().borrow().map_or(0, |it| it.index);
    synced.min(local.view.read().last_applied())
}

/// Opens what is missing, after a ping. `reported` is `None` if the ping failed: the connections may
/// then have died unnoticed.
pub(crate) async fn renew(local: &Local, id: NodeId, reported: Option<LogIndex>) {
    let is_far = local.round_trips.certain_us_to(id) >= Some(ROUND_TRIP_MIN_MS * 1000);
    let wanted = reported.filter(|_| is_far && local.is_voter());
    let (Some(reported), Some(member)) = (wanted, local.member(id)) else {
        local.spares.lock().remove(&id);
        return;
    };
    let missing = {
        let mut all = local.spares.lock();
        all.retain(|id, _| local.member(*id).is_some());
        let spares = all.entry(id).or_default();
        spares.retain_mut(Spare::is_open);
        spares.iter_mut().for_each(|it| it.reported = reported);
        PER_MEMBER - spares.len()
    };
    let dial = |_| dial_member(local, id, &member.peer, ConnectionKind::Appends(()));
    let opened = join_all((0..missing).map(dial)).await.into_iter().flatten();
    let opened = opened.map(|frames| Spare {
        frames,
        reported: 0,
    });
    local.spares.lock().entry(id).or_default().extend(opened);
}
