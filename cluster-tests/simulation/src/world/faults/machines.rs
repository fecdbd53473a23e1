//! Scenarios in which machines are cloned or replaced while clients keep working.

use super::steps::{
    advance_time, pick_leader_or_follower, run_on_leader, stop_follower, wait_for_leader,
};
use crate::world::hosts::{Hosts, NODES};
use crate::world::invariants::require;
use crate::world::node::{Node, NodeHost, peer_address};
use crate::world::plan::Plan;
use crate::world::{RECOVERY_MAX_MS, api, policy, recorder, workload, writes};
use curfew_consensus::raft::{NewMember, Role};
use curfew_model::domain::Policy;
use curfew_platform::clock::wait::sleep;
use history_checker::Violation;
use simulated_machine::network::{self, Host, Network};
use simulated_machine::rng::{below, one_in, pick, uniform};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Leaves a distant node enough time to reconnect after a short outage.
const REPLACE_AFTER_MS: u64 = 12_000;
const SHORT_OUTAGE_MS: u64 = 3_000;

pub(super) fn run_clones(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    let free_hosts = NODES.skip(plan.initial_nodes.into());
    let copies: Vec<_> = (1..=plan.initial_nodes)
        .zip(free_hosts)
        .map(|(id, host)| (id, host, hosts.node(id).disk.copy()))
        .collect();
    run_with_same_voters(plan, hosts, below(2) * uniform(1..=3_000))?;
    for (id, host, disk) in copies {
        // If the clone can't reach its original, the other members have to recognize it.
        if one_in(2) {
            network::with(|network| network.partition(host, id));
        }
        let clone = hosts.node(id).start_clone(host, disk, one_in(2));
        hosts.clones.push(clone);
    }
    run_with_same_voters(plan, hosts, 2_000)?;
    hosts.run_until("every clone stops", RECOVERY_MAX_MS, |hosts| {
        hosts.clones.iter().all(NodeHost::is_out_of_service)
    })?;
    // Anything that a member recorded about a clone would make it reject the original now.
    for host in &mut hosts.nodes {
        host.kill();
        host.start_process();
    }
    recorder::count_event("scenarios: clones refused");
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    Crash,
    FullDisk,
    Flapping,
    GracefulStop,
}

pub(super) fn run_replacement(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    use Failure::{Crash, Flapping, FullDisk, GracefulStop};
    set_intended_voters(hosts)?;
    let old = pick_leader_or_follower(hosts)?;
    if one_in(2) {
        add_deliberate_learner(plan, hosts)?;
    }
    let failure = *pick(&[Crash, Crash, FullDisk, Flapping, GracefulStop]).expect("not empty");
    tracing::info!(?failure, node = old);
    let new = if failure == Crash && one_in(2) {
        hosts.node(old).kill();
        run_with_same_voters(plan, hosts, uniform(0..=2 * REPLACE_AFTER_MS))?;
        start_spare(plan, hosts)
    } else {
        let new = start_spare(plan, hosts);
        hosts.run_until("the spare catches up", RECOVERY_MAX_MS, Hosts::are_ready)?;
        let restarted = stop_follower(hosts)?;
        run_with_same_voters(plan, hosts, SHORT_OUTAGE_MS)?;
        hosts.node(restarted).start_process();
        hosts.run_until("the follower returns", RECOVERY_MAX_MS, Hosts::are_ready)?;
        run_with_same_voters(plan, hosts, REPLACE_AFTER_MS)?;
        inject(failure, old, new, plan, hosts)?;
        new
    };
    wait_for_vote(new, plan, hosts)?;
    if one_in(2) {
        // The next leader may have to finish the swap.
        let leader = wait_for_leader(hosts)?.id;
        hosts.node(leader).kill();
        hosts.node(leader).start_process();
    }
    run_workload(plan, hosts, 2 * REPLACE_AFTER_MS)?;
    match failure {
        Crash | GracefulStop => hosts.node(old).start_process(),
        FullDisk => hosts.node(old).limit_disk(None),
        Flapping => {}
    }
    hosts.run_until(
        "the former voter returns as a spare",
        RECOVERY_MAX_MS,
        |hosts| hosts.are_ready() && !is_voter(hosts, old),
    )?;
    recorder::count_event("scenarios: unhealthy voters replaced");
    Ok(())
}

