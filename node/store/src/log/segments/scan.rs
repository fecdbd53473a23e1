//! Scans the segments for frames at startup, without modifying them.
//!
//! Each frame is synced before the next one is written, so a crash can tear only the last frame of
//! the last segment, which was never acknowledged. Any other invalid frame indicates corruption.

use super::super::super::entry::LogPos;
use super::super::super::error::OpenError;
use super::super::layout;
use super::frame::{FrameHeader, FramePlace, HEADER_BYTES};
use super::index::StoredRun;
use super::reader::{EXTENSION, Segments, path_of};
use curfew_model::domain::StoreUuid;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

pub(in crate::log) struct FoundSegments {
    pub(super) numbers: Range<u64>,
    /// The length of the last segment, excluding any torn frame.
    pub(super) whole_bytes: u64,
    newest: Option<FrameHeader>,
}

impl FoundSegments {
    pub(in crate::log) fn none() -> Self {
        Self {
            numbers: 0..0,
            whole_bytes: 0,
            newest: None,
        }
    }

    /// Reads all segment files and indexes their frames in `segments`.
    pub(in crate::log) fn scan(segments: &Segments, store: StoreUuid) -> Result<Self, OpenError> {
        let mut found = Self {
            numbers: numbers(&segments.dir)?,
            ..Self::none()
        };
        for segment in found.numbers.clone() {
            let path = path_of(&segments.dir, segment);
            let bytes = fs::read(&path).map_err(|error| OpenError::failed("read", &path, error))?;
            let file = SegmentFile {
                path: &path,
                bytes: &bytes,
                store,
                segment,
                is_last: segment + 1 == found.numbers.end,
            };
            let mut offset = 0;
            while let Some((header, run)) = file.frame_at(offset) {
                offset += HEADER_BYTES + header.run_bytes as usize;
                segments.index().push(run);
                found.newest = Some(header);
            }
            file.check_rest(offset)?;
            found.whole_bytes = offset as u64;
        }
        Ok(found)
    }

    /// Returns the last frame's committed position, or `default` if there are no frames.
    pub(in crate::log) fn committed_or(&self, before: Option<LogPos>) -> Option<LogPos> {
        self.newest.map_or(before, |header| header.committed)
    }
}

/// Returns the segment numbers in `dir`, or an error if there is a gap.
fn numbers(dir: &Path) -> Result<Range<u64>, OpenError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => OpenError::forgot(dir, "the directory is missing"),
        _ => OpenError::failed("read", dir, error),
    };
    let mut numbers: Vec<u64> = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|ending| ending == EXTENSION) {
            let number = path
                .file_stem()
                .and_then(|stem| stem.to_str()?.parse().ok());
            numbers.extend(number.filter(|number| path == path_of(dir, *number)));
        }
    }
    numbers.sort_unstable();
    if let Some(pair) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        let missing = path_of(dir, pair[0] + 1);
        return Err(OpenError::forgot(&missing, "the file is missing"));
    }
    let first = numbers.first().copied().unwrap_or_default();
    Ok(first..first.saturating_add(numbers.len() as u64))
}

struct SegmentFile<'a> {
    path: &'a Path,
    bytes: &'a [u8],
    store: StoreUuid,
    segment: u64,
    is_last: bool,
}

impl SegmentFile<'_> {
    fn header_at(&self, offset: usize) -> Option<FrameHeader> {
        let place = FramePlace {
            store: self.store,
            segment: self.segment,
            offset: offset as u64,
        };
        FrameHeader::decode(self.bytes.get(offset..)?, place)
    }

    /// Returns the frame at `offset`, if it is complete.
    fn frame_at(&self, offset: usize) -> Option<(FrameHeader, StoredRun)> {
        let header = self.header_at(offset)?;
        let start = offset + HEADER_BYTES;
        let end = start.checked_add(header.run_bytes as usize)?;
        let run = self.bytes.get(start..end)?;
        // Only the last frame can be torn. Entries in other frames are verified when they are read.
        if self.is_last && end == self.bytes.len() {
            layout::entries_of(self.path, header.first, run, &(0..u64::MAX)).ok()?;
        }
        let count = layout::count_whole(run)?;
        let run = StoredRun {
            entries: header.first..header.first.checked_add(count)?,
            segment: self.segment,
            bytes: start as u64..end as u64,
        };
        Some((header, run))
    }

    /// Rejects bytes after the last complete frame, unless they could be a torn write.
    fn check_rest(&self, offset: usize) -> Result<(), OpenError> {
        let is_followed = || (offset + 1..self.bytes.len()).any(|at| self.header_at(at).is_some());
        if offset < self.bytes.len() && (!self.is_last || is_followed()) {
            let what = format!("the entries at byte {offset} have a wrong checksum");
            return Err(OpenError::damaged(self.path, what));
        }
        Ok(())
    }
}
