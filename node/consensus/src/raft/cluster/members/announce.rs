//! A node announces its addresses to the other members after each start, and whenever the
//! membership lists different addresses for it.
//!
//! An address is recorded in the membership only if another member can reach the node there, so a
//! misconfigured address never replaces a working one. A node that has lost contact with the leader
//! also searches for members that have moved.

use super::membership::{Membership, check_addresses};
use crate::machine;
use crate::raft::cluster::leadership::leading;
use crate::raft::cluster::membership_error::{Changed, MembershipError};
use crate::raft::cluster::reads::Reads;
use crate::raft::peers::addresses::{advice, is_loopback};
use crate::raft::peers::calls::Calls;
use crate::raft::peers::handshake::dial;
use crate::raft::peers::join::check_address;
use crate::raft::peers::local::{Advertised, Local};
use crate::raft::peers::wire::{
    ANNOUNCE_SINCE, Addresses, Answered, ConnectionKind, Hello, PeerRequest, Reached,
};
use curfew_model::domain::{NodeId, NodeKeyHash};
use curfew_platform::clock::wait;
use futures::future::join_all;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const LOG_TARGET: &str = "curfew_consensus::raft::cluster::announce";

const FIRST_PAUSE: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_secs(1);
/// The interval between rounds once the address has been rejected repeatedly.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// The number of rejections before the node reports the problem. This gives a new DNS record time
/// to propagate.
const REFUSALS: u32 = 2;
/// The number of rounds without a leader before the node searches for members that have moved.
const LEADERLESS_ROUNDS: u32 = 2;
/// The number of rounds without any response before the node reports the problem. This allows for
/// machines that start at different times.
const SILENT_ROUNDS: u32 = 5;
/// How long a member may take to check and record the addresses.
const ANNOUNCE_TIMEOUT_MS: u64 = 3_000;

/// Announces this node's addresses and verifies those announced by other members.
pub(crate) struct Announcer {
    local: Arc<Local>,
    calls: Arc<Calls>,
    membership: Arc<Membership>,
    reads: Arc<Reads>,
    progress: Mutex<AnnounceProgress>,
}

#[derive(Default)]
struct AnnounceProgress {
    /// Whether the leader has recorded the addresses since this node started.
    recorded: bool,
    /// Consecutive rounds in which the addresses were rejected.
    refusals: u32,
    /// Explains why other members cannot reach this node, and how to fix it.
    problem: Option<String>,
    /// Consecutive rounds without contact with a leader.
    leaderless: u32,
    /// Consecutive rounds without contact with any member.
    silent: u32,
}

/// Runs announcement rounds until shutdown.
pub(crate) async fn run(announcer: Arc<Announcer>) {
    wait::sleep(FIRST_PAUSE).await;
    while !announcer.local.is_draining() {
        announcer.announce_if_due().await;
        let is_refused = announcer.progress().problem.is_some();
        wait::sleep(if is_refused { REFUSED_PAUSE } else { PAUSE }).await;
    }
}

