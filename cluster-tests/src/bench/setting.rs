//! Describes the programs, the machine and the disk, for the lines above the table.

use super::options::BenchOptions;
use super::process::{find, first_line};
use super::{disk, progress};
use std::path::Path;
use std::process::Command;

/// One line each about the programs, the machine, the disk and the rounds.
#[must_use]
pub fn setting(options: &BenchOptions) -> Vec<String> {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZeroUsize::get);
    let disk = disk::kind(&options.dir).map_or_else(|why| why, disk::FileSystem::name);
    let programs: Vec<String> = [
        version("curfew", Some(&options.node), "--version"),
        version("etcd", find("etcd").as_deref(), "--version"),
        version("redis", find("redis-server").as_deref(), "--version"),
        version("wrk", find("wrk").as_deref(), "--version"),
    ]
    .into_iter()
    .flatten()
    .collect();
    let plan = options.plan();
    vec![
        format!(
            "commit {}; node program {}; {}",
            options.commit,
            options.node.display(),
            programs.join("; ")
        ),
        format!(
            "{cores} cores{}{}; load average at the start {}",
            cpu(),
            kernel(),
            load()
        ),
        format!(
            "All data, ours and the peers', under {} ({disk}).",
            options.dir.display()
        ),
        format!(
            "{} rounds, ours and the peer's in turn after a warm-up of both; runs of {} s; medians (min..max).",
            plan.rounds,
            progress::grouped(plan.run_seconds)
        ),
    ]
}

fn version(name: &str, program: Option<&Path>, flag: &str) -> Option<String> {
    let line = first_line(name, Command::new(program?).arg(flag)).ok()?;
    // Cut off details of the build, which the table does not need.
    Some(
        line.split(" Copyright")
            .next()
            .unwrap_or_default()
            .split(" sha=")
            .next()
            .unwrap_or_default()
            .trim()
            .to_owned(),
    )
}

fn cpu() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    model.map_or_else(String::new, |(_, name)| format!(" ({})", name.trim()))
}

fn kernel() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease")
        .map_or_else(|_| String::new(), |it| format!(", Linux {}", it.trim()))
}

fn load() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace()
        .next()
        .unwrap_or("unknown")
        .to_owned()
}
