//! Throughput and its cost. The load generator shares the cores with the servers, so throughput
//! alone understates the difference between two servers.

use crate::BenchError;
use crate::machine::procfs::cpu_us;

/// What a load generator reports.
pub(crate) trait Load {
    fn operations(&self) -> u64;
    fn per_second(&self) -> f64;
}

/// A number of operations and the time that they took.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Completed {
    pub(crate) operations: u64,
    pub(crate) ms: f64,
}

impl Load for Completed {
    fn operations(&self) -> u64 {
        self.operations
    }

    fn per_second(&self) -> f64 {
        self.operations as f64 * 1_000.0 / self.ms
    }
}

#[derive(Debug)]
pub(crate) struct Throughput<L = Completed> {
    pub(crate) load: L,
    /// The user and system time of all servers.
    pub(crate) cpu_us_per_operation: f64,
}

/// Measures the CPU time of a set of servers.
#[derive(Debug)]
pub(crate) struct CpuMeter {
    pids: Vec<u32>,
    start_us: u64,
}

impl CpuMeter {
    pub(crate) fn start(pids: &[u32]) -> Result<Self, BenchError> {
        Ok(Self {
            pids: pids.to_vec(),
            start_us: total_cpu_us(pids)?,
        })
    }

    pub(crate) fn finish<L: Load>(self, load: L) -> Result<Throughput<L>, BenchError> {
        let used_us = total_cpu_us(&self.pids)? - self.start_us;
        Ok(Throughput {
            cpu_us_per_operation: used_us as f64 / load.operations() as f64,
            load,
        })
    }
}

pub(crate) fn total_cpu_us(pids: &[u32]) -> Result<u64, BenchError> {
    let total: Option<u64> = pids.iter().map(|pid| cpu_us(*pid)).sum();
    total.ok_or(BenchError::failed(
        "/proc does not show a server's CPU time",
    ))
}
