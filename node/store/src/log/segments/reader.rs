//! Reads entries from segment files.

use super::super::super::entry::LogEntry;
use super::super::super::error::StoreError;
use super::super::layout;
use super::index::{RunIndex, StoredRun};
use parking_lot::{Mutex, MutexGuard};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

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
    pub(in crate::log) fn first_index(&self) -> Option<u64> {
        self.index().first_index()
    }

    /// Reads and verifies the stored entries in `range`.
    pub(in crate::log) fn entries(
        &self,
        mut range: Range<u64>,
    ) -> impl Iterator<Item = Result<LogEntry, StoreError>> + '_ {
        let reads = std::iter::from_fn(move || {
            let runs = self.index().next_read_batch(&range);
            let end = runs.last()?.entries.end;
            let result = self.read(&runs, &range);
            range.start = end;
            Some(result)
        });
        reads.flat_map(layout::transpose_entries)
    }

    /// Reads `runs`, which must all be in the same segment.
    fn read(&self, runs: &[StoredRun], range: &Range<u64>) -> Result<Vec<LogEntry>, StoreError> {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            return Ok(Vec::new());
        };
        let path = segment_path(&self.dir, first.segment);
        let buffer_offset =
            |offset: u64| usize::try_from(offset - first.bytes.start).unwrap_or_default();
        let mut bytes = vec![0; buffer_offset(last.bytes.end)];
        File::open(&path)
            .and_then(|file| file.read_exact_at(&mut bytes, first.bytes.start))
            .map_err(|error| StoreError::io("read", &path, error))?;
        let mut entries = Vec::new();
        for run in runs {
            let run_bytes = &bytes[buffer_offset(run.bytes.start)..buffer_offset(run.bytes.end)];
            let run_range = range.start..range.end.min(run.entries.end);
            entries.extend(layout::decode_run(
                &path,
                run.entries.start,
                run_bytes,
                &run_range,
            )?);
        }
        Ok(entries)
    }

    pub(super) fn index(&self) -> MutexGuard<'_, RunIndex> {
        self.index.lock()
    }
}

pub(super) fn segment_path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:020}.{EXTENSION}"))
}
