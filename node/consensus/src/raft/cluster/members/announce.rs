//! A node announces its addresses to the other members after each start, and whenever the
//! membership lists different addresses for it.
//!
//! An address is recorded in the membership only if another member can reach the node there, so a
//! misconfigured address never replaces a working one. A node that has lost contact with the leader
//! also searches for members that have moved.

use super::membership::{MembershipManager, check_addresses};
use super::seeds::seed_addresses;
use crate::machine;
use crate::raft::cluster::membership_error::MembershipError;
use crate::raft::cluster::reads::Reads;
use crate::raft::peers::addresses::{is_loopback, suggest_address_fix};
use crate::raft::peers::handshake::{dial, dial_address};
use crate::raft::peers::join::check_address;
use crate::raft::peers::local_node::{AdvertisedAddresses, LocalNode};
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::{
    Addresses, AnnounceResponse, ConnectionKind, Hello, PeerRequest, PeerResponse, WireError,
};
use curfew_model::domain::{NodeId, NodeKeyHash};
use curfew_platform::clock::wait;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_millis(200);
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between rounds once the address has been rejected repeatedly.
const REJECTION_BACKOFF: Duration = Duration::from_secs(5);
/// The number of rejections before the node reports the problem. This gives a new DNS record time
/// to propagate.
const REJECTION_THRESHOLD: u32 = 2;
/// The number of rounds without a leader before the node searches for members that have moved.
const LEADERLESS_ROUNDS: u32 = 2;
/// The number of rounds without any response before the node reports the problem. This allows for
/// machines that start at different times.
const ISOLATED_ROUNDS: u32 = 5;
/// How long a member may take to check and record the addresses.
const ANNOUNCE_TIMEOUT_MS: u64 = 3_000;
/// The number of rounds in which a node looks for its original while its old address is silent.
const ORIGINAL_SEARCH_ROUNDS: u32 = 10;

/// Announces this node's addresses and verifies those announced by other members.
pub(crate) struct Announcer {
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    membership: Arc<MembershipManager>,
    reads: Arc<Reads>,
    progress: Mutex<AnnounceProgress>,
}

#[derive(Default)]
struct AnnounceProgress {
    /// Whether the leader has recorded the addresses since this node started.
    recorded: bool,
    /// Consecutive rounds in which the addresses were rejected.
    rejections: u32,
    /// Explains why other members cannot reach this node, and how to fix it.
    problem: Option<String>,
    /// Consecutive rounds without contact with a leader.
    leaderless_rounds: u32,
    /// Consecutive rounds without contact with any member.
    isolated_rounds: u32,
}

/// Runs announcement rounds until shutdown.
pub(crate) async fn run(announcer: Arc<Announcer>) {
    wait::sleep(INITIAL_DELAY).await;
    while !announcer.local.is_draining() {
        announcer.announce_if_due().await;
        let is_rejected = announcer.progress().problem.is_some();
        wait::sleep(if is_rejected {
            REJECTION_BACKOFF
        } else {
            ROUND_INTERVAL
        })
        .await;
    }
}

/// Connects to the `address` that the membership listed for this node at startup. If this node is
/// a copy and its original responds there, the handshake stops this node.
pub(crate) async fn look_for_original(local: Arc<LocalNode>, address: String) {
    for _ in 0..ORIGINAL_SEARCH_ROUNDS {
        let result = dial_address(
            &local,
            Some(local.node_id()),
            &address,
            ConnectionKind::Calls,
        )
        .await;
        if !matches!(result, Err(WireError::TimedOut(_) | WireError::Io(_))) {
            return;
        }
        wait::sleep(ROUND_INTERVAL).await;
    }
}

