//! The session store of a web framework, at a follower of three nodes. The peer is one Redis that
//! syncs every write. At the end it gets two replicas, and each write waits for one of them.

use super::CLIENTS;
use crate::bench::line::{Line, Unit};
use crate::bench::nodes::Nodes;
use crate::bench::redis::Redis;
use crate::bench::rounds::{Bench, Rounds, Side};
use crate::bench::session_store::{DATA_BYTES, RANDOM, SessionStore, data, key};
use crate::bench::{NoFigure, program};

const PEER: &str = "one Redis";
/// The number of sessions that the reads and writes choose from.
const SESSIONS: u64 = 10_000;
/// The rate that sizes the warm-up.
const GUESSED_PER_SECOND: f64 = 5_000.0;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Line>, NoFigure> {
    program::require("redis-server", "redis-server")?;
    program::require("redis-benchmark", "redis-tools")?;
    let nodes = Nodes::form_with_redis_listener(bench.options, 3);
    let redis = Redis::start(&bench.options.dir, nodes.root_key())?;
    let both = BothStores { nodes, redis };
    both.store(Side::Curfew).fill()?;
    both.store(Side::Peer).fill()?;

    let one_read = bench.alternate(PEER, &both.pids(), |turn| {
        both.store(turn.side).read_ms(turn)
    })?;
    let reads = both.rates(bench, &["GET", &key(RANDOM)])?;
    let writes = both.rates(bench, &["SET", &key(RANDOM), &data(RANDOM)])?;
    let replicated = both.replicated_writes(bench)?;

    let what = format!(
        "Session store at a follower of three nodes: read {DATA_BYTES} bytes, 1 client, p50"
    );
    let rate = |rounds: Rounds<f64>, what| {
        let what = format!("The same store: {what}, {CLIENTS} clients");
        rounds.line(&what, Unit::PerSecond, |rate| *rate)
    };
    Ok(vec![
        one_read.line(&what, Unit::Milliseconds, |ms| *ms),
        rate(reads, "reads"),
        rate(writes, "writes of changed sessions"),
        rate(replicated, "the same writes"),
    ])
}

struct BothStores {
    nodes: Nodes,
    redis: Redis,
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
        }
    }

    fn pids(&self) -> Vec<u32> {
        [self.nodes.pids(), vec![self.redis.program.pid()]].concat()
    }

    /// redis-benchmark cannot send `WAIT` after each write, so both sides get our own clients.
    fn replicated_writes(&self, bench: &Bench<'_>) -> Result<Rounds<f64>, NoFigure> {
        let replica = || (self.redis).replica(&bench.options.dir, self.nodes.root_key());
        let replicas = [replica()?, replica()?];
        let mut pids = self.pids();
        pids.extend(replicas.iter().map(|it| it.program.pid()));
        bench.alternate("Redis with two replicas and `WAIT 1`", &pids, |turn| {
            self.store(turn.side).writes_per_second(turn, CLIENTS)
        })
    }

    /// redis-benchmark takes a number of requests, not a time. So the rate of a side's last turn
    /// gives the number for its next turn.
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
