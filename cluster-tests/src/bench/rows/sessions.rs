//! S1 to S3: the `redis` listener. The peer is one Redis that syncs each write, and both sides are
//! asked by Redis' own benchmark.

use super::{BenchContext, RowResults, caught, question};
use crate::bench::NoFigure;
use crate::bench::figure::RowTarget;
use crate::bench::options::RowId;
use crate::bench::ours;
use crate::bench::process::{calm, resident_bytes};
use crate::bench::progress::grouped;
use crate::bench::redis::{self, Load, Redis, RedisBenchmark, RunFigures};
use crate::bench::report::{RowQuestion, TableLine, Unit};
use crate::bench::swarm::{Protocol, Swarm, redis_command};
use crate::cluster::{ClusterPlan, TestCluster};
use crate::redis_client::{RedisAnswer, RedisClient};
use std::net::SocketAddr;

const READ_ALONE: RowQuestion = question(
    RowId::S1,
    "read a session, one node, 1 client: p50",
    Unit::Milliseconds,
    Some("Redis"),
    RowTarget::RatioAtMost(1.2),
);
const READ: RowQuestion = question(
    RowId::S1,
    "the same, 64 clients",
    Unit::PerSecond,
    Some("Redis"),
    RowTarget::RatioAtLeast(0.5),
);
const WRITE_ALONE: RowQuestion = question(
    RowId::S2,
    "store a changed session, three nodes, 1 client: p50",
    Unit::Milliseconds,
    Some("Redis, one disk"),
    RowTarget::RatioAtMost(2.0),
);
const WRITE: RowQuestion = question(
    RowId::S2,
    "the same, 64 clients",
    Unit::PerSecond,
    Some("Redis, one disk"),
    RowTarget::RatioAtLeast(0.5),
);
const MEMORY: RowQuestion = question(
    RowId::S3,
    "memory of a session with 500 bytes of data",
    Unit::Bytes,
    None,
    RowTarget::AtMost(1_500.0),
);

/// The clients of the two kinds of runs.
pub(super) const CLIENTS: [u64; 2] = [1, 64];
/// How many sessions the reads and writes choose from.
const KEYS: u64 = 10_000;
/// The default of the policy's `visitors_max`. The sessions here have no user.
pub(super) const VISITORS_MAX: u64 = 1_000_000;
/// The length of the data, bytes. The number in it differs from write to write.
const DATA_BYTES: usize = 500;
/// Requests for each second that a run is to take, by the number of clients.
const READS_PER_SECOND: [u64; 2] = [5_000, 25_000];
const WRITES_PER_SECOND: [u64; 2] = [200, 3_000];

pub(super) fn measure(bench: &BenchContext, told: &mut RowResults) {
    let redis = caught(|| Redis::start(&bench.site.folder));
    bench.row(&[READ_ALONE, READ], told, &redis, |redis| {
        let runs = compare(bench, redis, 1, RowId::S1, &read(), READS_PER_SECOND)?;
        Ok(lines_of([READ_ALONE, READ], &runs))
    });
    bench.row(&[WRITE_ALONE, WRITE], told, &redis, |redis| {
        let runs = compare(bench, redis, 3, RowId::S2, &write(), WRITES_PER_SECOND)?;
        Ok(lines_of([WRITE_ALONE, WRITE], &runs))
    });
    bench.row(&[MEMORY], told, &Ok(()), |()| memory(bench));
    if redis.is_ok() {
        told.notes.push(format!(
            "S1, S2: redis-benchmark asks both sides for {} sessions with {DATA_BYTES} bytes. S2 writes to the leader. S3: one node with {} sessions.",
            grouped(KEYS),
            grouped(bench.plan.sessions.min(VISITORS_MAX))
        ));
        told.notes.push(redis::SETTINGS_IN_WORDS.to_owned());
    }
}

/// A cluster with the `redis` listener.
pub(super) fn formed(bench: &BenchContext, nodes: u64) -> TestCluster {
    let plan = ClusterPlan::new("sessions", nodes)
        .released(&bench.site.node)
        .under(&bench.site.folder);
    TestCluster::formed_as(plan.redis(&[]))
}

pub(super) fn read() -> Vec<String> {
    ["GET", "sess:__rand_int__"].map(str::to_owned).to_vec()
}