impl Announcer {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        calls: Arc<PeerCalls>,
        membership: Arc<MembershipManager>,
        reads: Arc<Reads>,
    ) -> Self {
        Self {
            local,
            calls,
            membership,
            reads,
            progress: Mutex::default(),
        }
    }

    fn progress(&self) -> MutexGuard<'_, AnnounceProgress> {
        self.progress.lock()
    }

    /// Describes why other members cannot reach this node, if they can't.
    pub(crate) fn address_problem(&self) -> Option<String> {
        self.progress().problem.clone()
    }

    /// Returns a message listing the other members if none of them has responded for several
    /// rounds.
    pub(crate) fn isolation_problem(&self) -> Option<String> {
        if self.progress().isolated_rounds < ISOLATED_ROUNDS {
            return None;
        }
        let peers: Vec<_> = self
            .local
            .newest_addresses()
            .into_iter()
            .map(|(id, address)| format!("node {id} at {address}"))
            .collect();
        Some(format!(
            "no other member responds ({}): start them. If their addresses have changed, start this node with --members and the new address of any member. If this node was replaced, move its data directory aside and join it as a new node",
            peers.join(", ")
        ))
    }

    fn advertised_addresses(&self) -> Addresses {
        let AdvertisedAddresses { peer, api } = self.local.settings.advertised.clone();
        Addresses { peer, api }
    }

    async fn announce_if_due(&self) {
        let Some(member) = self.local.member(self.local.node_id()) else {
            return;
        };
        let advertised = self.advertised_addresses();
        let is_up_to_date =
            member.peer == advertised.peer && member.api == advertised.api && member.key.is_some();
        let lost_leader = self.record_leader_contact(self.reads.live_leader().is_some());
        if lost_leader {
            self.find_members().await;
        }
        // If the node has lost its leader, the other members may have restarted and need to learn
        // the address again. A reported problem is cleared only by another round.
        if self.progress().recorded
            && is_up_to_date
            && !lost_leader
            && self.address_problem().is_none()
        {
            return;
        }
        if self.local.members().len() == 1 {
            // There is no other member that could check the address.
            let recorded = is_up_to_date || self.commit_local_addresses(advertised).await;
            let mut progress = self.progress();
            progress.recorded = recorded;
            progress.rejections = 0;
            progress.problem = None;
            return;
        }
        let result = match loopback_error(&self.local, self.local.node_id(), &advertised.peer) {
            Some(reason) => Err(reason),
            None => self.announce(&advertised).await,
        };
        self.record_result(result, &advertised.peer, &member.peer);
    }

    /// Asks every member to check that it can reach this node. Returns whether the leader recorded
    /// the addresses.
    async fn announce(&self, advertised: &Addresses) -> Result<bool, String> {
        let peers = self.local.newest_addresses();
        let requests = peers.iter().map(|(id, address)| async move {
            let request = PeerRequest::Announce(advertised.clone());
            (
                address,
                self.calls.request(*id, request, ANNOUNCE_TIMEOUT_MS).await,
            )
        });
        let mut is_reachable = false;
        let mut is_recorded = false;
        let mut last_rejection = None;
        let responses = join_all(requests).await;
        self.record_isolation(responses.iter().all(|(_, response)| response.is_err()));
        for (address, response) in responses {
            match response {
                Ok(PeerResponse::Announce(AnnounceResponse {
                    is_recorded: recorded,
                    members,
                })) => {
                    is_reachable = true;
                    is_recorded |= recorded;
                    self.record_moved_members(members);
                }
                Ok(PeerResponse::Rejected(rejection)) => {
                    if let MembershipError::Rejected(reason) =
                        MembershipError::from_rejection(rejection)
                    {
                        last_rejection = Some((reason, address.clone()));
                    }
                }
                _ => {}
            }
        }
        if is_recorded
            || self.local.is_leader()
                && is_reachable
                && self.commit_local_addresses(advertised.clone()).await
        {
            return Ok(true);
        }
        let Some((reason, member)) = last_rejection else {
            return Ok(false);
        };
        let is_listed = self
            .local
            .settings
            .peers
            .iter()
            .any(|peer| peer.node_id == self.local.node_id());
        let peer = advertised.peer.clone();
        let setting = if is_listed {
            "cluster.peers"
        } else {
            "--advertise"
        };
        // Building the advice may require a blocking DNS lookup.
        let advice = machine::spawn_blocking(move || suggest_address_fix(&peer, &member, setting))
            .await
            .unwrap_or_default();
        Err(format!("{reason}; {advice}"))
    }

    /// Counts rounds without a leader, and returns whether they have lasted longer than an
    /// election.
    fn record_leader_contact(&self, has_leader: bool) -> bool {
        let mut progress = self.progress();
        if has_leader {
            progress.leaderless_rounds = 0;
            progress.isolated_rounds = 0;
        } else {
            progress.leaderless_rounds += 1;
        }
        progress.leaderless_rounds >= LEADERLESS_ROUNDS
    }

    fn record_isolation(&self, is_isolated: bool) {
        let rounds = if is_isolated {
            self.progress().isolated_rounds + 1
        } else {
            0
        };
        self.progress().isolated_rounds = rounds;
        if rounds == ISOLATED_ROUNDS
            && let Some(reason) = self.isolation_problem()
        {
            self.local
                .warn_throttled("", &reason, "this node cannot find its cluster");
        }
    }

    /// Writes this node's addresses to the membership. Succeeds only on the leader.
    async fn commit_local_addresses(&self, advertised: Addresses) -> bool {
        self.membership
            .set_addresses(self.local.node_id(), self.local.tls.key_hash(), advertised)
            .await
            .is_ok()
    }

    /// Records the result of an announcement, logging only when the status changes.
    fn record_result(
        &self,
        result: Result<bool, String>,
        advertised: &str,
        recorded_address: &str,
    ) {
        let mut progress = self.progress();
        match result {
            Ok(true) => {
                if !progress.recorded || progress.problem.is_some() {
                    tracing::info!(
                        address = advertised,
                        "the cluster can reach this node at its address"
                    );
                }
                *progress = AnnounceProgress {
                    recorded: true,
                    rejections: 0,
                    problem: None,
                    ..*progress
                };
            }
            Ok(false) => {}
            Err(reason) => {
                progress.rejections += 1;
                if progress.rejections < REJECTION_THRESHOLD {
                    return;
                }
                let suffix = if advertised == recorded_address {
                    String::new()
                } else {
                    format!("; until then, the cluster keeps {recorded_address}")
                };
                let problem = format!("{reason}{suffix}");
                if progress.problem.is_none() {
                    tracing::warn!(
                        reason = problem,
                        "the other members cannot reach this node at its address"
                    );
                }
                progress.problem = Some(problem);
            }
        }
    }

    /// Records the member addresses reported by a peer, if they differ from those in the
    /// membership.
    fn record_moved_members(&self, members: Vec<(NodeId, String)>) {
        for (id, address) in members {
            if id != self.local.node_id()
                && self
                    .local
                    .member(id)
                    .is_some_and(|member| member.peer != address)
            {
                self.local.record_address(id, &address);
            }
        }
    }

    /// Probes the configured addresses for members, because this node's membership may be out of
    /// date.
    async fn find_members(&self) {
        let addresses = seed_addresses(&self.local).await;
        let probes = addresses.iter().map(|address| async move {
            if let Ok(connection) = dial(&self.local, None, address, ConnectionKind::Calls).await {
                self.local.record_address(connection.hello.node_id, address);
            }
        });
        join_all(probes).await;
    }

    pub(crate) async fn handle_announce(&self, from: &Hello, addresses: Addresses) -> PeerResponse {
        if let Err(error) = self
            .verify_addresses(from.node_id, from.key, &addresses)
            .await
        {
            return error.into_response();
        }
        self.local.record_address(from.node_id, &addresses.peer);
        let is_recorded = self.local.is_leader()
            && self
                .membership
                .set_addresses(from.node_id, from.key, addresses)
                .await
                .is_ok();
        let members = self
            .local
            .newest_addresses()
            .into_iter()
            .filter(|(id, _)| *id != from.node_id)
            .collect();
        PeerResponse::Announce(AnnounceResponse {
            is_recorded,
            members,
        })
    }

    /// Checks that a member's addresses are valid and that this node can reach it.
    async fn verify_addresses(
        &self,
        id: NodeId,
        key: NodeKeyHash,
        addresses: &Addresses,
    ) -> Result<(), MembershipError> {
        check_addresses(&addresses.peer, &addresses.api)?;
        if let Some(reason) = loopback_error(&self.local, id, &addresses.peer) {
            return Err(MembershipError::Rejected(reason));
        }
        let result = check_address(&self.local.tls, &addresses.peer, key).await;
        let local_id = self.local.node_id();
        result.map_err(|error| {
            MembershipError::Rejected(format!(
                "node {local_id} cannot reach node {id} at {}: {error}",
                addresses.peer
            ))
        })
    }
}

