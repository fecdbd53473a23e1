//! Collects hardware details and software versions for the report header.

pub mod disk;
pub(crate) mod disk_usage;
pub(crate) mod procfs;

use super::child_process::ChildProcess;
use super::options::BenchOptions;
use procfs::read_field;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes the CPU, the memory, and the file system that contains `dir`.
pub(crate) fn describe(dir: &Path) -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let processor = read_field("/proc/cpuinfo", "model name");
    let processor = processor.as_deref().unwrap_or("an unknown processor");
    let memory_kib =
        read_field("/proc/meminfo", "MemTotal").and_then(|value| value.parse::<u64>().ok());
    let memory_gib = memory_kib.unwrap_or(0).div_ceil(1 << 20);
    let disk = disk::detect_file_system(dir).map_or_else(|error| error, disk::FileSystem::name);
    format!("{cores} cores of {processor}, with {memory_gib} GiB of memory and {disk}")
}

/// Returns the versions of Curfew and the installed peers.
pub(crate) fn versions(options: &BenchOptions) -> Vec<String> {
    let programs = [&options.node, Path::new("etcd"), Path::new("redis-server")];
    let version = |program| {
        let mut command = Command::new(program);
        let process =
            ChildProcess::start("version", &options.dir, command.arg("--version")).ok()?;
        let output = process.wait_for_output(VERSION_TIMEOUT).ok()?;
        let line = output.lines().next()?.split(" sha=").next()?;
        Some(line.replace("Version: ", "").replace("server v=", ""))
    };
    programs.into_iter().filter_map(version).collect()
}
