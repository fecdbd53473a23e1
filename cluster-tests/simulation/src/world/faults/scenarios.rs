//! Scripted faults with deadlines. Random faults are repaired before the simulator checks for
//! progress, so they can't show that a cluster recovers quickly, or while a fault persists.

use super::steps::{
    advance_time, pick_leader_or_follower, run_on_leader, stop_follower, wait_for_leader,
};
use super::{corruption, limit_bandwidth, machines};
use crate::history::{NewSession, Request};
use crate::world::hosts::Hosts;
use crate::world::invariants::require;
use crate::world::plan::Plan;
use crate::world::{RECOVERY_MAX_MS, policy, recorder, workload, writes};
use curfew_model::command::{Command, DeleteExpired, Start};
use curfew_model::domain::Policy;
use futures::future::join_all;
use history_checker::Violation;
use simulated_machine::network::{self, Host};
use simulated_machine::rng::{log_uniform, one_in, uniform};
use std::time::Duration;

/// Time allowed to detect a corrupt row or report a stalled follower.
const DETECTION_MAX_MS: u64 = 10_000;
/// The documented time from detecting a mismatch until the healthy majority serves again.
const RESUME_MAX_MS: u64 = 10_000;
/// How long a scenario watches for something that must not happen.
const OBSERVATION_MS: u64 = 5_000;
const LARGE_SESSION_BYTES: usize = 50_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::world) enum Scenario {
    /// One node has a corrupt row while all voters are running.
    Outvote,
    /// One node has a corrupt row while too few voters are running to outvote it.
    Dispute,
    /// A follower catches up over a link that stays slow.
    SlowCatchUp,
    /// A follower needs a snapshot, and every copy of the snapshot is damaged.
    SnapshotRebuild,
    /// A follower needs a snapshot, but has no disk space for it.
    SnapshotWithoutSpace,
    /// Copies of running nodes start on other machines.
    Clones,
    /// A voter fails or stops, and an empty node starts before or after that.
    Replacement,
    /// A zone fails for long enough to lose its vote.
    ZoneOutage,
    /// Voters stop gracefully in a random order, with or without spares.
    Shutdown,
}

impl Scenario {
    pub(in crate::world) const ALL: &[Self] = &[
        Self::Outvote,
        Self::Dispute,
        Self::SlowCatchUp,
        Self::SnapshotRebuild,
        Self::SnapshotWithoutSpace,
        Self::Clones,
        Self::Replacement,
        Self::ZoneOutage,
        Self::Shutdown,
    ];

    pub(in crate::world) fn run(self, plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
        hosts.run_until("all calls complete", RECOVERY_MAX_MS, Hosts::are_idle)?;
        // The random policy could reject the sessions that a scenario needs.
        run_on_leader(hosts, async |node| {
            let policy = Policy {
                max_staleness_ms: node.plan.initial_policy.max_staleness_ms,
                ..Policy::default()
            };
            let command = policy::build_command(&node, &node.cluster.view().read(), policy);
            writes::propose_opaque(&node, command).await;
            writes::write(node, Request::Start(login_params())).await;
        })?;
        advance_time(hosts, uniform(0..=1_000))?;
        tracing::info!(scenario = ?self);
        match self {
            Self::Outvote => run_outvote(plan, hosts),
            Self::Dispute => run_dispute(plan, hosts),
            Self::SlowCatchUp => run_slow_catch_up(hosts),
            Self::SnapshotRebuild => run_snapshot_rebuild(hosts),
            Self::SnapshotWithoutSpace => run_snapshot_without_space(hosts),
            Self::Clones => machines::run_clones(plan, hosts),
            Self::Replacement => machines::run_replacement(plan, hosts),
            Self::ZoneOutage => machines::run_zone_outage(plan, hosts),
            Self::Shutdown => machines::run_shutdown(plan, hosts),
        }
    }
}

fn run_outvote(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    let id = pick_leader_or_follower(hosts)?;
    corrupt_row(hosts, id, one_in(3), |hosts| {
        // If all nodes restart, the corrupt node can win the election.
        let restarted = if one_in(2) {
            id..=id
        } else {
            1..=plan.initial_nodes
        };
        for id in restarted {
            hosts.node(id).kill();
            hosts.node(id).start_process();
        }
    })?;
    workload::write_on_all_nodes(hosts);
    hosts.run_until(
        "the majority disables the corrupt node and resumes",
        RESUME_MAX_MS,
        |hosts| {
            hosts
                .started_nodes()
                .all(|node| node.is_disabled() || !corruption::is_corrupt(&node))
                && workload::all_members_have_written(hosts)
        },
    )?;
    recorder::count_event("scenarios: corrupt nodes outvoted");
    Ok(())
}

fn run_dispute(plan: &Plan, hosts: &mut Hosts) -> Result<(), Violation> {
    let stopped = (0..(plan.initial_nodes - 1) / 2).map(|_| stop_follower(hosts));
    let stopped = stopped.collect::<Result<Vec<_>, _>>()?;
    if one_in(2) {
        purge_log(hosts, stopped[0])?;
    }
    let id = pick_leader_or_follower(hosts)?;
    corrupt_row(hosts, id, one_in(2), |hosts| {
        // Unresponsive voters delay the first comparison, and the node must not serve meanwhile.
        network::with(|network| stopped.iter().for_each(|id| network.power_off(*id)));
        hosts.node(id).kill();
        hosts.node(id).start_process();
    })?;
    advance_time(hosts, OBSERVATION_MS)?;
    for node in hosts.started_nodes() {
        let rule = "G9: a node was disabled although no majority agrees";
        require(!node.is_disabled(), rule, &node, || {
            format!("nodes {stopped:?} are stopped")
        });
    }
    for id in stopped {
        hosts.node(id).start_process();
    }
    recorder::count_event("scenarios: disputes without a majority");
    Ok(())
}

