//! Faults, and the operator actions that are interleaved with them.

pub(super) mod corruption;
pub(super) mod liveness;
mod machines;
pub(super) mod scenarios;
mod steps;

use super::hosts::{Hosts, NODES};
use super::machine::JUMP_MIN_MS;
use super::node::{Node, NodeHost, peer_address};
use super::plan::Plan;
use super::verifier::VerifierHost;
use super::{api, policy, recorder};
use curfew_consensus::raft::NewMember;
use curfew_platform::clock::wait::sleep;
use simulated_machine::network::{self, Host, now_ms};
use simulated_machine::rng::{below, log_uniform, one_in, pick, uniform};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const JOIN_ATTEMPTS_MAX: u32 = 20;

macro_rules! faults {
    ($( $(#[$doc:meta])* $fault:ident $label:literal, )+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum Fault {
            $( $(#[$doc])* $fault, )+
        }

        impl Fault {
            pub(super) const ALL: &[Self] = &[$( Self::$fault ),+];

            fn label(self) -> &'static str {
                match self {
                    $( Self::$fault => $label ),+
                }
            }
        }
    };
}

faults! {
    /// Blocks traffic from one host to another.
    CutLink "faults: cut links",
    /// Isolates some nodes from the rest, in one or both directions. Verifiers are unaffected.
    Partition "faults: partitions",
    /// Delays some of a host's connections in one direction.
    Delay "faults: late messages",
    /// Silently drops all data on some of a host's connections.
    Blackhole "faults: lost connections",
    Reset "faults: reset connections",
    /// A host abandons its connections while data is in flight, so a retry can overtake the
    /// original request.
    AbandonedConnections "faults: abandoned connections",
    /// All links to or from one node have limited bandwidth.
    SlowLink "faults: slow links",
    Pause "faults: pauses",
    /// A virtual machine is frozen along with its boot clock. Its wall clock may be wrong until it
    /// resumes.
    Freeze "faults: frozen machines",
    /// A process is killed, or its machine loses power.
    Crash "faults: crashes",
    PowerCut "faults: power cuts of all nodes",
    SlowDisk "faults: slow disks",
    FullDisk "faults: full disks",
    /// One bit flips in a node's state, either in memory or on disk. Happens at most once per run.
    CorruptRow "faults: corrupt rows attempted",
    DamagedSnapshot "faults: damaged snapshots attempted",
    /// One host's wall clock jumps.
    ClockStep "faults: wrong clocks",
    Policy "operator: policy changes requested",
    Transfer "operator: transfers requested",
    Snapshot "operator: snapshots requested",
    /// A node joins, replaces another one, or is removed.
    MembershipChange "operator: membership changes requested",
}

type Repair = Box<dyn FnOnce(&mut Hosts)>;

pub(super) struct FaultInjector<'a> {
    plan: &'a Plan,
    /// Scheduled repairs, keyed by due time.
    repairs: BTreeMap<u64, Vec<Repair>>,
    /// The last known leader. A leader change may schedule an extra fault at `follow_up_ms`.
    leader: Option<Host>,
    follow_up_ms: u64,
}

impl<'a> FaultInjector<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        Self {
            plan,
            repairs: BTreeMap::new(),
            leader: None,
            follow_up_ms: 0,
        }
    }

    pub(super) fn tick(&mut self, hosts: &mut Hosts) {
        let due = self.repairs.remove(&now_ms()).unwrap_or_default();
        due.into_iter().for_each(|repair| repair(hosts));
        // Most consensus bugs surface right after an election.
        let leader = hosts.leader().map(|leader| leader.id).or(self.leader);
        if std::mem::replace(&mut self.leader, leader) != leader {
            recorder::count_event("new leaders");
            self.follow_up_ms = now_ms() + log_uniform(1..=500) * below(2);
        }
        self.partition_during_replacement(hosts);
        let is_due = one_in(self.plan.fault_interval_ms) || now_ms() + 1 == self.follow_up_ms;
        if let Some(fault) = pick(&self.plan.faults).filter(|_| is_due) {
            self.inject(*fault, hosts);
        }
    }

    /// Partitions the leader and the incoming node just before a replacement is replicated, which
    /// is right after the old node is retired. A replacement changes two voters at once, so the old
    /// and new quorums may not overlap.
    fn partition_during_replacement(&mut self, hosts: &Hosts) {
        let Some(leader) = hosts.leader() else { return };
        let is_retired = |old: Host| {
            leader
                .cluster
                .view()
                .read()
                .retired_store_uuid(old.into())
                .is_some()
        };
        let replacement =
            recorder::with(|recorder| recorder.replacement.take_if(|(old, _)| is_retired(*old)));
        if let Some((_, new)) = replacement.filter(|_| !one_in(3)) {
            recorder::count_event("faults: split replacements");
            self.cut_links(boundary_links([leader.id, new]), log_uniform(1_000..=8_000));
        }
    }

    /// Repairs all active faults. Delayed messages still arrive, and blackholed connections stay
    /// broken.
    pub(super) fn repair_all(self, hosts: &mut Hosts) {
        tracing::info!("repairing all faults");
        let repairs = self.repairs.into_values().flatten();
        repairs.for_each(|repair| repair(hosts));
    }

    fn inject(&mut self, fault: Fault, hosts: &mut Hosts) {
        let random_node = uniform(1..=hosts.nodes.len() as u64) as Host;
        let node = self.leader.filter(|_| one_in(2)).unwrap_or(random_node);
        let verifier = pick(&hosts.verifiers).expect("there are verifiers");
        let host = if one_in(6) {
            verifier.machine.host
        } else {
            node
        };
        let ms = log_uniform(if one_in(3) { 10 } else { 500 }..=self.plan.fault_max_ms);
        tracing::info!(?fault, node, host, ms);
        recorder::count_event(fault.label());
        match fault {
            Fault::CutLink if one_in(2) => self.cut_links(vec![(host, random_node)], ms),
            Fault::CutLink => self.cut_links(vec![(random_node, host)], ms),
            Fault::Partition => self.cut_links(partition_links(node, hosts.nodes.len()), ms),
            Fault::Delay | Fault::Blackhole | Fault::Reset => disrupt_connections(fault, host, ms),
            Fault::AbandonedConnections => abandon_connections(random_node, ms.min(3_000)),
            Fault::Pause => {
                hosts.machine(host).pauses += 1;
                self.schedule(ms, move |hosts| hosts.machine(host).pauses -= 1);
            }
            Fault::Freeze => {
                let ms = ms.max(JUMP_MIN_MS);
                recorder::with(|recorder| {
                    recorder.history.frozen_ms += ms * u64::from(host == node)
                });
                self.freeze(hosts, host, ms);
            }
            Fault::Crash if host != node => restart_verifier(hosts, host),
            // A leader that restarts before an election keeps its followers.
            Fault::Crash if one_in(3) => self.crash(hosts, node, log_uniform(1..=200)),
            Fault::Crash => self.crash(hosts, node, ms),
            Fault::PowerCut => self.cut_power(hosts, node, random_node, ms),
            Fault::SlowDisk => {
                hosts.node(node).disk.set_sync_ms(log_uniform(5..=3_000));
                let normal_ms = self.plan.sync_ms;
                self.schedule(ms, move |hosts| {
                    hosts.node(node).disk.set_sync_ms(normal_ms)
                });
            }
            Fault::FullDisk => {
                hosts.node(node).limit_disk(Some(below(2) * (40 << 20)));
                self.schedule(ms, move |hosts| hosts.node(node).limit_disk(None));
            }
            Fault::SlowLink => {
                limit_bandwidth(node, Some(log_uniform(2..=250) as usize));
                self.schedule(ms, move |_| limit_bandwidth(node, None));
            }
            Fault::CorruptRow if one_in(2) => _ = corruption::inject_in_memory(hosts.node(node)),
            Fault::CorruptRow => {
                if corruption::inject_on_disk(hosts.node(node)) {
                    self.crash(hosts, node, log_uniform(1..=ms));
                }
            }
            Fault::DamagedSnapshot => {
                if hosts.node(node).disk.damage_snapshot() {
                    recorder::count_event("snapshots damaged");
                }
            }
            Fault::Policy => hosts.node(node).call(policy::propose_random),
            Fault::ClockStep => self.step_clock(hosts, host, ms),
            Fault::Transfer => hosts.node(node).call(async move |node| {
                let _ = node
                    .cluster
                    .transfer_leadership(Some(random_node.into()))
                    .await;
            }),
            Fault::Snapshot => hosts.node(node).call(async |node| {
                let _ = node.cluster.ensure_snapshot(Duration::from_secs(5)).await;
            }),
            Fault::MembershipChange => self.change_members(hosts, node, random_node),
        }
    }

    fn schedule(&mut self, delay_ms: u64, repair: impl FnOnce(&mut Hosts) + 'static) {
        let repairs = self.repairs.entry(now_ms() + delay_ms).or_default();
        repairs.push(Box::new(repair));
    }

    fn cut_links(&mut self, links: Vec<(Host, Host)>, ms: u64) {
        tracing::info!(?links, "cut");
        // Sometimes heal one host's links later than the rest.
        let extra_ms = below(2) * uniform(1..=1_000);
        let straggler = pick(&links).expect("a cut has a link").1;
        for (from, to) in links {
            network::with(|network| network.partition(from, to));
            let ms = ms + extra_ms * u64::from([from, to].contains(&straggler));
            self.schedule(ms, move |_| network::with(|network| network.heal(from, to)));
        }
    }

    fn crash(&mut self, hosts: &mut Hosts, node: Host, ms: u64) {
        if hosts.machine(node).has_process() {
            if one_in(2) {
                network::with(|network| network.power_off(node));
            }
            hosts.node(node).kill();
            self.schedule(ms, move |hosts| hosts.node(node).start_process());
        }
    }

    /// Crashes all nodes. After a long outage, `straggler` may restart late and `skewed` with a
    /// wrong clock.
    fn cut_power(&mut self, hosts: &mut Hosts, skewed: Host, straggler: Host, ms: u64) {
        let outage_ms = if one_in(4) { uniform(0..=30_000) } else { 0 };
        let late_ms = if outage_ms > 0 { below(2) * 8_000 } else { 0 };
        if late_ms > 0 {
            self.step_clock(hosts, skewed, outage_ms + late_ms);
        }
        for node in 1..=hosts.nodes.len() as Host {
            let outage_ms = outage_ms + late_ms * u64::from(node == straggler);
            self.crash(hosts, node, outage_ms + uniform(1..=ms.min(2_000)));
        }
    }

    fn freeze(&mut self, hosts: &mut Hosts, host: Host, ms: u64) {
        let delay_ms = uniform(1..=1_000);
        if one_in(2) {
            self.step_clock(hosts, host, delay_ms + ms);
        }
        self.schedule(delay_ms, move |hosts| hosts.machine(host).freezes += 1);
        self.schedule(delay_ms + ms, move |hosts| hosts.machine(host).freezes -= 1);
    }

    /// Steps a wall clock unless one is already wrong, because the guarantees tolerate only one
    /// faulty clock.
    fn step_clock(&mut self, hosts: &mut Hosts, host: Host, ms: u64) {
        if hosts.machines().all(|machine| machine.wall_offset_ms == 0) {
            let step_ms = log_uniform(10..=1 << 28) as i64 * if one_in(2) { 1 } else { -1 };
            tracing::info!(step_ms, "a wall clock steps");
            hosts.machine(host).wall_offset_ms = step_ms;
            self.schedule(ms, move |hosts| hosts.machine(host).wall_offset_ms = 0);
        }
    }

    fn change_members(&self, hosts: &mut Hosts, coordinator: Host, victim: Host) {
        let new_id = hosts.nodes.len() as Host + 1;
        let Some(voters) = hosts.leader().map(|leader| leader.cluster.voter_counts().0) else {
            return;
        };
        if voters > 3 && one_in(2) {
            hosts.node(coordinator).call(async move |node| {
                if node.cluster.remove(victim.into()).await.is_ok() {
                    recorder::count_event("nodes removed");
                }
            });
        } else if voters < 5 && NODES.contains(&new_id) {
            hosts.nodes.push(NodeHost::start(new_id, self.plan));
            let node = hosts.node(coordinator).wait_started();
            let replaced = (!one_in(3)).then_some(victim);
            let task = async move { add_voter(node.await, new_id, replaced).await };
            hosts.machine(coordinator).spawn(task);
        }
    }
}