/// Node 3 is the only voter in its zone, and the spare is in another one.
pub(super) fn run_zone_outage(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    set_intended_voters(hosts)?;
    let spare = start_spare(plan, hosts);
    hosts.run_until("the spare catches up", RECOVERY_MAX_MS, Hosts::are_ready)?;
    hosts.node(3).kill();
    wait_for_vote(spare, plan, hosts)?;
    hosts.node(3).start_process();
    hosts.run_until("the zone returns", RECOVERY_MAX_MS, Hosts::are_ready)?;
    wait_for_vote(3, plan, hosts)?;
    recorder::count_event("scenarios: votes returned to a zone");
    Ok(())
}

pub(super) fn run_shutdown(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    set_intended_voters(hosts)?;
    let mut voters = shuffled_voters(plan);
    let mut spares = Vec::new();
    if one_in(2) {
        voters.truncate(NODES.len() - voters.len());
        for _ in &voters {
            spares.push(start_spare(plan, hosts));
            hosts.run_until("the spare catches up", RECOVERY_MAX_MS, Hosts::are_ready)?;
        }
        run_with_same_voters(plan, hosts, SHORT_OUTAGE_MS)?;
    }
    hosts.run_until("all calls complete", RECOVERY_MAX_MS, Hosts::are_idle)?;
    stop_gracefully(&voters, hosts)?;
    if spares.is_empty() {
        voters = shuffled_voters(plan);
        for id in voters.drain(..=voters.len() / 2) {
            hosts.node(id).start_process();
        }
    }
    hosts.run_until("the running nodes serve", RECOVERY_MAX_MS, |hosts| {
        let is_fresh = |node: Arc<Node>| node.cluster.freshness().fresh;
        hosts.leader().is_some_and(is_fresh) && spares.iter().all(|id| is_voter(hosts, *id))
    })?;
    for id in voters {
        hosts.node(id).start_process();
    }
    recorder::count_event("scenarios: graceful shutdowns");
    Ok(())
}

fn shuffled_voters(plan: &Plan) -> Vec<Host> {
    let mut voters: Vec<_> = (1..=plan.initial_nodes).collect();
    voters.sort_by_cached_key(|_| below(1_000));
    voters
}

/// Signals the nodes in this order, some at the same time. Each one exits as soon as it has drained.
fn stop_gracefully(ids: &[Host], hosts: &mut Hosts) -> Result<(), Violation> {
    let gap_max_ms = *pick(&[0, 50, 1_000, 5_000]).expect("not empty");
    let mut signal_ms = 0;
    let mut running = Vec::new();
    for id in ids {
        running.push((*id, signal_ms, Arc::new(AtomicBool::new(false))));
        signal_ms += uniform(0..=gap_max_ms);
    }
    let mut now_ms = 0;
    while !running.is_empty() {
        running.retain(|(id, signal_ms, has_drained)| {
            if *signal_ms == now_ms {
                let has_drained = has_drained.clone();
                hosts.node(*id).call(async move |node| {
                    node.cluster.drain().await;
                    has_drained.store(true, Ordering::Relaxed);
                });
            }
            let has_drained = has_drained.load(Ordering::Relaxed);
            if has_drained {
                hosts.node(*id).kill();
            }
            !has_drained
        });
        advance_time(hosts, 1)?;
        now_ms += 1;
    }
    Ok(())
}

