//! Reads memory and CPU usage from `/proc`. Returns `None` on systems other than Linux.

use cluster_tests::clock::sleep;
use std::fs::read_to_string;
use std::time::Duration;

const TICK_US: u64 = 10_000;
/// Processes are idle if together they use at most [`IDLE_CPU_US`] within this time.
const IDLE_WINDOW: Duration = Duration::from_millis(250);
const IDLE_CPU_US: u64 = 40_000;
/// After this many windows, the measurement begins even if the processes are busy.
const IDLE_WINDOWS_MAX: usize = 12;

pub(crate) fn resident_bytes(pid: u32) -> Option<u64> {
    let kib = read_field(&format!("/proc/{pid}/status"), "VmRSS")?;
    Some(kib.parse::<u64>().ok()? * 1_024)
}

/// Returns the bytes that a process has written to disk, including redirected logs.
pub(crate) fn written_bytes(pid: u32) -> Option<u64> {
    read_field(&format!("/proc/{pid}/io"), "write_bytes")?
        .parse()
        .ok()
}

/// Returns a process's user plus system CPU time. This includes its finished children, such as
/// those that rewrite Redis's append-only file.
pub(crate) fn cpu_us(pid: u32) -> Option<u64> {
    Some(process_ticks(&read_to_string(format!("/proc/{pid}/stat")).ok()?)? * TICK_US)
}

/// Returns the processes that a process's main thread has started.
pub(crate) fn children(pid: u32) -> Vec<u32> {
    let list = read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    list.split_whitespace().flat_map(str::parse).collect()
}

/// Waits until the processes are idle, so that background work doesn't affect the next trial.
pub(crate) fn wait_until_idle(pids: &[u32]) {
    let used_us = || pids.iter().filter_map(|pid| cpu_us(*pid)).sum::<u64>();
    for _ in 0..IDLE_WINDOWS_MAX {
        let before_us = used_us();
        sleep(IDLE_WINDOW);
        if used_us().saturating_sub(before_us) <= IDLE_CPU_US {
            return;
        }
    }
}

/// Reads the value from a `name: value` line, stripping any `kB` suffix.
pub(crate) fn read_field(file: &str, name: &str) -> Option<String> {
    let text = read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    let value = rest.split_once(':')?.1.trim_end_matches("kB");
    Some(value.trim().to_owned())
}

/// CPU time across all cores since boot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CpuTicks {
    total: u64,
    /// Time that the hypervisor spent on other work.
    steal: u64,
}

impl CpuTicks {
    pub(crate) fn now() -> Option<Self> {
        Self::parse(&read_to_string("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        // Steal is the eighth field. The later fields are already included in the first two.
        let fields = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        Some(Self {
            total: ticks.iter().sum(),
            steal: *ticks.get(7)?,
        })
    }

    pub(crate) fn steal_percent_since(self, before: Self) -> f64 {
        let total = self.total.saturating_sub(before.total).max(1);
        100.0 * self.steal.saturating_sub(before.steal) as f64 / total as f64
    }
}

fn process_ticks(stat: &str) -> Option<u64> {
    // The command name is in parentheses, and may itself contain parentheses and spaces. After it,
    // `utime` is the 12th field and `stime` is the 13th. The children's times follow.
    let (_, rest) = stat.rsplit_once(')')?;
    let fields = rest.split_whitespace().skip(11).take(4);
    fields.map(|field| field.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_command_name_containing_parentheses() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 30 2 7 3 20 0";
        assert_eq!(process_ticks(stat), Some(42));
        assert_eq!(process_ticks("nothing"), None);
    }

    #[test]
    fn computes_steal_time_percentage() {
        let before = CpuTicks::parse("cpu  100 0 50 800 0 0 0 50 7 0\ncpu0 1").unwrap();
        let after = CpuTicks::parse("cpu  700 10 240 970 0 0 0 80 9 0").unwrap();
        assert_eq!(after.steal_percent_since(before), 3.0);
        assert!(CpuTicks::parse("cpu 1 2").is_none());
    }
}
