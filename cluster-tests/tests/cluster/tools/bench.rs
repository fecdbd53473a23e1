//! `curfew bench revocation` measures a three-node cluster.
//!
//! 1. Twelve verifiers follow three nodes for two seconds while sessions are revoked sequentially.
//! 2. Every verifier rejects every session. None keeps accepting or becomes stale, no stream is
//!    lost, and the command exits with status 0.
//! 3. The results are written as JSON and as a chart, which agree. `scripts/bench` can read the
//!    JSON.
//! 4. With more verifiers than a node allows, the command reports the setting that limits them.

use cluster_bench::revocations::Delays;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output};

/// Maximum streams per API key on each node.
const STREAMS_MAX: u64 = 8;
const VERIFIERS: u64 = 12;

fn bench(cluster: &TestCluster, folder: &Path, arguments: &[&str]) -> Output {
    let key_file = folder.join("key");
    std::fs::write(&key_file, cluster.root_key()).expect("the key can be written");
    let mut command = Command::new(cluster_tests::binary::with_faults());
    command
        .args(["bench", "revocation", "--key-file"])
        .arg(&key_file)
        .args(arguments)
        .current_dir(folder);
    command.output().expect("the program can be started")
}

#[test]
fn every_verifier_refuses_and_the_figures_are_kept() {
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("bench", 3)
            .settings(&format!("[feed]\nstreams_per_key_max = {STREAMS_MAX}")),
    );
    let folder = tempfile::tempdir().expect("a temporary directory");
    let nodes: Vec<String> = (1..=3)
        .map(|id| format!("http://{}", cluster.api(id)))
        .collect();
    let spread = [
        "--node", &nodes[0], "--node", &nodes[1], "--node", &nodes[2],
    ];

    let verifiers = VERIFIERS.to_string();
    let ran = bench(
        &cluster,
        folder.path(),
        &[
            &spread[..],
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
    let (out, err) = (
        String::from_utf8_lossy(&ran.stdout),
        String::from_utf8_lossy(&ran.stderr),
    );
    assert!(ran.status.success(), "{out}\n{err}");
    assert!(
        out.contains("12 verifiers on 3 nodes")
            && out.contains("still accepting 0, stale 0, not asked 0; streams lost 0"),
        "{out}"
    );

    let text = std::fs::read_to_string(folder.path().join("curfew-bench-revocation.json"))
        .expect("the figures are kept");
    let received: Value = serde_json::from_str(&text).expect("they are JSON");
    let rounds = received["rounds"]
        .as_array()
        .expect("each round is told")
        .len() as u64;
    assert!(rounds > 0, "{received:#}");
    assert_eq!(
        received["acknowledged_to_each_refusal"]["count"],
        rounds * VERIFIERS,
        "each verifier refused in each round"
    );
    assert_eq!(received["acknowledged_to_last_refusal"]["count"], rounds);
    let delays = Delays::parse(&text).expect("scripts/bench can read the figures");
    assert!(delays.p50_ms <= delays.max_ms, "{delays:?}");
    let svg = std::fs::read_to_string(folder.path().join("curfew-bench-revocation.svg"))
        .expect("the picture is kept");
    assert!(
        svg.starts_with("<svg ")
            && svg.ends_with("</svg>\n")
            && svg.contains("12 verifiers on 3 nodes"),
        "{svg}"
    );

    let many = (STREAMS_MAX + 1).to_string();
    let refused = bench(
        &cluster,
        folder.path(),
        &[
            "--node",
            &nodes[0],
            "--subscribers",
            &many,
            "--seconds",
            "1",
        ],
    );
    let err = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && err.contains("feed.streams_per_key_max"),
        "{err}"
    );
}