/// Returns the links to cut to isolate `node`, sometimes together with a neighbor.
fn partition_links(node: Host, nodes: usize) -> Vec<(Host, Host)> {
    let neighbor = node % nodes as Host + 1;
    let is_pair = if nodes < 5 { one_in(3) } else { !one_in(3) };
    boundary_links([node, if is_pair { neighbor } else { node }])
}

/// Returns the links between `group` and the other nodes, in one or both directions.
fn boundary_links(group: [Host; 2]) -> Vec<(Host, Host)> {
    let rest = || NODES.filter(|node| !group.contains(node));
    let outward = group.iter().flat_map(|from| rest().map(|to| (*from, to)));
    let inward = outward.clone().map(|(from, to)| (to, from));
    match below(4) {
        0 => outward.collect(),
        1 => inward.collect(),
        _ => outward.chain(inward).collect(),
    }
}

fn limit_bandwidth(node: Host, bytes_per_ms: Option<usize>) {
    network::with(|network| {
        for other in NODES {
            network.set_bandwidth(other, node, bytes_per_ms);
            network.set_bandwidth(node, other, bytes_per_ms);
        }
    });
}

fn disrupt_connections(fault: Fault, host: Host, ms: u64) {
    let rarity = uniform(1..=5);
    network::with(|network| {
        for endpoint in network.local_and_remote_endpoints(host) {
            match fault {
                _ if !one_in(rarity) => {}
                Fault::Delay => network.stall(endpoint, ms),
                Fault::Blackhole => network.blackhole(endpoint),
                _ => network.reset(endpoint, 0),
            }
        }
    });
}

