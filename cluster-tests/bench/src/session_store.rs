//! A session store workload that runs against Redis or Curfew's Redis-compatible endpoint.

use super::program::Program;
use super::rounds::{Side, Turn, median_ms};
use super::{NoFigure, crowd};
use cluster_tests::clock::now_us;
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(crate) const DATA_BYTES: usize = 500;
/// redis-benchmark replaces this with a random 12-digit number.
pub(crate) const RANDOM: &str = "__rand_int__";
/// A prime that spreads the writes over the sessions.
const STRIDE: u64 = 7_919;
const BENCHMARK_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionStore<'a> {
    pub(crate) at: SocketAddr,
    pub(crate) password: &'a str,
    pub(crate) sessions: u64,
    pub(crate) data_bytes: usize,
}

impl SessionStore<'_> {
    /// Stores all sessions, and checks that none was evicted.
    pub(crate) fn fill(self) -> Result<(), NoFigure> {
        let store = |client: &mut RedisClient, nth| {
            let number = format!("{nth:012}");
            match client.ask_until_applied(&["SET", &key(&number), &self.data(&number)]) {
                RedisAnswer::Word(_) => Ok(None::<()>),
                other => Err(NoFigure::because(format!("SET returned {other:?}"))),
            }
        };
        crowd::send(self.sessions, || self.connect(), store)?;
        match self.connect()?.ask(&["DBSIZE"])? {
            RedisAnswer::Number(count) if count as u64 == self.sessions => Ok(()),
            other => Err(NoFigure::because(format!(
                "{} sessions were stored, but DBSIZE returned {other:?}",
                self.sessions
            ))),
        }
    }

    /// Measures the median read latency for one client. redis-benchmark's 8 µs resolution is too
    /// coarse for this.
    pub(crate) fn read_ms(self, turn: Turn) -> Result<f64, NoFigure> {
        let mut client = self.connect()?;
        let numbers = (0..self.sessions).cycle();
        let keys = numbers.map(|nth| key(&format!("{nth:012}")));
        median_ms(turn, keys, |key| match client.ask(&["GET", &key])? {
            RedisAnswer::Value(Some(data)) if data.len() == self.data_bytes => Ok(()),
            other => Err(NoFigure::because(format!("GET returned {other:?}"))),
        })
    }

    /// Updates sessions until the trial ends, and returns the number of writes. On Redis, each
    /// write waits for one replica.
    pub(crate) fn write(self, turn: Turn, clients: u64) -> Result<u64, NoFigure> {
        let (writes, began_us) = (AtomicU64::new(0), now_us());
        let write_on = |mut client: RedisClient| {
            while now_us() - began_us < turn.seconds * 1_000_000 {
                let nth = writes.fetch_add(1, Ordering::Relaxed);
                let key = key(&format!("{:012}", nth * STRIDE % self.sessions));
                client.send(&["SET", &key, &self.data(&format!("{}.{nth}", turn.round))])?;
                let waits = turn.side == Side::Peer;
                if waits {
                    client.send(&["WAIT", "1", "0"])?;
                }
                let answer = client.answer()?;
                if !matches!(answer, RedisAnswer::Word(_)) {
                    return Err(NoFigure::because(format!("SET returned {answer:?}")));
                }
                if waits && !matches!(client.answer()?, RedisAnswer::Number(1..)) {
                    return Err(NoFigure::because("WAIT counted no replica"));
                }
            }
            Ok(None::<()>)
        };
        crowd::send(clients, || Ok(()), |(), _| write_on(self.connect()?))?;
        Ok(writes.into_inner())
    }

    /// Runs a command with redis-benchmark, and returns requests per second. Fails on any error
    /// reply.
    pub(crate) fn benchmark(
        self,
        folder: &Path,
        clients: u64,
        requests: u64,
        words: &[&str],
    ) -> Result<f64, NoFigure> {
        let mut command = Command::new("redis-benchmark");
        command
            .args(["-h", &self.at.ip().to_string()])
            .args(["-p", &self.at.port().to_string(), "-a", self.password])
            .args(["-c", &clients.to_string(), "-n", &requests.to_string()])
            .args(["-r", &self.sessions.to_string(), "--csv"])
            .args(words);
        let benchmark = Program::start("redis-benchmark", folder, &mut command)?;
        per_second(&benchmark.finish(BENCHMARK_WITHIN)?)
            .ok_or(NoFigure::because("redis-benchmark printed no rate"))
    }

    pub(crate) fn data(self, number: &str) -> String {
        let start = format!("visits={number};");
        let filler = "x".repeat(self.data_bytes - start.len());
        start + &filler
    }

    fn connect(self) -> std::io::Result<RedisClient> {
        RedisClient::connect(self.at, self.password)
    }
}

pub(crate) fn key(number: &str) -> String {
    format!("sess:{number}")
}

fn per_second(csv: &str) -> Option<f64> {
    csv.lines().last()?.split('"').nth(3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_follows_the_command() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\"\n\"GET sess:1\",\"1500.50\",\"0.6\"\n";
        assert_eq!(per_second(csv), Some(1_500.5));
        assert_eq!(per_second("Could not connect\n"), None);
    }
}
