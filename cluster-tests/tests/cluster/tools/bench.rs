//! `curfew bench revocation` measures a three-node cluster.
//!
//! 1. Twelve verifiers follow three nodes for two seconds while sessions are revoked sequentially.
//! 2. Every verifier rejects every session. None keeps accepting or becomes stale, no stream is
//!    lost, and the command exits with status 0.
//! 3. The results are written as JSON and as a chart, which agree. `scripts/bench` can read the
//!    JSON.
//! 4. With more verifiers than a node allows, the command reports the setting that limits them.
//!
//! The `scale` row of `scripts/bench` also runs here, at its smallest size.

use clap::Parser as _;
use cluster_bench::BenchOptions;
use cluster_bench::revocations::PropagationLatency;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output};

/// Maximum streams per API key on each node.
const STREAMS_MAX: u64 = 8;
const VERIFIERS: u64 = 12;

fn run_bench(cluster: &TestCluster, dir: &Path, arguments: &[&str]) -> Output {
    let key_file = dir.join("key");
    std::fs::write(&key_file, cluster.root_key()).expect("the key can be written");
    let mut command = Command::new(cluster_tests::binary::with_faults());
    command
        .args(["bench", "revocation", "--key-file"])
        .arg(&key_file)
        .args(arguments)
        .current_dir(dir);
    command.output().expect("the binary can be started")
}

#[test]
fn revocation_bench_measures_every_verifier_and_saves_results() {
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("bench", 3)
            .settings(&format!("[feed]\nstreams_per_key_max = {STREAMS_MAX}")),
    );
    let dir = tempfile::tempdir().expect("a temporary directory");
    let nodes: Vec<String> = (1..=3)
        .map(|id| format!("http://{}", cluster.api(id)))
        .collect();
    let node_args = [
        "--node", &nodes[0], "--node", &nodes[1], "--node", &nodes[2],
    ];

    let verifiers = VERIFIERS.to_string();
    let output = run_bench(
        &cluster,
        dir.path(),
        &[
            &node_args[..],
            &[
                "--subscribers",
                &verifiers,
                "--seconds",
                "2",
                "--stalled",
                "1",
            ],
        ]
        .concat(),
    );
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    assert!(
        stdout.contains("12 verifiers on 3 nodes")
            && stdout.contains("still accepting 0, stale 0, not asked 0; streams lost 0"),
        "{stdout}"
    );

    let text = std::fs::read_to_string(dir.path().join("curfew-bench-revocation.json"))
        .expect("the report was saved");
    let report: Value = serde_json::from_str(&text).expect("valid JSON");
    let rounds = report["rounds"].as_array().expect("a list of rounds").len() as u64;
    assert!(rounds > 0, "{report:#}");
    assert_eq!(
        report["acknowledged_to_each_refusal"]["count"],
        rounds * VERIFIERS,
        "expected one rejection per verifier per round"
    );
    assert_eq!(report["acknowledged_to_last_refusal"]["count"], rounds);
    let latency = PropagationLatency::parse(&text).expect("scripts/bench can read the report");
    assert!(latency.p50_ms <= latency.max_ms, "{latency:?}");
    let svg = std::fs::read_to_string(dir.path().join("curfew-bench-revocation.svg"))
        .expect("the chart was saved");
    assert!(
        svg.starts_with("<svg ")
            && svg.ends_with("</svg>\n")
            && svg.contains("12 verifiers on 3 nodes"),
        "{svg}"
    );

    let too_many = (STREAMS_MAX + 1).to_string();
    let output = run_bench(
        &cluster,
        dir.path(),
        &[
            "--node",
            &nodes[0],
            "--subscribers",
            &too_many,
            "--seconds",
            "1",
        ],
    );
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("feed.streams_per_key_max"),
        "{stderr}"
    );
}

#[test]
fn scale_bench_restores_and_revokes_generated_sessions_at_both_sizes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir_option = format!("--dir={}", dir.path().display());
    let node_option = format!("--node={}", cluster_tests::binary::with_faults().display());
    // The rounds only limit the wait for the background marking.
    let options = BenchOptions::parse_from([
        "bench",
        "--only=scale",
        "--quick",
        "--rounds=12",
        dir_option.as_str(),
        node_option.as_str(),
    ]);

    let report = cluster_bench::measure(&options);

    assert!(!report.has_failed(), "{report}");
    let table = report.to_string();
    for expected in [
        "sessions revoked | 10,000 | one-tenth the size: 1,000 | 10.00",
        "sessions marked while watching | 10,000 |",
        "memory per session",
        "restore,",
        "restart,",
        "joining a replacement member",
        "stale nodes during the snapshot and backup",
        "stale verifiers during the revocation and marking",
    ] {
        let line = format!("| 10,000 sessions: {expected}");
        assert!(table.contains(&line), "{line} is missing from:\n{table}");
    }
}
