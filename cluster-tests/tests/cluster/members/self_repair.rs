//! G1: the cluster replaces machines and disks without an operator. These tests identify machines
//! by their numbers, because the cluster chooses the node IDs.

use cluster_tests::binary;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{assert_holds_for, wait_for_finding, wait_until};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

const WAIT_SECONDS: u64 = 4;
const LONGER_THAN_THE_WAIT: Duration = Duration::from_secs(WAIT_SECONDS + 2);

/// Prepares three initial members, and spare machines that share one launch template.
fn prepare(scenario: &str, spares: u64) -> TestCluster {
    let plan = ClusterPlan::new(scenario, 3)
        .spares(spares)
        .release_binary(binary::with_faults())
        .settings(&format!(
            "[policy]\nvoters = 3\nreplace_after_seconds = {WAIT_SECONDS}"
        ));
    let cluster = TestCluster::prepare(plan);
    let addresses: Vec<_> = (1..=3 + spares)
        .map(|machine| cluster.peer(machine))
        .collect();
    for machine in 4..=3 + spares {
        cluster.set_env(machine, "CURFEW__NODE__ID", "1");
        cluster.set_env(machine, "CURFEW__CLUSTER__JOIN", &format!("{addresses:?}"));
    }
    cluster
}

/// Checks that exactly these machines vote, and that they and the learners are fresh. Machines that
/// have stopped may still be spares.
fn check_members(cluster: &TestCluster, voters: &[u64], learners: &[u64]) -> Result<(), String> {
    let mut expected = BTreeSet::new();
    let mut views = Vec::new();
    for machine in voters.iter().chain(learners) {
        let status = cluster.status(*machine).filter(|status| status.node.fresh);
        let status = status.ok_or_else(|| format!("machine {machine} is not fresh"))?;
        expected.insert((status.node_id, voters.contains(machine)));
        views.push(BTreeSet::from_iter(
            status
                .members
                .iter()
                .map(|member| (member.node_id, member.voter)),
        ));
    }
    let is_expected = |view: &BTreeSet<(u64, bool)>| {
        view.is_superset(&expected) && view.difference(&expected).all(|(_, is_voter)| !is_voter)
    };
    if views.iter().all(is_expected) {
        Ok(())
    } else {
        Err(format!("expected {expected:?}, found {views:?}"))
    }
}

#[track_caller]
fn wait_for_members(cluster: &TestCluster, voters: &[u64], learners: &[u64]) {
    wait_until(
        &format!("machines {voters:?} vote, and {learners:?} don't"),
        || check_members(cluster, voters, learners),
    );
}

/// Repeats a command until it prints `text`, whatever its exit status.
#[track_caller]
fn wait_for_output(cluster: &TestCluster, arguments: &[&str], text: &str) {
    wait_until(text, || {
        let output = cluster.command(arguments).output().expect("it runs");
        let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        output.contains(text).then_some(()).ok_or(output)
    });
}

#[test]
fn dead_machines_are_replaced_whichever_starts_first() {
    let cluster = prepare("instance_refresh", 3);
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let [kept, revoked] = ["ada", "bob"].map(|user| client.start_with_retry(1, user));
    client.revoke_with_retry(1, &revoked);
    for old in 1..=3 {
        let new = old + 3;
        if old == 2 {
            cluster.kill(old);
            cluster.start(new);
        } else {
            cluster.start(new);
            wait_for_members(&cluster, &[old, old + 1, old + 2], &[new]);
            cluster.kill(old);
        }
        wait_for_members(&cluster, &[old + 1, old + 2, new], &[]);
    }
    assert!(client.authenticate(6, &kept, ReadLevel::Strict).is_active());
    assert!(
        client
            .authenticate(6, &revoked, ReadLevel::Strict)
            .is_rejected_with("session_revoked")
    );

    // Machine 1 returns after its removal. The machines in its settings and its membership are gone.
    let admin = format!("http://{}", cluster.admin(6));
    cluster.run_command(&["cluster", "remove", "1", "--admin-url", &admin]);
    cluster.set_env(
        1,
        "CURFEW__CLUSTER__JOIN",
        &format!("{:?}", [cluster.peer(5)]),
    );
    fs::write(cluster.data_dir(1).join("notes.txt"), "an operator's file").unwrap();
    cluster.start(1);
    wait_for_members(&cluster, &[4, 5, 6], &[1]);
    assert!(cluster.data_dir(1).join("before-rejoin/FORMAT").exists());
    let audit = cluster.run_command(&["audit", "list", "--json"]);
    for old in 1..=3 {
        assert!(
            audit.contains(&format!("replace node {old} with node {}", old + 3)),
            "{audit}"
        );
    }
}

