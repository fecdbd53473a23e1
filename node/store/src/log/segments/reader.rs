//! Reads entries from segment files.

use super::super::super::entry::LogEntry;
use super::super::super::error::StoreError;
use super::super::layout;
use super::index::{RunIndex, StoredRun};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) const EXTENSION: &str = "seg";

/// A segment reader. Clones share their index with the writer.
#[derive(Clone)]
pub(in crate::log) struct Segments {
    pub(super) dir: PathBuf,
    pub(super) index: Arc<Mutex<RunIndex>>,
}

impl Segments {
    pub(in crate::log) fn empty(dir: PathBuf) -> Self {
        Self {
            dir,
            index: Arc::default(),
        }
    }

    /// Returns the first index covered by the segments, or `None` if they have no frames.
    pub(in crate::log) fn begin(&self) -> Option<u64> {
        self.index().begin()
    }

    /// Reads and verifies the stored entries in `range`.
    pub(in crate::log) fn entries(
        &self,
        mut wanted: Range<u64>,
    ) -> impl Iterator<Item = Result<LogEntry, StoreError>> + '_ {
        let reads = std::iter::from_fn(move || {
            let runs = self.index().next_read(&wanted);
            let end = runs.last()?.entries.end;
            let read = self.read(&runs, &wanted);
            wanted.start = end;
            Some(read)
        });
        reads.flat_map(layout::one_by_one)
    }

    /// Reads `runs`, which must all be in the same segment.
    fn read(&self, runs: &[StoredRun], wanted: &Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            return Ok(Vec::new());
        };
        let path = path_of(&self.dir, first.segment);
        let within = |offset: u64| usize::try_from(offset - first.bytes.start).unwrap_or_default();
        let mut bytes = vec![0; within(last.bytes.end)];
        File::open(&path)
            .and_then(|file| file.read_exact_at(&mut bytes, first.bytes.start))
            .map_err(|error| StoreError::failed("read", &path, error))?;
        let mut entries = Vec::new();
        for run in runs {
            let stored = &bytes[within(run.bytes.start)..within(run.bytes.end)];
            let own = wanted.start..wanted.end.min(run.entries.end);
            entries.extend(layout::entries_of(&path, run.entries.start, stored, &own)?);
        }
        Ok(entries)
    }

    pub(super) fn index(&self) -> MutexGuard<'_, RunIndex> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn path_of(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:020}.{EXTENSION}"))
}
