//! Restores cluster time after an outage of unknown length by querying the voters' clocks.

use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Answered, MemberClock, PeerRequest};
use curfew_model::domain::{NodeId, Stamp};
use futures::future::join_all;

/// The timeout for a clock query. It must fit within one of the leader's rounds.
const CLOCK_TIMEOUT_MS: u64 = 300;

/// Reports this node's clocks to a leader that has lost track of time after an outage.
pub(crate) fn respond(local: &Local) -> Answered {
    local.time.note_outage();
    // The leader may have determined the time without writing it to the log yet. Until it does,
    // this node's cluster time dates from before the outage.
    let stamp = local
        .time
        .is_common()
        .then(|| local.time.reported().to_bits());
    Answered::Clock(MemberClock {
        wall_ms: local.clock.wall_ms(),
        synchronised: local.clock.synchronised(),
        stamp,
    })
}

/// Asks the other voters for their clocks if this leader does not know the time after an outage.
/// Cluster time resumes if one of them knows it, or if a majority of the voters have synchronized
/// clocks that agree.
pub(crate) async fn confirm_time(local: &Local, calls: &Calls) {
    let voters: Vec<NodeId> = local
        .effective_membership()
        .map_or_else(Vec::new, |it| it.voter_ids().collect());
    let taken = local.clock.reading();
    let others = voters.iter().copied().filter(|id| *id != local.node_id());
    let asked = others.map(async |id| {
        let sent = local.clock.boot();
        let Ok(Answered::Clock(clock)) = calls
            .ask(id, PeerRequest::Clock(()), CLOCK_TIMEOUT_MS)
            .await
        else {
            return None;
        };
        let half_way_ms = sent.ms_since(taken.boot) + local.clock.boot().ms_since(sent) / 2;
        let own_ms = taken.wall_ms.saturating_add(half_way_ms);
        Some((
            i64::try_from(clock.wall_ms)
                .unwrap_or(i64::MAX)
                .saturating_sub_unsigned(own_ms),
            clock,
        ))
    });
    let clocks: Vec<(i64, MemberClock)> = join_all(asked).await.into_iter().flatten().collect();
    if let Some(stamp) = clocks.iter().find_map(|(_, clock)| clock.stamp) {
        return local.time.resume_from(Stamp::from_bits(stamp));
    }
    let own = local.clock.synchronised().then_some(0);
    let synchronised: Vec<i64> = clocks
        .iter()
        .filter(|(_, clock)| clock.synchronised)
        .map(|(offset, _)| *offset)
        .chain(own)
        .collect();
    local.time.resume(voters.len(), taken, &synchronised);
}