#[test]
fn cluster_follows_the_voters_file_after_losing_a_disk() {
    let cluster = prepare("scaling", 2);
    let file = cluster.scratch_path("voters");
    fs::write(&file, "3").unwrap();
    (1..=5).for_each(|machine| cluster.set_env(machine, "CURFEW__CLUSTER__VOTERS_FILE", &file));
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster.kill(2);
    cluster.wipe(2);
    cluster.start(2);
    wait_for_members(&cluster, &[1, 2, 3], &[]);
    // An operator may not notice that the node has already joined by itself.
    cluster.run_command(&["cluster", "admit", "2"]);

    for _ in 0..2 {
        fs::write(&file, "\u{feff}5\r\n").unwrap();
        (4..=5).for_each(|machine| cluster.start(machine));
        wait_for_members(&cluster, &[1, 2, 3, 4, 5], &[]);
        fs::write(&file, "3").unwrap();
        (4..=5).for_each(|machine| cluster.kill(machine));
        wait_for_members(&cluster, &[1, 2, 3], &[]);
    }
}

#[test]
fn deliberate_learner_never_replaces_a_voter() {
    let cluster = prepare("deliberate_learner", 1);
    cluster.set_env(4, "CURFEW__NODE__ID", "4");
    (1..=4).for_each(|machine| cluster.start(machine));
    cluster.wait_fresh(&[1, 2, 3]);
    wait_until("machine 4 waits for an operator", || {
        let reason = cluster
            .status(4)
            .and_then(|status| status.waiting_for)
            .unwrap_or_default();
        reason
            .contains("add it as node 4")
            .then_some(())
            .ok_or(reason)
    });
    cluster.run_command(&[
        "cluster",
        "add",
        "4",
        "--peer",
        &cluster.peer(4),
        "--api",
        &cluster.api(4),
    ]);
    wait_for_members(&cluster, &[1, 2, 3], &[4]);
    cluster.kill(4);
    cluster.wipe(4);
    cluster.start(4);
    wait_for_members(&cluster, &[1, 2, 3], &[4]);

    cluster.kill(3);
    cluster.wait_fresh(&[1, 2]);
    assert_holds_for("node 3 stays a voter", LONGER_THAN_THE_WAIT, || {
        cluster.status(1).is_none_or(|status| {
            status
                .members
                .iter()
                .any(|member| member.node_id == 3 && member.voter)
        })
    });
    cluster.start(3);
    wait_for_members(&cluster, &[1, 2, 3], &[4]);
}

#[test]
fn empty_founders_form_no_cluster_beside_a_survivor() {
    let cluster = prepare("survivor", 1);
    (1..=4).for_each(|machine| cluster.start(machine));
    wait_for_members(&cluster, &[1, 2, 3], &[4]);
    (1..=4).for_each(|machine| cluster.kill(machine));
    (1..=3).for_each(|machine| cluster.wipe(machine));
    cluster.set_env(
        1,
        "CURFEW__CLUSTER__JOIN",
        &format!("{:?}", [cluster.peer(4)]),
    );
    let wait_for_reason = |text: &str| {
        wait_until(text, || {
            let reason = cluster
                .status(1)
                .and_then(|status| status.waiting_for)
                .unwrap_or_default();
            reason.contains(text).then_some(()).ok_or(reason)
        });
    };
    cluster.start_all();
    wait_for_reason("must confirm that it is empty");

    // The survivor is remembered after it stops.
    cluster.start(4);
    wait_for_reason("leader");
    cluster.kill(4);
    wait_for_reason("has survived");
}

#[test]
fn node_that_joins_right_after_a_failure_is_a_replacement_by_default() {
    let cluster = prepare("default_replacement", 1);
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster.run_command(&["policy", "set", "voters=null"]);
    let dead = cluster.any_follower();
    cluster.kill(dead);
    cluster.start(4);
    wait_for_members(&cluster, &cluster.running(), &[]);
}