impl Announcer {
    pub(crate) fn new(
        local: Arc<Local>,
        calls: Arc<Calls>,
        membership: Arc<Membership>,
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
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Describes why other members cannot reach this node, if they can't.
    pub(crate) fn problem(&self) -> Option<String> {
        self.progress().problem.clone()
    }

    /// Returns a message listing the other members if none of them has responded for several
    /// rounds.
    pub(crate) fn silence(&self) -> Option<String> {
        if self.progress().silent < SILENT_ROUNDS {
            return None;
        }
        let others: Vec<_> = self
            .local
            .newest_addresses()
            .into_iter()
            .map(|(id, address)| format!("node {id} at {address}"))
            .collect();
        Some(format!(
            "no other member responds ({}): start them. If their addresses have changed, start this node with --members and the new address of any member",
            others.join(", ")
        ))
    }

    fn own_addresses(&self) -> Addresses {
        let Advertised { peer, api } = self.local.settings.advertised.clone();
        Addresses { peer, api }
    }

    async fn announce_if_due(&self) {
        let Some(known) = self.local.member(self.local.node_id()) else {
            return;
        };
        let own = self.own_addresses();
        let is_known = known.peer == own.peer && known.api == own.api && known.key.is_some();
        let is_lost = self.note_leader(self.reads.leader_heard().is_some());
        if is_lost {
            self.find_members().await;
        }
        // If the node has lost its leader, the other members may have restarted and need to learn
        // the address again. A reported problem is cleared only by another round.
        if self.progress().recorded && is_known && !is_lost && self.problem().is_none() {
            return;
        }
        if self.local.members().len() == 1 {
            // There is no other member that could check the address.
            let recorded = is_known || self.record_own(own).await;
            let mut progress = self.progress();
            (progress.recorded, progress.refusals, progress.problem) = (recorded, 0, None);
            return;
        }
        let announced = match loopback_refusal(&self.local, self.local.node_id(), &own.peer) {
            Some(why) => Err(why),
            None => self.announce(&own).await,
        };
        self.note(announced, &own.peer, &known.peer);
    }

    /// Asks every member to check that it can reach this node. Returns whether the leader recorded
    /// the addresses.
    ///
    /// # Errors
    /// Fails with an explanation if a member cannot reach this node.
    async fn announce(&self, own: &Addresses) -> Result<bool, String> {
        let others = self.local.newest_addresses();
        let is_older = |id| self.local.known_peers.speaks_less_than(id, ANNOUNCE_SINCE);
        let asked = others.iter().map(|(id, address)| async move {
            let call = if is_older(*id) {
                PeerRequest::SetAddresses(own.clone())
            } else {
                PeerRequest::Announce(own.clone())
            };
            (
                address,
                self.calls.ask(*id, call, ANNOUNCE_TIMEOUT_MS).await,
            )
        });
        let (mut is_reached, mut is_recorded, mut refusal) = (false, false, None);
        let answers = join_all(asked).await;
        self.note_silence(answers.iter().all(|(_, answered)| answered.is_err()));
        for (address, answered) in answers {
            match answered {
                Ok(Answered::Reached(Reached { recorded, members })) => {
                    is_reached = true;
                    is_recorded |= recorded;
                    self.note_moved(members);
                }
                Ok(Answered::Changed(_)) => is_recorded = true,
                Ok(Answered::Refused(refused)) => {
                    if let MembershipError::Refused(why) = MembershipError::from_refusal(refused) {
                        refusal = Some((why, address.clone()));
                    }
                }
                _ => {}
            }
        }
        // Members running an older release cannot check the address.
        let may_record =
            is_reached || refusal.is_none() && others.iter().any(|(id, _)| is_older(*id));
        if is_recorded || self.local.is_leader() && may_record && self.record_own(own.clone()).await
        {
            return Ok(true);
        }
        let Some((why, member)) = refusal else {
            return Ok(false);
        };
        let is_listed = self
            .local
            .settings
            .peers
            .iter()
            .any(|peer| peer.node_id == self.local.node_id());
        let (peer, setting) = (
            own.peer.clone(),
            if is_listed {
                "cluster.peers"
            } else {
                "--advertise"
            },
        );
        // Building the advice may require a blocking DNS lookup.
        let advice = machine::spawn_blocking(move || advice(&peer, &member, setting))
            .await
            .unwrap_or_default();
        Err(format!("{why}; {advice}"))
    }

    /// Counts rounds without a leader, and returns whether they have lasted longer than an
    /// election.
    fn note_leader(&self, is_heard: bool) -> bool {
        let mut progress = self.progress();
        if is_heard {
            (progress.leaderless, progress.silent) = (0, 0);
        } else {
            progress.leaderless += 1;
        }
        progress.leaderless >= LEADERLESS_ROUNDS
    }

    fn note_silence(&self, is_silent: bool) {
        let silent = if is_silent {
            self.progress().silent + 1
        } else {
            0
        };
        self.progress().silent = silent;
        if silent == SILENT_ROUNDS
            && let Some(reason) = self.silence()
        {
            self.local
                .warn_of_peer("", &reason, "this node cannot find its cluster");
        }
    }

    /// Writes this node's addresses to the membership. Succeeds only on the leader.
    async fn record_own(&self, own: Addresses) -> bool {
        self.membership
            .set_addresses(self.local.node_id(), self.local.tls.key(), own)
            .await
            .is_ok()
    }

    /// Records the result of an announcement, logging only when the status changes.
    fn note(&self, announced: Result<bool, String>, own: &str, known: &str) {
        let mut progress = self.progress();
        match announced {
            Ok(true) => {
                if !progress.recorded || progress.problem.is_some() {
                    tracing::info!(
                        target: LOG_TARGET,
                        address = own,
                        "the cluster can reach this node at its address"
                    );
                }
                *progress = AnnounceProgress {
                    recorded: true,
                    refusals: 0,
                    problem: None,
                    ..*progress
                };
            }
            Ok(false) => {}
            Err(why) => {
                progress.refusals += 1;
                if progress.refusals < REFUSALS {
                    return;
                }
                let kept = if own == known {
                    String::new()
                } else {
                    format!("; until then, the cluster keeps {known}")
                };
                let problem = format!("{why}{kept}");
                if progress.problem.is_none() {
                    tracing::warn!(
                        target: LOG_TARGET,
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
    fn note_moved(&self, members: Vec<(NodeId, String)>) {
        for (id, address) in members {
            if id != self.local.node_id()
                && self
                    .local
                    .member(id)
                    .is_some_and(|member| member.peer != address)
            {
                self.local.note_address(id, &address);
            }
        }
    }

    /// Probes the configured addresses for members, because this node's membership may be out of
    /// date.
    async fn find_members(&self) {
        let settings = &self.local.settings;
        let addresses = settings
            .join
            .iter()
            .chain(settings.peers.iter().map(|peer| &peer.peer));
        let looks = addresses
            .filter(|address| **address != settings.advertised.peer)
            .map(|address| async move {
                if let Ok(found) = dial(&self.local, None, address, ConnectionKind::Calls(())).await
                {
                    self.local.note_address(found.hello.node_id, address);
                }
            });
        join_all(looks).await;
    }

    pub(crate) async fn respond(&self, from: &Hello, addresses: Addresses) -> Answered {
        if let Err(error) = self.check(from.node_id, from.key, &addresses).await {
            return error.into_answer();
        }
        self.local.note_address(from.node_id, &addresses.peer);
        let recorded = self.local.is_leader()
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
        Answered::Reached(Reached { recorded, members })
    }

    /// Checks and records the addresses of a member running an older release. Succeeds only on the
    /// leader.
    pub(crate) async fn record(
        &self,
        id: NodeId,
        key: NodeKeyHash,
        addresses: Addresses,
    ) -> Changed {
        leading(&self.local)?;
        self.check(id, key, &addresses).await?;
        self.membership.set_addresses(id, key, addresses).await
    }

    /// Checks that a member's addresses are valid and that this node can reach it.
    async fn check(
        &self,
        id: NodeId,
        key: NodeKeyHash,
        addresses: &Addresses,
    ) -> Result<(), MembershipError> {
        check_addresses(&addresses.peer, &addresses.api)?;
        if let Some(why) = loopback_refusal(&self.local, id, &addresses.peer) {
            return Err(MembershipError::Refused(why));
        }
        let reached = check_address(&self.local.tls, &addresses.peer, key).await;
        let me = self.local.node_id();
        reached.map_err(|why| {
            MembershipError::Refused(format!(
                "node {me} cannot reach node {id} at {}: {why}",
                addresses.peer
            ))
        })
    }
}

/// Returns an error message if `address` is a loopback address but another member is on a different
/// machine.
fn loopback_refusal(local: &Local, id: NodeId, address: &str) -> Option<String> {
    let stored = local
        .effective_membership()
        .filter(|_| is_loopback(address))?;
    let (other, member) = stored
        .nodes()
        .find(|(other, member)| **other != id && !is_loopback(&member.peer))?;
    Some(format!(
        "{address} is loopback, so other machines cannot reach node {id} there, and node {other} is at {}: start node {id} with --advertise \
         ADDRESS, or set node.advertise",
        member.peer
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode, wait_for};

    /// Starts three nodes, of which node 3 advertises `address`.
    async fn cluster_with(address: &str) -> Vec<TestNode> {
        TestNode::together(vec![
            Plan::new(1),
            Plan::new(2),
            Plan::new(3).advertised(address),
        ])
        .await
    }

    fn recorded(nodes: &[TestNode]) -> String {
        nodes[0]
            .cluster
            .member_addresses()
            .remove(&3)
            .expect("a member")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn wrong_address_leaves_the_old_one() {
        let nodes = cluster_with("127.0.0.1:1").await;
        let before = recorded(&nodes);
        wait_for("node 3 names the problem", || {
            nodes[2].cluster.address_problem().is_some()
        })
        .await;
        let problem = nodes[2].cluster.address_problem().expect("named");
        assert!(
            problem.contains("cannot reach node 3 at 127.0.0.1:1: ")
                && problem.contains(&format!("the cluster keeps {before}")),
            "{problem}"
        );
        assert_eq!(recorded(&nodes), before);
        nodes[2]
            .start_session()
            .await
            .expect("the node still serves");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn reachable_new_address_is_recorded() {
        let nodes = cluster_with("localhost:PORT").await;
        wait_for("the membership has the new address", || {
            recorded(&nodes).starts_with("localhost:")
        })
        .await;
        assert_eq!(nodes[2].cluster.address_problem(), None);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn address_of_another_member_is_refused() {
        let nodes = cluster_with("127.0.0.1:1").await;
        let (leader, from) = (&nodes[0].cluster.0, nodes[2].cluster.0.local.tls.key());
        let foreign = Addresses {
            peer: nodes[1].new_member().peer,
            api: String::new(),
        };
        let refused = leader
            .changes
            .announcer
            .check(3, from, &foreign)
            .await
            .expect_err("node 2 responds there")
            .to_string();
        assert!(refused.contains("another node answers there"), "{refused}");
    }
}
