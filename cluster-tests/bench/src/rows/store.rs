//! Measures a session store workload against a follower in a three-node cluster. The peer is one
//! Redis server that syncs every write. One variant adds two Redis replicas and waits for one of
//! them.

use super::CLIENTS;
use crate::line::{Line, Unit};
use crate::machine::footprint::{rows_bytes, tables_bytes};
use crate::machine::usage::{cpu_us, resident_bytes, written_bytes};
use crate::nodes::Nodes;
use crate::peers::redis::Redis;
use crate::progress::grouped;
use crate::rounds::{Bench, Rounds, Side, ms_since};
use crate::session_store::{DATA_BYTES, RANDOM, SessionStore, key};
use crate::{NoFigure, program};
use cluster_tests::clock::{now_us, park};
use std::time::Duration;

const PEER: &str = "one Redis";
const SESSIONS: u64 = 20_000;
const LARGE_DATA_BYTES: usize = 5_000;
/// The throughput estimate that determines the warm-up's request count.
const GUESSED_PER_SECOND: f64 = 5_000.0;
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    program::require("redis-server", "redis-server")?;
    program::require("redis-benchmark", "redis-tools")?;
    let nodes = Nodes::form_with_redis_listener(bench.options, 3);
    let redis = Redis::start(&bench.options.dir, nodes.root_key())?;
    let mut both = BothStores {
        nodes,
        redis,
        data_bytes: DATA_BYTES,
    };
    both.fill()?;

    let one_read = bench.alternate(PEER, &both.pids(), |turn| {
        both.store(turn.side).read_ms(turn)
    })?;
    let reads = both.rates(bench, &["GET", &key(RANDOM)])?;
    let costs = both.lasting_costs(bench)?;
    let writes = both.writes(bench)?;
    let replicated = both.replicated_writes(bench)?;
    both.data_bytes = LARGE_DATA_BYTES;
    both.fill()?;
    let large = both.writes(bench)?;

    let what = format!(
        "Session store at a follower of three nodes: read {DATA_BYTES} bytes, 1 client, p50"
    );
    let rate = |rounds: Rounds<f64>, what| {
        let what = format!("The same store: {what}, {CLIENTS} clients");
        rounds.line(&what, Unit::PerSecond, |rate| *rate)
    };
    let mut lines = vec![
        one_read.line(&what, Unit::Milliseconds, |ms| *ms),
        rate(reads, "reads"),
        rate(writes, "writes of changed sessions"),
        rate(replicated, "the same writes"),
        rate(large, "writes of changed sessions of 5 kB"),
    ];
    lines.extend(costs);
    Ok(lines)
}

struct BothStores {
    nodes: Nodes,
    redis: Redis,
    data_bytes: usize,
}

