//! F1: what 10,000 verifiers cost three nodes, and what happens to them when the leader is killed.

use super::{BenchContext, RowResults, caught, ms, question};
use crate::bench::NoFigure;
use crate::bench::figure::{RowTarget, percentile};
use crate::bench::fleet::{Census, Fleet, Request};
use crate::bench::options::RowId;
use crate::bench::ours;
use crate::bench::process::{resident_bytes, usage};
use crate::bench::progress::grouped;
use crate::bench::report::{RowQuestion, TableLine, Unit};
use crate::client::StartedSession;
use crate::clock::{now_us, park};
use crate::cluster::TestCluster;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const MEMORY: RowQuestion = line(
    "10,000 verifiers (quick: 1,000) on three nodes: a node's memory for one of them",
    Unit::Bytes,
    65_536.0,
);
const CPU: RowQuestion = line(
    "the same: a node's processor time for one idle stream, each second",
    Unit::Microseconds,
    50.0,
);
const TO_FOLLOW: RowQuestion = line(
    "the same, the leader killed: until its last verifier follows another node",
    Unit::Milliseconds,
    MAX_STALENESS_MS,
);
const STALE: RowQuestion = line("the same: verifiers that became stale", Unit::Count, 0.0);
const TO_REFUSE: RowQuestion = line(
    "the same: a revocation right after the kill, acknowledged to received by the last of all",
    Unit::Milliseconds,
    MAX_STALENESS_MS,
);

/// The default of the policy.
const MAX_STALENESS_MS: f64 = 2_000.0;
const NODES: u64 = 3;
const VERIFIERS: u64 = 10_000;
const VERIFIERS_QUICK: u64 = 1_000;
/// Each process has its own API key, like a service.
const PROCESSES: u64 = 4;
/// The time limit for all verifiers to follow a node and to be fresh.
const WHOLE_WITHIN_US: u64 = 20_000_000;
/// A census takes processor time from the verifiers, so it is rare. The verifiers record the times.
const CENSUS_INTERVAL: Duration = Duration::from_secs(1);
/// For how long the processor time of nodes without verifiers is measured.
const EMPTY_FOR: Duration = Duration::from_secs(3);
/// For how long the processor time of idle streams is measured.
const IDLE_FOR: Duration = Duration::from_secs(10);
/// For how long after a kill the verifiers are watched at least: longer than their leases.
const WATCH_FOR: Duration = Duration::from_secs(3);

const fn line(what: &'static str, unit: Unit, at_most: f64) -> RowQuestion {
    question(RowId::F1, what, unit, None, RowTarget::AtMost(at_most))
}

pub(super) fn measure(bench: &BenchContext, told: &mut RowResults) {
    let cluster = caught(|| Ok(bench.site.formed(NODES)));
    let mut notes = Vec::new();
    let questions = [MEMORY, CPU, TO_FOLLOW, STALE, TO_REFUSE];
    bench.row(&questions, told, &cluster, |cluster| {
        let verifiers = if bench.plan.quick {
            VERIFIERS_QUICK
        } else {
            VERIFIERS
        };
        let mut fleet = Fleet::start(PROCESSES, verifiers)?;
        let session = cluster.client("bench").start_surely(1, "f1");
        bench
            .progress
            .say(&format!("F1: connecting {} verifiers", grouped(verifiers)));
        let mut lines = idle(cluster, &mut fleet, &mut notes)?;
        bench.progress.say("F1: killing the leader");
        // The figures of the idle streams stand even if the verifiers do not recover.
        lines.extend(
            kill(cluster, &mut fleet, &session, &mut notes).unwrap_or_else(|why| {
                [TO_FOLLOW, STALE, TO_REFUSE]
                    .map(|it| TableLine::skipped(it, why.clone()))
                    .into()
            }),
        );
        Ok(lines)
    });
    told.notes.extend(notes);
}

