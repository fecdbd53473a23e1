//! Faults, and the operator actions that are interleaved with them.

pub(super) mod scenarios;
pub(super) mod wrong_row;

use super::hosts::{Hosts, NODES};
use super::machine::JUMP_MIN_MS;
use super::node::{Node, NodeHost, peer_address};
use super::plan::Plan;
use super::verifier::VerifierHost;
use super::{api, notes, policy};
use curfew_consensus::raft::NewMember;
use curfew_platform::clock::wait::sleep;
use simulated_machine::chance::{below, magnitude, one_in, pick, within};
use simulated_machine::network::{self, Host, now_ms};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const JOIN_TRIES: u32 = 20;

macro_rules! faults {
    ($( $(#[$doc:meta])* $fault:ident $counted:literal, )+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum Fault {
            $( $(#[$doc])* $fault, )+
        }

        impl Fault {
            pub(super) const ALL: &[Self] = &[$( Self::$fault ),+];

            fn counted_as(self) -> &'static str {
                match self {
                    $( Self::$fault => $counted ),+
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
    Late "faults: late messages",
    /// Silently drops all data on some of a host's connections.
    Lost "faults: lost connections",
    Reset "faults: reset connections",
    /// A host abandons its connections while data is in flight, so a retry can overtake the
    /// original request.
    GivenUp "faults: connections given up",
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
    WrongRow "faults: wrong rows attempted",
    DamagedSnapshot "faults: damaged snapshots attempted",
    /// One host's wall clock jumps.
    ClockStep "faults: wrong clocks",
    Policy "operator: policy changes asked",
    Transfer "operator: transfers asked",
    Snapshot "operator: snapshots asked",
    /// A node joins, replaces another one, or is removed.
    Members "operator: changes of members asked",
}

type Repair = Box<dyn FnOnce(&mut Hosts)>;

pub(super) struct Faults<'a> {
    plan: &'a Plan,
    /// Scheduled repairs, keyed by due time.
    repairs: BTreeMap<u64, Vec<Repair>>,
    /// The last known leader. A leader change may schedule an extra fault at `follow_up_ms`.
    leader: Option<Host>,
    follow_up_ms: u64,
}

impl<'a> Faults<'a> {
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
            notes::reach("new leaders");
            self.follow_up_ms = now_ms() + magnitude(1..=500) * below(2);
        }
        self.split_replacement(hosts);
        let is_due = one_in(self.plan.fault_every_ms) || now_ms() + 1 == self.follow_up_ms;
        if let Some(fault) = pick(&self.plan.faults).filter(|_| is_due) {
            self.begin(*fault, hosts);
        }
    }

    /// Partitions the leader and the incoming node just before a replacement is replicated, which
    /// is right after the old node is retired. A replacement changes two voters at once, so the old
    /// and new quorums may not overlap.
    fn split_replacement(&mut self, hosts: &Hosts) {
        let Some(leader) = hosts.leader() else { return };
        let is_retired = |old: Host| leader.cluster.view().read().retired(old.into()).is_some();
        let begun = notes::with(|notes| notes.replacement.take_if(|(old, _)| is_retired(*old)));
        if let Some((_, new)) = begun.filter(|_| !one_in(3)) {
            notes::reach("faults: split replacements");
            self.cut(links_around([leader.id, new]), magnitude(1_000..=8_000));
        }
    }

    /// Repairs all active faults. Delayed messages still arrive, and blackholed connections stay
    /// broken.
    pub(super) fn end(self, hosts: &mut Hosts) {
        tracing::info!("the faults end");
        let repairs = self.repairs.into_values().flatten();
        repairs.for_each(|repair| repair(hosts));
    }

    fn begin(&mut self, fault: Fault, hosts: &mut Hosts) {
        let any_node = within(1..=hosts.nodes.len() as u64) as Host;
        let node = self.leader.filter(|_| one_in(2)).unwrap_or(any_node);
        let verifier = pick(&hosts.verifiers).expect("there are verifiers");
        let host = if one_in(6) {
            verifier.machine.host
        } else {
            node
        };
        let ms = magnitude(if one_in(3) { 10 } else { 500 }..=self.plan.fault_max_ms);
        tracing::info!(?fault, node, host, ms);
        notes::reach(fault.counted_as());
        match fault {
            Fault::CutLink if one_in(2) => self.cut(vec![(host, any_node)], ms),
            Fault::CutLink => self.cut(vec![(any_node, host)], ms),
            Fault::Partition => self.cut(partition(node, hosts.nodes.len()), ms),
            Fault::Late | Fault::Lost | Fault::Reset => disturb_connections(fault, host, ms),
            Fault::GivenUp => give_up_connections(any_node, ms.min(3_000)),
            Fault::Pause => {
                hosts.machine(host).pauses += 1;
                self.after(ms, move |hosts| hosts.machine(host).pauses -= 1);
            }
            Fault::Freeze => {
                let ms = ms.max(JUMP_MIN_MS);
                notes::with(|notes| notes.history.frozen_ms += ms * u64::from(host == node));
                self.freeze(hosts, host, ms);
            }
            Fault::Crash if host != node => restart_verifier(hosts, host),
            // A leader that restarts before an election keeps its followers.
            Fault::Crash if one_in(3) => self.crash(hosts, node, magnitude(1..=200)),
            Fault::Crash => self.crash(hosts, node, ms),
            Fault::PowerCut => self.cut_power(hosts, node, any_node, ms),
            Fault::SlowDisk => {
                hosts.node(node).disk.set_sync_ms(magnitude(5..=3_000));
                let usual_ms = self.plan.sync_ms;
                self.after(ms, move |hosts| hosts.node(node).disk.set_sync_ms(usual_ms));
            }
            Fault::FullDisk => {
                hosts.node(node).limit_disk(Some(below(2) * (40 << 20)));
                self.after(ms, move |hosts| hosts.node(node).limit_disk(None));
            }
            Fault::SlowLink => {
                limit_bandwidth(node, Some(magnitude(2..=250) as usize));
                self.after(ms, move |_| limit_bandwidth(node, None));
            }
            Fault::WrongRow if one_in(2) => _ = wrong_row::inject_in_memory(hosts.node(node)),
            Fault::WrongRow => {
                if wrong_row::inject_on_disk(hosts.node(node)) {
                    self.crash(hosts, node, magnitude(1..=ms));
                }
            }
            Fault::DamagedSnapshot => {
                if hosts.node(node).disk.damage_snapshot() {
                    notes::reach("snapshots damaged");
                }
            }
            Fault::Policy => hosts.node(node).call(policy::change),
            Fault::ClockStep => self.step_clock(hosts, host, ms),
            Fault::Transfer => hosts.node(node).call(async move |node| {
                let _ = node.cluster.transfer(Some(any_node.into())).await;
            }),
            Fault::Snapshot => hosts.node(node).call(async |node| {
                let _ = node.cluster.new_snapshot(Duration::from_secs(5)).await;
            }),
            Fault::Members => self.change_members(hosts, node, any_node),
        }
    }

    fn after(&mut self, ms: u64, repair: impl FnOnce(&mut Hosts) + 'static) {
        let repairs = self.repairs.entry(now_ms() + ms).or_default();
        repairs.push(Box::new(repair));
    }

    fn cut(&mut self, links: Vec<(Host, Host)>, ms: u64) {
        tracing::info!(?links, "cut");
        // Sometimes heal one host's links later than the rest.
        let later_ms = below(2) * within(1..=1_000);
        let late = pick(&links).expect("a cut has a link").1;
        for (from, to) in links {
            network::with(|network| network.cut(from, to));
            let ms = ms + later_ms * u64::from([from, to].contains(&late));
            self.after(ms, move |_| network::with(|network| network.mend(from, to)));
        }
    }

    fn crash(&mut self, hosts: &mut Hosts, node: Host, ms: u64) {
        if hosts.machine(node).has_process() {
            if one_in(2) {
                network::with(|network| network.power_off(node));
            }
            hosts.node(node).kill();
            self.after(ms, move |hosts| hosts.node(node).start_process());
        }
    }

    /// Crashes all nodes. After a long outage, `straggler` may restart late and `skewed` with a
    /// wrong clock.
    fn cut_power(&mut self, hosts: &mut Hosts, wrong: Host, late: Host, ms: u64) {
        let off_ms = if one_in(4) { within(0..=30_000) } else { 0 };
        let late_ms = if off_ms > 0 { below(2) * 8_000 } else { 0 };
        if late_ms > 0 {
            self.step_clock(hosts, wrong, off_ms + late_ms);
        }
        for node in 1..=hosts.nodes.len() as Host {
            let off_ms = off_ms + late_ms * u64::from(node == late);
            self.crash(hosts, node, off_ms + within(1..=ms.min(2_000)));
        }
    }

    fn freeze(&mut self, hosts: &mut Hosts, host: Host, ms: u64) {
        let begins_ms = within(1..=1_000);
        if one_in(2) {
            self.step_clock(hosts, host, begins_ms + ms);
        }
        self.after(begins_ms, move |hosts| hosts.machine(host).freezes += 1);
        self.after(begins_ms + ms, move |hosts| {
            hosts.machine(host).freezes -= 1
        });
    }

    /// Steps a wall clock unless one is already wrong, because the guarantees tolerate only one
    /// faulty clock.
    fn step_clock(&mut self, hosts: &mut Hosts, host: Host, ms: u64) {
        if hosts.machines().all(|it| it.wall_offset_ms == 0) {
            let step_ms = magnitude(10..=1 << 28) as i64 * if one_in(2) { 1 } else { -1 };
            tracing::info!(step_ms, "a wall clock steps");
            hosts.machine(host).wall_offset_ms = step_ms;
            self.after(ms, move |hosts| hosts.machine(host).wall_offset_ms = 0);
        }
    }

    fn change_members(&self, hosts: &mut Hosts, asked: Host, other: Host) {
        let new = hosts.nodes.len() as Host + 1;
        let Some(voters) = hosts.leader().map(|leader| leader.cluster.voters().0) else {
            return;
        };
        if voters > 3 && one_in(2) {
            hosts.node(asked).call(async move |node| {
                if node.cluster.remove(other.into()).await.is_ok() {
                    notes::reach("nodes removed");
                }
            });
        } else if voters < 5 && NODES.contains(&new) {
            hosts.nodes.push(NodeHost::start(new, self.plan));
            let node = hosts.node(asked).started();
            let replaced = Some(other).filter(|_| !one_in(3));
            let joining = async move { add_voter(node.await, new, replaced).await };
            hosts.machine(asked).spawn(joining);
        }
    }
}

/// Returns the links to cut to isolate `node`, sometimes together with a neighbor.
fn partition(node: Host, nodes: usize) -> Vec<(Host, Host)> {
    let other = node % nodes as Host + 1;
    let is_pair = if nodes < 5 { one_in(3) } else { !one_in(3) };
    links_around([node, if is_pair { other } else { node }])
}

/// Returns the links between `group` and the other nodes, in one or both directions.
fn links_around(apart: [Host; 2]) -> Vec<(Host, Host)> {
    let rest = || NODES.filter(|it| !apart.contains(it));
    let outward = apart.iter().flat_map(|from| rest().map(|to| (*from, to)));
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

fn disturb_connections(fault: Fault, host: Host, ms: u64) {
    let share = within(1..=5);
    network::with(|network| {
        for end in network.ends_around(host) {
            match fault {
                _ if !one_in(share) => {}
                Fault::Late => network.stall(end, ms),
                Fault::Lost => network.lose(end),
                _ => network.reset(end, 0),
            }
        }
    });
}

fn give_up_connections(host: Host, late_ms: u64) {
    let after_ms = magnitude(20..=500);
    network::with(|network| {
        for end in network.ends_of(host) {
            network.stall(end ^ 1, after_ms + late_ms);
            network.reset(end, after_ms);
        }
    });
}

fn restart_verifier(hosts: &mut Hosts, host: Host) {
    let mut verifiers = hosts.verifiers.iter_mut();
    let verifier = verifiers.find(|it| it.machine.host == host);
    verifier
        .map(VerifierHost::restart)
        .expect("the host exists");
}

async fn add_voter(node: Arc<Node>, id: Host, replaced: Option<Host>) {
    for _ in 0..JOIN_TRIES {
        let new = NewMember {
            node_id: id.into(),
            peer: peer_address(id),
            api: network::address(id, api::PORT).to_string(),
            store_uuid: None,
        };
        let _ = node.cluster.add_learner(new).await;
        sleep(Duration::from_millis(500)).await;
        if let Some(old) = replaced {
            notes::with(|notes| notes.replacement = Some((old, id)));
            if node.cluster.replace(old.into(), id.into()).await.is_ok() {
                return notes::reach("nodes replaced");
            }
        } else if node.cluster.promote(id.into()).await.is_ok() {
            return notes::reach("nodes added");
        }
    }
}
