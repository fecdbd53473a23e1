//! Runs thousands of verifiers and tracks when they switch nodes or become stale, which
//! `curfew bench revocation` doesn't report.
//!
//! Each verifier has two connections, so a single process would reach its open file limit. The
//! driver therefore starts copies of itself with [`PROCESS_ARGUMENT`]. Each copy reads its settings
//! as a JSON line, and then responds to each status request with one line.

mod history;
mod process;

pub(crate) use history::{FleetStatus, KillEvent};
pub(crate) use process::FleetSettings;
pub use process::serve;

use super::BenchError;
use serde_json::json;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// With this argument, the driver runs [`serve`].
pub const PROCESS_ARGUMENT: &str = "verifier-process";

/// The verifier processes, which are killed on drop.
#[derive(Debug)]
pub(crate) struct Fleet(Vec<VerifierProcess>);

#[derive(Debug)]
struct VerifierProcess {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

impl Fleet {
    pub(crate) fn start(processes: u64, settings: &FleetSettings) -> Result<Self, BenchError> {
        let children = (0..processes).map(|_| VerifierProcess::start(settings));
        Ok(Self(children.collect::<Result<_, _>>()?))
    }

    pub(crate) fn status(&mut self, kill: Option<&KillEvent>) -> Result<FleetStatus, BenchError> {
        let mut total = FleetStatus::default();
        for process in &mut self.0 {
            let mut line = String::new();
            writeln!(process.requests, "{}", json!(kill))?;
            if process.responses.read_line(&mut line)? == 0 {
                return Err(BenchError::failed("a process with verifiers has ended"));
            }
            total = total.merge(serde_json::from_str(&line)?);
        }
        Ok(total)
    }
}

impl VerifierProcess {
    fn start(settings: &FleetSettings) -> std::io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg(PROCESS_ARGUMENT)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = cluster_tests::binary::spawn(&mut command)?;
        let mut process = Self {
            requests: child.stdin.take().expect("stdin is piped"),
            responses: BufReader::new(child.stdout.take().expect("stdout is piped")),
            child,
        };
        writeln!(process.requests, "{}", json!(settings))?;
        Ok(process)
    }
}

impl Drop for VerifierProcess {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
