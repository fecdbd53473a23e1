//! Flips one bit in one node's state, and checks how the cluster responds.
//!
//! The bit is in a session's attributes, which don't affect authentication. The history checker's
//! rules therefore still apply to the corrupt node, except that its digests differ.

use crate::history::CallNumber;
use crate::world::RECOVERY_MAX_MS;
use crate::world::hosts::Hosts;
use crate::world::invariants::durability::DurabilityChecker;
use crate::world::invariants::require;
use crate::world::node::{Node, NodeHost};
use crate::world::recorder::{self, session_id};
use crate::world::shims::replace_state;
use curfew_state::{Loader, State};
use history_checker::Violation;
use simulated_machine::network::{Host, now_ms};
use simulated_machine::rng::below;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// How long a snapshot read that began before a dispute may take to finish.
const PENDING_READ_MAX_MS: u64 = 100;

#[derive(Default)]
pub(in crate::world) struct Corruption {
    session: Option<CallNumber>,
    /// Nodes that have ever held the corrupt row. Snapshots can spread it before it is detected.
    pub(in crate::world) holders: BTreeSet<Host>,
}

/// Returns a session's uncorrupted attributes, which uniquely identify its row.
pub(in crate::world) fn attributes(session: CallNumber) -> String {
    format!(r#"{{"login":{session}}}"#)
}

pub(in crate::world) fn has_corrupt_row(state: &State) -> bool {
    recorder::with(|recorder| recorder.corruption.session).is_some_and(|number| {
        let session = state.session(&session_id(number));
        session.is_some_and(|session| session.attributes.contains("mogin"))
    })
}

/// Corrupts a running node's state, as a bug in `apply` would. Returns `true` on success.
pub(super) fn inject_in_memory(host: &NodeHost) -> bool {
    let Some(node) = host.started_node() else {
        return false;
    };
    inject(host, "corrupt rows in memory", |session| {
        let state = node.cluster.view().read();
        if state.session(&session_id(session)).is_none() {
            return false;
        }
        let mut loader = Loader::new();
        let mut has_flipped = false;
        for (key, mut value) in state.rows() {
            has_flipped = has_flipped || flip_bit(&mut value, session);
            loader
                .add_row(&key, &value)
                .expect("the row is well formed");
        }
        let corrupted = loader.finish(state.last_applied());
        drop(state);
        replace_state(
            node.cluster.view(),
            corrupted.expect("the rows are consistent"),
        );
        has_flipped
    })
}

/// Corrupts the tables that the node will load on restart. Returns `true` on success.
pub(super) fn inject_on_disk(host: &NodeHost) -> bool {
    inject(host, "corrupt rows on disk", |session| {
        host.disk.corrupt_row(|value| flip_bit(value, session))
    })
}

/// Checks how a node responds to corruption. Called on every tick.
pub(in crate::world) fn check(host: &mut NodeHost, durability: &DurabilityChecker) {
    let snapshot_reads = host.disk.take_snapshot_reads();
    let Some(node) = host.started_node().filter(|_| host.machine.is_running()) else {
        return;
    };
    let Some(problem) = node.cluster.data_problem() else {
        host.disputed_ms = 0;
        if node.has_loaded_corrupt_row && node.cluster.freshness().fresh {
            check_serving(&node);
        }
        return;
    };
    if host.disputed_ms == 0 {
        recorder::count_event("nodes disputed or outvoted");
    }
    host.disputed_ms += 1;
    let holders = recorder::with(|recorder| recorder.corruption.holders.clone());
    let details = || format!("nodes {holders:?} have had a corrupt row; {problem}");
    let may_be_outvoted = holders.contains(&node.id) || durability.was_ever_majority(&holders);
    let rule = "G9: a node reports a mismatch although all states are correct";
    require(!holders.is_empty(), rule, &node, details);
    let rule = "G9: a correct node was disabled without a majority against it";
    require(!node.is_disabled() || may_be_outvoted, rule, &node, details);
    let rule = "G9: a disputed node is fresh";
    require(!node.cluster.freshness().fresh, rule, &node, details);
    let rule = "G9: a disputed node sends a snapshot";
    require(
        snapshot_reads == 0 || host.disputed_ms <= PENDING_READ_MAX_MS,
        rule,
        &node,
        details,
    );
}

/// Checks that a node that loaded the corrupt row doesn't serve, unless another node has the same
/// corruption.
pub(in crate::world) fn check_serving(node: &Node) {
    let is_unconfirmed = node.has_loaded_corrupt_row && is_corrupt(node) && !has_spread();
    let rule = "G9: a node serves a state that was corrupt when it was loaded";
    require(!is_unconfirmed, rule, node, || {
        "no other node has had the row".to_owned()
    });
}

/// Waits until all in-service members agree on the state. Returns `Break` if manual recovery is
/// needed, because no healthy majority remains or a member needs a snapshot from a disputed leader.
pub(in crate::world) fn wait_for_resolution(
    hosts: &mut Hosts,
) -> Result<ControlFlow<()>, Violation> {
    let holders = || recorder::with(|recorder| recorder.corruption.holders.clone());
    if holders().is_empty() {
        return Ok(ControlFlow::Continue(()));
    }
    let deadline_ms = now_ms() + RECOVERY_MAX_MS;
    while !is_resolved(hosts) && now_ms() < deadline_ms {
        hosts.tick()?;
    }
    if has_spread() && !hosts.durability.has_majority_without(&holders()) {
        recorder::count_event("corrupt rows copied to half of the voters");
        return Ok(ControlFlow::Break(()));
    }
    if !is_resolved(hosts) && is_waiting_for_snapshot(hosts) {
        recorder::count_event("disputes that need a recovery");
        return Ok(ControlFlow::Break(()));
    }
    hosts.run_until("the majority disables the corrupt node", 0, is_resolved)?;
    Ok(ControlFlow::Continue(()))
}

pub(super) fn is_corrupt(node: &Node) -> bool {
    has_corrupt_row(&node.cluster.view().read())
}

fn has_spread() -> bool {
    recorder::with(|recorder| recorder.corruption.holders.len() > 1)
}

fn is_resolved(hosts: &Hosts) -> bool {
    let is_settled = |id| {
        let node = hosts.nodes[id as usize - 1].started_node();
        node.is_some_and(|node| {
            node.is_disabled() || !is_corrupt(&node) && node.cluster.freshness().fresh
        })
    };
    let leader = hosts.leader();
    leader.is_some_and(|leader| {
        leader
            .cluster
            .member_addresses()
            .into_keys()
            .all(is_settled)
    })
}

/// Whether a member can't help resolve a dispute because it needs a snapshot from the disputed
/// leader.
fn is_waiting_for_snapshot(hosts: &Hosts) -> bool {
    let disk = |id| &hosts.nodes[id as usize - 1].disk;
    let leader = hosts
        .leader()
        .filter(|leader| leader.cluster.dispute().is_some());
    leader.is_some_and(|leader| {
        let purged = disk(u64::from(leader.id)).log_bounds().last_purged;
        let mut members = leader.cluster.member_addresses().into_keys();
        members.any(|id| purged.is_some_and(|entry| !disk(id).is_durable(entry)))
    })
}

/// Tries each session until `corrupt` succeeds. At most one row is corrupted per run.
fn inject(host: &NodeHost, label: &'static str, corrupt: impl Fn(CallNumber) -> bool) -> bool {
    if recorder::with(|recorder| recorder.corruption.session.is_some()) {
        return false;
    }
    let mut starts = recorder::with(|recorder| recorder.starts.clone());
    // The stored result of an idempotent write could contain a second copy of the attributes.
    starts.retain(|(_, params)| params.first_attempt.is_none());
    let first = below(starts.len() as u64 + 1) as usize;
    starts.rotate_left(first);
    let Some((session, _)) = starts.into_iter().find(|(session, _)| corrupt(*session)) else {
        return false;
    };
    tracing::info!(node = host.machine.host, session, "{label}");
    recorder::count_event(label);
    recorder::with(|recorder| {
        recorder.corruption.session = Some(session);
        recorder.corruption.holders.insert(host.machine.host);
    });
    true
}

/// Changes "login" to "mogin" if the row contains the session's attributes.
fn flip_bit(row: &mut [u8], session: CallNumber) -> bool {
    let marker = attributes(session).into_bytes();
    let offset = row.windows(marker.len()).position(|bytes| bytes == marker);
    offset.inspect(|offset| row[offset + 2] ^= 1).is_some()
}
