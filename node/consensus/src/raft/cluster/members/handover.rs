//! Lets a node that is shutting down give up its leadership and its vote before it exits.

use super::changes::ChangeDispatcher;
use crate::raft::engine::types::Promotion;
use crate::raft::peers::wire::{PeerRequest, PeerResponse};
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::{sleep, timeout};
use futures::future::join_all;
use std::sync::atomic::Ordering;
use std::time::Duration;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// This is shorter than the notice that clients get, so that a dead spare doesn't delay a shutdown.
const PROBE_TIMEOUT_MS: u64 = 200;

impl ChangeDispatcher {
    /// Reports to the other members that this node is stopping, which makes the planner take its
    /// vote. Waits for that only while it is possible.
    pub(crate) async fn hand_over(&self) {
        let local = &self.local;
        local.is_stopping.store(true, Ordering::Relaxed);
        self.resign().await;
        let wait = async {
            while local.is_voter() && self.can_give_up_vote().await {
                sleep(POLL_INTERVAL).await;
                self.resign().await;
            }
        };
        let extra = Duration::from_millis(local.extra_timeout_ms());
        if timeout(HANDOVER_TIMEOUT + extra, wait).await.is_err() {
            tracing::warn!(
                "no spare took this node's vote in time; check `curfew cluster status` before you stop another node"
            );
        }
    }

    async fn resign(&self) {
        if self.local.is_leader()
            && let Err(error) = self.leadership.transfer(None).await
        {
            tracing::info!(reason = %error, "leadership transfer failed");
        }
    }

    async fn can_give_up_vote(&self) -> bool {
        let local = &self.local;
        let voters = local.other_voters();
        let is_running = |id: &NodeId| {
            local
                .known_peers
                .report(*id)
                .is_none_or(|report| !report.is_stopping)
        };
        // The planner never demotes the leader, so another voter has to lead.
        if !voters.iter().any(is_running) {
            return false;
        }
        let intended = local.view.read().policy().voters;
        let has_excess = intended.is_some_and(|count| voters.len() as u64 >= count);
        // Any member can tell that the cluster has a quorum, but only a spare can take the vote.
        let is_candidate = |id: &NodeId| match voters.contains(id) {
            true => has_excess,
            false => local
                .member(*id)
                .is_some_and(|member| member.promotion != Promotion::Manual),
        };
        let others = local.newest_addresses().into_iter().map(|(id, _)| id);
        let probes = others.filter(is_candidate).map(async |id| {
            let report = local.known_peers.report(id);
            report.is_none_or(|report| report.can_write && !report.is_stopping)
                && matches!(
                    self.calls.request(id, PeerRequest::Info, PROBE_TIMEOUT_MS).await,
                    Ok(PeerResponse::Info(info)) if info.fresh
                )
        });
        join_all(probes).await.contains(&true)
    }
}
