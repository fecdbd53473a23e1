//! The simulated hosts, which are scheduled in a random order each millisecond.

use super::faults::corruption;
use super::invariants::durability::DurabilityChecker;
use super::invariants::{check_history, check_lease};
use super::machine::Machine;
use super::node::{Node, NodeHost};
use super::plan::Plan;
use super::recorder;
use super::verifier::VerifierHost;
use history_checker::Violation;
use simulated_machine::network::{self, Host, now_ms};
use simulated_machine::rng::{below, uniform};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Host IDs of the nodes, equal to their node IDs. IDs beyond the initial members are for nodes
/// that join later.
pub(super) const NODES: RangeInclusive<Host> = 1..=7;
const VERIFIERS: RangeInclusive<Host> = 11..=12;

pub(super) struct Hosts {
    pub(super) nodes: Vec<NodeHost>,
    /// Copies of nodes, which must never take part in the cluster.
    pub(super) clones: Vec<NodeHost>,
    pub(super) verifiers: Vec<VerifierHost>,
    pub(super) durability: DurabilityChecker,
}

impl Hosts {
    pub(super) fn start(plan: &Plan) -> Self {
        let all_hosts = || NODES.chain(VERIFIERS);
        network::with(|network| {
            network.packet_loss_one_in = plan.packet_loss_one_in;
            for (from, to) in all_hosts().flat_map(|from| all_hosts().map(move |to| (from, to))) {
                network.set_latency(from, to, uniform(plan.one_way_ms.clone()));
            }
        });
        Self {
            nodes: (1..=plan.initial_nodes)
                .map(|id| NodeHost::start(id, plan))
                .collect(),
            clones: Vec::new(),
            verifiers: VERIFIERS.map(VerifierHost::start).collect(),
            durability: DurabilityChecker::default(),
        }
    }

    pub(super) fn node(&mut self, id: Host) -> &mut NodeHost {
        &mut self.nodes[usize::from(id) - 1]
    }

    pub(super) fn machines(&mut self) -> impl Iterator<Item = &mut Machine> {
        let nodes = self
            .nodes
            .iter_mut()
            .chain(&mut self.clones)
            .map(|node| &mut node.machine);
        nodes.chain(
            self.verifiers
                .iter_mut()
                .map(|verifier| &mut verifier.machine),
        )
    }

    pub(super) fn machine(&mut self, host: Host) -> &mut Machine {
        let mut machines = self.machines();
        machines
            .find(|machine| machine.host == host)
            .expect("the host exists")
    }

    pub(super) fn started_nodes(&self) -> impl Iterator<Item = Arc<Node>> {
        self.nodes.iter().filter_map(NodeHost::started_node)
    }

    /// Returns the leader with the highest term.
    pub(super) fn leader(&self) -> Option<Arc<Node>> {
        let leaders = self
            .started_nodes()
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
        let running = self.nodes.iter().filter(|node| node.machine.is_running());
        (running.filter_map(NodeHost::started_node)).for_each(|node| check_lease(&node));
        for node in &mut self.nodes {
            corruption::check(node, &self.durability);
        }
        self.durability.check(&self.nodes)?;
        recorder::take_violation()
    }

    /// Advances the simulation until `condition` holds or the timeout expires.
    pub(super) fn run_until(
        &mut self,
        description: &str,
        timeout_ms: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let deadline_ms = now_ms() + timeout_ms;
        while !condition(self) {
            if now_ms() >= deadline_ms {
                let message = format!("waited {timeout_ms} ms until {description}");
                let nodes = self.started_nodes().map(|node| node.describe());
                return Err(Violation {
                    rule: "the cluster made no progress",
                    evidence: [message].into_iter().chain(nodes).collect(),
                });
            }
            self.tick()?;
        }
        Ok(())
    }

    pub(super) fn are_ready(&self) -> bool {
        let is_ready = |node: Arc<Node>| node.cluster.freshness().fresh && node.keys().is_some();
        let mut nodes = self.nodes.iter().map(NodeHost::started_node);
        nodes.all(|node| node.is_some_and(is_ready))
            && self.verifiers.iter().all(VerifierHost::is_ready)
    }

    pub(super) fn are_idle(&self) -> bool {
        self.nodes.iter().all(|node| node.calls_in_flight() == 0)
    }

    pub(super) fn check_final_states(&self) -> Result<(), Violation> {
        for node in self.started_nodes() {
            let state = node.cluster.view().read();
            state.assert_consistent();
            check_history(node.id, &state, usize::MAX);
        }
        recorder::take_violation()
    }
}
