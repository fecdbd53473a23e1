//! Runs `curfew bench revocation` against a cluster, and reads its figures.

use super::NoFigure;
use super::options::EVERYWHERE_COME_UP_SECONDS;
use super::ours::Site;
use super::process;
use super::progress::grouped;
use crate::cluster::TestCluster;
use serde::Serialize;
use serde_json::Value;
use std::fmt;
use std::process::Command;
use std::time::Duration;

/// Revocations per second. They are rare enough that the verifiers acknowledge one before the next
/// is sent.
pub const PER_SECOND: u64 = 2;

/// The sizes of one run.
#[derive(Debug, Clone, Copy)]
pub struct RunSizes {
    /// Verifiers that follow the feed.
    pub verifiers: u64,
    /// Streams that are not read.
    pub stalled: u64,
    /// The duration of the run.
    pub seconds: u64,
}

/// The result of one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RevocationRun {
    /// From the acknowledgement until the last verifier refuses. A revocation that found a verifier
    /// stale has no such time.
    pub p99_ms: f64,
    /// The failures of the feed.
    pub lapses: Lapses,
}

/// How often verifiers were cut off from the feed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Lapses {
    /// Streams that a verifier gave up.
    pub streams_lost: u64,
    /// How often a verifier was stale when it was asked.
    pub stale: u64,
}

impl Lapses {
    /// The sum of these runs.
    #[must_use]
    pub fn from_runs(runs: &[RevocationRun]) -> Self {
        Self {
            streams_lost: runs.iter().map(|it| it.lapses.streams_lost).sum(),
            stale: runs.iter().map(|it| it.lapses.stale).sum(),
        }
    }

    /// Whether any stream was lost or any verifier was stale.
    #[must_use]
    pub fn any(self) -> bool {
        self != Self::default()
    }
}

impl fmt::Display for Lapses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (lost, stale) = (grouped(self.streams_lost), grouped(self.stale));
        write!(f, "{lost} streams lost, {stale} stale")
    }
}

impl fmt::Display for RevocationRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p99 {:.2} ms", self.p99_ms)?;
        if self.lapses.any() {
            write!(f, " ({})", self.lapses)?;
        }
        Ok(())
    }
}

/// Runs the program once. It sends its revocations to the leader.
///
/// # Errors
/// When a verifier accepts a revoked session, or no revocation was measured.
pub fn run(site: &Site, cluster: &TestCluster, sizes: RunSizes) -> Result<RevocationRun, NoFigure> {
    let file = |extension| site.folder.join("everywhere").with_extension(extension);
    std::fs::write(file("key"), cluster.root_key())?;
    std::fs::write(file("json"), "")?;
    let mut command = Command::new(&site.node);
    command
        .args(["bench", "revocation"])
        .args(["--subscribers", &sizes.verifiers.to_string()])
        .args(["--stalled", &sizes.stalled.to_string()])
        .args(["--seconds", &sizes.seconds.to_string()])
        .args(["--rate", &PER_SECOND.to_string()])
        .current_dir(&site.folder);
    for (flag, extension) in [("--key-file", "key"), ("--json", "json"), ("--svg", "svg")] {
        command.arg(flag).arg(file(extension));
    }
    let (leader, mut nodes) = (cluster.wait_leader(), cluster.running());
    nodes.sort_by_key(|id| *id != leader);
    for id in nodes {
        command.args(["--node", &format!("http://{}", cluster.api(id))]);
    }
    let within = Duration::from_secs(sizes.seconds + EVERYWHERE_COME_UP_SECONDS);
    let ended = process::run("curfew bench revocation", &mut command, within);
    let told = serde_json::from_str(&std::fs::read_to_string(file("json"))?).unwrap_or_default();
    match (ended, lapses(&told)) {
        (Ok(_), _) => figures(&told),
        (Err(why), Some(lapses)) => Err(NoFigure::because(format!("{why}; {lapses}"))),
        (Err(why), None) => Err(why),
    }
}

fn lapses(told: &Value) -> Option<Lapses> {
    Some(Lapses {
        streams_lost: told["streams_lost"].as_u64()?,
        stale: told["stale"].as_u64()?,
    })
}

fn figures(told: &Value) -> Result<RevocationRun, NoFigure> {
    if told["not_asked"] != 0 {
        return Err(NoFigure::because(format!(
            "not_asked is {} and not 0",
            told["not_asked"]
        )));
    }
    let p99_ms = told["acknowledged_to_last_refusal"]["p99_ms"].as_f64();
    let run = p99_ms.zip(lapses(told));
    run.map(|(p99_ms, lapses)| RevocationRun { p99_ms, lapses })
        .ok_or_else(|| NoFigure::because("there is no p99"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(stale: u64, streams_lost: u64, not_asked: u64) -> Result<RevocationRun, NoFigure> {
        figures(&json!({
            "stale": stale, "streams_lost": streams_lost, "not_asked": not_asked,
            "acknowledged_to_last_refusal": {"p50_ms": 2.0, "p99_ms": 7.5},
        }))
    }

    #[test]
    fn lapses_of_all_runs_are_added() {
        let runs = [read(0, 0, 0), read(2, 0, 0), read(1, 4, 0)].map(|it| it.expect("a figure"));
        assert_eq!(runs[0].to_string(), "p99 7.50 ms");
        assert!(runs[1].lapses.any());
        assert_eq!(
            Lapses::from_runs(&runs).to_string(),
            "4 streams lost, 3 stale"
        );
    }

    #[test]
    fn run_without_all_verdicts_is_no_result() {
        assert_eq!(
            read(0, 0, 2),
            Err(NoFigure::because("not_asked is 2 and not 0"))
        );
        assert!(figures(&Value::Null).is_err());
        assert!(figures(&json!({"not_asked": 0})).is_err());
    }
}
