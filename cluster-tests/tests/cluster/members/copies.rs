//! G1: a copy never displaces its original while that is running.

use cluster_tests::binary;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{wait_for, wait_for_finding};
use std::process::Command;

fn launch(scenario: &str) -> TestCluster {
    TestCluster::launch_with(
        ClusterPlan::new(scenario, 3)
            .spares(3)
            .release_binary(binary::with_faults()),
    )
}

fn wait_until_stopped_as_copy(cluster: &TestCluster, machine: u64) {
    wait_for(&format!("machine {machine} stops as a copy"), || {
        let is_saved = cluster.data_dir(machine).join("fenced").exists();
        (is_saved && cluster.log(machine).contains("this node's data is a copy")).then_some(())
    });
}

#[test]
fn clones_stop_and_production_keeps_serving() {
    let cluster = launch("clones");
    let client = cluster.client("test");
    let session = client.start_with_retry(1, "ada");
    for id in 1..=3 {
        cluster.pause(id);
        let mut copy = Command::new("cp");
        copy.arg("-a")
            .arg(cluster.data_dir(id))
            .arg(cluster.data_dir(id + 3));
        assert!(binary::spawn(&mut copy).unwrap().wait().unwrap().success());
        cluster.resume(id);
        cluster.wait_all_fresh();
        cluster.set_env(id + 3, "CURFEW__NODE__ID", &id.to_string());
    }
    client.revoke_with_retry(1, &session);
    cluster.set_env(6, "CURFEW__PEER__ADVERTISE", &cluster.peer(3));
    (4..=6).for_each(|machine| cluster.start(machine));
    (4..=6).for_each(|machine| wait_until_stopped_as_copy(&cluster, machine));
    wait_for_finding(&cluster, 1, "copy_refused");

    // The copies stay stopped even if they restart first.
    (1..=6).for_each(|machine| cluster.kill(machine));
    (1..=6).rev().for_each(|machine| cluster.start(machine));
    cluster.wait_fresh(&[1, 2, 3]);
    let probe = cluster.client("probe").without_retries();
    for id in 1..=3 {
        client.start_with_retry(id, "bob");
        assert!(
            client
                .authenticate(id, &session, ReadLevel::Strict)
                .is_rejected_with("session_revoked")
        );
        assert!(
            !probe
                .authenticate(id + 3, &session, ReadLevel::Local)
                .is_active()
        );
    }
}

/// Replaces the data of machine 3 with a restored backup, and leaves that machine stopped.
fn restore_on_one_machine(cluster: &TestCluster) {
    let backup = cluster.scratch_path("backup");
    cluster.run_command(&["backup", "--out", &backup]);
    cluster.kill(3);
    cluster.wipe(3);
    let [config, data_dir] = [cluster.config_file(3), cluster.data_dir(3)]
        .map(|path| path.to_str().expect("a UTF-8 path"));
    cluster.run_command(&[
        "restore",
        &backup,
        "--config",
        config,
        "--data-dir",
        data_dir,
    ]);
    cluster.wait_fresh(&[1, 2]);
}

fn assert_majority_survives_a_restart(cluster: &TestCluster) {
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start(3);
    wait_for("machine 3 has started", || cluster.status(3));
    (1..=2).for_each(|id| cluster.start(id));
    cluster.wait_fresh(&[1, 2]);
    cluster.client("test").start_with_retry(2, "ada");
}

#[test]
fn restored_node_stops_beside_a_live_majority() {
    let cluster = launch("restore_beside_majority");
    restore_on_one_machine(&cluster);
    cluster.start(3);
    wait_until_stopped_as_copy(&cluster, 3);
    wait_for_finding(&cluster, 1, "copy_refused");
    assert_majority_survives_a_restart(&cluster);
}

#[test]
fn restored_node_that_has_served_never_fences_a_live_majority() {
    let cluster = TestCluster::launch("late_restore_beside_majority", 3);
    restore_on_one_machine(&cluster);
    cluster.isolate(3);
    cluster.start(3);
    cluster.wait_fresh(&[3]);
    cluster.kill(3);
    cluster.heal();
    cluster.start(3);
    wait_for_finding(&cluster, 1, "other_cluster_runs");
    wait_for("machine 3 yields", || {
        cluster
            .log(3)
            .contains("which is still running")
            .then_some(())
    });
    assert_majority_survives_a_restart(&cluster);
}