#[test]
fn rolling_replacement_is_safe_at_full_speed() {
    let cluster = prepare("rolling_replacement", 3);
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster.run_command(&["policy", "set", "replace_after_seconds=3600"]);
    let client = cluster.client("test");
    let revoked = client.start_with_retry(1, "ada");
    client.revoke_with_retry(1, &revoked);
    for old in 1..=3 {
        cluster.start(old + 3);
        wait_until("the new machine is ready", || {
            let response = cluster
                .readyz(old + 3)
                .filter(|response| response.status == 200);
            response.map(drop).ok_or_else(|| "it is not".to_owned())
        });
        assert!(cluster.terminate(old).success());
    }
    wait_for_members(&cluster, &[4, 5, 6], &[]);
    let result = client.authenticate(6, &revoked, ReadLevel::Strict);
    assert!(result.is_rejected_with("session_revoked"));
    let admin = format!("http://{}", cluster.admin(6));
    let mut status = String::new();
    wait_until("the status explains the stopped machines", || {
        status = cluster.run_command(&["cluster", "status", "--admin-url", &admin]);
        let is_explained = status.contains("is an unreachable spare");
        is_explained.then_some(()).ok_or_else(|| status.clone())
    });
    assert!(!status.contains("Restart node"), "{status}");
}

#[test]
fn voters_that_stop_together_hand_over_to_the_spares() {
    let cluster = prepare("blue_green", 3);
    cluster.start_all();
    cluster.wait_all_fresh();
    (4..=6).for_each(|machine| cluster.start(machine));
    wait_for_members(&cluster, &[1, 2, 3], &[4, 5, 6]);
    cluster.run_command(&["policy", "set", "replace_after_seconds=3600"]);
    std::thread::scope(|scope| {
        for old in 1..=3 {
            let cluster = &cluster;
            scope.spawn(move || assert!(cluster.terminate(old).success()));
        }
    });
    wait_for_members(&cluster, &[4, 5, 6], &[]);
}

#[test]
fn first_three_of_five_stopped_voters_restart_the_cluster() {
    let plan = ClusterPlan::new("shutdown_in_turn", 5).settings("[policy]\nvoters = 5");
    let cluster = TestCluster::prepare(plan);
    // The delay gives the leader time to notice each stop.
    (1..=5).for_each(|id| cluster.set_env(id, "CURFEW__NODE__SHUTDOWN_DELAY_SECONDS", "1"));
    cluster.start_all();
    cluster.wait_all_fresh();
    (1..=5).for_each(|machine| assert!(cluster.terminate(machine).success()));
    (1..=3).for_each(|machine| cluster.start(machine));
    cluster.client("test").start_with_retry(1, "ada");
}

#[test]
fn node_stops_while_it_restarts_under_a_new_id() {
    let cluster = prepare("stop_during_restart", 1);
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster.start(4);
    wait_until("machine 4 begins to restart", || {
        let log = cluster.log(4);
        let is_restarting = log.contains("the node is restarting");
        is_restarting.then_some(()).ok_or(log)
    });
    assert!(cluster.terminate(4).success());
    cluster.start(4);
    wait_for_members(&cluster, &[1, 2, 3], &[4]);
}

#[test]
fn spare_that_cannot_hold_the_data_gets_no_vote() {
    let cluster = prepare("small_spare", 2);
    cluster.set_env(5, "CURFEW__NODE__MEMORY_BYTES", &(16 << 20).to_string());
    cluster.start_all();
    cluster.wait_all_fresh();
    // The small spare can hold 1 MiB.
    let client = cluster.client("test");
    let login = json!({"user_id": "ada", "data": "A".repeat(60_000)});
    let mut stored = 0;
    wait_until("the sessions are stored", || {
        let response = client.request(1, "POST", "/v1/sessions", Some(&login));
        stored += usize::from(response.is_ok_and(|response| response.status == 201));
        (stored == 30).then_some(()).ok_or(format!("{stored} are"))
    });
    cluster.start(5);
    let reason = "can't vote, because it has too little memory";
    wait_for_output(&cluster, &["cluster", "status"], reason);
    let id = cluster.status(5).expect("a status").node_id.to_string();
    wait_for_output(&cluster, &["cluster", "promote", &id], "too little memory");
    assert!(cluster.terminate(3).success());
    let members = cluster.status(5).expect("a status").members;
    let voters = members.iter().filter(|member| member.voter);
    assert!(voters.map(|member| member.node_id).eq(1..=3));
    cluster.start(4);
    wait_for_members(&cluster, &[1, 2, 4], &[5]);
}

#[test]
fn advice_without_a_quorum_begins_with_the_nodes_to_restart() {
    let cluster = prepare("quorum_advice", 0);
    cluster.start_all();
    cluster.wait_all_fresh();
    (2..=3).for_each(|machine| cluster.kill(machine));
    wait_until("node 1 notices that it is alone", || {
        let reason = cluster.status(1).and_then(|status| status.waiting_for);
        let is_alone = |reason: &String| reason.contains("no other member responds");
        reason
            .filter(is_alone)
            .map(drop)
            .ok_or("it has not".to_owned())
    });
    let finding = wait_for_finding(&cluster, 1, "no_majority");
    let steps = finding["remedy"].to_string();
    assert!(
        steps.starts_with("[\"Restart node 2") && !steps.contains("aside"),
        "{finding}"
    );
}

