//! Restores cluster time after an outage of unknown length by querying the voters' clocks.

use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{MemberClock, PeerRequest, PeerResponse};
use curfew_model::domain::{NodeId, Stamp};
use futures::future::join_all;

/// The timeout for a clock query. It must fit within one of the leader's rounds.
const CLOCK_TIMEOUT_MS: u64 = 300;

/// Reports this node's clocks to a leader that has lost track of time after an outage.
pub(crate) fn handle_clock_request(local: &LocalNode) -> PeerResponse {
    local.time.record_outage();
    // The leader may have determined the time without writing it to the log yet. Until it does,
    // this node's cluster time dates from before the outage.
    let stamp = local
        .time
        .is_in_sync()
        .then(|| local.time.current_stamp().to_bits());
    PeerResponse::Clock(MemberClock {
        wall_ms: local.clock.wall_ms(),
        is_synchronized: local.clock.is_synchronized(),
        stamp,
    })
}

/// Asks the other voters for their clocks if this leader does not know the time after an outage.
/// Cluster time resumes if one of them knows it, or if a majority of the voters have synchronized
/// clocks that agree.
pub(crate) async fn recover_cluster_time(local: &LocalNode, calls: &PeerCalls) {
    let voters: Vec<NodeId> = local
        .effective_membership()
        .map_or_else(Vec::new, |membership| membership.voter_ids().collect());
    let reading = local.clock.read();
    let others = voters.iter().copied().filter(|id| *id != local.node_id());
    let requests = others.map(async |id| {
        let sent_at = local.clock.boot();
        let Ok(PeerResponse::Clock(clock)) = calls
            .request(id, PeerRequest::Clock, CLOCK_TIMEOUT_MS)
            .await
        else {
            return None;
        };
        let midpoint_ms = sent_at.ms_since(reading.boot) + local.clock.boot().ms_since(sent_at) / 2;
        let local_ms = reading.wall_ms.saturating_add(midpoint_ms);
        Some((
            i64::try_from(clock.wall_ms)
                .unwrap_or(i64::MAX)
                .saturating_sub_unsigned(local_ms),
            clock,
        ))
    });
    let clocks: Vec<(i64, MemberClock)> = join_all(requests).await.into_iter().flatten().collect();
    if let Some(stamp) = clocks.iter().find_map(|(_, clock)| clock.stamp) {
        return local.time.resume_from_member(Stamp::from_bits(stamp));
    }
    let local_offset = local.clock.is_synchronized().then_some(0);
    let synchronized_offsets: Vec<i64> = clocks
        .iter()
        .filter(|(_, clock)| clock.is_synchronized)
        .map(|(offset, _)| *offset)
        .chain(local_offset)
        .collect();
    local
        .time
        .resume(voters.len(), reading, &synchronized_offsets);
}
