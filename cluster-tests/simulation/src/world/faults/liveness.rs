//! The liveness phase: a random majority is healthy and connected, and must make progress however
//! the other nodes and their links have failed.

use crate::world::hosts::Hosts;
use crate::world::plan::Plan;
use crate::world::{RECOVERY_MAX_MS, recorder, workload};
use history_checker::Violation;
use simulated_machine::network::{self, Host};
use simulated_machine::rng::{below, one_in};

pub(in crate::world) fn check(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    let nodes = || 1..=plan.initial_nodes;
    let mut majority: Vec<Host> = nodes().collect();
    // A leader outside the majority is the most likely obstacle.
    if let Some(leader) = hosts.leader().filter(|_| !one_in(4)) {
        majority.retain(|node| *node != leader.id);
    }
    while majority.len() > nodes().len() / 2 + 1 {
        majority.swap_remove(below(majority.len() as u64) as usize);
    }
    let others = || nodes().filter(|node| !majority.contains(node));
    let stopped: Vec<_> = others().filter(|_| one_in(3)).collect();
    let cut: Vec<_> = others()
        .flat_map(|other| nodes().flat_map(move |node| [(other, node), (node, other)]))
        .filter(|(from, to)| from != to && one_in(3))
        .collect();
    tracing::info!(?majority, ?stopped, ?cut, "liveness phase");

    workload::write_on_all_nodes(hosts);
    stopped.iter().for_each(|node| hosts.node(*node).kill());
    network::with(|network| {
        cut.iter()
            .for_each(|(from, to)| network.partition(*from, *to))
    });
    // A leader outside the majority may keep a quorum without reaching all of these nodes.
    hosts.run_until(
        "a connected majority completes a write",
        RECOVERY_MAX_MS,
        |_| {
            recorder::with(|recorder| {
                majority
                    .iter()
                    .any(|node| recorder.recovered_nodes.contains(node))
            })
        },
    )?;
    network::with(|network| cut.iter().for_each(|(from, to)| network.heal(*from, *to)));
    stopped
        .iter()
        .for_each(|node| hosts.node(*node).start_process());
    recorder::count_event("liveness phases");
    Ok(())
}
