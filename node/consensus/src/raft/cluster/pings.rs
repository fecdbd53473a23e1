//! Keeps a connection open to each member and measures its round-trip time. This way, a vote never
//! waits for a handshake, and a new leader knows which log entries each member can decode. The
//! responses also say how fast each member's memory allows the cluster to write.

use crate::raft::peers::handshake::dial_member;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::ConnectionKind;
use curfew_model::domain::NodeId;
use curfew_platform::budget;
use curfew_platform::clock::wait::ticker;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const PING_INTERVAL: Duration = Duration::from_millis(budget::PACE_REPORT_INTERVAL_MS as u64);
/// Spare connections are kept only to members with at least this round-trip time.
const HIGH_RTT_US: u64 = 5_000;
/// A single measurement this high is enough to open spare connections, because a voter may become
/// the leader soon after it starts.
const VERY_HIGH_RTT_US: u64 = 50_000;
/// Ping intervals to wait before warning about a member that has never responded. A joining node
/// becomes a member a few seconds before it starts responding.
const WARN_AFTER_INTERVALS: u32 = 20;

/// Pings the members until shutdown. Pings run concurrently, so an unresponsive member does not
/// delay the others.
pub(crate) async fn run(local: Arc<LocalNode>, calls: Arc<PeerCalls>) {
    let mut tick = ticker(PING_INTERVAL);
    let mut pings = FuturesUnordered::new();
    let mut in_flight = BTreeSet::new();
    let mut missed_intervals = BTreeMap::new();
    let mut paces = BTreeMap::new();
    let ping = async |id| {
        let pong = calls.ping(id).await;
        let placement = pong.as_ref().and_then(|pong| pong.leader_rank);
        local.known_peers.record_leader_rank(id, placement);
        if let Some(report) = pong.as_ref().and_then(|pong| pong.report.clone()) {
            local.known_peers.record_report(id, report);
        }
        refresh_spare_connections(&local, id, pong.is_some()).await;
        (id, pong.map_or(0, |pong| pong.pace as usize))
    };
    while !local.is_draining() {
        tokio::select! {
            Some((id, pace)) = pings.next() => {
                in_flight.remove(&id);
                paces.insert(id, pace);
            }
            () = tick.next() => {
                for (id, _) in local.members() {
                    if id != local.node_id() && in_flight.insert(id) {
                        pings.push(ping(id));
                    }
                }
                local.spare_connections.retain(|id| local.member(id).is_some());
                warn_about_unseen_members(&local, &mut missed_intervals);
            }
        }
        let voters = local.other_voters();
        paces.retain(|id, pace| *pace > 0 && voters.contains(id));
        budget::set_voters_pace(paces.values().min().copied());
    }
}

/// Tops up a voter's spare connections to a distant member. After a failed ping, closes them
/// instead, because they may have been dropped silently.
async fn refresh_spare_connections(local: &LocalNode, id: NodeId, is_reachable: bool) {
    let is_distant = local.round_trips.reliable_rtt_us(id) >= Some(HIGH_RTT_US)
        || local.round_trips.rtt_us(id) >= Some(VERY_HIGH_RTT_US);
    let needs_spares = is_reachable && is_distant && local.is_voter();
    let Some(member) = local.member(id).filter(|_| needs_spares) else {
        return local.spare_connections.retain(|other| other != id);
    };
    let missing = 0..local.spare_connections.missing_count(id);
    let dial = |_| dial_member(local, id, &member.peer, ConnectionKind::Appends);
    for connection in join_all(missing.map(dial)).await.into_iter().flatten() {
        local.spare_connections.add(id, connection);
    }
}

fn warn_about_unseen_members(local: &LocalNode, missed_intervals: &mut BTreeMap<NodeId, u32>) {
    if local.writable_level() >= local.protocol() {
        return;
    }
    for (id, address) in local.members_with_unknown_protocol() {
        let intervals = missed_intervals.entry(id).or_default();
        *intervals = intervals.saturating_add(1);
        if *intervals >= WARN_AFTER_INTERVALS {
            let reason = format!(
                "this node has never heard from node {id} at {address}, which may be running an earlier release"
            );
            let message = "if this node is the leader, the features of the newest release are on hold; start that member or remove it";
            local.warn_throttled(&address, &reason, message);
        }
    }
}
