//! Scenarios in which machines are cloned or replaced while clients keep working.

use super::steps::{pick_leader_or_follower, run_on_leader, stop_follower, wait_for_leader};
use crate::world::hosts::{Hosts, NODES};
use crate::world::invariants::require;
use crate::world::node::{NodeHost, peer_address};
use crate::world::plan::Plan;
use crate::world::{RECOVERY_MAX_MS, api, policy, recorder, workload, writes};
use curfew_consensus::raft::NewMember;
use curfew_model::domain::Policy;
use curfew_platform::clock::wait::sleep;
use history_checker::Violation;
use simulated_machine::network::{self, Host};
use simulated_machine::rng::{below, one_in, uniform};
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

pub(super) fn run_replacement(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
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
    })?;
    let dead = pick_leader_or_follower(hosts)?;
    if one_in(2) {
        add_deliberate_learner(plan, hosts)?;
    }
    let new = hosts.nodes.len() as Host + 1;
    if one_in(2) {
        hosts.nodes.push(NodeHost::start_from_template(new, plan));
        hosts.run_until("the spare catches up", RECOVERY_MAX_MS, Hosts::are_ready)?;
        let restarted = stop_follower(hosts)?;
        run_with_same_voters(plan, hosts, SHORT_OUTAGE_MS)?;
        hosts.node(restarted).start_process();
        hosts.run_until("the follower returns", RECOVERY_MAX_MS, Hosts::are_ready)?;
        hosts.node(dead).kill();
        run_with_same_voters(plan, hosts, REPLACE_AFTER_MS)?;
    } else {
        network::with(|network| network.power_off(dead));
        hosts.node(dead).kill();
        run_with_same_voters(plan, hosts, uniform(0..=2 * REPLACE_AFTER_MS))?;
        hosts.nodes.push(NodeHost::start_from_template(new, plan));
    }
    let timeout_ms = REPLACE_AFTER_MS + RECOVERY_MAX_MS;
    hosts.run_until("the dead voter is retired", timeout_ms, |hosts| {
        hosts.started_nodes().any(|node| {
            node.cluster
                .view()
                .read()
                .retired_store_uuid(dead.into())
                .is_some()
        })
    })?;
    if one_in(2) {
        // The next leader has to finish the swap.
        let leader = wait_for_leader(hosts)?.id;
        hosts.node(leader).kill();
        hosts.node(leader).start_process();
    }
    hosts.run_until(
        "the new node has taken the dead voter's place",
        timeout_ms,
        |hosts| {
            hosts.leader().is_some_and(|leader| {
                let members = leader.cluster.member_addresses();
                members.contains_key(&new.into())
                    && !members.contains_key(&dead.into())
                    && leader.cluster.voter_counts().0 == usize::from(plan.initial_nodes)
            })
        },
    )?;
    recorder::count_event("scenarios: dead voters replaced");
    Ok(())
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
    for _ in 0..ms {
        workload::tick(plan, hosts);
        hosts.tick()?;
    }
    if let Some(leader) = hosts.leader() {
        let members = leader.cluster.member_addresses();
        let is_unchanged = leader.cluster.voter_counts().0 == usize::from(plan.initial_nodes)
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
