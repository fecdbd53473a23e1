//! The cluster tests, also called stories. Each file opens with the steps of its test. A test
//! starts a fresh cluster and waits for facts instead of sleeping. At the end it usually checks the
//! recorded history and that all state digests are equal (`facts::happy_end`).
//!
//! The tests start in the order of their names. `t01` takes longest, mostly by waiting, so it
//! starts first and others run beside it.

mod console;
mod service;
mod t01_rotation_under_load;
mod t02_table;
mod t10_start_anywhere;
mod t11_racing_starts;
mod t12_sessions_per_user;
mod t13_parallel_refreshes;
mod t14_keyed_starts;
mod t15_retried_start_revives_nothing;
mod t16_idle_edge;
mod t17_policy;
mod t18_behind_by_a_moment;
mod t20_revoke_on_a_follower;
mod t21_leader_killed_mid_revocation;
mod t22_issued_before;
mod t23_revoked_while_logging_in;
mod t30_all_killed;
mod t31_join_by_snapshot;
mod t32_wiped_disk;
mod t33_damaged_directory;
mod t34_lost_majority;
mod t35_backup_under_load;
mod t36_disk_copies;
mod t40_paused_follower;
mod t41_paused_leader;
mod t42_minority;
mod t43_paused_streams;
mod t44_late_responses;
mod t45_everywhere_under_faults;
mod t46_two_protocols_under_partitions;
mod t47_accepting_while_stale;
mod t48_far_apart;
mod t50_feed_over_a_snapshot;
mod t51_feed_under_leader_kills;
mod t52_ack_on_any_node;
mod t53_stalled_subscriber;
mod t53_verifier_library;
mod t54_confirmed_everywhere;
mod t55_very_many_revocations;
mod t56_examples;
mod t57_sidecar;
mod t58_python_verifier;
mod t59_everywhere;
mod t60_first_start;
mod t61_drain;
mod t62_another_secret;
mod t63_behind_a_buffer;
mod t64_wrong_walls;
mod t65_renumbered_machines;
mod t66_three_machines;
mod t67_join_by_invitation;
mod t68_rolling_upgrade;
mod t69_five_machines;
mod t70_clock_steps;
mod t71_recover_clock;
mod t72_rewrap_of_stored_sessions;
mod t73_fields_under_a_new_leader;
mod t74_sentinels;
mod t75_providers_and_webhooks;
mod t77_doctor;
mod t79_six_commands;
mod t80_no_faults_in_a_release;
mod t81_the_sync_is_real;
mod t82_bench;
mod t83_soak;
mod t84_existing_applications;
mod t85_late_writes;
mod t86_pages_without_a_leader;
mod t87_acting;
mod t88_receipts_and_activity;
mod t89_applications_lose_their_node;
mod t90_console_first_application;
mod t91_withdrawal;
mod t92_api_keys;
mod t93_after_a_theft;
mod t94_console;
mod t95_demo;
mod t96_console_cluster;
mod t97_console_of_many_sessions;
mod t98_console_dialogs;
mod t99_console_addresses;

use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession, WriteOutcome};
use cluster_tests::cluster::{PATIENCE, TestCluster};
use cluster_tests::facts::wait_until;
use cluster_tests::machines::{NetworkMachines, said_by};
use serde_json::{Value, json};

/// Settings under which a snapshot purges all log entries that it covers.
const SHORT_LOG: &str = "[raft]\npurge_keep_entries = 0\n";

/// Settings under which nodes keep their leader and stay fresh beside a browser, which uses all
/// processors for seconds.
const BESIDE_A_BROWSER: &str =
    "[raft]\nelection_min_ms = 2000\nelection_max_ms = 3000\n[policy]\nmax_staleness_ms = 20000\n";