/// Connects the verifiers, and measures what they cost while nothing is revoked.
fn idle(
    cluster: &TestCluster,
    fleet: &mut Fleet,
    notes: &mut Vec<String>,
) -> Result<Vec<TableLine>, NoFigure> {
    let (nodes, verifiers) = (ours::pids(cluster), fleet.verifiers);
    let [empty_cores] = cores([&nodes], EMPTY_FOR)?;
    let empty_bytes = memory(&nodes)?;
    connect(cluster, fleet)?;
    fleet.ask(|_| Request::Reset)?;
    let [node_cores, verifier_cores] = cores([&nodes, &fleet.pids()], IDLE_FOR)?;
    let bytes = memory(&nodes)?.saturating_sub(empty_bytes) / verifiers;
    let census = fleet.ask(|_| Request::Count)?;
    notes.push(format!(
        "F1: {} verifiers of the library in {PROCESSES} processes on the same machine. Idle for {} s: the nodes use {node_cores:.2} cores ({empty_cores:.2} without \
         verifiers), the verifiers {verifier_cores:.2} cores and {} bytes each; {} were stale; streams lost: {}.",
grouped(verifiers),
 IDLE_FOR.as_secs(),
        grouped(memory(&fleet.pids())? / verifiers),
        grouped(census.stale_us.len() as u64),
        lost_in_words(&census, None)
    ));
    let us_a_second = (node_cores - empty_cores) * 1e6 / verifiers as f64;
    Ok(vec![figure(MEMORY, bytes as f64), figure(CPU, us_a_second)])
}

