//! Collects hardware details and software versions for the report header.

pub(crate) mod affinity;
pub mod disk;
pub(crate) mod disk_usage;
pub(crate) mod procfs;

use super::child_process::ChildProcess;
use super::options::BenchOptions;
use procfs::read_field;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const WORKSPACE_LOCK: &str = include_str!("../../../../Cargo.lock");
const APPLICATION_LOCK: &str = include_str!("../../../interop/applications/rust/Cargo.lock");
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

/// Returns the versions of Curfew and the installed peers, and the protocol of each peer.
pub(crate) fn versions(options: &BenchOptions) -> Vec<String> {
    let version = |program: &Path| {
        let mut command = Command::new(program);
        let process =
            ChildProcess::start("version", &options.dir, command.arg("--version")).ok()?;
        let output = process.wait_for_output(VERSION_TIMEOUT).ok()?;
        let line = output.lines().next()?.split(" sha=").next()?;
        Some(line.replace("Version: ", "").replace("server v=", ""))
    };
    let peers = [
        (version(Path::new("etcd")), "gRPC"),
        (version(Path::new("redis-server")), "RESP"),
        (locked_version(WORKSPACE_LOCK, "actix-web"), "HTTP/1.1"),
        (locked_version(APPLICATION_LOCK, "actix-session"), "RESP"),
    ];
    let peers = peers
        .into_iter()
        .filter_map(|(version, protocol)| Some(format!("{} over {protocol}", version?)));
    version(&options.node).into_iter().chain(peers).collect()
}

fn locked_version(lock_file: &str, package: &str) -> Option<String> {
    let (_, rest) = lock_file.split_once(&format!("name = \"{package}\"\nversion = \""))?;
    Some(format!("{package} {}", rest.split_once('"')?.0))
}