fn run_slow_catch_up(hosts: &mut Hosts) -> Result<(), Violation> {
    let id = stop_follower(hosts)?;
    let sessions = uniform(10..=40) as usize;
    run_on_leader(hosts, async move |node| {
        let commands = (0..sessions).map(|number| {
            Command::Start(Start {
                attributes: format!(r#"{{"padding":"{}"}}"#, "x".repeat(LARGE_SESSION_BYTES)),
                ..writes::build_start(&node, usize::MAX - number, login_params())
            })
        });
        join_all(commands.map(|command| writes::propose_opaque(&node, command))).await;
    })?;
    if one_in(2) {
        purge_log(hosts, id)?;
    }
    let bytes_per_ms = log_uniform(20..=250) as usize;
    limit_bandwidth(id, Some(bytes_per_ms));
    hosts.node(id).start_process();
    let transfer_ms = (sessions * LARGE_SESSION_BYTES / bytes_per_ms) as u64;
    tracing::info!(
        id,
        bytes_per_ms,
        transfer_ms,
        "a follower restarts on a slow link"
    );
    // Heartbeats share the link, and the leader may resend a batch while it locates the log's end.
    wait_for_catch_up(hosts, id, 2 * transfer_ms + RESUME_MAX_MS)?;
    recorder::count_event("scenarios: catch-ups on a slow link");
    Ok(())
}

fn run_snapshot_rebuild(hosts: &mut Hosts) -> Result<(), Violation> {
    let id = stop_follower(hosts)?;
    purge_log(hosts, id)?;
    for host in &hosts.nodes {
        host.disk.damage_snapshot();
    }
    hosts.node(id).start_process();
    wait_for_catch_up(hosts, id, RECOVERY_MAX_MS)?;
    recorder::count_event("scenarios: damaged snapshots rebuilt");
    Ok(())
}

fn run_snapshot_without_space(hosts: &mut Hosts) -> Result<(), Violation> {
    let id = stop_follower(hosts)?;
    purge_log(hosts, id)?;
    // This is enough space for log entries, but not for a snapshot.
    hosts.node(id).limit_disk(Some(8 << 20));
    hosts.node(id).start_process();
    hosts.run_until(
        "the follower reports its lack of space",
        DETECTION_MAX_MS,
        |hosts| {
            let follower = hosts.started_nodes().find(|node| node.id == id);
            let problem = follower.and_then(|node| node.cluster.replication_problem());
            problem.is_some_and(|problem| problem.contains("disk space"))
        },
    )?;
    advance_time(hosts, uniform(0..=OBSERVATION_MS))?;
    hosts.node(id).limit_disk(None);
    wait_for_catch_up(hosts, id, RECOVERY_MAX_MS)?;
    recorder::count_event("scenarios: snapshots that waited for space");
    Ok(())
}

fn login_params() -> NewSession {
    NewSession {
        user: Some(0),
        ..NewSession::default()
    }
}

/// Makes the running nodes purge entries that a stopped follower lacks.
fn purge_log(hosts: &mut Hosts, stopped: Host) -> Result<(), Violation> {
    run_on_leader(hosts, async |node| {
        let write =
            |_| writes::propose_opaque(&node, Command::DeleteExpired(DeleteExpired { max: 0 }));
        join_all((0..node.plan.log_keep_entries + 2).map(write)).await;
    })?;
    for host in &hosts.nodes {
        host.call(async |node| {
            let _ = node.cluster.barrier().await;
            let _ = node.cluster.ensure_snapshot(Duration::from_secs(5)).await;
        });
    }
    let last = hosts.node(stopped).disk.log_bounds().last;
    hosts.run_until("the logs are purged", RECOVERY_MAX_MS, |hosts| {
        let mut running = hosts.nodes.iter().filter(|host| host.machine.has_process());
        running.all(|host| host.disk.log_bounds().last_purged > last)
    })
}

/// Corrupts a row and waits for its detection. If the row is on disk, `restart` must make the node
/// load it.
fn corrupt_row(
    hosts: &mut Hosts,
    id: Host,
    prefers_disk: bool,
    restart: impl FnOnce(&mut Hosts),
) -> Result<(), Violation> {
    if prefers_disk && corruption::inject_on_disk(hosts.node(id)) {
        restart(hosts);
        advance_time(hosts, 100)?;
    } else {
        corruption::inject_in_memory(hosts.node(id));
    }
    wait_for_detection(hosts)
}

/// Waits until the corrupt row is detected or deleted.
fn wait_for_detection(hosts: &mut Hosts) -> Result<(), Violation> {
    // Nodes compare the digests that they recorded after an entry, so the log must advance.
    workload::write_on_all_nodes(hosts);
    hosts.run_until(
        "a node detects the corrupt row",
        DETECTION_MAX_MS,
        |hosts| {
            hosts
                .started_nodes()
                .any(|node| node.cluster.data_problem().is_some())
                || !hosts
                    .started_nodes()
                    .any(|node| corruption::is_corrupt(&node))
        },
    )
}

fn wait_for_catch_up(hosts: &mut Hosts, id: Host, timeout_ms: u64) -> Result<(), Violation> {
    let index = wait_for_leader(hosts)?.cluster.last_applied();
    hosts.run_until("the follower catches up", timeout_ms, |hosts| {
        hosts
            .started_nodes()
            .any(|node| node.id == id && node.cluster.last_applied() >= index)
    })
}
