//! Watches this node and the other members for a Sentinel.

use super::members::Sentinel;
use curfew_consensus::raft::{Cluster, RedisEndpoint};
use curfew_platform::clock::wait::{self, Deadline};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

const ROUND: Duration = Duration::from_millis(50);
/// The delay between a member's response and the next poll.
const MEMBER_PAUSE: Duration = Duration::from_millis(200);
/// How long a member can be unresponsive before it is considered down.
const SILENCE_MAX_MS: u64 = 1_000;
/// How often a leaderless node disconnects its clients.
const DISMISSAL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the Sentinel has stopped.
pub(crate) async fn watch(sentinel: Weak<Sentinel>, cluster: Cluster) {
    let (mut rounds, mut own) = (wait::ticks(ROUND), OwnNode::default());
    let (mut questions, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
    let ask = async |id, pause| {
        wait::sleep(pause).await;
        (id, cluster.redis_of(id, SILENCE_MAX_MS).await)
    };
    loop {
        let answer = tokio::select! {
            () = rounds.next() => None,
            Some(answer) = questions.next() => Some(answer),
        };
        let Some(sentinel) = sentinel.upgrade() else {
            return;
        };
        let mut members = cluster.member_addresses();
        members.remove(&cluster.node_id());
        match answer {
            Some((id, answer)) if members.contains_key(&id) => {
                sentinel.note(id, answer);
                questions.push(ask(id, MEMBER_PAUSE));
            }
            Some((removed, _)) => {
                sentinel.note(removed, None);
                sentinel.members().remove(&removed);
                asked.remove(&removed);
            }
            None => {
                own.publish_availability(&sentinel, &cluster);
                let new = members.into_keys().filter(|id| asked.insert(*id));
                questions.extend(new.map(|id| ask(id, Duration::ZERO)));
            }
        }
    }
}

#[derive(Default)]
struct OwnNode {
    had_leader: bool,
    was_serving: bool,
    next_dismissal: Option<Deadline>,
}

impl OwnNode {
    fn publish_availability(&mut self, sentinel: &Sentinel, cluster: &Cluster) {
        let (availability, node) = (&sentinel.redis.availability, sentinel.redis.node.get());
        let has_leader = node.is_some_and(|node| availability.has_leader(node));
        let is_serving = sentinel.check().is_ok();
        cluster.offer_redis(RedisEndpoint {
            redis: availability.address.clone(),
            sentinel: Some(sentinel.address.clone()),
            is_serving,
        });
        // A node can find a leader, accept clients, and start shutting down between two checks.
        let may_have_served = self.was_serving || has_leader && !self.had_leader;
        (self.had_leader, self.was_serving) = (has_leader, is_serving);
        if may_have_served && !is_serving {
            sentinel.report_down(&availability.address);
        }
        // Most clients query a Sentinel again only after losing their connection.
        let is_cut_off = node.is_some() && !has_leader;
        if is_cut_off
            && cluster.has_other_members() == Some(true)
            && self.next_dismissal.is_none_or(Deadline::has_passed)
        {
            availability.dismiss_clients();
            self.next_dismissal = Some(Deadline::after(DISMISSAL_INTERVAL));
        }
    }
}