fn abandon_connections(host: Host, delay_ms: u64) {
    let reset_after_ms = log_uniform(20..=500);
    network::with(|network| {
        for endpoint in network.local_endpoints(host) {
            network.stall(endpoint ^ 1, reset_after_ms + delay_ms);
            network.reset(endpoint, reset_after_ms);
        }
    });
}

fn restart_verifier(hosts: &mut Hosts, host: Host) {
    let mut verifiers = hosts.verifiers.iter_mut();
    let verifier = verifiers.find(|verifier| verifier.machine.host == host);
    verifier
        .map(VerifierHost::restart)
        .expect("the host exists");
}

async fn add_voter(node: Arc<Node>, id: Host, replaced: Option<Host>) {
    for _ in 0..JOIN_ATTEMPTS_MAX {
        let member = NewMember {
            node_id: id.into(),
            peer: peer_address(id),
            api: network::address(id, api::PORT).to_string(),
            store_uuid: None,
        };
        let _ = node.cluster.add_learner(member).await;
        sleep(Duration::from_millis(500)).await;
        if let Some(old) = replaced {
            recorder::with(|recorder| recorder.replacement = Some((old, id)));
            if node.cluster.replace(old.into(), id.into()).await.is_ok() {
                return recorder::count_event("nodes replaced");
            }
        } else if node.cluster.promote(id.into()).await.is_ok() {
            return recorder::count_event("nodes added");
        }
    }
}
