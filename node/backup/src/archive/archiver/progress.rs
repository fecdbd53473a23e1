//! What one node knows about the archive.

use crate::archive::files::{Head, Tip};
use crate::archive::layout::ArchiveFile;
use crate::archive::scrub::Scrubber;
use crate::format::BackupHeader;
use curfew_model::domain::{HistoryPoint, LogIndex, Timestamp};
use std::collections::BTreeMap;

/// The archive's status as seen by this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ArchiveStatus {
    /// Every write that was acknowledged before this time is archived.
    pub until: Option<Timestamp>,
    /// Whether files are missing or damaged. If so, a restore may fail until the next snapshot.
    pub has_gap: bool,
    /// How many gaps this process has found, including those that it has repaired.
    pub gaps_found: u64,
    /// Whether the writer is deleting older restore points to free up space.
    pub is_low_on_space: bool,
    pub is_writer: bool,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) status: ArchiveStatus,
    /// The last state that can be restored, or `None` if the archive has no full snapshot.
    pub(super) archived: Option<HistoryPoint>,
    /// Where the archive ends, according to its newest files. `None` until the files are listed.
    pub(super) tips: Option<Vec<Tip>>,
    /// The time at which the latest successful read barrier began.
    pub(super) barrier_at: Option<Timestamp>,
    /// Whether the latest read barrier succeeded.
    pub(super) has_quorum: bool,
    /// The header last read from the `head` file, which records how far the archive reaches.
    pub(super) head: Option<BackupHeader>,
    pub(super) head_changed_ms: Option<u64>,
    pub(super) head_written_ms: Option<u64>,
    /// After a takeover, how many more reads of `head` must name this node before it has won.
    pub(super) confirmations_needed: u8,
    pub(super) uploads_in_flight: usize,
    pub(super) has_upload_failed: bool,
    /// Whether the archive ends before the buffered changes begin, so a full snapshot is needed.
    pub(super) needs_base: bool,
    /// The latest snapshot that this process has verified, and when. `None` forces a new snapshot,
    /// because existing files might use an old secret or come from a node with a corrupt state.
    pub(super) base: Option<(ArchiveFile, u64)>,
    pub(super) next_check_ms: u64,
    /// A cache of the bases' timestamps.
    pub(super) base_times: BTreeMap<LogIndex, Timestamp>,
    /// Snapshots are checked separately, so that a large one doesn't delay checking the segments.
    pub(super) base_scrubber: Scrubber,
    pub(super) segment_scrubber: Scrubber,
    pub(super) last_head: Option<(BackupHeader, Head)>,
}

impl Progress {
    pub(super) fn archived_index(&self) -> Option<LogIndex> {
        self.archived.map(|point| point.index)
    }

    pub(super) fn advance(&mut self, point: HistoryPoint, until: Timestamp) {
        if Some(point.index) >= self.archived_index() {
            self.archived = Some(point);
            self.status.until = Some(until);
        }
    }

    pub(super) fn record_gap(&mut self) {
        self.status.gaps_found += u64::from(!self.status.has_gap);
        self.status.has_gap = true;
    }

    /// Returns whether other standbys may be taking over too. Large uploads wait until that is
    /// settled, because duplicates could saturate a shared link.
    pub(super) fn is_contested(&self) -> bool {
        self.has_quorum && self.confirmations_needed > 0
    }
}

pub(super) fn has_elapsed(since_ms: Option<u64>, duration_ms: u64, now_ms: u64) -> bool {
    since_ms.is_none_or(|since_ms| now_ms.saturating_sub(since_ms) >= duration_ms)
}
