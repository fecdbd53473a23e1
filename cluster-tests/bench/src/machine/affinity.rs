//! Pins processes to cores with `taskset`.

use super::procfs::read_field;
use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `work` with this process on its first allowed core and the servers on the last one.
pub(crate) fn with_separate_cores<T>(
    dir: &Path,
    servers: &[u32],
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    child_process::require("taskset", "util-linux")?;
    let allowed = read_field("/proc/self/status", "Cpus_allowed_list").unwrap_or_default();
    let mut cores = allowed.split([',', '-']);
    let (Some(first), Some(last)) = (cores.next(), cores.next_back()) else {
        return Err(BenchError::Skipped("two cores are required".to_owned()));
    };
    let assign = |own_cores, server_cores| {
        set_cores(dir, std::process::id(), own_cores)?;
        servers
            .iter()
            .try_for_each(|pid| set_cores(dir, *pid, server_cores))
    };
    let result = assign(first, last).and_then(|()| work());
    // The processes of later benchmarks inherit this process's cores.
    let restored = assign(&allowed, &allowed);
    result.and_then(|output| restored.map(|()| output))
}

fn set_cores(dir: &Path, pid: u32, cores: &str) -> Result<(), BenchError> {
    let run = || {
        let mut command = Command::new("taskset");
        command.args([
            "--all-tasks",
            "--cpu-list",
            "--pid",
            cores,
            &pid.to_string(),
        ]);
        ChildProcess::start("taskset", dir, &mut command)?.wait_for_output(TIMEOUT)
    };
    // taskset fails if a thread exits at the same moment.
    run().or_else(|_| run()).map(drop)
}
