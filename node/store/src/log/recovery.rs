//! Reads the log when the store is opened, and checks it against the marker.

use super::super::database::{Batch, Database};
use super::super::entry::{LogPos, Vote};
use super::super::error::{OpenError, StoreError};
use super::super::marker::Marker;
use super::files::LogFiles;
use super::layout;
use super::memory::{LogBounds, LogMemory};
use super::segments::SegmentScan;
use super::sizes::LogSizes;

/// The log's state as read from disk at startup.
pub(crate) struct RecoveredLog {
    pub(crate) bounds: LogBounds,
    first_index: u64,
    vote: Option<Vote>,
    committed: Option<LogPos>,
    sizes: LogSizes,
    segments: SegmentScan,
}

impl RecoveredLog {
    /// Reads the whole log, verifying that every CRC is valid, no entry is missing, and the
    /// committed entry matches the marker.
    pub(crate) fn read(files: &LogFiles, marker: &Marker) -> Result<Self, OpenError> {
        let db = &files.db;
        let segments = SegmentScan::scan(&files.segments, files.store_id)?;
        let purged = layout::read_purged(db)?;
        let durable_committed = marker.data().committed;
        let first_index = next_index(purged);
        let mut last = purged;
        let mut sizes = LogSizes::default();
        for entry in files.segments.entries(first_index..u64::MAX) {
            let entry = entry?;
            let expected = next_index(last);
            if entry.pos.index != expected {
                return Err(db
                    .corruption_error(format!("entry {expected} is missing"))
                    .into());
            }
            if durable_committed.is_some_and(|durable_committed| {
                durable_committed.index == entry.pos.index && durable_committed != entry.pos
            }) {
                let reason = "is not the committed entry recorded in the marker";
                return Err(db
                    .corruption_error(format!("entry {expected} {reason}"))
                    .into());
            }
            last = Some(entry.pos);
            sizes.push(&entry);
        }
        let bounds = LogBounds {
            last_purged: purged,
            last,
        };
        Ok(Self {
            bounds,
            first_index,
            vote: layout::read_vote(db)?,
            committed: segments.committed_or(None),
            sizes,
            segments,
        })
    }

    /// Fails if a committed entry or the marker's vote was lost. The log may lack entries up to
    /// `applied`, because the tables contain them.
    pub(crate) fn check_no_data_lost(
        &self,
        db: &Database,
        marker: &Marker,
        applied: Option<LogPos>,
    ) -> Result<(), OpenError> {
        let marker_data = marker.data();
        let end = index(self.bounds.last).max(index(applied));
        for committed in [marker_data.committed, self.committed]
            .into_iter()
            .flatten()
        {
            if end < Some(committed.index) {
                let end = end.map_or("is empty".to_owned(), |end| format!("ends at {end}"));
                return Err(OpenError::data_lost(
                    db.dir(),
                    format!("the log {end}, but entry {committed} was committed on this disk"),
                ));
            }
        }
        match marker_data.vote {
            Some(marker_vote) if !self.vote.is_some_and(|vote| vote.is_at_least(&marker_vote)) => {
                Err(OpenError::data_lost(
                    db.dir(),
                    format!(
                        "its vote is older than the vote of term {} in {}",
                        marker_vote.term,
                        marker.path().display()
                    ),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Returns the position of the entry at `index`, if it is in the log or is the last purged
    /// entry.
    pub(crate) fn find_position(
        &self,
        files: &LogFiles,
        index: u64,
    ) -> Result<Option<LogPos>, StoreError> {
        let mut pos = self
            .bounds
            .last_purged
            .filter(|purged| purged.index == index);
        if index >= self.first_index {
            for entry in files.segments.entries(index..index.saturating_add(1)) {
                pos = Some(entry?.pos);
            }
        }
        Ok(pos)
    }

    /// Restarts the log after `upto`, because an installed snapshot covers all entries up to that
    /// point.
    pub(crate) fn reset_to_snapshot(
        &mut self,
        db: &Database,
        upto: LogPos,
    ) -> Result<(), OpenError> {
        let mut batch = Batch::default();
        layout::put_purged(&mut batch, upto);
        db.apply(batch)?;
        db.sync()?;
        self.bounds = LogBounds {
            last_purged: Some(upto),
            last: Some(upto),
        };
        self.first_index = next_index(Some(upto));
        self.sizes = LogSizes::default();
        Ok(())
    }

    pub(super) fn into_parts(self) -> (LogMemory, SegmentScan) {
        let memory = LogMemory::new(
            self.bounds,
            self.first_index,
            self.vote,
            self.committed,
            self.sizes,
        );
        (memory, self.segments)
    }
}

/// Returns the index after `pos`, or 0 for `None`.
pub(super) fn next_index(pos: Option<LogPos>) -> u64 {
    pos.map_or(0, |pos| pos.index.saturating_add(1))
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}
