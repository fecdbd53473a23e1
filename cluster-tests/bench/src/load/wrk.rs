//! Runs wrk to generate load on HTTP servers.

use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use crate::rounds::Trial;
use crate::throughput::Load;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// When replaying a single request, the wrk script replaces this with a unique number of the same
/// width.
pub(crate) const UNIQUE: &str = "############";
const THREADS: &str = "2";
/// How much longer than planned a run may take.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

/// A wrk runner. Each client sends one request at a time.
#[derive(Debug)]
pub(crate) struct Wrk<'a> {
    dir: &'a Path,
    clients: u64,
}

/// The line that `replay.lua` prints at the end.
#[derive(Debug, Deserialize)]
pub(crate) struct WrkResult {
    requests: u64,
    us: u64,
    /// Responses with a status of 400 or more.
    refused: u64,
    /// Timeouts and connection errors.
    unanswered: u64,
}

impl<'a> Wrk<'a> {
    pub(crate) fn new(dir: &'a Path, clients: u64) -> Result<Self, BenchError> {
        child_process::require("wrk", "wrk")?;
        std::fs::write(dir.join("replay.lua"), include_str!("replay.lua"))?;
        Ok(Self { dir, clients })
    }

    /// Replays the requests until the trial ends. Fails if any request fails.
    pub(crate) fn run(
        &self,
        trial: Trial,
        address: SocketAddr,
        requests: &[Vec<u8>],
    ) -> Result<WrkResult, BenchError> {
        std::fs::write(self.dir.join("wrk.requests"), requests.join(&0))?;
        let mut command = Command::new("wrk");
        command
            .current_dir(self.dir)
            .args(["--threads", THREADS, "--timeout", "10s"])
            .args(["--connections", &self.clients.to_string()])
            .args(["--duration", &format!("{}s", trial.seconds)])
            .args(["--script", "replay.lua", &format!("http://{address}/")])
            .args(["--", "wrk.requests", THREADS]);
        let wrk = ChildProcess::start("wrk", self.dir, &mut command)?;
        WrkResult::parse(&wrk.wait_for_output(Duration::from_secs(trial.seconds) + GRACE_PERIOD)?)
    }
}

impl Load for WrkResult {
    fn operations(&self) -> u64 {
        self.requests
    }

    fn per_second(&self) -> f64 {
        self.requests as f64 * 1e6 / self.us as f64
    }
}

impl WrkResult {
    fn parse(output: &str) -> Result<Self, BenchError> {
        let result: Self = serde_json::from_str(output.lines().last().unwrap_or_default())?;
        if result.requests > 0 && result.refused + result.unanswered == 0 {
            return Ok(result);
        }
        Err(BenchError::failed(format!(
            "{} of {} responses were errors, and {} requests had no response",
            result.refused, result.requests, result.unanswered
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(requests: u64, refused: u64, unanswered: u64) -> Result<WrkResult, BenchError> {
        let line = json!({
            "requests": requests, "us": 2_000_000,
            "refused": refused, "unanswered": unanswered,
        });
        WrkResult::parse(&format!("Running 2s test\nRequests/sec: 1.00\n\n{line}\n"))
    }

    #[test]
    fn parses_results_from_last_line() {
        let result = parse(9_000, 0, 0).unwrap();
        assert_eq!((result.per_second(), result.operations()), (4_500.0, 9_000));
    }

    #[test]
    fn run_with_errors_is_rejected() {
        assert!(parse(9_000, 1, 0).is_err());
        assert!(parse(9_000, 0, 1).is_err());
        assert!(parse(0, 0, 0).is_err());
        assert!(WrkResult::parse("unable to connect\n").is_err());
    }
}