#[test]
fn status_counts_hosts_and_zones() {
    let cluster = prepare("hosts", 0);
    // The Helm chart quotes these values, which may be numbers.
    for (machine, host) in (1..).zip(["\"7\"", "\"7\"", "\"8\""]) {
        cluster.set_env(machine, "CURFEW__NODE__HOST", host);
        cluster.set_env(machine, "CURFEW__NODE__ZONE", &format!("z{machine}"));
    }
    cluster.start_all();
    cluster.wait_all_fresh();
    let tolerance = "1 of 3 voters, 0 of 2 hosts, 1 of 3 zones";
    wait_for_output(&cluster, &["cluster", "status"], tolerance);
}

#[test]
fn doctor_reports_a_join_list_without_other_members() {
    let cluster = prepare("outdated_join", 1);
    let only_first = format!("{:?}", [cluster.peer(1)]);
    cluster.set_env(4, "CURFEW__CLUSTER__JOIN", &only_first);
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster.start(4);
    wait_for_members(&cluster, &[1, 2, 3], &[4]);
    let report = || {
        let mut doctor = cluster.command(&["doctor"]);
        doctor.env("CURFEW_URL", format!("http://{}", cluster.api(2)));
        doctor.env("CURFEW_ADMIN_URL", format!("http://{}", cluster.admin(2)));
        let output = doctor.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let warning = "leads to no other member";
    assert!(!report().contains(warning));
    assert!(cluster.terminate(1).success());
    wait_for_members(&cluster, &[2, 3, 4], &[]);
    wait_until(warning, || {
        let report = report();
        report.contains(warning).then_some(()).ok_or(report)
    });
}

#[test]
fn vote_returns_to_a_zone_with_the_same_node() {
    let cluster = prepare("zones", 1);
    for (machine, zone) in (1..).zip(["a", "b", "c", "a"]) {
        cluster.set_env(machine, "CURFEW__NODE__ZONE", zone);
    }
    cluster.start_all();
    cluster.wait_all_fresh();
    cluster.start(4);
    wait_for_members(&cluster, &[1, 2, 3], &[4]);
    cluster.kill(3);
    wait_for_members(&cluster, &[1, 2, 4], &[]);
    cluster.start(3);
    wait_until("zones b and c vote, and one machine in zone a", || {
        check_members(&cluster, &[1, 2, 3], &[4])
            .or_else(|_| check_members(&cluster, &[2, 3, 4], &[1]))
    });
    assert_eq!(cluster.status(3).map(|status| status.node_id), Some(3));
    assert!(!cluster.data_dir(3).join("before-rejoin").exists());
}

#[test]
fn machines_with_the_same_settings_form_only_one_cluster() {
    let cluster = prepare("same_settings", 3);
    let machines = [4, 5, 6];
    let addresses = format!("{:?}", machines.map(|machine| cluster.peer(machine)));
    for machine in machines {
        cluster.set_env(machine, "CURFEW__CLUSTER__JOIN", &addresses);
    }
    let wait_for_reason = |machine, text: &str| {
        wait_until(text, || {
            let status = cluster.status(machine);
            let reason = status
                .and_then(|status| status.waiting_for)
                .unwrap_or_default();
            reason.contains(text).then_some(()).ok_or(reason)
        });
    };
    (4..=5).for_each(|machine| cluster.start(machine));
    wait_for_reason(4, "must confirm that it is empty");
    cluster.start(6);
    wait_for_members(&cluster, &machines, &[]);
    let client = cluster.client("test");
    let session = client.start_with_retry(4, "ada");
    for machine in machines {
        cluster.kill(machine);
        cluster.wipe(machine);
        cluster.start(machine);
        wait_for_members(&cluster, &machines, &[]);
    }
    assert!(
        client
            .authenticate(4, &session, ReadLevel::Strict)
            .is_active()
    );
    for machine in machines {
        let log = cluster.log(machine);
        assert!(
            !log.contains("both nodes have the id") && !log.contains("reached itself"),
            "{log}"
        );
    }

    (4..=5).for_each(|machine| cluster.kill(machine));
    (4..=5).for_each(|machine| cluster.wipe(machine));
    (4..=5).for_each(|machine| cluster.start(machine));
    (4..=5).for_each(|machine| {
        wait_for_reason(machine, "a majority of the voters have lost their data")
    });
}
