//! Measures verifier failover by killing the leader, which serves a third of the verifiers. Each
//! round uses a new cluster.

use crate::NoFigure;
use crate::fleet::{Census, Fleet, FleetSettings, Kill};
use crate::line::{Line, Unit};
use crate::nodes::Nodes;
use crate::progress::grouped;
use crate::rounds::Bench;
use cluster_tests::clock::{now_us, park};
use std::time::Duration;

const PROCESSES: u64 = 4;
/// Poll rarely to save CPU. This doesn't affect precision, because verifiers record their own
/// timestamps.
const CENSUS_INTERVAL: Duration = Duration::from_secs(1);
const CENSUSES_MAX: u64 = 30;
/// Long enough for all earlier leases to expire.
const SETTLE: Duration = Duration::from_secs(3);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    let usual = bench.options.size(5_000, 1_000);
    let verifiers = (bench.options.verifiers.unwrap_or(usual)).next_multiple_of(PROCESSES);
    let (mut times_ms, mut stale) = (Vec::new(), Vec::new());
    for _ in 0..bench.options.rounds() {
        let (kill, census) = kill_leader(bench, verifiers)?;
        let moved_us = census.last_moved_us;
        let moved_us = moved_us.ok_or(NoFigure::because("no verifier followed the leader"))?;
        times_ms.push((moved_us - kill.at_us) as f64 / 1_000.0);
        stale.push(census.went_stale as f64);
    }
    let what = format!(
        "From the kill of the leader, with a third of {} verifiers, until all follow another node",
        grouped(verifiers)
    );
    Ok(vec![
        Line::new(what, Unit::Milliseconds, times_ms),
        Line::new("Verifiers that became stale meanwhile", Unit::Count, stale),
    ])
}

fn kill_leader(bench: &Bench<'_>, verifiers: u64) -> Result<(Kill, Census), NoFigure> {
    let nodes = Nodes::form(bench.options, 3);
    let mut fleet = Fleet::start(PROCESSES, &settings(&nodes, verifiers / PROCESSES))?;
    wait_until_ready(&mut fleet, verifiers, None)?;
    park(SETTLE);
    wait_until_ready(&mut fleet, verifiers, None)?;
    let leader = nodes.wait_leader();
    let kill = Kill {
        url: nodes.url(leader),
        at_us: now_us(),
    };
    nodes.kill(leader);
    park(SETTLE);
    let census = wait_until_ready(&mut fleet, verifiers, Some(&kill))?;
    Ok((kill, census))
}

fn settings(nodes: &Nodes, verifiers: u64) -> FleetSettings {
    let client = nodes.client("bench");
    let response = client.admin(1, "GET", "/admin/v1/policy", None);
    let body = response.done("reading the policy").body;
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
    kill: Option<&Kill>,
) -> Result<Census, NoFigure> {
    let mut census = Census::default();
    for _ in 0..CENSUSES_MAX {
        census = fleet.census(kill)?;
        if census.ready == verifiers {
            return Ok(census);
        }
        park(CENSUS_INTERVAL);
    }
    let when = if kill.is_some() { "after" } else { "before" };
    Err(NoFigure::because(format!(
        "{when} the kill, only {} of {verifiers} verifiers became fresh and followed a node",
        census.ready
    )))
}
