//! The soak test: three nodes run under steady load for a long time while keys are rotated and
//! nodes are killed. It shows whether resource usage grows and whether the cluster retains every
//! acknowledged write.
//!
//! `scripts/test soak` builds and starts it. Its `main` is in `examples/soak.rs`.
//!
//! - `load` chooses requests, and `session` sends and checks them. `faults` rotates keys and kills
//!   nodes. `canaries` checks sessions that outlive the run.
//! - `samples` measures the nodes, `limits` bounds each metric, `trend` detects growth, and
//!   `report` contains the results.

mod canaries;
mod connection;
mod faults;
mod limits;
mod load;
mod logs;
mod options;
mod report;
mod samples;
mod session;
mod state;
mod trend;

pub use options::SoakOptions;
pub use report::SoakReport;
pub use samples::{Metric, NodeSample, Sample};
pub use state::{Counts, FailureCounts, KillEvent};

use cluster_tests::client::TransportError;
use cluster_tests::cluster::TestCluster;
use cluster_tests::http::HttpResponse;
use serde_json::{Value, json};
use state::{SoakState, retry};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use test_support::DEADLINE;

pub const NODES: u64 = 3;
/// The shortest retention that the policy allows.
const TOMBSTONE_SECONDS: u64 = 60;
/// How long to wait for all nodes to reach the same index. The leader keeps expiring and deleting
/// sessions for two minutes after the load stops.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the soak test on a cluster of [`NODES`] nodes with the `redis` listener enabled. Prints
/// progress to standard error.
///
/// # Panics
/// If the cluster is unhealthy at the start.
pub fn run(cluster: &TestCluster, options: &SoakOptions) -> SoakReport {
    let changes = policy_changes();
    let policy = change_policy(cluster, &changes);
    let max_staleness_ms = policy["max_staleness_ms"]
        .as_u64()
        .expect("a policy has max_staleness_ms");
    let spared_node = cluster.any_follower();
    let state = Arc::new(SoakState::start(
        (1..=NODES).map(|node| (node, cluster.pid(node))),
    ));
    let mut report = SoakReport {
        options: options.clone(),
        policy: changes,
        spared_node,
        counts: Counts::default(),
        witnesses: None,
        equal_at_index: None,
        samples: Vec::new(),
    };
    report
        .describe_plan()
        .lines()
        .for_each(|line| state.log(line));

    let verifiers = canaries::start_verifiers(cluster, &state, options.verifiers, &policy);
    let canaries = std::thread::scope(|scope| {
        scope.spawn(|| load::run(cluster, &state, options));
        scope.spawn(|| faults::rotate_keys(cluster, &state, options));
        scope.spawn(|| faults::kill_nodes(cluster, &state, options, spared_node));
        scope.spawn(|| run_sampler(cluster, &state, &mut report));
        canaries::run(
            cluster,
            &state,
            options,
            &verifiers,
            Duration::from_millis(max_staleness_ms),
        )
    });

    state.log("the load has ended; checking sampled sessions, verifiers and digests");
    canaries::check_on_nodes(cluster, &state, &canaries);
    canaries::check_verifiers_become_fresh(&state, &verifiers);
    report.witnesses = Some(canaries.len());
    report.equal_at_index = compare_digests(cluster)
        .map_err(|error| state.fail(error))
        .ok();
    save_report(&state, &mut report);
    report
}

/// Returns policy overrides that make the state size level off during the warm-up.
fn policy_changes() -> Value {
    json!({
        "tombstone_retention_seconds": TOMBSTONE_SECONDS,
        // These two determine how long a retired signing key is retained.
        "jwt_ttl_seconds": 60,
        "refresh_by_expired_jwt": {"within_seconds": 60},
        "idempotency_retention_seconds": 600,
        "audit_entries_max": 1_000,
    })
}

/// Applies the changes and returns the resulting policy.
fn change_policy(cluster: &TestCluster, changes: &Value) -> Value {
    let client = cluster.client("policy");
    let result = retry(DEADLINE, |_| {
        expect_status(
            200,
            client.admin_request(1, "PATCH", "/admin/v1/policy", Some(changes)),
        )
    });
    result
        .unwrap_or_else(|error| panic!("the policy cannot be changed: {error}"))
        .body["policy"]
        .take()
}

/// Takes the samples, rotates the logs, and prints one line each minute.
fn run_sampler(cluster: &TestCluster, state: &SoakState, report: &mut SoakReport) {
    let client = cluster.client("samples");
    let period = report.options.sample_interval_seconds();
    let end = report.options.duration_seconds();
    let mut last_printed: Option<Sample> = None;
    let mut due = 0;
    while due < end {
        due = (state.elapsed_seconds() + 1)
            .next_multiple_of(period)
            .min(end);
        state.wait_until(due);
        let sample = samples::take_sample(cluster, &client, state);
        for usage in sample.usages().filter(|usage| usage.ratio() > 1.0) {
            let node = usage.node;
            let name = usage.figure.name();
            state.fail(format!("above its bound on node {node}: {name}"));
        }
        report.samples.push(sample);
        for node in 1..=NODES {
            logs::rotate(cluster.log_file(node), logs::LOG_MAX_BYTES)
                .unwrap_or_else(|error| state.fail(format!("a log cannot be rotated: {error}")));
        }
        save_report(state, report);
        if due / 60 > last_printed.as_ref().map_or(0, |sample| sample.second / 60) {
            state.log(&report.progress_line(last_printed.as_ref()));
            last_printed = report.samples.last().cloned();
        }
    }
}

/// Copies the counts into the report, and writes the JSON.
fn save_report(state: &SoakState, report: &mut SoakReport) {
    report.counts = state.counts().clone();
    if let Some(file) = &report.options.json
        && let Err(error) = report.write_json(file)
    {
        state.fail(format!("{} cannot be written: {error}", file.display()));
        report.counts = state.counts().clone();
    }
}

/// Checks that all nodes report the same digest at a common index (G9), and returns that index.
fn compare_digests(cluster: &TestCluster) -> Result<u64, String> {
    let mut seen = BTreeMap::<u64, BTreeMap<u64, String>>::new();
    let (index, digests) = retry(CONVERGENCE_TIMEOUT, |_| {
        for node in 1..=NODES {
            let digest = cluster
                .status(node)
                .ok_or(format!("node {node} gives no status"))?
                .node
                .digest;
            let digests = seen.entry(digest.index).or_default();
            digests.insert(node, digest.sha256);
            if digests.len() as u64 == NODES {
                return Ok((digest.index, digests.clone()));
            }
        }
        Err("the nodes do not reach the same index".to_owned())
    })?;
    if digests.values().all(|digest| *digest == digests[&1]) {
        Ok(index)
    } else {
        Err(format!(
            "the state digests differ at index {index}: {digests:?}"
        ))
    }
}

fn expect_status(
    status: u16,
    response: Result<HttpResponse, TransportError>,
) -> Result<HttpResponse, String> {
    match response {
        Ok(response) if response.status == status => Ok(response),
        Ok(response) => Err(format!(
            "{}: {}",
            response.verdict(),
            response.body["detail"]
        )),
        Err(error) => Err(error.to_string()),
    }
}
