//! Scans the segments for frames at startup, without modifying them.
//!
//! Each frame is synced before the next one is written, so a crash can tear only the last frame of
//! the last segment, which was never acknowledged. Any other invalid frame indicates corruption.

use super::super::super::entry::LogPos;
use super::super::super::error::OpenError;
use super::super::layout;
use super::frame::{FrameHeader, FrameLocation, HEADER_BYTES};
use super::index::StoredRun;
use super::reader::{EXTENSION, Segments, segment_path};
use curfew_model::domain::StoreUuid;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

pub(in crate::log) struct SegmentScan {
    pub(super) segment_numbers: Range<u64>,
    /// The length of the last segment, excluding any torn frame.
    pub(super) valid_len: u64,
    last_header: Option<FrameHeader>,
}

impl SegmentScan {
    pub(in crate::log) fn empty() -> Self {
        Self {
            segment_numbers: 0..0,
            valid_len: 0,
            last_header: None,
        }
    }

    /// Reads all segment files and indexes their frames in `segments`.
    pub(in crate::log) fn scan(
        segments: &Segments,
        store_id: StoreUuid,
    ) -> Result<Self, OpenError> {
        let mut scan = Self {
            segment_numbers: list_segments(&segments.dir)?,
            ..Self::empty()
        };
        for segment in scan.segment_numbers.clone() {
            let path = segment_path(&segments.dir, segment);
            let bytes = fs::read(&path).map_err(|error| OpenError::io("read", &path, error))?;
            let file = SegmentFile {
                path: &path,
                bytes: &bytes,
                store_id,
                segment,
                is_last: segment + 1 == scan.segment_numbers.end,
            };
            let mut offset = 0;
            while let Some((header, run)) = file.frame_at(offset) {
                offset += HEADER_BYTES + header.run_bytes as usize;
                segments.index().push(run);
                scan.last_header = Some(header);
            }
            file.check_trailing_bytes(offset)?;
            scan.valid_len = offset as u64;
        }
        Ok(scan)
    }

    /// Returns the last frame's committed position, or `default` if there are no frames.
    pub(in crate::log) fn committed_or(&self, default: Option<LogPos>) -> Option<LogPos> {
        self.last_header.map_or(default, |header| header.committed)
    }
}

/// Returns the segment numbers in `dir`, or an error if there is a gap.
fn list_segments(dir: &Path) -> Result<Range<u64>, OpenError> {
    let to_error = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => OpenError::data_lost(dir, "the directory is missing"),
        _ => OpenError::io("read", dir, error),
    };
    let mut numbers: Vec<u64> = Vec::new();
    for entry in fs::read_dir(dir).map_err(to_error)? {
        let path = entry.map_err(to_error)?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == EXTENSION)
        {
            let number = path
                .file_stem()
                .and_then(|stem| stem.to_str()?.parse().ok());
            numbers.extend(number.filter(|number| path == segment_path(dir, *number)));
        }
    }
    numbers.sort_unstable();
    if let Some(pair) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        let missing = segment_path(dir, pair[0] + 1);
        return Err(OpenError::data_lost(&missing, "the file is missing"));
    }
    let first = numbers.first().copied().unwrap_or_default();
    Ok(first..first.saturating_add(numbers.len() as u64))
}

struct SegmentFile<'a> {
    path: &'a Path,
    bytes: &'a [u8],
    store_id: StoreUuid,
    segment: u64,
    is_last: bool,
}

impl SegmentFile<'_> {
    fn header_at(&self, offset: usize) -> Option<FrameHeader> {
        let location = FrameLocation {
            store_id: self.store_id,
            segment: self.segment,
            offset: offset as u64,
        };
        FrameHeader::decode(self.bytes.get(offset..)?, location)
    }

    /// Returns the frame at `offset`, if it is complete.
    fn frame_at(&self, offset: usize) -> Option<(FrameHeader, StoredRun)> {
        let header = self.header_at(offset)?;
        let start = offset + HEADER_BYTES;
        let end = start.checked_add(header.run_bytes as usize)?;
        let run = self.bytes.get(start..end)?;
        // Only the last frame can be torn. Entries in other frames are verified when they are read.
        if self.is_last && end == self.bytes.len() {
            layout::decode_run(self.path, header.first_index, run, &(0..u64::MAX)).ok()?;
        }
        let count = layout::count_entries(run)?;
        let run = StoredRun {
            entries: header.first_index..header.first_index.checked_add(count)?,
            segment: self.segment,
            bytes: start as u64..end as u64,
        };
        Some((header, run))
    }

    /// Rejects bytes after the last complete frame, unless they could be a torn write.
    fn check_trailing_bytes(&self, offset: usize) -> Result<(), OpenError> {
        let has_later_frame =
            || (offset + 1..self.bytes.len()).any(|start| self.header_at(start).is_some());
        if offset < self.bytes.len() && (!self.is_last || has_later_frame()) {
            let reason = format!("the entries at byte {offset} have a wrong checksum");
            return Err(OpenError::damaged(self.path, reason));
        }
        Ok(())
    }
}
