//! Steps that the scripted scenarios share.

use crate::world::RECOVERY_MAX_MS;
use crate::world::hosts::Hosts;
use crate::world::node::Node;
use history_checker::Violation;
use simulated_machine::network::Host;
use simulated_machine::rng::{one_in, pick};
use std::sync::Arc;

pub(super) fn wait_for_leader(hosts: &mut Hosts) -> Result<Arc<Node>, Violation> {
    hosts.run_until("a leader is elected", RECOVERY_MAX_MS, |hosts| {
        hosts.leader().is_some()
    })?;
    Ok(hosts.leader().expect("a leader was elected"))
}

pub(super) fn pick_follower(hosts: &mut Hosts) -> Result<Host, Violation> {
    let leader = wait_for_leader(hosts)?.id;
    let ids = hosts.started_nodes().map(|node| node.id);
    let followers: Vec<_> = ids.filter(|id| *id != leader).collect();
    Ok(*pick(&followers).expect("a majority is running"))
}

pub(super) fn pick_leader_or_follower(hosts: &mut Hosts) -> Result<Host, Violation> {
    if one_in(2) {
        Ok(wait_for_leader(hosts)?.id)
    } else {
        pick_follower(hosts)
    }
}

pub(super) fn stop_follower(hosts: &mut Hosts) -> Result<Host, Violation> {
    let id = pick_follower(hosts)?;
    hosts.node(id).kill();
    Ok(id)
}

/// Runs a task on the leader until it completes.
pub(super) fn run_on_leader<F>(
    hosts: &mut Hosts,
    task: impl FnOnce(Arc<Node>) -> F,
) -> Result<(), Violation>
where
    F: Future<Output = ()> + Send + 'static,
{
    let id = wait_for_leader(hosts)?.id;
    hosts.node(id).call(task);
    hosts.run_until("all calls complete", RECOVERY_MAX_MS, Hosts::are_idle)
}

pub(super) fn advance_time(hosts: &mut Hosts, ms: u64) -> Result<(), Violation> {
    (0..ms).try_for_each(|_| hosts.tick())
}