impl BothStores {
    fn store(&self, side: Side) -> SessionStore<'_> {
        let at = match side {
            Side::Curfew => self.nodes.redis(self.nodes.a_follower()),
            Side::Peer => self.redis.at,
        };
        SessionStore {
            at,
            password: self.nodes.root_key(),
            sessions: SESSIONS,
            data_bytes: self.data_bytes,
        }
    }

    fn pids(&self) -> Vec<u32> {
        [self.nodes.pids(), vec![self.redis.program.pid()]].concat()
    }

    fn fill(&self) -> Result<(), NoFigure> {
        self.store(Side::Curfew).fill()?;
        self.store(Side::Peer).fill()
    }

    fn writes(&self, bench: &Bench<'_>) -> Result<Rounds<f64>, NoFigure> {
        let data = self.store(Side::Peer).data(RANDOM);
        self.rates(bench, &["SET", &key(RANDOM), &data])
    }

    /// Measures each node's resource usage under sustained writes.
    fn lasting_costs(&self, bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
        let (ids, pids) = (self.nodes.running(), self.nodes.pids());
        let written = || {
            let all: Option<u64> = pids.iter().map(|pid| written_bytes(*pid)).sum();
            all.ok_or(NoFigure::because(
                "/proc does not show what a node has written",
            ))
        };
        let (store, turn) = (self.store(Side::Curfew), bench.lasting_turn());
        let (before, mut memory, mut tables) = (written()?, 0, 0);
        let roles = self.roles();
        let cpu_before = self.cpu_us(&roles)?;
        let saves = std::thread::scope(|scope| {
            let load = scope.spawn(|| store.write(turn, CLIENTS));
            while !load.is_finished() {
                for (id, pid) in ids.iter().zip(&pids) {
                    memory = resident_bytes(*pid).unwrap_or(0).max(memory);
                    tables = tables_bytes(self.nodes.data_dir(*id)).max(tables);
                }
                park(SAMPLE_EVERY);
            }
            load.join().expect("the load does not panic")
        })?;
        let cpu_after = self.cpu_us(&roles)?;
        if self.roles() != roles {
            return Err(NoFigure::because("the leader changed during the load"));
        }
        let per_save = (written()? - before) as f64 / pids.len() as f64 / saves as f64;
        let metrics = self
            .nodes
            .client("metrics")
            .ask_admin(1, "GET", "/metrics", None);
        let metrics = metrics.map_err(|why| NoFigure::because(why.to_string()))?;
        let rows = rows_bytes(
            &metrics.text,
            self.nodes.data_dir(1),
            SESSIONS * DATA_BYTES as u64,
        );

        let megabytes = |bytes: u64| vec![bytes as f64 / 1e6];
        let (sessions, seconds) = (grouped(SESSIONS), turn.seconds);
        let what = format!(
            "{sessions} sessions of {DATA_BYTES} bytes change for {seconds} s: a node writes for a save"
        );
        let mut lines = vec![
            Line::new(what, Unit::Bytes, vec![per_save]),
            Line::new(
                "The same load: peak memory of a node",
                Unit::Megabytes,
                megabytes(memory),
            ),
            Line::new(
                "The same load: peak size of its tables",
                Unit::Megabytes,
                megabytes(tables),
            )
            .beside("their rows", megabytes(rows)),
        ];
        for (nth, (_, role)) in roles.iter().enumerate() {
            let per_save = (cpu_after[nth] - cpu_before[nth]) as f64 / saves as f64;
            let what = format!("The same load: CPU time per save on {role}");
            lines.push(Line::new(what, Unit::Microseconds, vec![per_save]));
        }
        Ok(lines)
    }

    fn roles(&self) -> Vec<(u64, &'static str)> {
        let (leader, receiver) = (self.nodes.wait_leader(), self.nodes.a_follower());
        let role = |id| match id {
            _ if id == leader => (id, "the leader"),
            _ if id == receiver => (id, "the follower that serves the clients"),
            _ => (id, "the other follower"),
        };
        self.nodes.running().into_iter().map(role).collect()
    }

    fn cpu_us(&self, roles: &[(u64, &str)]) -> Result<Vec<u64>, NoFigure> {
        let used = roles.iter().map(|(id, _)| cpu_us(self.nodes.pid(*id)));
        let used: Option<_> = used.collect();
        used.ok_or(NoFigure::because("/proc does not show a node's CPU time"))
    }

    /// Uses our own clients on both sides, because redis-benchmark can't send `WAIT` after each
    /// write.
    fn replicated_writes(&self, bench: &Bench<'_>) -> Result<Rounds<f64>, NoFigure> {
        let replica = || (self.redis).replica(&bench.options.dir, self.nodes.root_key());
        let replicas = [replica()?, replica()?];
        let mut pids = self.pids();
        pids.extend(replicas.iter().map(|it| it.program.pid()));
        bench.alternate("Redis with two replicas and `WAIT 1`", &pids, |turn| {
            let (store, began_us) = (self.store(turn.side), now_us());
            Ok(store.write(turn, CLIENTS)? as f64 * 1e3 / ms_since(began_us))
        })
    }

    /// redis-benchmark takes a request count rather than a duration, so each trial's count is
    /// derived from the previous trial's rate.
    fn rates(&self, bench: &Bench<'_>, command: &[&str]) -> Result<Rounds<f64>, NoFigure> {
        let mut last_rates = [GUESSED_PER_SECOND; 2];
        bench.alternate(PEER, &self.pids(), |turn| {
            let rate = &mut last_rates[turn.side as usize];
            let requests = rate.ceil() as u64 * turn.seconds;
            let store = self.store(turn.side);
            *rate = store.benchmark(&bench.options.dir, CLIENTS, requests, command)?;
            Ok(*rate)
        })
    }
}
