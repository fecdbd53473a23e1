//! Measures verifier failover by killing the leader, which serves a third of the verifiers. Each
//! round uses a new cluster.

use crate::BenchError;
use crate::cluster::BenchCluster;
use crate::fleet::{Fleet, FleetSettings, FleetStatus, KillEvent};
use crate::progress::format_thousands;
use crate::report_line::{ReportLine, Unit};
use crate::rounds::Bench;
use cluster_tests::clock::{now_us, sleep};
use std::time::Duration;

const PROCESSES: u64 = 4;
/// Poll rarely to save CPU. This doesn't affect precision, because verifiers record their own
/// timestamps.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLLS_MAX: u64 = 30;
/// Long enough for all earlier leases to expire.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let default_count = bench.options.size(5_000, 1_000);
    let verifiers = (bench.options.verifiers.unwrap_or(default_count)).next_multiple_of(PROCESSES);
    let mut times_ms = Vec::new();
    let mut stale = Vec::new();
    for round in 1..=bench.options.rounds() {
        bench.progress.print(&format!("  round {round}"));
        let (kill, status) = kill_leader(bench, verifiers)?;
        let failover_us = status.last_moved_us;
        let failover_us =
            failover_us.ok_or(BenchError::failed("no verifier followed the leader"))?;
        times_ms.push((failover_us - kill.at_us) as f64 / 1_000.0);
        stale.push(status.went_stale as f64);
    }
    let label = format!(
        "Time for the leader's verifiers to switch nodes after the leader is killed: {} verifiers",
        format_thousands(verifiers)
    );
    Ok(vec![
        ReportLine::new(label, Unit::Milliseconds, times_ms),
        ReportLine::new("Verifiers that became stale", Unit::Count, stale),
    ])
}

fn kill_leader(bench: &Bench<'_>, verifiers: u64) -> Result<(KillEvent, FleetStatus), BenchError> {
    let nodes = BenchCluster::launch(bench.options, 3);
    let mut fleet = Fleet::start(PROCESSES, &settings(&nodes, verifiers / PROCESSES))?;
    wait_until_ready(&mut fleet, verifiers, None)?;
    sleep(SETTLE_TIME);
    wait_until_ready(&mut fleet, verifiers, None)?;
    let leader = nodes.wait_leader();
    let kill = KillEvent {
        url: nodes.url(leader),
        at_us: now_us(),
    };
    nodes.kill(leader);
    sleep(SETTLE_TIME);
    let status = wait_until_ready(&mut fleet, verifiers, Some(&kill))?;
    Ok((kill, status))
}

fn settings(nodes: &BenchCluster, verifiers: u64) -> FleetSettings {
    let client = nodes.client("bench");
    let response = client.admin_write(1, "GET", "/admin/v1/policy", None);
    let body = response.expect_applied("reading the policy").body;
    let issuer = body["policy"]["issuer"].as_str();
    FleetSettings {
        verifiers,
        nodes: nodes.running().iter().map(|id| nodes.url(*id)).collect(),
        issuer: issuer.expect("a policy has an issuer").to_owned(),
        api_key: nodes.root_key().to_owned(),
    }
}

fn wait_until_ready(
    fleet: &mut Fleet,
    verifiers: u64,
    kill: Option<&KillEvent>,
) -> Result<FleetStatus, BenchError> {
    let mut status = FleetStatus::default();
    for _ in 0..POLLS_MAX {
        status = fleet.status(kill)?;
        if status.ready == verifiers {
            return Ok(status);
        }
        sleep(POLL_INTERVAL);
    }
    let when = if kill.is_some() { "after" } else { "before" };
    Err(BenchError::failed(format!(
        "{when} the kill, only {} of {verifiers} verifiers became fresh and followed a node",
        status.ready
    )))
}
