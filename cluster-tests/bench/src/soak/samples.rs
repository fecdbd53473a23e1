//! Measures each node's resource usage.

use super::bounds::bound_mb;
use super::journal::Journal;
use super::trend::Tolerance;
use crate::machine::footprint::{disk_use, rows_bytes, tables_bytes};
use crate::machine::usage::{cpu_us, resident_bytes, written_bytes};
use cluster_tests::client::RecordingClient;
use cluster_tests::cluster::{TestCluster, metric_value};
use serde::Serialize;
use std::collections::BTreeMap;

const MEGABYTE: f64 = 1e6;
/// One for the feed, and one for the acknowledgements.
const SOCKETS_OF_A_VERIFIER: f64 = 2.0;

/// A resource that is monitored for growth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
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

impl Figure {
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
    pub figures: BTreeMap<Figure, f64>,
}

/// A measurement and its upper bound.
#[derive(Debug, Serialize)]
pub(super) struct Usage {
    pub(super) figure: Figure,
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
                .figures
                .iter()
                .filter_map(move |(&figure, &used_mb)| {
                    Some(Usage {
                        figure,
                        node,
                        second: self.second,
                        used_mb,
                        bound_mb: bound_mb(figure, sample, self.stored_mb)?,
                    })
                })
        })
    }
}

pub(super) fn take(cluster: &TestCluster, client: &RecordingClient, journal: &Journal) -> Sample {
    let (second, counts) = (journal.second(), journal.counts().clone());
    let ready = journal.nodes().clone();
    let nodes = ready.into_iter().map(|(node, ready)| {
        let pid = ready.pid;
        let data_dir = cluster.data_dir(node);
        let (files, bytes) = disk_use(vec![data_dir.to_owned()]);
        let metrics = client.ask_admin(node, "GET", "/metrics", None);
        let metrics = metrics.map(|it| it.text).unwrap_or_default();
        let gauges = gauges(&metrics);
        let rows = gauges.map(|_| rows_bytes(&metrics, data_dir, counts.stored_bytes));
        let open_files = entries(&format!("/proc/{pid}/fd")).zip(gauges);
        let open_files = open_files.map(|(all, it)| all - SOCKETS_OF_A_VERIFIER * it.verifiers);
        let figures = [
            (Figure::MemoryMb, resident_bytes(pid).map(megabytes)),
            (Figure::OpenFiles, open_files),
            (Figure::Threads, entries(&format!("/proc/{pid}/task"))),
            (Figure::DataFiles, Some(files as f64)),
            (Figure::DiskMb, Some(megabytes(bytes))),
            (Figure::TablesMb, Some(megabytes(tables_bytes(data_dir)))),
            (Figure::RowsMb, rows.map(megabytes)),
            (Figure::Sessions, gauges.map(|it| it.sessions)),
        ];
        let sample = NodeSample {
            pid,
            cpu_us: cpu_us(pid),
            written_bytes: written_bytes(pid),
            figures: figures
                .into_iter()
                .filter_map(|(figure, value)| Some((figure, value?)))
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

fn entries(folder: &str) -> Option<f64> {
    Some(std::fs::read_dir(folder).ok()?.count() as f64)
}

#[derive(Clone, Copy)]
struct Gauges {
    sessions: f64,
    verifiers: f64,
}

fn gauges(metrics: &str) -> Option<Gauges> {
    let value = |name| metrics.lines().find_map(|line| metric_value(line, name));
    Some(Gauges {
        sessions: value("curfew_sessions_active")? + value("curfew_sessions_tombstones")?,
        verifiers: value("curfew_feed_subscribers")?,
    })
}