/// Returns an error message if `address` is a loopback address but another member is on a different
/// machine.
fn loopback_error(local: &LocalNode, id: NodeId, address: &str) -> Option<String> {
    let membership = local
        .effective_membership()
        .filter(|_| is_loopback(address))?;
    let (other_id, member) = membership
        .nodes()
        .find(|(other_id, member)| **other_id != id && !is_loopback(&member.peer))?;
    Some(format!(
        "{address} is loopback, so other machines cannot reach node {id} there, and node {other_id} is at {}: start node {id} with --advertise \
         ADDRESS, or set node.advertise",
        member.peer
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode, wait_for};

    /// Starts three nodes, of which node 3 advertises `address`.
    async fn start_cluster_advertising(address: &str) -> Vec<TestNode> {
        TestNode::start_cluster(vec![
            NodeOptions::new(1),
            NodeOptions::new(2),
            NodeOptions::new(3).advertised(address),
        ])
        .await
    }

    fn recorded_address(nodes: &[TestNode]) -> String {
        nodes[0]
            .cluster
            .member_addresses()
            .remove(&3)
            .expect("a member")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn unreachable_address_does_not_replace_old_address() {
        let nodes = start_cluster_advertising("127.0.0.1:1").await;
        let before = recorded_address(&nodes);
        wait_for("node 3 reports the problem", || {
            nodes[2].cluster.address_problem().is_some()
        })
        .await;
        let problem = nodes[2]
            .cluster
            .address_problem()
            .expect("no problem was reported");
        assert!(
            problem.contains("cannot reach node 3 at 127.0.0.1:1: ")
                && problem.contains(&format!("the cluster keeps {before}")),
            "{problem}"
        );
        assert_eq!(recorded_address(&nodes), before);
        nodes[2]
            .start_session()
            .await
            .expect("the node should still accept writes");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn reachable_new_address_is_recorded() {
        let nodes = start_cluster_advertising("localhost:PORT").await;
        wait_for("the membership has the new address", || {
            recorded_address(&nodes).starts_with("localhost:")
        })
        .await;
        assert_eq!(nodes[2].cluster.address_problem(), None);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn address_of_another_member_is_rejected() {
        let nodes = start_cluster_advertising("127.0.0.1:1").await;
        let leader = &nodes[0].cluster.0;
        let key = nodes[2].cluster.0.local.tls.key_hash();
        let addresses = Addresses {
            peer: nodes[1].to_new_member().peer,
            api: String::new(),
        };
        let error = leader
            .changes
            .announcer
            .verify_addresses(3, key, &addresses)
            .await
            .expect_err("the address belongs to node 2")
            .to_string();
        assert!(error.contains("another node answers there"), "{error}");
    }
}