fn inject(
    failure: Failure,
    old: Host,
    new: Host,
    plan: &Plan,
    hosts: &mut Hosts,
) -> Result<(), Violation> {
    match failure {
        Failure::Crash => hosts.node(old).kill(),
        Failure::FullDisk => hosts.node(old).limit_disk(Some(40 << 20)),
        Failure::Flapping => {
            for _ in 0..6 {
                set_links(old, Network::partition);
                run_workload(plan, hosts, REPLACE_AFTER_MS * 2 / 3)?;
                set_links(old, Network::heal);
                run_workload(plan, hosts, 1_000)?;
            }
            return hosts.run_until("the flapping voter has lost its vote", 0, |hosts| {
                is_voter(hosts, new)
            });
        }
        Failure::GracefulStop => {
            hosts.run_until("all calls complete", RECOVERY_MAX_MS, Hosts::are_idle)?;
            hosts
                .node(old)
                .call(async |node| node.cluster.drain().await);
            hosts.run_until("the node has drained", RECOVERY_MAX_MS, Hosts::are_idle)?;
            hosts.run_until("the node has given up its vote", 0, |hosts| {
                !is_voter(hosts, old)
            })?;
            hosts.node(old).kill();
            return Ok(());
        }
    }
    run_with_same_voters(plan, hosts, REPLACE_AFTER_MS * 3 / 4)
}

fn set_links(host: Host, change: fn(&mut Network, Host, Host)) {
    network::with(|network| {
        for other in NODES.filter(|other| *other != host) {
            change(network, host, other);
            change(network, other, host);
        }
    });
}

fn set_intended_voters(hosts: &mut Hosts) -> Result<(), Violation> {
    run_on_leader(hosts, async |node| {
        let command = {
            let state = node.cluster.view().read();
            let policy = Policy {
                voters: Some(node.plan.initial_nodes.into()),
                replace_after_ms: REPLACE_AFTER_MS,
                ..Policy::clone(state.policy())
            };
            policy::build_command(&node, &state, policy)
        };
        writes::propose_opaque(&node, command).await;
    })
}

fn start_spare(plan: &Plan, hosts: &mut Hosts) -> Host {
    let id = hosts.nodes.len() as Host + 1;
    hosts.nodes.push(NodeHost::start_from_template(id, plan));
    id
}

/// Whether the node is running and considers itself a voter.
fn is_voter(hosts: &Hosts, id: Host) -> bool {
    let mut nodes = hosts.started_nodes();
    nodes.any(|node| node.id == id && node.cluster.node_status().role != Role::Learner)
}

fn wait_for_vote(id: Host, plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    let has_intended_voters =
        |leader: Arc<Node>| leader.cluster.voter_counts().0 == usize::from(plan.initial_nodes);
    hosts.run_until(
        "the spare has taken a vote",
        REPLACE_AFTER_MS + RECOVERY_MAX_MS,
        |hosts| is_voter(hosts, id) && hosts.leader().is_some_and(has_intended_voters),
    )
}

fn run_workload(plan: &Plan, hosts: &mut Hosts, ms: u64) -> Result<(), Violation> {
    (0..ms).try_for_each(|_| {
        workload::tick(plan, hosts);
        hosts.tick()
    })
}

fn add_deliberate_learner(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    let id = hosts.nodes.len() as Host + 1;
    hosts.nodes.push(NodeHost::start(id, plan));
    let member = NewMember {
        node_id: id.into(),
        peer: peer_address(id),
        api: network::address(id, api::PORT).to_string(),
        store_uuid: None,
    };
    run_on_leader(hosts, async move |node| {
        while node.cluster.add_learner(member.clone()).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    })
}

/// Runs the workload, and then checks that the initial nodes are still the voters, at their own
/// addresses.
fn run_with_same_voters(plan: &Plan, hosts: &mut Hosts, ms: u64) -> Result<(), Violation> {
    run_workload(plan, hosts, ms)?;
    if let Some(leader) = hosts.leader() {
        let members = leader.cluster.member_addresses();
        let is_unchanged = leader.cluster.voter_counts().0 == usize::from(plan.initial_nodes)
            && NODES
                .skip(plan.initial_nodes.into())
                .all(|id| !is_voter(hosts, id))
            && (1..=plan.initial_nodes)
                .all(|id| members.get(&id.into()) == Some(&peer_address(id)));
        require(
            is_unchanged,
            "G1: the voters changed without a valid reason",
            &leader,
            || format!("the members are {members:?}"),
        );
    }
    recorder::take_violation()
}
