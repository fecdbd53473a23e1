//! L1: a logout of everybody, from the request until all nodes and all verifiers refuse. The peer is
//! the revocation of one session in the same cluster.
//!
//! A logout ends all sessions, so each round needs them again. The cluster is filled once and
//! stopped, and each round starts from a copy of its data.

use super::{BenchContext, RowResults, caught, ms, question};
use crate::bench::NoFigure;
use crate::bench::figure::{RowTarget, percentile};
use crate::bench::followers::Followers;
use crate::bench::options::{RESTART_SECONDS, RowId};
use crate::bench::ours::{self, Credentials, REVOKE};
use crate::bench::process::{self, calm};
use crate::bench::progress::grouped;
use crate::bench::report::{RowQuestion, TableLine, Unit};
use crate::bench::wire::{Wire, post};
use crate::clock::{now_us, park};
use crate::cluster::{PATIENCE, TestCluster};
use crate::facts::wait_until;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LOGOUT: RowQuestion = question(
    RowId::L1,
    "logout of everybody, from the request until three nodes and all verifiers refuse",
    Unit::Milliseconds,
    Some("one session"),
    RowTarget::RatioAtMost(1.5),
);

const NODES: u64 = 3;
/// Revocations of one session in each round. Their median counts.
const SINGLES: usize = 3;
/// The pause before a revocation, in which the verifiers finish the work of the one before.
const PAUSE: Duration = Duration::from_millis(400);
/// The pause before a node that still accepts is asked again.
const ASK_INTERVAL: Duration = Duration::from_micros(200);

pub(super) fn measure(bench: &BenchContext, told: &mut RowResults) {
    let verifiers = if bench.plan.quick { 100 } else { 1_000 };
    let filled = caught(|| filled_and_copied(bench));
    bench.row(&[LOGOUT], told, &filled, |cluster| {
        let (mut all, mut one) = (Vec::new(), Vec::new());
        for nth in 1..=bench.plan.rounds {
            start_from_copies(cluster)?;
            let (all_ms, one_ms) = round(cluster, bench.plan.sessions, verifiers)?;
            bench.progress.say(&format!(
                "L1 round {nth} of {}: everybody {all_ms:.2} ms, one session {one_ms:.2} ms",
                bench.plan.rounds
            ));
            all.push(all_ms);
            one.push(one_ms);
        }
        Ok(vec![TableLine::measured(LOGOUT, all, one)])
    });
    let Ok(cluster) = filled else { return };
    for id in 1..=NODES {
        // Ignore an error: `scripts/bench` removes the whole directory at the end.
        let _ = std::fs::remove_dir_all(copy_of(&cluster, id));
    }
    ours::discard(cluster);
    told.notes.push(format!(
        "L1: `issued_before` ends {} sessions, while {} verifiers of the library follow the feed. Each round restarts the nodes from a copy of \
         their data, revokes single sessions (one to warm up, then the median of {SINGLES}), and then all. The nodes are asked after the \
         acknowledgement, so its time is included.",
        grouped(bench.plan.sessions),
        grouped(verifiers)
    ));
}

/// A stopped cluster with sessions, and a copy of each data directory.
fn filled_and_copied(bench: &BenchContext) -> Result<TestCluster, NoFigure> {
    let cluster = bench.site.formed(NODES);
    let sessions = bench.plan.sessions;
    bench
        .progress
        .say(&format!("L1: storing {} sessions", grouped(sessions)));
    ours::start_many(&cluster, 0..sessions)?;
    calm(&ours::pids(&cluster));
    for id in 1..=NODES {
        cluster.terminate(id, Duration::from_secs(RESTART_SECONDS));
    }
    (1..=NODES).try_for_each(|id| copy(cluster.data_dir(id), &copy_of(&cluster, id)))?;
    Ok(cluster)
}

fn start_from_copies(cluster: &TestCluster) -> Result<(), NoFigure> {
    cluster
        .running()
        .into_iter()
        .for_each(|id| cluster.kill(id));
    for id in 1..=NODES {
        cluster.wipe(id);
        copy(&copy_of(cluster, id), cluster.data_dir(id))?;
    }
    // Otherwise the kernel would write the copies while the nodes sync their logs.
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(std::fs::File::open(cluster.data_dir(1))?).map_err(std::io::Error::from)?;
    cluster.start_all();
    cluster.all_fresh();
    calm(&ours::pids(cluster));
    Ok(())
}

