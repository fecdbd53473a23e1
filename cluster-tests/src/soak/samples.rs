//! Measures what each node uses.

use super::journal::Journal;
use crate::bench::usage::{cpu_us, resident_bytes};
use crate::client::RecordingClient;
use crate::cluster::{TestCluster, metric_value};
use serde::Serialize;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const MEGABYTE: f64 = 1e6;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// One for the feed, and one for the acknowledgements.
const SOCKETS_OF_A_VERIFIER: f64 = 2.0;

/// Something that must not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    /// Resident memory, megabytes.
    MemoryMb,
    /// Open files, with sockets, but without those of verifiers: they gather at the node that is never killed.
    OpenFiles,
    /// Threads.
    Threads,
    /// Files in the data directory.
    DataFiles,
    /// The disk space of the data directory, megabytes.
    DiskMb,
    /// Stored sessions, active and ended.
    Sessions,
}

impl Figure {
    pub(super) const ALL: [Self; 6] = [
        Self::MemoryMb,
        Self::OpenFiles,
        Self::Threads,
        Self::DataFiles,
        Self::DiskMb,
        Self::Sessions,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MemoryMb => "memory, MB",
            Self::OpenFiles => "open files",
            Self::Threads => "threads",
            Self::DataFiles => "data files",
            Self::DiskMb => "disk, MB",
            Self::Sessions => "sessions",
        }
    }

    /// A smaller rise is noise, however small the figure is.
    pub(super) fn noise(self) -> f64 {
        match self {
            Self::MemoryMb | Self::DiskMb => 16.0,
            Self::OpenFiles => 8.0,
            Self::Threads | Self::DataFiles => 3.0,
            // The witnesses stay until the end.
            Self::Sessions => 2_000.0,
        }
    }
}

/// The figures at one moment.
#[derive(Debug, Clone, Serialize)]
pub struct Sample {
    /// The second of the run.
    pub second: u64,
    /// The acknowledged starts so far.
    pub starts: u64,
    /// The nodes that were ready.
    pub nodes: BTreeMap<u64, NodeSample>,
}

/// The figures of one node at one moment.
#[derive(Debug, Clone, Serialize)]
pub struct NodeSample {
    /// The process id; it changes with a restart.
    pub pid: u32,
    /// The processor time of the process so far.
    pub cpu_us: Option<u64>,
    /// A figure is missing if the node ended meanwhile, or did not respond.
    #[serde(flatten)]
    pub figures: BTreeMap<Figure, f64>,
}

pub(super) fn take(cluster: &TestCluster, client: &RecordingClient, journal: &Journal) -> Sample {
    let (second, starts) = (journal.second(), journal.counts().starts);
    let ready = journal.nodes().clone();
    let nodes = ready.into_iter().map(|(node, ready)| {
        let pid = ready.pid;
        let (files, bytes) = disk_use(cluster.data_dir(node));
        let gauges = gauges(client, node);
        let open_files = entries(&format!("/proc/{pid}/fd")).zip(gauges);
        let open_files = open_files.map(|(all, it)| all - SOCKETS_OF_A_VERIFIER * it.verifiers);
        let figures = [
            (Figure::MemoryMb, resident_bytes(pid).map(megabytes)),
            (Figure::OpenFiles, open_files),
            (Figure::Threads, entries(&format!("/proc/{pid}/task"))),
            (Figure::DataFiles, Some(files as f64)),
            (Figure::DiskMb, Some(megabytes(bytes))),
            (Figure::Sessions, gauges.map(|it| it.sessions)),
        ];
        let sample = NodeSample {
            pid,
            cpu_us: cpu_us(pid),
            figures: figures
                .into_iter()
                .filter_map(|(figure, value)| Some((figure, value?)))
                .collect(),
        };
        (node, sample)
    });
    Sample {
        second,
        starts,
        nodes: nodes.collect(),
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / MEGABYTE
}

fn entries(folder: &str) -> Option<f64> {
    Some(std::fs::read_dir(folder).ok()?.count() as f64)
}

/// The number of files below a folder, and their space on the disk.
fn disk_use(folder: &Path) -> (u64, u64) {
    // The node may delete a file at any moment.
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let uses = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_use(&entry.path()),
        Ok(metadata) => (1, metadata.blocks() * BLOCK_BYTES),
        Err(_) => (0, 0),
    });
    uses.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

#[derive(Clone, Copy)]
struct Gauges {
    sessions: f64,
    verifiers: f64,
}

fn gauges(client: &RecordingClient, node: u64) -> Option<Gauges> {
    let metrics = client.ask_admin(node, "GET", "/metrics", None).ok()?.text;
    let value = |name| metrics.lines().find_map(|line| metric_value(line, name));
    Some(Gauges {
        sessions: value("curfew_sessions_active")? + value("curfew_sessions_tombstones")?,
        verifiers: value("curfew_feed_subscribers")?,
    })
}
