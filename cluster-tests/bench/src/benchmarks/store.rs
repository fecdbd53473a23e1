//! Measures a session store workload against a follower in a three-node cluster. The peer is one
//! Redis server that syncs every write. One variant adds two Redis replicas and waits for one of
//! them.

use super::CLIENTS;
use crate::cluster::BenchCluster;
use crate::machine::disk_usage::{rows_bytes, tables_bytes};
use crate::machine::procfs::{cpu_us, resident_bytes, written_bytes};
use crate::peers::redis::Redis;
use crate::report_line::{ReportLine, Unit};
use crate::rounds::{Bench, Rounds, Side, ms_since};
use crate::session_store::{DATA_BYTES, RANDOM, SessionStore, TTL, session_key};
use crate::throughput::{Completed, Load as _, Throughput};
use crate::{BenchError, child_process};
use cluster_tests::clock::{now_us, sleep};
use std::time::Duration;

const PEER: &str = "Single Redis";
const SESSIONS: u64 = 20_000;
const LARGE_DATA_BYTES: usize = 5_000;
/// The throughput estimate that determines the warm-up's request count.
const INITIAL_RATE: f64 = 5_000.0;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    child_process::require("redis-server", "redis-server")?;
    child_process::require("redis-benchmark", "redis-tools")?;
    let nodes = BenchCluster::launch_with_redis(bench.options, 3);
    let redis = Redis::start(&bench.options.dir, nodes.root_key())?;
    let mut stores = StorePair {
        nodes,
        redis,
        data_bytes: DATA_BYTES,
    };
    stores.fill()?;

    let read_latency = bench.alternate(PEER, &stores.servers().concat(), |trial| {
        stores.store(trial.side).measure_read_ms(trial)
    })?;
    let reads = stores.measure_throughput(bench, &["GET", &session_key(RANDOM)])?;
    let costs = stores.measure_resource_usage(bench)?;
    let writes = stores.measure_writes(bench)?;
    let replicated = stores.measure_replicated_writes(bench)?;
    stores.data_bytes = LARGE_DATA_BYTES;
    stores.fill()?;
    let large = stores.measure_writes(bench)?;

    let label = "Read latency (median): one client";
    let rate = |rounds: Rounds<Throughput>, label| {
        let label = format!("{label}: {CLIENTS} clients");
        rounds.throughput_line(&label)
    };
    let mut lines = vec![
        read_latency.line(label, Unit::Milliseconds, |ms| *ms),
        rate(reads, "Read throughput"),
        rate(writes, "Write throughput for modified sessions"),
        rate(
            replicated,
            "Write throughput compared with replicated Redis",
        ),
        rate(large, "Write throughput for modified 5 kB sessions"),
    ];
    lines.extend(costs);
    Ok(lines)
}

struct StorePair {
    nodes: BenchCluster,
    redis: Redis,
    data_bytes: usize,
}

