//! Lets a node that is shutting down give up its leadership and its vote before it exits.

use super::changes::ChangeDispatcher;
use crate::raft::engine::types::Promotion;
use crate::raft::peers::rpc::PeerCallError;
use crate::raft::peers::wire::{PeerRequest, PeerResponse};
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::{sleep, timeout};
use futures::future::join_all;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a node waits for the voters to change. Voters that stop together are replaced one by
/// one, so the wait begins again after each change.
const CHANGE_TIMEOUT_MS: u64 = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// This is shorter than the notice that clients get, so that a dead spare doesn't delay a shutdown.
const PROBE_TIMEOUT_MS: u64 = 200;

impl ChangeDispatcher {
    /// Reports to the other members that this node is stopping, which makes the planner take its
    /// vote. Waits for that only while it is possible.
    pub(crate) async fn hand_over(&self) {
        let local = &self.local;
        local.is_stopping.store(true, Ordering::Relaxed);
        if local.is_voter() && !self.wait_for_replacement().await {
            tracing::warn!(
                "no spare took this node's vote in time; check `curfew cluster status` before you stop another node"
            );
        }
        if local.is_leader()
            && let Err(error) = self.leadership.transfer(None).await
        {
            tracing::info!(reason = %error, "leadership transfer failed");
        }
    }

    /// Returns false after a timeout.
    async fn wait_for_replacement(&self) -> bool {
        let local = &self.local;
        let limit = Duration::from_millis(CHANGE_TIMEOUT_MS + 4 * local.extra_timeout_ms());
        // Each replacement changes the voters twice, because of joint consensus.
        for _ in 0..=2 * (local.other_voters().len() + 1) {
            let voters = local.other_voters();
            let is_finished = async {
                while self.can_give_up_vote().await || self.is_change_in_progress() {
                    if local.other_voters() != voters {
                        return false;
                    }
                    // The planner never demotes the leader, so another voter has to lead.
                    self.leadership.transfer_to_running_voter().await;
                    sleep(POLL_INTERVAL).await;
                }
                true
            };
            match timeout(limit, is_finished).await {
                Ok(true) => return true,
                Ok(false) => {}
                Err(_) => return false,
            }
        }
        false
    }

    /// Until a change is committed, it may need a majority of the old voters.
    fn is_change_in_progress(&self) -> bool {
        let local = &self.local;
        let membership = local.effective_membership();
        let is_joint =
            (membership.iter()).any(|stored| stored.membership().get_joint_config().len() > 1);
        (is_joint || membership != local.committed_membership())
            && self.reads.freshness_at(local.clock.read()).fresh
    }

    async fn can_give_up_vote(&self) -> bool {
        let local = &self.local;
        let voters = local.other_voters();
        let intended = local.view.read().policy().voters;
        if !local.is_voter() || voters.is_empty() && intended != Some(1) {
            return false;
        }
        let memory_to_vote = local.view.read().memory_to_vote();
        let has_excess = intended.is_some_and(|count| voters.len() as u64 >= count);
        // Any member can tell that the cluster has a quorum, but only a spare can take the vote.
        let is_candidate = |id: &NodeId| {
            if voters.contains(id) {
                has_excess
            } else {
                local
                    .member(*id)
                    .is_some_and(|member| member.promotion != Promotion::Manual)
            }
        };
        let others = local.newest_addresses().into_iter().map(|(id, _)| id);
        let probes = others.filter(is_candidate).map(async |id| {
            let report = local.known_peers.report(id);
            if report.is_some_and(|report| {
                !report.can_write
                    || report.is_stopping
                    || report.has_less_memory_than(memory_to_vote)
            }) {
                return false;
            }
            match (self.calls.request(id, PeerRequest::Info, PROBE_TIMEOUT_MS)).await {
                Ok(PeerResponse::Info(info)) => info.fresh,
                // A member that answered its last ping is only busy.
                Err(PeerCallError::NoResponse(_)) => local.known_peers.leader_rank(id).is_some(),
                _ => false,
            }
        });
        join_all(probes).await.contains(&true)
    }
}
