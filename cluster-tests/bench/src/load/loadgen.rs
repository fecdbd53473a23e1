//! Runs the Go program in `loadgen/`, which drives Curfew and etcd with the same loops.

use crate::BenchError;
use crate::child_process::ChildProcess;
use crate::throughput::Load;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// `scripts/bench` builds this binary and adds it to `PATH`.
pub(crate) const PROGRAM: &str = "curfew-loadgen";
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Workload {
    Fill,
    Read,
    Login,
    Steady,
    Revoke,
}

/// `loadgen/main.go` describes the fields.
#[derive(Debug, Serialize)]
pub(crate) struct Job {
    pub(crate) system: &'static str,
    pub(crate) workload: Workload,
    pub(crate) nodes: Vec<SocketAddr>,
    pub(crate) clients: u64,
    pub(crate) seconds: u64,
    pub(crate) file: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct JobResult {
    operations: u64,
    per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) read_p99_ms: f64,
}

impl Job {
    pub(crate) fn run(&self, dir: &Path, api_key: &str) -> Result<JobResult, BenchError> {
        let mut command = Command::new(PROGRAM);
        command
            .current_dir(dir)
            .env("CURFEW_API_KEY", api_key)
            .arg(serde_json::to_string(self)?);
        let output = ChildProcess::start(PROGRAM, dir, &mut command)?
            .wait_for_output(SETUP_TIMEOUT + Duration::from_secs(self.seconds))?;
        Ok(serde_json::from_str(
            output.lines().last().unwrap_or_default(),
        )?)
    }
}

impl Load for JobResult {
    fn operations(&self) -> u64 {
        self.operations
    }

    fn per_second(&self) -> f64 {
        self.per_second
    }
}
