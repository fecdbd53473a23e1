//! G1, G7, G9: a cluster keeps serving requests during a rolling upgrade.
//!
//! 1. Three nodes run the earlier release. Changing a policy setting that only the current release
//!    supports fails with an explanation.
//! 2. Node 3 stops, and the other two restart on the current release without knowing its version.
//!    They also reject the change, because node 3 could not read it on its return.
//! 3. The nodes are upgraded one at a time under load. A client that fails over between nodes sees
//!    no failed logins.
//! 4. Once all nodes are upgraded, the change succeeds. Node 4 joins manually and replaces node 3
//!    while the clients keep running.
//! 5. Node 4 restarts on the earlier release. The others reject it because it can no longer read
//!    the log. It works again on the current release.
//!
//! The earlier release is either the current binary with an older peer protocol, or the binary in
//! `CURFEW_EARLIER_BIN`, which is a debug build of commit `70f2a7d`.

use cluster_tests::client::WriteOutcome;
use cluster_tests::clock;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::load;
use cluster_tests::rng::Rng;
use serde_json::json;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Keeps the load light, because this test doesn't measure throughput.
const PAUSE: Duration = Duration::from_millis(20);
const EARLIER: u64 = 13;

#[test]
fn nodes_are_upgraded_one_by_one() {
    let rng = Rng::of_this_run("rolling_upgrade");
    let cluster = TestCluster::planned(
        ClusterPlan::new("rolling_upgrade", 3)
            .production_timers()
            .spares(1),
    );
    let earlier_program = std::env::var_os("CURFEW_EARLIER_BIN").map(PathBuf::from);
    let as_earlier = |node| match &earlier_program {
        Some(binary) => cluster.runs(node, binary),
        None => cluster.speaks(node, EARLIER),
    };
    let as_this = |node| {
        cluster.runs(node, cluster_tests::binary::with_faults());
        cluster.speaks_newest(node);
    };
    (1..=3).for_each(as_earlier);
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    let change = |node: u64| {
        let new = json!({"session_data_max_bytes": 1024});
        client.admin(node, "PATCH", "/admin/v1/policy", Some(&new))
    };
    let is_refused = |node: u64| {
        let refused = change(node);
        assert!(
            matches!(&refused, WriteOutcome::Refused(code) if code == "conflict"),
            "{refused:?}"
        );
    };
    if earlier_program.is_none() {
        is_refused(1);
    }
    (1..=3).for_each(|node| cluster.kill(node));
    for node in [1, 2] {
        // Without this file, the nodes do not know which protocol node 3 speaks.
        let _ = std::fs::remove_file(cluster.data_dir(node).join("formed.json"));
        as_this(node);
        cluster.start(node);
    }
    cluster.fresh(&[1, 2]);
    is_refused(1);
    cluster.start(3);
    cluster.all_fresh();
    is_refused(2);
    for node in [1, 2] {
        as_earlier(node);
        cluster.kill(node);
        cluster.start(node);
    }
    cluster.all_fresh();
    let starts = AtomicU64::new(0);
    let starting = |_, over: &AtomicBool| start_somewhere(&cluster, &starts, over);
    let upgrade = || {
        for node in 1..=3 {
            as_this(node);
            let status = cluster.terminate(node);
            assert_eq!(status.code(), Some(0), "node {node}: {status}");
            cluster.start(node);
            cluster.all_fresh();
        }
        wait_until("several settings change in one step", || match change(2) {
            WriteOutcome::Done(_) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let leader = cluster.wait_leader();
        as_this(4);
        cluster.start(4);
        facts::add_member(&cluster, leader, 4);
        wait_until("node 4 takes the place of node 3", || {
            match client.admin(
                1,
                "POST",
                "/admin/v1/cluster/members/3/replace",
                Some(&json!({"by": 4})),
            ) {
                WriteOutcome::Done(_) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    load::with_clients(&cluster, &rng, 3, &[1, 2, 3], || {
        load::beside(1, starting, upgrade)
    });
    println!(
        "{} starts, none of which failed",
        starts.load(Ordering::SeqCst)
    );
    cluster.kill(3);
    cluster.kill(4);
    as_earlier(4);
    cluster.start(4);
    // The earlier release's binary exits when it reads its data directory.
    let (refused_by, reason) = match earlier_program {
        Some(_) => (4, "has the store format"),
        None => (1, "node 4 speaks peer protocols"),
    };
    wait_until("node 4 is refused", || {
        let log = cluster.log(refused_by);
        if log.contains(reason) {
            Ok(())
        } else {
            Err(log)
        }
    });
    cluster.kill(4);
    as_this(4);
    cluster.start(4);
    facts::check_final_state(&cluster);
}

/// Starts sessions until `stop` is set, trying each node in turn until one succeeds.
fn start_somewhere(cluster: &TestCluster, starts: &AtomicU64, over: &AtomicBool) {
    let client = cluster
        .client("everywhere-known")
        .time_limit(Duration::from_secs(4));
    while !over.load(Ordering::SeqCst) {
        let number = starts.fetch_add(1, Ordering::SeqCst);
        let key = format!("start-{number}");
        let mut said = Vec::new();
        let is_started = (0..3).map(|at| 1 + (number + at) % 3).any(|node| {
            let body = json!({"user_id": format!("user-{number}")});
            let answer = client.ask_with(
                node,
                "POST",
                "/v1/sessions",
                Some(&body),
                &[("Idempotency-Key", &key)],
            );
            let is_done = answer.as_ref().is_ok_and(|answer| answer.status == 201);
            said.push(format!("node {node}: {answer:?}"));
            is_done
        });
        assert!(is_started, "start {number} failed at all nodes: {said:#?}");
        clock::park(PAUSE);
    }
}
