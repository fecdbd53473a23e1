//! The simulated hosts, which are scheduled in a random order each millisecond.

use super::faults::wrong_row;
use super::invariants::check_lease;
use super::invariants::durability::Durability;
use super::machine::Machine;
use super::node::{Node, NodeHost};
use super::notes;
use super::plan::Plan;
use super::verifier::VerifierHost;
use history_checker::Violation;
use simulated_machine::chance::{below, within};
use simulated_machine::network::{self, Host, now_ms};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Host IDs of the nodes, equal to their node IDs. IDs beyond the initial members are for nodes
/// that join later.
pub(super) const NODES: RangeInclusive<Host> = 1..=7;
const VERIFIERS: RangeInclusive<Host> = 11..=12;

pub(super) struct Hosts {
    pub(super) nodes: Vec<NodeHost>,
    pub(super) verifiers: Vec<VerifierHost>,
    pub(super) durability: Durability,
}

impl Hosts {
    pub(super) fn start(plan: &Plan) -> Self {
        let all = || NODES.chain(VERIFIERS);
        network::with(|network| {
            network.loses_one_in = plan.loses_one_in;
            for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
                network.set_distance(one, other, within(plan.one_way_ms.clone()));
            }
        });
        Self {
            nodes: (1..=plan.founders)
                .map(|id| NodeHost::start(id, plan))
                .collect(),
            verifiers: VERIFIERS.map(VerifierHost::start).collect(),
            durability: Durability::default(),
        }
    }

    pub(super) fn node(&mut self, id: Host) -> &mut NodeHost {
        &mut self.nodes[usize::from(id) - 1]
    }

    pub(super) fn machines(&mut self) -> impl Iterator<Item = &mut Machine> {
        let nodes = self.nodes.iter_mut().map(|it| &mut it.machine);
        nodes.chain(self.verifiers.iter_mut().map(|it| &mut it.machine))
    }

    pub(super) fn machine(&mut self, host: Host) -> &mut Machine {
        let mut machines = self.machines();
        machines
            .find(|it| it.host == host)
            .expect("the host exists")
    }

    pub(super) fn serving(&self) -> impl Iterator<Item = Arc<Node>> {
        self.nodes.iter().filter_map(NodeHost::serving)
    }

    /// Returns the leader with the highest term.
    pub(super) fn leader(&self) -> Option<Arc<Node>> {
        let leaders = self
            .serving()
            .filter(|node| node.cluster.is_leader() && !node.is_disabled());
        leaders.max_by_key(|node| node.cluster.term())
    }

    /// Advances the simulation by one millisecond and checks the invariants.
    pub(super) fn tick(&mut self) -> Result<(), Violation> {
        network::with(network::Network::tick);
        let mut machines: Vec<_> = self.machines().collect();
        while !machines.is_empty() {
            let next = below(machines.len() as u64) as usize;
            machines.swap_remove(next).tick();
        }
        let running = self.nodes.iter().filter(|it| it.machine.is_running());
        (running.filter_map(NodeHost::serving)).for_each(|node| check_lease(&node));
        for node in &mut self.nodes {
            wrong_row::check(node, &self.durability);
        }
        self.durability.check(&self.nodes)?;
        notes::with(|notes| notes.violation.take()).map_or(Ok(()), Err)
    }

    /// Advances the simulation until `condition` holds or the timeout expires.
    pub(super) fn run_until(
        &mut self,
        what: &str,
        within_ms: u64,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let until_ms = now_ms() + within_ms;
        while !holds(self) {
            if now_ms() >= until_ms {
                let waited = format!("waited {within_ms} ms until {what}");
                let nodes = self.serving().map(|node| node.describe());
                return Err(Violation {
                    rule: "the cluster stands still",
                    evidence: [waited].into_iter().chain(nodes).collect(),
                });
            }
            self.tick()?;
        }
        Ok(())
    }

    pub(super) fn are_ready(&self) -> bool {
        let is_ready = |node: Arc<Node>| node.cluster.freshness().fresh && node.keys().is_some();
        let mut nodes = self.nodes.iter().map(NodeHost::serving);
        nodes.all(|node| node.is_some_and(is_ready))
            && self.verifiers.iter().all(VerifierHost::is_ready)
    }

    pub(super) fn are_idle(&self) -> bool {
        self.nodes.iter().all(|node| node.calls_under_way() == 0)
    }

    pub(super) fn assert_consistent(&self) {
        for node in self.serving() {
            node.cluster.view().read().assert_consistent();
        }
    }
}
