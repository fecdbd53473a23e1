//! Measures each node's resource usage.

use super::limits::limit_mb;
use super::state::SoakState;
use super::trend::Tolerance;
use crate::machine::disk_usage::{measure_dirs, rows_bytes, tables_bytes};
use crate::machine::procfs::{cpu_us, resident_bytes, written_bytes};
use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{TestCluster, metric_value};
use serde::Serialize;
use std::collections::BTreeMap;

const MEGABYTE: f64 = 1e6;
/// One for the feed, and one for the acknowledgements.
const SOCKETS_PER_VERIFIER: f64 = 2.0;

/// A resource that is monitored for growth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// Resident memory.
    MemoryMb,
    /// Open file descriptors, excluding verifier sockets, which accumulate on the node that is
    /// never killed.
    OpenFiles,
    Threads,
    /// Files in the data directory.
    DataFiles,
    /// Disk usage of the data directory.
    DiskMb,
    /// Disk usage of the tables.
    TablesMb,
    /// Total row size.
    RowsMb,
    /// Stored sessions, active and ended.
    Sessions,
}

impl Metric {
    pub(super) const ALL: [Self; 8] = [
        Self::MemoryMb,
        Self::OpenFiles,
        Self::Threads,
        Self::DataFiles,
        Self::DiskMb,
        Self::TablesMb,
        Self::RowsMb,
        Self::Sessions,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MemoryMb => "memory, MB",
            Self::OpenFiles => "open files",
            Self::Threads => "threads",
            Self::DataFiles => "data files",
            Self::DiskMb => "disk, MB",
            Self::TablesMb => "tables, MB",
            Self::RowsMb => "rows, MB",
            Self::Sessions => "sessions",
        }
    }

    /// Returns `None` for disk metrics, which rise and fall too slowly for trend detection.
    pub(super) fn tolerance(self) -> Option<Tolerance> {
        let (amount, percent) = match self {
            // A relative tolerance would hide leaks in a large process.
            Self::MemoryMb => (24.0, 0.0),
            Self::OpenFiles => (8.0, 10.0),
            Self::Threads | Self::DataFiles => (3.0, 10.0),
            // Canary sessions accumulate throughout the run.
            Self::Sessions => (2_000.0, 10.0),
            Self::RowsMb => (4.0, 10.0),
            Self::DiskMb | Self::TablesMb => return None,
        };
        Some(Tolerance { amount, percent })
    }
}

/// A snapshot of all metrics.
#[derive(Debug, Clone, Serialize)]
pub struct Sample {
    /// Seconds since the run started.
    pub second: u64,
    /// The acknowledged requests so far.
    pub requests: u64,
    /// Acknowledged logins, updates, renewals, and logouts.
    pub writes: u64,
    /// Acknowledged logins.
    pub starts: u64,
    /// Total data size of the sessions in use.
    pub stored_mb: f64,
    /// The nodes that were ready.
    pub nodes: BTreeMap<u64, NodeSample>,
}

#[derive(Debug, Clone, Serialize)]
pub struct NodeSample {
    pub pid: u32,
    /// Cumulative CPU time.
    pub cpu_us: Option<u64>,
    /// Cumulative bytes written to disk.
    pub written_bytes: Option<u64>,
    /// Metrics may be missing if the node exited or didn't respond.
    #[serde(flatten)]
    pub metrics: BTreeMap<Metric, f64>,
}

/// A measurement and its upper bound.
#[derive(Debug, Serialize)]
pub(super) struct Usage {
    pub(super) figure: Metric,
    pub(super) node: u64,
    pub(super) second: u64,
    pub(super) used_mb: f64,
    pub(super) bound_mb: f64,
}

impl Usage {
    pub(super) fn ratio(&self) -> f64 {
        self.used_mb / self.bound_mb
    }
}

impl Sample {
    pub(super) fn usages(&self) -> impl Iterator<Item = Usage> {
        self.nodes.iter().flat_map(move |(&node, sample)| {
            sample
                .metrics
                .iter()
                .filter_map(move |(&figure, &used_mb)| {
                    Some(Usage {
                        figure,
                        node,
                        second: self.second,
                        used_mb,
                        bound_mb: limit_mb(figure, sample, self.stored_mb)?,
                    })
                })
        })
    }
}

pub(super) fn take_sample(
    cluster: &TestCluster,
    client: &RecordingClient,
    state: &SoakState,
) -> Sample {
    let second = state.elapsed_seconds();
    let counts = state.counts().clone();
    let ready = state.nodes().clone();
    let nodes = ready.into_iter().map(|(node, ready)| {
        let pid = ready.pid;
        let data_dir = cluster.data_dir(node);
        let (files, bytes) = measure_dirs(vec![data_dir.to_owned()]);
        let metrics = client.admin_request(node, "GET", "/metrics", None);
        let metrics = metrics.map(|response| response.text).unwrap_or_default();
        let gauges = parse_gauges(&metrics);
        let rows = gauges.map(|_| rows_bytes(&metrics, data_dir, counts.stored_bytes));
        let open_files = count_entries(&format!("/proc/{pid}/fd")).zip(gauges);
        let open_files =
            open_files.map(|(total, gauges)| total - SOCKETS_PER_VERIFIER * gauges.verifiers);
        let values = [
            (Metric::MemoryMb, resident_bytes(pid).map(megabytes)),
            (Metric::OpenFiles, open_files),
            (Metric::Threads, count_entries(&format!("/proc/{pid}/task"))),
            (Metric::DataFiles, Some(files as f64)),
            (Metric::DiskMb, Some(megabytes(bytes))),
            (Metric::TablesMb, Some(megabytes(tables_bytes(data_dir)))),
            (Metric::RowsMb, rows.map(megabytes)),
            (Metric::Sessions, gauges.map(|gauges| gauges.sessions)),
        ];
        let sample = NodeSample {
            pid,
            cpu_us: cpu_us(pid),
            written_bytes: written_bytes(pid),
            metrics: values
                .into_iter()
                .filter_map(|(metric, value)| Some((metric, value?)))
                .collect(),
        };
        (node, sample)
    });
    Sample {
        second,
        requests: counts.requests(),
        writes: counts.writes(),
        starts: counts.starts,
        stored_mb: megabytes(counts.stored_bytes),
        nodes: nodes.collect(),
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / MEGABYTE
}

fn count_entries(dir: &str) -> Option<f64> {
    Some(std::fs::read_dir(dir).ok()?.count() as f64)
}

#[derive(Clone, Copy)]
struct Gauges {
    sessions: f64,
    verifiers: f64,
}

fn parse_gauges(metrics: &str) -> Option<Gauges> {
    let value = |name| metrics.lines().find_map(|line| metric_value(line, name));
    Some(Gauges {
        sessions: value("curfew_sessions_active")? + value("curfew_sessions_tombstones")?,
        verifiers: value("curfew_feed_subscribers")?,
    })
}
