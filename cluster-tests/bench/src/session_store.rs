//! A session store workload that runs against Redis or Curfew's Redis-compatible endpoint.

use super::child_process::ChildProcess;
use super::rounds::{Side, Trial, median_ms};
use super::{BenchError, parallel};
use crate::throughput::Completed;
use cluster_tests::clock::now_us;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use test_support::redis::encode;

pub(crate) const DATA_BYTES: usize = 500;
/// redis-benchmark replaces this with a random 12-digit number.
pub(crate) const RANDOM: &str = "__rand_int__";
/// In seconds. Without a TTL, Curfew would store these values under non-session keys.
pub(crate) const TTL: &str = "86400";
/// A prime that spreads the writes over the sessions.
const STRIDE: u64 = 7_919;
const BENCHMARK_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionStore<'a> {
    pub(crate) address: SocketAddr,
    pub(crate) password: &'a str,
    pub(crate) sessions: u64,
    pub(crate) data_bytes: usize,
}

impl SessionStore<'_> {
    /// Stores all sessions, and checks that none was evicted.
    pub(crate) fn fill(self) -> Result<(), BenchError> {
        let store = |client: &mut RedisClient, index| {
            let number = format!("{index:012}");
            match client.request_with_retry(&[
                "SET",
                &session_key(&number),
                &self.session_data(&number),
                "EX",
                TTL,
            ]) {
                RedisReply::Simple(_) => Ok(None::<()>),
                other => Err(BenchError::failed(format!("SET returned {other:?}"))),
            }
        };
        parallel::send(self.sessions, || self.connect(), store)?;
        match self.connect()?.request(&["DBSIZE"])? {
            RedisReply::Integer(count) if count as u64 == self.sessions => Ok(()),
            other => Err(BenchError::failed(format!(
                "{} sessions were stored, but DBSIZE returned {other:?}",
                self.sessions
            ))),
        }
    }

    /// Measures the median read latency for one client. redis-benchmark's 8 µs resolution is too
    /// coarse for this.
    pub(crate) fn measure_read_ms(self, trial: Trial) -> Result<f64, BenchError> {
        let mut client = self.connect()?;
        let numbers = (0..self.sessions).cycle();
        let keys = numbers.map(|index| session_key(&format!("{index:012}")));
        median_ms(trial, keys, |key| match client.request(&["GET", &key])? {
            RedisReply::Bulk(Some(data)) if data.len() == self.data_bytes => Ok(()),
            other => Err(BenchError::failed(format!("GET returned {other:?}"))),
        })
    }

    /// Updates sessions until the trial ends, and returns the number of writes. On Redis, each
    /// write waits for one replica.
    pub(crate) fn write(self, trial: Trial, clients: u64) -> Result<u64, BenchError> {
        let writes = AtomicU64::new(0);
        let start_us = now_us();
        let wait = encode(&["WAIT", "1", "0"]);
        let write_loop = |mut client: RedisClient| {
            while now_us() - start_us < trial.seconds * 1_000_000 {
                let index = writes.fetch_add(1, Ordering::Relaxed);
                let key = session_key(&format!("{:012}", index * STRIDE % self.sessions));
                let data = self.session_data(&format!("{}.{index}", trial.round));
                let mut pipeline = encode(&["SET", &key, &data, "EX", TTL]);
                let waits_for_replica = trial.side == Side::Peer;
                if waits_for_replica {
                    pipeline.extend_from_slice(&wait);
                }
                client.send_raw(&pipeline);
                let reply = client.receive()?;
                if !matches!(reply, RedisReply::Simple(_)) {
                    return Err(BenchError::failed(format!("SET returned {reply:?}")));
                }
                if waits_for_replica && !matches!(client.receive()?, RedisReply::Integer(1..)) {
                    return Err(BenchError::failed("WAIT counted no replica"));
                }
            }
            Ok(None::<()>)
        };
        parallel::send(clients, || Ok(()), |(), _| write_loop(self.connect()?))?;
        Ok(writes.into_inner())
    }

    /// Runs a command with redis-benchmark. Fails on any error reply.
    pub(crate) fn benchmark(
        self,
        dir: &Path,
        clients: u64,
        requests: u64,
        args: &[&str],
    ) -> Result<Completed, BenchError> {
        let mut command = Command::new("redis-benchmark");
        command
            .args(["-h", &self.address.ip().to_string()])
            .args(["-p", &self.address.port().to_string(), "-a", self.password])
            .args(["-c", &clients.to_string(), "-n", &requests.to_string()])
            .args(["-r", &self.sessions.to_string(), "--csv"])
            .args(args);
        let benchmark = ChildProcess::start("redis-benchmark", dir, &mut command)?;
        let per_second = parse_throughput(&benchmark.wait_for_output(BENCHMARK_TIMEOUT)?)
            .ok_or(BenchError::failed("redis-benchmark printed no rate"))?;
        Ok(Completed {
            operations: requests,
            ms: requests as f64 * 1_000.0 / per_second,
        })
    }

    pub(crate) fn session_data(self, number: &str) -> String {
        let start = format!("visits={number};");
        let filler = "x".repeat(self.data_bytes - start.len());
        start + &filler
    }

    fn connect(self) -> std::io::Result<RedisClient> {
        RedisClient::connect(self.address, self.password)
    }
}

pub(crate) fn session_key(number: &str) -> String {
    format!("sess:{number}")
}

fn parse_throughput(csv: &str) -> Option<f64> {
    csv.lines().last()?.split('"').nth(3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_throughput_from_csv() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\"\n\"GET sess:1\",\"1500.50\",\"0.6\"\n";
        assert_eq!(parse_throughput(csv), Some(1_500.5));
        assert_eq!(parse_throughput("Could not connect\n"), None);
    }
}
