//! Adds frames to the last segment, and deletes purged segments.

use super::super::super::disk::{self, Syncer};
use super::super::super::entry::{LogEntry, LogPos};
use super::super::super::error::StoreError;
use super::super::layout;
use super::SegmentScan;
use super::frame::{FrameHeader, FrameLocation, HEADER_BYTES};
use super::index::StoredRun;
use super::reader::{Segments, segment_path};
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
const RETAINED_BUFFER_BYTES: usize = 512 * 1024;

/// Collects entries into a frame, and makes it durable.
pub(in crate::log) struct SegmentWriter {
    segments: Segments,
    store_id: StoreUuid,
    syncer: Arc<dyn Syncer>,
    segment_numbers: Range<u64>,
    /// The open segment and its length, or `None` if the next frame starts a new segment.
    active_segment: Option<(File, u64)>,
    /// The pending frame: space for its header, followed by its entries.
    frame: Vec<u8>,
    /// The indexes in the pending frame. An empty range marks the end of the log.
    entries: Range<u64>,
    committed: Option<LogPos>,
    /// Whether the pending frame needs to be written.
    is_dirty: bool,
}

impl SegmentWriter {
    /// Reopens the scanned segments for appending, discarding any torn frame.
    pub(in crate::log) fn resume(
        segments: Segments,
        scan: SegmentScan,
        store_id: StoreUuid,
        syncer: Arc<dyn Syncer>,
        next_index: u64,
        committed: Option<LogPos>,
    ) -> Result<Self, StoreError> {
        let reopen = |number| {
            let path = segment_path(&segments.dir, number);
            // A killed process may have left a complete but unsynced frame. Sync it, because it is
            // treated as durable from now on.
            let result = disk::private_options().open(&path).and_then(|file| {
                file.set_len(scan.valid_len)?;
                file.sync_all()?;
                disk::sync_parent(&path)?;
                Ok((file, scan.valid_len))
            });
            result.map_err(|error| StoreError::io("sync", &path, error))
        };
        let active_segment = scan
            .segment_numbers
            .clone()
            .next_back()
            .map(reopen)
            .transpose()?;
        Ok(Self {
            segments,
            store_id,
            syncer,
            segment_numbers: scan.segment_numbers,
            active_segment,
            frame: vec![0; HEADER_BYTES],
            entries: next_index..next_index,
            committed,
            is_dirty: false,
        })
    }

    /// Adds an entry to the next frame.
    pub(in crate::log) fn append(&mut self, entry: &LogEntry) -> Result<(), StoreError> {
        if entry.pos.index != self.entries.end {
            self.start_frame(entry.pos.index)?;
        }
        layout::append_entry(&mut self.frame, entry);
        self.entries.end = entry.pos.index.saturating_add(1);
        self.is_dirty = true;
        Ok(())
    }

    /// Removes all entries at or after `from`, effective at the next sync.
    pub(in crate::log) fn truncate(&mut self, from: u64) -> Result<(), StoreError> {
        self.start_frame(from)?;
        self.is_dirty = true;
        Ok(())
    }

    /// Sets the committed position to record in subsequent frames.
    pub(in crate::log) fn set_committed(&mut self, committed: Option<LogPos>) {
        self.committed = committed;
        self.is_dirty = true;
    }

    /// A frame's entries must be contiguous, so the current frame has to be finished first.
    fn start_frame(&mut self, index: u64) -> Result<(), StoreError> {
        self.sync()?;
        self.entries = index..index;
        Ok(())
    }

    /// Writes the frame and syncs it. Returns whether there was anything to write.
    pub(in crate::log) fn sync(&mut self) -> Result<bool, StoreError> {
        if !self.is_dirty {
            return Ok(false);
        }
        let (file, offset) = match self.active_segment.take() {
            Some((file, len)) if len < SEGMENT_BYTES => (file, len),
            _ => (self.create_segment()?, 0),
        };
        let segment = self.segment_numbers.end - 1;
        let path = segment_path(&self.segments.dir, segment);
        let run_bytes = u32::try_from(self.frame.len() - HEADER_BYTES)
            .map_err(|error| StoreError::io("write to", &path, io::Error::other(error)))?;
        assert_eq!(
            run_bytes == 0,
            self.entries.is_empty(),
            "frame contents must match its index range"
        );
        let header = FrameHeader {
            run_bytes,
            first_index: self.entries.start,
            committed: self.committed,
        };
        let location = FrameLocation {
            store_id: self.store_id,
            segment,
            offset,
        };
        self.frame[..HEADER_BYTES].copy_from_slice(&header.encode(location));
        file.write_all_at(&self.frame, offset)
            .map_err(|error| StoreError::io("write to", &path, error))?;
        self.syncer
            .sync(&path, &file)
            .map_err(|error| StoreError::io("sync", &path, error))?;
        let end = offset + self.frame.len() as u64;
        self.segments.index().push(StoredRun {
            entries: self.entries.clone(),
            segment,
            bytes: offset + HEADER_BYTES as u64..end,
        });
        self.active_segment = Some((file, end));
        self.frame.truncate(HEADER_BYTES);
        self.frame.shrink_to(RETAINED_BUFFER_BYTES);
        self.entries.start = self.entries.end;
        self.is_dirty = false;
        Ok(true)
    }

    /// Creates the next segment file and syncs its directory.
    fn create_segment(&mut self) -> Result<File, StoreError> {
        let path = segment_path(&self.segments.dir, self.segment_numbers.end);
        let file = disk::private_options()
            .create_new(true)
            .open(&path)
            .and_then(|file| disk::sync_parent(&path).map(|()| file))
            .map_err(|error| StoreError::io("create", &path, error))?;
        self.segment_numbers.end += 1;
        Ok(file)
    }

    /// Makes the next frame start a new segment, so that a later purge can delete the current one.
    pub(in crate::log) fn close_segment(&mut self) {
        self.active_segment.take_if(|(_, len)| *len > 0);
    }

    /// Deletes the oldest segment if it has no entries after `upto`, and returns its entry count.
    pub(in crate::log) fn delete_oldest(&mut self, upto: u64) -> Result<Option<u64>, StoreError> {
        let Some(entry_count) = self
            .segments
            .index()
            .remove_segment(self.segment_numbers.start, upto)
        else {
            return Ok(None);
        };
        assert!(
            self.segment_numbers.start + 1 < self.segment_numbers.end,
            "cannot delete the last segment"
        );
        let path = segment_path(&self.segments.dir, self.segment_numbers.start);
        // Sync after each deletion, so that a crash can't reorder them and leave a gap.
        fs::remove_file(&path)
            .and_then(|()| disk::sync_parent(&path))
            .map_err(|error| StoreError::io("delete", &path, error))?;
        self.segment_numbers.start += 1;
        Ok(Some(entry_count))
    }
}