impl StorePair {
    fn store(&self, side: Side) -> SessionStore<'_> {
        let address = match side {
            Side::Curfew => self.nodes.redis(self.nodes.any_follower()),
            Side::Peer => self.redis.address,
        };
        SessionStore {
            address,
            password: self.nodes.root_key(),
            sessions: SESSIONS,
            data_bytes: self.data_bytes,
        }
    }

    fn servers(&self) -> [Vec<u32>; 2] {
        [self.nodes.pids(), vec![self.redis.process.pid()]]
    }

    fn fill(&self) -> Result<(), BenchError> {
        self.store(Side::Curfew).fill()?;
        self.store(Side::Peer).fill()
    }

    fn measure_writes(&self, bench: &Bench<'_>) -> Result<Rounds<Throughput>, BenchError> {
        let data = self.store(Side::Peer).session_data(RANDOM);
        self.measure_throughput(bench, &["SET", &session_key(RANDOM), &data, "EX", TTL])
    }

    /// Measures each node's resource usage under sustained writes.
    fn measure_resource_usage(&self, bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
        let ids = self.nodes.running();
        let pids = self.nodes.pids();
        let total_written = || {
            let total: Option<u64> = pids.iter().map(|pid| written_bytes(*pid)).sum();
            total.ok_or(BenchError::failed(
                "/proc does not show what a node has written",
            ))
        };
        let store = self.store(Side::Curfew);
        let trial = bench.sustained_trial();
        let before = total_written()?;
        let mut memory = 0;
        let mut tables = 0;
        let roles = self.roles();
        let cpu_before = self.cpu_us(&roles)?;
        let saves = std::thread::scope(|scope| {
            let load = scope.spawn(|| store.write(trial, CLIENTS));
            while !load.is_finished() {
                for (id, pid) in ids.iter().zip(&pids) {
                    memory = resident_bytes(*pid).unwrap_or(0).max(memory);
                    tables = tables_bytes(self.nodes.data_dir(*id)).max(tables);
                }
                sleep(SAMPLE_INTERVAL);
            }
            load.join().expect("the load does not panic")
        })?;
        let cpu_after = self.cpu_us(&roles)?;
        if self.roles() != roles {
            return Err(BenchError::failed("the leader changed during the load"));
        }
        let per_save = (total_written()? - before) as f64 / pids.len() as f64 / saves as f64;
        let metrics = self
            .nodes
            .client("metrics")
            .admin_request(1, "GET", "/metrics", None);
        let metrics = metrics.map_err(|error| BenchError::failed(error.to_string()))?;
        let rows = rows_bytes(
            &metrics.text,
            self.nodes.data_dir(1),
            SESSIONS * DATA_BYTES as u64,
        );

        let megabytes = |bytes: u64| vec![bytes as f64 / 1e6];
        let label =
            format!("Data that a node writes to disk for each save of a {DATA_BYTES}-byte session");
        let mut lines = vec![
            ReportLine::new(label, Unit::Bytes, vec![per_save]),
            ReportLine::new(
                format!(
                    "Peak memory of a node while it continuously saves {DATA_BYTES}-byte sessions"
                ),
                Unit::Megabytes,
                megabytes(memory),
            ),
            ReportLine::new(
                "Peak size of that node's tables on disk",
                Unit::Megabytes,
                megabytes(tables),
            )
            .with_peer("Data size", megabytes(rows)),
        ];
        for (index, (_, role)) in roles.iter().enumerate() {
            let per_save = (cpu_after[index] - cpu_before[index]) as f64 / saves as f64;
            let label = format!("CPU time per save: {role}");
            lines.push(ReportLine::new(label, Unit::Microseconds, vec![per_save]));
        }
        Ok(lines)
    }

    fn roles(&self) -> Vec<(u64, &'static str)> {
        let leader = self.nodes.wait_leader();
        let receiver = self.nodes.any_follower();
        let role = |id| match id {
            _ if id == leader => (id, "Leader"),
            _ if id == receiver => (id, "Follower that serves the clients"),
            _ => (id, "Other follower"),
        };
        self.nodes.running().into_iter().map(role).collect()
    }

    fn cpu_us(&self, roles: &[(u64, &str)]) -> Result<Vec<u64>, BenchError> {
        let used = roles.iter().map(|(id, _)| cpu_us(self.nodes.pid(*id)));
        let used: Option<_> = used.collect();
        used.ok_or(BenchError::failed("/proc does not show a node's CPU time"))
    }

    /// Uses our own clients on both sides, because redis-benchmark can't send `WAIT` after each
    /// write.
    fn measure_replicated_writes(
        &self,
        bench: &Bench<'_>,
    ) -> Result<Rounds<Throughput>, BenchError> {
        let replica = || (self.redis).start_replica(&bench.options.dir, self.nodes.root_key());
        let replicas = [replica()?, replica()?];
        let mut servers = self.servers();
        servers[Side::Peer as usize].extend(replicas.iter().map(|replica| replica.process.pid()));
        bench.alternate_load("Redis with two replicas and `WAIT 1`", &servers, |trial| {
            let store = self.store(trial.side);
            let start_us = now_us();
            let operations = store.write(trial, CLIENTS)?;
            Ok(Completed {
                operations,
                ms: ms_since(start_us),
            })
        })
    }

    /// redis-benchmark takes a request count rather than a duration, so each trial's count is
    /// derived from the previous trial's rate.
    fn measure_throughput(
        &self,
        bench: &Bench<'_>,
        command: &[&str],
    ) -> Result<Rounds<Throughput>, BenchError> {
        let mut last_rates = [INITIAL_RATE; 2];
        bench.alternate_load(PEER, &self.servers(), |trial| {
            let rate = &mut last_rates[trial.side as usize];
            let requests = rate.ceil() as u64 * trial.seconds;
            let store = self.store(trial.side);
            let completed = store.benchmark(&bench.options.dir, CLIENTS, requests, command)?;
            *rate = completed.per_second();
            Ok(completed)
        })
    }
}