/// Makes each of these nodes take a snapshot and purge its log up to there. A leader among them
/// then has only the snapshot to send to a new node. Returns an index that every one of the
/// snapshots covers.
#[track_caller]
#[expect(
    clippy::cast_precision_loss,
    reason = "an index of a story is small, and a metric is a float"
)]
fn snapshot_and_purge(cluster: &TestCluster, nodes: &[u64]) -> u64 {
    let client = cluster.client("snapshot");
    let applied = |node| cluster.status(node).and_then(|it| it.node.applied_index);
    let reached = nodes
        .iter()
        .filter_map(|node| applied(*node))
        .max()
        .expect("something is applied");
    for node in nodes {
        cluster.applied(*node, reached);
        client
            .admin(
                *node,
                "POST",
                "/admin/v1/cluster/snapshots",
                Some(&json!({})),
            )
            .done("a snapshot");
        wait_until(
            &format!("node {node} has given up its log up to {reached}"),
            PATIENCE,
            || {
                let purged = cluster.metric(*node, "curfew_raft_purged_index");
                if purged >= reached as f64 {
                    Ok(())
                } else {
                    Err(format!("it is at {purged}"))
                }
            },
        );
    }
    reached
}

/// Makes an invitation for `uses` nodes, on machine 1.
fn invitation(machines: &NetworkMachines, uses: u64) -> String {
    wait_until("machine 1 invites", PATIENCE, || {
        let invited = machines.curfew(1, &["cluster", "invite", "--uses", &uses.to_string()]);
        if invited.status.success() {
            Ok(String::from_utf8_lossy(&invited.stdout).trim().to_owned())
        } else {
            Err(said_by(&invited))
        }
    })
}

/// The ids of the voters, as the node of a machine sees them.
fn voters(machines: &NetworkMachines, machine: u64) -> Result<Vec<u64>, String> {
    Ok(machines
        .members(machine)?
        .iter()
        .filter(|member| member["voter"] == true)
        .filter_map(|member| member["node_id"].as_u64())
        .collect())
}

/// Waits until the leader reaches a node.
fn reachable(machines: &NetworkMachines, machine: u64, node: u64) {
    wait_until(&format!("node {node} is reachable"), PATIENCE, || {
        let members = machines.members(machine)?;
        let is_there = members.iter().any(|member| {
            member["node_id"] == node && member["reachable"] == true && member["lag_ms"].is_u64()
        });
        if is_there {
            Ok(())
        } else {
            Err(format!("{members:?}\n{}", machines.log(node)))
        }
    });
}

/// Waits until the log of a machine contains `what`.
fn said(machines: &NetworkMachines, machine: u64, what: &str) {
    wait_until(
        &format!("machine {machine} says {what:?}"),
        PATIENCE,
        || {
            let log = machines.log(machine);
            if log.contains(what) { Ok(()) } else { Err(log) }
        },
    );
}

/// Adds a started, empty node as a learner.
#[track_caller]
fn add_member(cluster: &TestCluster, leader: u64, id: u64) {
    let client = cluster.client("members");
    wait_until(&format!("node {id} is added"), PATIENCE, || {
        let body = json!({"node_id": id, "peer": cluster.peer(id), "api": cluster.api(id)});
        match client.admin(leader, "POST", "/admin/v1/cluster/members", Some(&body)) {
            WriteOutcome::Done(_) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// Changes the policy through a node; returns the position of the change.
#[track_caller]
fn change_policy(cluster: &TestCluster, node: u64, change: &Value) -> String {
    let client = cluster.client("policy");
    wait_until(
        &format!("the policy is changed by {change}"),
        PATIENCE,
        || match client.admin(node, "PUT", "/admin/v1/policy", Some(change)) {
            WriteOutcome::Done(answer) => answer
                .position
                .ok_or_else(|| "a write without a position".to_owned()),
            other => Err(format!("{other:?}")),
        },
    )
}

/// Sends several requests to a paused node, resumes it once its kernel has received them all, and
/// sends more requests right afterwards.
fn ask_a_sleeper(
    cluster: &TestCluster,
    sleeper: u64,
    session: &StartedSession,
) -> Vec<ReadOutcome> {
    let client = cluster.client("asks a sleeper");
    let level = |number| {
        if number % 3 == 0 {
            ReadLevel::Strict
        } else {
            ReadLevel::Local
        }
    };
    let held: Vec<_> = (0..6)
        .map(|number| client.authenticate_held(sleeper, session, level(number)))
        .collect();
    cluster.resume(sleeper);
    let mut seen: Vec<ReadOutcome> = (0..10)
        .map(|number| client.authenticate(sleeper, session, level(number)))
        .collect();
    seen.extend(
        held.into_iter()
            .map(cluster_tests::client::PendingRead::answer),
    );
    seen
}
