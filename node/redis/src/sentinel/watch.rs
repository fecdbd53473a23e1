//! Watches this node and the other members for a Sentinel.

use super::members::Sentinel;
use curfew_consensus::raft::{Cluster, RedisEndpoint};
use curfew_platform::clock::wait::{self, Deadline};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

const LOCAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The delay between a member's response and the next poll.
const POLL_DELAY: Duration = Duration::from_millis(200);
/// How long a member can be unresponsive before it is considered down.
const POLL_TIMEOUT_MS: u64 = 1_000;
/// How often a leaderless node disconnects its clients.
const DISCONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the Sentinel has stopped.
pub(crate) async fn watch(sentinel: Weak<Sentinel>, cluster: Cluster) {
    let mut ticker = wait::ticker(LOCAL_CHECK_INTERVAL);
    let mut local = LocalNode::default();
    let mut polls = FuturesUnordered::new();
    let mut polled_members = BTreeSet::new();
    let poll = async |id, delay| {
        wait::sleep(delay).await;
        (id, cluster.fetch_redis_endpoint(id, POLL_TIMEOUT_MS).await)
    };
    loop {
        let response = tokio::select! {
            () = ticker.next() => None,
            Some(response) = polls.next() => Some(response),
        };
        let Some(sentinel) = sentinel.upgrade() else {
            return;
        };
        let mut members = cluster.member_addresses();
        members.remove(&cluster.node_id());
        match response {
            Some((id, response)) if members.contains_key(&id) => {
                sentinel.update_member(id, response);
                polls.push(poll(id, POLL_DELAY));
            }
            Some((removed, _)) => {
                sentinel.update_member(removed, None);
                sentinel.members().remove(&removed);
                polled_members.remove(&removed);
            }
            None => {
                local.publish_availability(&sentinel, &cluster);
                let new_members = members.into_keys().filter(|id| polled_members.insert(*id));
                polls.extend(new_members.map(|id| poll(id, Duration::ZERO)));
            }
        }
    }
}

#[derive(Default)]
struct LocalNode {
    had_leader: bool,
    was_serving: bool,
    next_disconnect: Option<Deadline>,
}

impl LocalNode {
    fn publish_availability(&mut self, sentinel: &Sentinel, cluster: &Cluster) {
        let availability = &sentinel.redis.availability;
        let node = sentinel.redis.node.get();
        let has_leader = node.is_some_and(|node| availability.has_leader(node));
        let is_serving = sentinel.check_availability().is_ok();
        cluster.set_redis_endpoint(RedisEndpoint {
            redis: availability.address.clone(),
            sentinel: Some(sentinel.address.clone()),
            is_serving,
        });
        // A node can find a leader, accept clients, and start shutting down between two checks.
        let may_have_served = self.was_serving || has_leader && !self.had_leader;
        self.had_leader = has_leader;
        self.was_serving = is_serving;
        if may_have_served && !is_serving {
            sentinel.report_down(&availability.address);
        }
        // Most clients query a Sentinel again only after losing their connection.
        let is_partitioned = node.is_some() && !has_leader;
        if is_partitioned
            && cluster.has_other_members() == Some(true)
            && self.next_disconnect.is_none_or(Deadline::has_passed)
        {
            availability.disconnect_clients();
            self.next_disconnect = Some(Deadline::after(DISCONNECT_INTERVAL));
        }
    }
}
