//! Runs `curfew bench revocation` against a cluster, and reads its JSON.

use super::NoFigure;
use super::nodes::Nodes;
use super::options::BenchOptions;
use super::program::Program;
use serde::Deserialize;
use std::process::Command;
use std::time::Duration;

/// Low enough that verifiers acknowledge each revocation before the next is sent.
pub(crate) const PER_SECOND: u64 = 2;
const CONNECT_WITHIN: Duration = Duration::from_secs(60);

/// The time for a revocation to reach all verifiers.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub struct Delays {
    pub p50_ms: f64,
    pub max_ms: f64,
}

#[derive(Deserialize)]
struct CommandReport {
    valid: bool,
    stale: u64,
    streams_lost: u64,
    not_asked: u64,
    acknowledged_to_last_refusal: Delays,
}

impl Delays {
    /// Parses the command's JSON report.
    ///
    /// # Errors
    /// Fails if the report is marked invalid, because it may omit the slowest revocations.
    pub fn parse(json: &str) -> Result<Self, NoFigure> {
        let report: CommandReport = serde_json::from_str(json)?;
        if report.valid {
            return Ok(report.acknowledged_to_last_refusal);
        }
        Err(NoFigure::because(format!(
            "the figures are not valid: {} stale, {} not asked, {} streams lost",
            report.stale, report.not_asked, report.streams_lost
        )))
    }
}

pub(crate) fn run(
    options: &BenchOptions,
    nodes: &Nodes,
    verifiers: u64,
    seconds: u64,
) -> Result<Delays, NoFigure> {
    std::fs::write(options.dir.join("root.key"), nodes.root_key())?;
    let mut command = Command::new(&options.node);
    cluster_tests::binary::without_settings(&mut command)
        .current_dir(&options.dir)
        .args(["bench", "revocation", "--key-file", "root.key"])
        .args(["--json", "revocation.json"])
        .args(["--subscribers", &verifiers.to_string()])
        .args(["--seconds", &seconds.to_string()])
        .args(["--rate", &PER_SECOND.to_string()]);
    // The command sends its revocations to the first node.
    let (leader, mut ids) = (nodes.wait_leader(), nodes.running());
    ids.sort_by_key(|id| *id != leader);
    for id in ids {
        command.args(["--node", &nodes.url(id)]);
    }
    Program::start("curfew-bench", &options.dir, &mut command)?
        .finish(CONNECT_WITHIN + Duration::from_secs(seconds))?;
    Delays::parse(&std::fs::read_to_string(
        options.dir.join("revocation.json"),
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn invalid_run_is_no_result() {
        let report = json!({
            "valid": false, "stale": 2, "streams_lost": 1, "not_asked": 0,
            "acknowledged_to_last_refusal": {"p50_ms": 2.0, "max_ms": 7.5},
        });
        let why = Delays::parse(&report.to_string()).unwrap_err().to_string();
        assert!(
            why.ends_with("2 stale, 0 not asked, 1 streams lost"),
            "{why}"
        );
    }
}
