//! Smoke test for the `scripts/test soak` driver on a three-node cluster.
//!
//! 1. A light load runs for nine seconds, with two key rotations and two crashes.
//! 2. The leader is killed first, then a follower. One node is never killed.
//! 3. Sampled sessions and revocations survive, state digests match, reads return acknowledged
//!    data, and disk usage stays within bounds.
//! 4. The JSON report includes every metric for the node that was never killed.

use clap::Parser as _;
use cluster_bench::soak::{self, SoakOptions};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::Value;

#[test]
fn short_soak_run_passes_and_writes_a_report() {
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("soak", soak::NODES)
            .production_timers()
            .redis(&[]),
    );
    let initial_pids: Vec<u32> = (1..=soak::NODES).map(|node| cluster.pid(node)).collect();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("soak.json");
    let arguments = "soak --minutes 0.15 --requests 100 --rate 10 --rotate-every 3 --kill-every 3 --verifiers 2 --dir unused --node unused";
    let mut options = SoakOptions::parse_from(arguments.split(' '));
    options.json = Some(file.clone());

    let report = soak::run(&cluster, &options);
    let counts = &report.counts;
    // The memory limit applies only to release builds.
    let is_memory_problem = |problem: &String| problem.ends_with("memory, MB");
    assert!(counts.problems.iter().all(is_memory_problem), "{report}");
    assert!(
        counts.starts > 0 && counts.reads > 0 && counts.changes > 0,
        "{report}"
    );
    assert_eq!(counts.rotations, 2);
    let was_leader: Vec<bool> = counts.kills.iter().map(|kill| kill.was_leader).collect();
    assert_eq!(was_leader, [true, false]);
    let survivor = report.spared_node;
    assert!(initial_pids.contains(&cluster.pid(survivor)));
    assert!(
        report.witnesses >= Some(2) && report.equal_at_index.is_some(),
        "{report}"
    );

    let json: Value = serde_json::from_slice(&std::fs::read(file).expect("the JSON is written"))
        .expect("valid JSON");
    let sample = &json["samples"][0]["nodes"][survivor.to_string()];
    for metric in [
        "memory_mb",
        "open_files",
        "threads",
        "data_files",
        "disk_mb",
        "tables_mb",
    ] {
        assert!(sample[metric].as_f64() > Some(0.0), "{metric}: {sample}");
    }
    assert!(sample["sessions"].is_number(), "{sample}");
    assert_eq!(json["worst_usages"].as_array().map(Vec::len), Some(4));
    assert_eq!(json["counts"]["starts"], counts.starts);
}