pub(super) fn write() -> Vec<String> {
    let data = format!("visits=__rand_int__;{}", "x".repeat(DATA_BYTES - 20));
    vec!["SET".to_owned(), "sess:__rand_int__".to_owned(), data]
}

/// Stores every session that redis-benchmark can choose among `keys`. Of Curfew, which has a
/// password, checks that no limit has ended any of them.
fn fill(at: SocketAddr, password: Option<&str>, keys: u64) -> Result<(), NoFigure> {
    let data = format!("visits=first;{}", "x".repeat(DATA_BYTES - 13));
    let request = |nth| redis_command(&["SET", &format!("sess:{nth:012}"), &data]);
    Swarm::open(at, ours::STARTERS, Protocol::Redis { password })?.send(0..keys, request)?;
    let Some(password) = password else {
        return Ok(());
    };
    match RedisClient::connect(at, password)?.ask(&["DBSIZE"])? {
        RedisAnswer::Number(count) if u64::try_from(count) == Ok(keys) => Ok(()),
        other => Err(NoFigure::because(format!(
            "{keys} sessions were stored, but DBSIZE is {other:?}"
        ))),
    }
}

/// For each number of clients, the rounds of both sides.
type ComparedRuns = [(Vec<RunFigures>, Vec<RunFigures>); 2];

fn compare(
    bench: &BenchContext,
    redis: &Redis,
    nodes: u64,
    row: RowId,
    command: &[String],
    per_second: [u64; 2],
) -> Result<ComparedRuns, NoFigure> {
    let benchmark = RedisBenchmark::installed()?;
    let cluster = formed(bench, nodes);
    let (leader, key) = (
        cluster.redis(cluster.wait_leader()),
        Some(cluster.root_key()),
    );
    fill(leader, key, KEYS)?;
    fill(redis.at(), None, KEYS)?;
    let pids = [ours::pids(&cluster), vec![redis.pid()]].concat();
    let run = |at: usize| {
        let load = |round: usize| Load {
            clients: CLIENTS[at],
            requests: per_second[at] * bench.drive(round, 1).seconds,
            keys: KEYS,
            command,
        };
        bench.alternate(
            row,
            &pids,
            RunFigures::words,
            |round| benchmark.load(leader, key, &load(round)),
            |round| benchmark.load(redis.at(), None, &load(round)),
        )
    };
    let runs = [run(0)?, run(1)?];
    ours::discard(cluster);
    Ok(runs)
}

fn lines_of([alone, many]: [RowQuestion; 2], runs: &ComparedRuns) -> Vec<TableLine> {
    let p50 = |runs: &[RunFigures]| runs.iter().map(|run| run.p50_ms).collect();
    let rate = |runs: &[RunFigures]| runs.iter().map(|run| run.per_second).collect();
    let [(ours, peer), (ours_many, peer_many)] = runs;
    vec![
        TableLine::measured(alone, p50(ours), p50(peer)),
        TableLine::measured(many, rate(ours_many), rate(peer_many)),
    ]
}

fn memory(bench: &BenchContext) -> Result<Vec<TableLine>, NoFigure> {
    let cluster = formed(bench, 1);
    let bytes = fill_and_weigh(&cluster, bench.plan.sessions.min(VISITORS_MAX))?;
    ours::discard(cluster);
    bench.progress.say(&format!(
        "S3 {:.0} bytes for a session with its data",
        bytes[0]
    ));
    Ok(vec![TableLine::measured(MEMORY, bytes, Vec::new())])
}

/// Fills an empty cluster. Returns for each node how many bytes of memory a session has added.
#[expect(clippy::cast_precision_loss, reason = "bytes of one process")]
pub(super) fn fill_and_weigh(cluster: &TestCluster, keys: u64) -> Result<Vec<f64>, NoFigure> {
    let pids = ours::pids(cluster);
    let resident = || {
        calm(&pids);
        let each: Option<Vec<u64>> = pids.iter().map(|pid| resident_bytes(*pid)).collect();
        each.ok_or_else(|| NoFigure::because("a node has ended"))
    };
    let empty = resident()?;
    fill(
        cluster.redis(cluster.wait_leader()),
        Some(cluster.root_key()),
        keys,
    )?;
    let each = |(full, empty): (u64, u64)| full.saturating_sub(empty) as f64 / keys as f64;
    Ok(resident()?.into_iter().zip(empty).map(each).collect())
}