fn copy_of(cluster: &TestCluster, id: u64) -> PathBuf {
    cluster.data_dir(id).with_extension("copy")
}

fn copy(from: &Path, to: &Path) -> Result<(), NoFigure> {
    let mut command = Command::new("cp");
    command.arg("-a").arg(from).arg(to);
    process::run("cp", &mut command, Duration::from_secs(RESTART_SECONDS)).map(drop)
}

/// The milliseconds of the logout of everybody, and those of the revocation of one session.
fn round(cluster: &TestCluster, sessions: u64, verifiers: u64) -> Result<(f64, f64), NoFigure> {
    let (last, last_started_at) = start(cluster)?;
    let followers = Followers::connect(cluster, verifiers, &last.jwt)?;
    let mut singles = Vec::new();
    for _ in 0..=SINGLES {
        let (session, _) = start(cluster)?;
        let request = json!({"session_id": session.session_id});
        singles.push(revoke(cluster, &followers, &session, &request, 1)?);
    }
    singles.remove(0);
    singles.sort_unstable();
    let one_us = percentile(&singles, 50).expect("there are revocations");
    // The start of a later session is a moment on the cluster's own clock.
    let moment = wait_until("a later start", PATIENCE, || match start(cluster) {
        Ok((_, moment)) if moment != last_started_at => Ok(moment),
        other => Err(format!("{:?}", other.map(|it| it.1))),
    });
    let request = json!({"issued_before": moment});
    let all_us = revoke(cluster, &followers, &last, &request, sessions + 1)?;
    Ok((ms(all_us), ms(one_us)))
}

/// A new session, and when it started.
fn start(cluster: &TestCluster) -> Result<(Credentials, Value), NoFigure> {
    let to = ours::leader(cluster);
    let reply = Wire::open(to)?.ask(&ours::start(to, cluster.root_key(), "l1"))?;
    if reply.status != 201 {
        return Err(NoFigure::because(format!(
            "a start was answered with {}",
            reply.status
        )));
    }
    let body: Value = serde_json::from_str(&reply.body).unwrap_or_default();
    Ok((
        ours::credentials(&reply.body),
        body["session"]["started_at"].clone(),
    ))
}

/// Sends a revocation that must end at least `count` sessions. Returns the microseconds until all
/// nodes and verifiers refuse `session`, which all of them accept before.
fn revoke(
    cluster: &TestCluster,
    followers: &Followers,
    session: &Credentials,
    request: &Value,
    count: u64,
) -> Result<u64, NoFigure> {
    let (leader, key) = (ours::leader(cluster), cluster.root_key());
    let mut nodes = Vec::new();
    for to in (1..=NODES).map(|id| ours::api(cluster, id)) {
        let (mut wire, question) = (Wire::open(to)?, ours::by_token(to, key, session, None));
        until_status(&mut wire, &question, 200)?;
        nodes.push((wire, question));
    }
    followers.until_accepted(&session.jwt);
    let (mut wire, request) = (
        Wire::open(leader)?,
        post(leader, REVOKE, Some(key), &request.to_string()),
    );
    park(PAUSE);
    let began = now_us();
    let reply = wire.ask(&request)?;
    let body: Value = serde_json::from_str(&reply.body).unwrap_or_default();
    let has_ended_all = body["revoked"].as_u64().is_some_and(|it| it >= count);
    let index = body["index"]
        .as_u64()
        .filter(|_| has_ended_all)
        .ok_or_else(|| {
            NoFigure::because(format!(
                "a revocation of {count} sessions was answered with {}",
                reply.body
            ))
        })?;
    for (wire, question) in &mut nodes {
        until_status(wire, question, 401)?;
    }
    let nodes_us = now_us();
    Ok(followers.refused_us(index, &session.jwt)?.max(nodes_us) - began)
}

fn until_status(wire: &mut Wire, request: &[u8], status: u16) -> Result<(), NoFigure> {
    let began = now_us();
    while wire.ask(request)?.status != status {
        if Duration::from_micros(now_us() - began) > PATIENCE {
            return Err(NoFigure::because(format!(
                "a node never answered an authentication with {status}"
            )));
        }
        park(ASK_INTERVAL);
    }
    Ok(())
}
