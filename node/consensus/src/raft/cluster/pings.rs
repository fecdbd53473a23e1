//! Keeps a connection open to each member and measures its round-trip time. This way, a vote never
//! waits for a handshake, and a new leader knows which log entries each member can decode.

use crate::raft::peers::calls::Calls;
use crate::raft::peers::handshake::dial_member;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::ConnectionKind;
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::ticks;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);
/// Spare connections are kept only to members with at least this round-trip time.
const FAR_US: u64 = 5_000;
/// A single measurement this high is enough to open spare connections, because a voter may become
/// the leader soon after it starts.
const CLEARLY_FAR_US: u64 = 50_000;
/// Ping intervals to wait before warning about a member that has never responded. A joining node
/// becomes a member a few seconds before it starts responding.
const UNHEARD_INTERVALS: u32 = 20;

/// Pings the members until shutdown. Pings run concurrently, so an unresponsive member does not
/// delay the others.
pub(crate) async fn run(local: Arc<Local>, calls: Arc<Calls>) {
    let (mut tick, mut pings) = (ticks(INTERVAL), FuturesUnordered::new());
    let (mut under_way, mut unheard) = (BTreeSet::new(), BTreeMap::new());
    let ping = async |id| {
        let pong = calls.ping(id).await;
        let place = pong.and_then(|pong| pong.place);
        local.known_peers.note_place(id, place);
        renew_spares(&local, id, pong.is_some()).await;
        id
    };
    while !local.is_draining() {
        tokio::select! {
            Some(id) = pings.next() => {
                under_way.remove(&id);
            }
            () = tick.next() => {
                for (id, _) in local.members() {
                    if id != local.node_id() && under_way.insert(id) {
                        pings.push(ping(id));
                    }
                }
                local.spares.keep(|id| local.member(id).is_some());
                warn_of_unheard(&local, &mut unheard);
            }
        }
    }
}

/// Tops up a voter's spare connections to a distant member. After a failed ping, closes them
/// instead, because they may have been dropped silently.
async fn renew_spares(local: &Local, id: NodeId, is_reachable: bool) {
    let is_far = local.round_trips.certain_us_to(id) >= Some(FAR_US)
        || local.round_trips.us_to(id) >= Some(CLEARLY_FAR_US);
    let is_wanted = is_reachable && is_far && local.is_voter();
    let Some(member) = local.member(id).filter(|_| is_wanted) else {
        return local.spares.keep(|other| other != id);
    };
    let missing = 0..local.spares.missing(id);
    let dial = |_| dial_member(local, id, &member.peer, ConnectionKind::Appends(()));
    for frames in join_all(missing.map(dial)).await.into_iter().flatten() {
        local.spares.add(id, frames);
    }
}

fn warn_of_unheard(local: &Local, intervals: &mut BTreeMap<NodeId, u32>) {
    for (id, address) in local.unheard_members() {
        let intervals = intervals.entry(id).or_default();
        *intervals = intervals.saturating_add(1);
        if *intervals >= UNHEARD_INTERVALS {
            let reason = format!(
                "this node has never heard from node {id} at {address}, which may be running an earlier release"
            );
            let what = "if this node is the leader, audit log entries and invitations are on hold; start that member or remove it";
            local.warn_of_peer(&address, &reason, what);
        }
    }
}
