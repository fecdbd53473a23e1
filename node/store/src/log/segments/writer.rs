//! Adds frames to the last segment, and deletes purged segments.

use super::super::super::disk::{self, Syncer};
use super::super::super::entry::{LogEntry, LogPos};
use super::super::super::error::StoreError;
use super::super::layout;
use super::FoundSegments;
use super::frame::{FrameHeader, FramePlace, HEADER_BYTES};
use super::index::StoredRun;
use super::reader::{Segments, path_of};
use curfew_model::domain::StoreUuid;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// The size at which a new segment is started. It is small because deleting a segment blocks
/// appends.
const SEGMENT_BYTES: u64 = 4 << 20;
/// The capacity that the frame buffer retains between frames.
const BUFFER_KEPT_BYTES: usize = 512 * 1024;

/// Collects entries into a frame, and makes it durable.
pub(in crate::log) struct SegmentWriter {
    segments: Segments,
    store: StoreUuid,
    syncer: Arc<dyn Syncer>,
    numbers: Range<u64>,
    /// The open segment and its length, or `None` if the next frame starts a new segment.
    last: Option<(File, u64)>,
    /// The pending frame: space for its header, followed by its entries.
    frame: Vec<u8>,
    /// The indexes in the pending frame. An empty range marks the end of the log.
    entries: Range<u64>,
    committed: Option<LogPos>,
    /// Whether the pending frame needs to be written.
    is_due: bool,
}

impl SegmentWriter {
    /// Reopens the scanned segments for appending, discarding any torn frame.
    pub(in crate::log) fn resume(
        segments: Segments,
        found: FoundSegments,
        store: StoreUuid,
        syncer: Arc<dyn Syncer>,
        next: u64,
        committed: Option<LogPos>,
    ) -> Result<Self, StoreError> {
        let reopen = |number| {
            let path = path_of(&segments.dir, number);
            // A killed process may have left a complete but unsynced frame. Sync it, because it is
            // treated as durable from now on.
            let opened = disk::private().open(&path).and_then(|file| {
                file.set_len(found.whole_bytes)?;
                file.sync_all()?;
                disk::sync_parent(&path)?;
                Ok((file, found.whole_bytes))
            });
            opened.map_err(|error| StoreError::failed("sync", &path, error))
        };
        let last = found.numbers.clone().next_back().map(reopen).transpose()?;
        Ok(Self {
            segments,
            store,
            syncer,
            numbers: found.numbers,
            last,
            frame: vec![0; HEADER_BYTES],
            entries: next..next,
            committed,
            is_due: false,
        })
    }

    /// Adds an entry to the next frame.
    pub(in crate::log) fn append(&mut self, entry: &LogEntry) -> Result<(), StoreError> {
        if entry.at.index != self.entries.end {
            self.continue_at(entry.at.index)?;
        }
        layout::put_record(&mut self.frame, entry);
        self.entries.end = entry.at.index.saturating_add(1);
        self.is_due = true;
        Ok(())
    }

    /// Removes all entries at or after `from`, effective at the next sync.
    pub(in crate::log) fn truncate(&mut self, from: u64) -> Result<(), StoreError> {
        self.continue_at(from)?;
        self.is_due = true;
        Ok(())
    }

    /// Sets the committed position to record in subsequent frames.
    pub(in crate::log) fn set_committed(&mut self, committed: Option<LogPos>) {
        self.committed = committed;
        self.is_due = true;
    }

    /// A frame's entries must be contiguous, so the current frame has to be finished first.
    fn continue_at(&mut self, index: u64) -> Result<(), StoreError> {
        self.sync()?;
        self.entries = index..index;
        Ok(())
    }

    /// Writes the frame and syncs it. Returns whether there was anything to write.
    pub(in crate::log) fn sync(&mut self) -> Result<bool, StoreError> {
        if !self.is_due {
            return Ok(false);
        }
        let (file, offset) = match self.last.take() {
            Some((file, len)) if len < SEGMENT_BYTES => (file, len),
            _ => (self.create()?, 0),
        };
        let segment = self.numbers.end - 1;
        let path = path_of(&self.segments.dir, segment);
        let run_bytes = u32::try_from(self.frame.len() - HEADER_BYTES)
            .map_err(|error| StoreError::failed("write to", &path, io::Error::other(error)))?;
        assert_eq!(
            run_bytes == 0,
            self.entries.is_empty(),
            "a frame has other entries than it names"
        );
        let header = FrameHeader {
            run_bytes,
            first: self.entries.start,
            committed: self.committed,
        };
        let place = FramePlace {
            store: self.store,
            segment,
            offset,
        };
        self.frame[..HEADER_BYTES].copy_from_slice(&header.encode(place));
        file.write_all_at(&self.frame, offset)
            .map_err(|error| StoreError::failed("write to", &path, error))?;
        self.syncer
            .sync(&path, &file)
            .map_err(|error| StoreError::failed("sync", &path, error))?;
        let end = offset + self.frame.len() as u64;
        self.segments.index().push(StoredRun {
            entries: self.entries.clone(),
            segment,
            bytes: offset + HEADER_BYTES as u64..end,
        });
        self.last = Some((file, end));
        self.frame.truncate(HEADER_BYTES);
        self.frame.shrink_to(BUFFER_KEPT_BYTES);
        (self.entries.start, self.is_due) = (self.entries.end, false);
        Ok(true)
    }

    /// Creates the next segment file and syncs its directory.
    fn create(&mut self) -> Result<File, StoreError> {
        let path = path_of(&self.segments.dir, self.numbers.end);
        let file = disk::private()
            .create_new(true)
            .open(&path)
            .and_then(|file| disk::sync_parent(&path).map(|()| file))
            .map_err(|error| StoreError::failed("create", &path, error))?;
        self.numbers.end += 1;
        Ok(file)
    }

    /// Makes the next frame start a new segment, so that a later purge can delete the current one.
    pub(in crate::log) fn close_segment(&mut self) {
        self.last.take_if(|(_, len)| *len > 0);
    }

    /// Deletes the oldest segment if it has no entries after `upto`, and returns its entry count.
    pub(in crate::log) fn delete_oldest(&mut self, upto: u64) -> Result<Option<u64>, StoreError> {
        let Some(entries) = self.segments.index().forget(self.numbers.start, upto) else {
            return Ok(None);
        };
        assert!(
            self.numbers.start + 1 < self.numbers.end,
            "the last segment is deleted"
        );
        let path = path_of(&self.segments.dir, self.numbers.start);
        // Sync after each deletion, so that a crash can't reorder them and leave a gap.
        fs::remove_file(&path)
            .and_then(|()| disk::sync_parent(&path))
            .map_err(|error| StoreError::failed("delete", &path, error))?;
        self.numbers.start += 1;
        Ok(Some(entries))
    }
}