fn connect(cluster: &TestCluster, fleet: &mut Fleet) -> Result<(), NoFigure> {
    let client = cluster.client("bench");
    let admin = |method, path, body: Option<Value>| {
        client.admin(1, method, path, body.as_ref()).done(path).body
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let issuer = text(&admin("GET", "/admin/v1/policy", None)["policy"]["issuer"]);
    let new_key = |nth| {
        let body = json!({"name": format!("verifiers-{nth}"), "scopes": ["revocations:read"]});
        text(&admin("POST", "/admin/v1/api-keys", Some(body))["key"])
    };
    let keys: Vec<String> = (0..PROCESSES).map(new_key).collect();
    // A verifier whose key a node does not know yet would pause for seconds.
    crate::facts::equal_digests(cluster);
    let count = fleet.verifiers / PROCESSES;
    fleet.ask(|nth| Request::Start {
        count,
        nodes: (1..=NODES).map(|node| address(cluster, node)).collect(),
        issuer: issuer.clone(),
        api_key: keys[nth].clone(),
    })?;
    until_whole(cluster, fleet, |_| true).map(drop)
}

/// Kills the leader and revokes the session at once.
fn kill(
    cluster: &TestCluster,
    fleet: &mut Fleet,
    session: &StartedSession,
    notes: &mut Vec<String>,
) -> Result<Vec<TableLine>, NoFigure> {
    until_whole(cluster, fleet, |_| true)?;
    let leader = cluster.wait_leader();
    let (dead, other) = (address(cluster, leader), leader % NODES + 1);
    let before = fleet.ask(|_| Request::Reset)?;
    let verifiers = fleet.verifiers;
    let killed_us = now_us();
    cluster.kill(leader);
    let acknowledged_us = cluster.client("bench").revoke_surely(other, session).t1;
    let [node_cores, verifier_cores] = cores([&ours::pids(cluster), &fleet.pids()], WATCH_FOR)?;
    let mut census = until_whole(cluster, fleet, |it| {
        it.revoked == verifiers && !it.following.contains_key(&dead)
    })?;
    let refusing = fleet
        .ask(|_| Request::Verify(session.jwt.clone()))?
        .refusing;
    census.stale_us.sort_unstable();
    let stale_ms = |percent| ms(percentile(&census.stale_us, percent).unwrap_or(0));
    notes.push(format!(
        "F1: one kill, of the leader with {} verifiers. The revocation was acknowledged {:.0} ms after it; in the end {} verifiers refuse its JWT as revoked. The stale \
         ones were stale for {:.0} ms (median), at most {:.0} ms. Streams lost on the other nodes: {}. In the {} s after the revocation, the nodes use \
         {node_cores:.2} cores, the verifiers {verifier_cores:.2}.",
        grouped(before.following.get(&dead).copied().unwrap_or(0)),
        ms(acknowledged_us - killed_us),
        grouped(refusing),
        stale_ms(50),
        stale_ms(100),
        lost_in_words(&census, Some(&dead)),
        WATCH_FOR.as_secs()
    ));
    let followed_us = census
        .reconnected_us
        .get(&dead)
        .ok_or_else(|| NoFigure::because("no verifier followed the leader"))?
        .saturating_sub(killed_us);
    Ok(vec![
        figure(TO_FOLLOW, ms(followed_us)),
        figure(STALE, census.stale_us.len() as f64),
        figure(
            TO_REFUSE,
            ms(census.revoked_us.saturating_sub(acknowledged_us)),
        ),
    ])
}

/// Waits until each verifier follows a node and is fresh, and `also` holds.
fn until_whole(
    cluster: &TestCluster,
    fleet: &mut Fleet,
    also: impl Fn(&Census) -> bool,
) -> Result<Census, NoFigure> {
    let until_us = now_us() + WHOLE_WITHIN_US;
    loop {
        let census = fleet.ask(|_| Request::Count)?;
        let following: u64 = census.following.values().sum();
        if following == fleet.verifiers && census.fresh == fleet.verifiers && also(&census) {
            return Ok(census);
        }
        if now_us() > until_us {
            let [node_cores, verifier_cores] =
                cores([&ours::pids(cluster), &fleet.pids()], CENSUS_INTERVAL)?;
            return Err(NoFigure::because(format!(
                "after {} s, {following} verifiers follow a node, {} are fresh, and {} have received a revocation; the nodes use \
                 {node_cores:.2} cores, the verifiers {verifier_cores:.2}; streams lost: {}",
                WHOLE_WITHIN_US / 1_000_000,
                census.fresh,
                census.revoked,
                lost_in_words(&census, None)
            )));
        }
        park(CENSUS_INTERVAL);
    }
}

/// The lost streams by their reason, without those of the node `except`.
fn lost_in_words(census: &Census, except: Option<&str>) -> String {
    let mut counts = BTreeMap::<_, u64>::new();
    let of_others = census
        .lost
        .iter()
        .filter(|(node, _)| Some(node.as_str()) != except);
    for (why, count) in of_others.flat_map(|(_, reasons)| reasons) {
        *counts.entry(why).or_default() += count;
    }
    let words: Vec<_> = counts
        .into_iter()
        .map(|(why, count)| format!("{} ({why})", grouped(count)))
        .collect();
    if words.is_empty() {
        "none".to_owned()
    } else {
        words.join(", ")
    }
}

/// How many cores each group of processes uses during the next `time`.
fn cores<const N: usize>(groups: [&[u32]; N], time: Duration) -> Result<[f64; N], NoFigure> {
    let cpu_us = || groups.map(|pids| usage(pids).map(|it| it.cpu_us));
    let (before, began_us) = (cpu_us(), now_us());
    park(time);
    let (after, elapsed_us) = (cpu_us(), now_us() - began_us);
    let mut cores = [0.0; N];
    for (nth, cores) in cores.iter_mut().enumerate() {
        let (before, after) = before[nth]
            .zip(after[nth])
            .ok_or_else(|| NoFigure::because("the system reports no processor time"))?;
        *cores = (after - before) as f64 / elapsed_us as f64;
    }
    Ok(cores)
}

fn memory(pids: &[u32]) -> Result<u64, NoFigure> {
    let sum: Option<u64> = pids.iter().map(|pid| resident_bytes(*pid)).sum();
    sum.ok_or_else(|| NoFigure::because("the system reports no resident memory"))
}

fn address(cluster: &TestCluster, node: u64) -> String {
    format!("http://{}", cluster.api(node))
}

fn figure(question: RowQuestion, value: f64) -> TableLine {
    TableLine::measured(question, vec![value], Vec::new())
}
