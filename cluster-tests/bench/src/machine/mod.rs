//! Collects hardware details and software versions for the report header.

pub mod disk;
pub(crate) mod footprint;
pub(crate) mod usage;

use super::options::BenchOptions;
use super::program::Program;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use usage::field;

const VERSION_WITHIN: Duration = Duration::from_secs(10);

/// Describes the CPU, the memory, and the file system that contains `dir`.
pub(crate) fn describe(folder: &Path) -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let processor = field("/proc/cpuinfo", "model name");
    let processor = processor.as_deref().unwrap_or("an unknown processor");
    let memory_kib = field("/proc/meminfo", "MemTotal").and_then(|it| it.parse::<u64>().ok());
    let memory_gib = memory_kib.unwrap_or(0).div_ceil(1 << 20);
    let disk = disk::kind(folder).map_or_else(|why| why, disk::FileSystem::name);
    format!("{cores} cores of {processor}, with {memory_gib} GiB of memory and {disk}")
}

/// Returns the versions of Curfew and the installed peers.
pub(crate) fn versions(options: &BenchOptions) -> Vec<String> {
    let programs = [&options.node, Path::new("etcd"), Path::new("redis-server")];
    let version = |program| {
        let mut command = Command::new(program);
        let running = Program::start("version", &options.dir, command.arg("--version")).ok()?;
        let output = running.finish(VERSION_WITHIN).ok()?;
        let line = output.lines().next()?.split(" sha=").next()?;
        Some(line.replace("Version: ", "").replace("server v=", ""))
    };
    programs.into_iter().filter_map(version).collect()
}
