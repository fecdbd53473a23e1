//! Runs `curfew bench revocation` against a cluster, and reads its JSON.

use super::BenchError;
use super::child_process::ChildProcess;
use super::cluster::BenchCluster;
use super::options::BenchOptions;
use serde::Deserialize;
use std::process::Command;
use std::time::Duration;

/// Low enough that verifiers acknowledge each revocation before the next is sent.
pub(crate) const PER_SECOND: u64 = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time for a revocation to reach all verifiers.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub struct PropagationLatency {
    pub p50_ms: f64,
    pub max_ms: f64,
}

#[derive(Deserialize)]
struct CommandReport {
    valid: bool,
    stale: u64,
    streams_lost: u64,
    not_asked: u64,
    acknowledged_to_last_refusal: PropagationLatency,
}

impl PropagationLatency {
    /// Parses the command's JSON report.
    ///
    /// # Errors
    /// Fails if the report is marked invalid, because it may omit the slowest revocations.
    pub fn parse(json: &str) -> Result<Self, BenchError> {
        let report: CommandReport = serde_json::from_str(json)?;
        if report.valid {
            return Ok(report.acknowledged_to_last_refusal);
        }
        Err(BenchError::failed(format!(
            "the figures are not valid: {} stale, {} not asked, {} streams lost",
            report.stale, report.not_asked, report.streams_lost
        )))
    }
}

pub(crate) fn run(
    options: &BenchOptions,
    nodes: &BenchCluster,
    verifiers: u64,
    seconds: u64,
) -> Result<PropagationLatency, BenchError> {
    std::fs::write(options.dir.join("root.key"), nodes.root_key())?;
    let mut command = Command::new(&options.node);
    cluster_tests::binary::clear_curfew_env(&mut command)
        .current_dir(&options.dir)
        .args(["bench", "revocation", "--key-file", "root.key"])
        .args(["--json", "revocation.json"])
        .args(["--subscribers", &verifiers.to_string()])
        .args(["--seconds", &seconds.to_string()])
        .args(["--rate", &PER_SECOND.to_string()]);
    // The command sends its revocations to the first node.
    for id in nodes.leader_first() {
        command.args(["--node", &nodes.url(id)]);
    }
    ChildProcess::start("curfew-bench", &options.dir, &mut command)?
        .wait_for_output(CONNECT_TIMEOUT + Duration::from_secs(seconds))?;
    PropagationLatency::parse(&std::fs::read_to_string(
        options.dir.join("revocation.json"),
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn invalid_report_is_rejected() {
        let report = json!({
            "valid": false, "stale": 2, "streams_lost": 1, "not_asked": 0,
            "acknowledged_to_last_refusal": {"p50_ms": 2.0, "max_ms": 7.5},
        });
        let error = PropagationLatency::parse(&report.to_string())
            .unwrap_err()
            .to_string();
        assert!(
            error.ends_with("2 stale, 0 not asked, 1 streams lost"),
            "{error}"
        );
    }
}
