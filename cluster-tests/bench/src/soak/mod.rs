//! The soak test: three nodes run under steady load for a long time while keys are rotated and
//! nodes are killed. It shows whether resource usage grows and whether the cluster retains every
//! acknowledged write.
//!
//! `scripts/soak` builds and starts it. Its `main` is in `examples/soak.rs`.
//!
//! - `load` chooses requests, and `session` sends and checks them. `faults` rotates keys and kills
//!   nodes. `canaries` checks sessions that outlive the run.
//! - `samples` measures the nodes, `limits` bounds each metric, `trend` detects growth, and
//!   `report` contains the results.

mod bounds;
mod connection;
mod faults;
mod journal;
mod load;
mod logs;
mod options;
mod report;
mod samples;
mod session;
mod trend;
mod witnesses;

pub use journal::{Counts, Failures, Kill};
pub use options::SoakOptions;
pub use report::SoakReport;
pub use samples::{Figure, NodeSample, Sample};

use cluster_tests::client::NoAnswer;
use cluster_tests::cluster::TestCluster;
use cluster_tests::http::HttpAnswer;
use journal::{Journal, retry};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use test_support::DEADLINE;

pub const NODES: u64 = 3;
/// The shortest retention that the policy allows.
const TOMBSTONE_SECONDS: u64 = 60;
/// How long to wait for all nodes to reach the same index. The leader keeps expiring and deleting
/// sessions for two minutes after the load stops.
const EQUAL_WITHIN: Duration = Duration::from_secs(300);

/// Runs the soak test on a cluster of [`NODES`] nodes with the `redis` listener enabled. Prints
/// progress to standard error.
///
/// # Panics
/// If the cluster is unhealthy at the start.
#[must_use]
pub fn run(cluster: &TestCluster, options: &SoakOptions) -> SoakReport {
    let changes = policy_changes();
    let policy = change_policy(cluster, &changes);
    let max_staleness_ms = policy["max_staleness_ms"]
        .as_u64()
        .expect("a policy has max_staleness_ms");
    let spared_node = cluster.a_follower();
    let journal = Arc::new(Journal::begin(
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
    report.plan().lines().for_each(|line| journal.say(line));

    let verifiers = witnesses::start_verifiers(cluster, &journal, options.verifiers, &policy);
    let witnesses = std::thread::scope(|scope| {
        scope.spawn(|| load::run(cluster, &journal, options));
        scope.spawn(|| faults::rotate_keys(cluster, &journal, options));
        scope.spawn(|| faults::kill_nodes(cluster, &journal, options, spared_node));
        scope.spawn(|| sample(cluster, &journal, &mut report));
        witnesses::collect(
            cluster,
            &journal,
            options,
            &verifiers,
            Duration::from_millis(max_staleness_ms),
        )
    });

    journal.say("the load has ended; checking sampled sessions, verifiers and digests");
    witnesses::check_on_nodes(cluster, &journal, &witnesses);
    witnesses::check_fresh(&journal, &verifiers);
    report.witnesses = Some(witnesses.len());
    report.equal_at_index = compare_digests(cluster)
        .map_err(|why| journal.fail(why))
        .ok();
    save(&journal, &mut report);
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
    let changed = retry(DEADLINE, |_| {
        expect_status(
            200,
            client.ask_admin(1, "PATCH", "/admin/v1/policy", Some(changes)),
        )
    });
    changed
        .unwrap_or_else(|why| panic!("the policy cannot be changed: {why}"))
        .body["policy"]
        .take()
}

/// Takes the samples, rotates the logs, and prints one line each minute.
fn sample(cluster: &TestCluster, journal: &Journal, report: &mut SoakReport) {
    let client = cluster.client("samples");
    let (period, end) = (
        report.options.sample_every_seconds(),
        report.options.seconds(),
    );
    let mut printed: Option<Sample> = None;
    let mut due = 0;
    while due < end {
        due = (journal.second() + 1).next_multiple_of(period).min(end);
        journal.wait_until(due);
        let sample = samples::take(cluster, &client, journal);
        for usage in sample.usages().filter(|it| it.ratio() > 1.0) {
            let (node, name) = (usage.node, usage.figure.name());
            journal.fail(format!("above its bound on node {node}: {name}"));
        }
        report.samples.push(sample);
        for node in 1..=NODES {
            logs::rotate(cluster.log_file(node), logs::LOG_MAX_BYTES)
                .unwrap_or_else(|error| journal.fail(format!("a log cannot be rotated: {error}")));
        }
        save(journal, report);
        if due / 60 > printed.as_ref().map_or(0, |it| it.second / 60) {
            journal.say(&report.progress_line(printed.as_ref()));
            printed = report.samples.last().cloned();
        }
    }
}

/// Copies the counts into the report, and writes the JSON.
fn save(journal: &Journal, report: &mut SoakReport) {
    report.counts = journal.counts().clone();
    if let Some(file) = &report.options.json
        && let Err(error) = report.write_json(file)
    {
        journal.fail(format!("{} cannot be written: {error}", file.display()));
        report.counts = journal.counts().clone();
    }
}

/// Checks that all nodes report the same digest at a common index (G9), and returns that index.
fn compare_digests(cluster: &TestCluster) -> Result<u64, String> {
    let mut seen = BTreeMap::<u64, BTreeMap<u64, String>>::new();
    let (index, digests) = retry(EQUAL_WITHIN, |_| {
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

fn expect_status(status: u16, answer: Result<HttpAnswer, NoAnswer>) -> Result<HttpAnswer, String> {
    match answer {
        Ok(answer) if answer.status == status => Ok(answer),
        Ok(answer) => Err(format!("{}: {}", answer.verdict(), answer.body["detail"])),
        Err(error) => Err(error.to_string()),
    }
}
