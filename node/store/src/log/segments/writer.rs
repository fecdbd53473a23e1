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

/// A segment of this many bytes gets no further frame. Appends wait while a segment is deleted, which
/// takes longer for a large one.
const SEGMENT_BYTES: u64 = 4 << 20;
/// The buffer of a frame keeps this much of its capacity for the next frame, bytes.
const BUFFER_KEPT_BYTES: usize = 512 * 1024;

/// Collects entries into a frame, and makes it durable.
pub(in crate::log) struct SegmentWriter {
    segments: Segments,
    store: StoreUuid,
    syncer: Arc<dyn Syncer>,
    /// The numbers of the segments on the disk.
    numbers: Range<u64>,
    /// The last segment and its length. `None`: the next frame begins a new segment.
    last: Option<(File, u64)>,
    /// The next frame: room for its header, then its entries.
    frame: Vec<u8>,
    /// The indexes of these entries. If there are none, the log ends here.
    entries: Range<u64>,
    committed: Option<LogPos>,
    /// Whether the next frame would change the log on the disk.
    is_due: bool,
}

impl SegmentWriter {
    /// Continues the segments that were found. Cuts off a torn frame. `next` is the index after the
    /// end of the log.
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
            // A killed process may have left a whole frame that it had not synced. It counts as
            // durable from now on.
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

    /// Lets the next frame remove every entry from the index `from` on.
    pub(in crate::log) fn truncate(&mut self, from: u64) -> Result<(), StoreError> {
        self.continue_at(from)?;
        self.is_due = true;
        Ok(())
    }

    /// Puts the committed position into the next frames.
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

    /// Creates the next segment, and makes its name durable.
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

    /// Deletes the oldest segment if it has no entry after `upto`. Returns how many entries it had.
    pub(in crate::log) fn delete_oldest(&mut self, upto: u64) -> Result<Option<u64>, StoreError> {
        let Some(entries) = self.segments.index().forget(self.numbers.start, upto) else {
            return Ok(None);
        };
        assert!(
            self.numbers.start + 1 < self.numbers.end,
            "the last segment is deleted"
        );
        let path = path_of(&self.segments.dir, self.numbers.start);
        // The sync keeps the order of the deletions, so that a crash leaves no gap.
        fs::remove_file(&path)
            .and_then(|()| disk::sync_parent(&path))
            .map_err(|error| StoreError::failed("delete", &path, error))?;
        self.numbers.start += 1;
        Ok(Some(entries))
    }
}
