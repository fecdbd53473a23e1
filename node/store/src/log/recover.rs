//! Reads the log when the store is opened, and checks it against the marker.

use super::super::database::{Batch, Database};
use super::super::entry::{LogPos, Vote};
use super::super::error::{OpenError, StoreError};
use super::super::marker::Marker;
use super::files::LogFiles;
use super::layout;
use super::memory::{LogBounds, LogMemory};
use super::segments::FoundSegments;
use super::sizes::LogSizes;

/// The log's state as read from disk at startup.
pub(crate) struct RecoveredLog {
    pub(crate) bounds: LogBounds,
    first: u64,
    vote: Option<Vote>,
    committed: Option<LogPos>,
    sizes: LogSizes,
    /// `None` in a format 3 store.
    segments: Option<FoundSegments>,
}

impl RecoveredLog {
    /// Reads the whole log, verifying that every CRC is valid, no entry is missing, and the
    /// committed entry matches the marker.
    pub(crate) fn read(files: &LogFiles, marker: &Marker) -> Result<Self, OpenError> {
        let db = &files.db;
        let segments = files
            .directory
            .has_newest_format()
            .then(|| FoundSegments::scan(&files.segments, files.store))
            .transpose()?;
        let purged = layout::purged(db)?;
        let promised = marker.promise().committed;
        let first = after(purged);
        let (mut last, mut sizes) = (purged, LogSizes::default());
        for entry in files.entries(first..u64::MAX)? {
            let entry = entry?;
            let expected = after(last);
            if entry.at.index != expected {
                return Err(db.damaged(format!("entry {expected} is missing")).into());
            }
            if promised
                .is_some_and(|promised| promised.index == entry.at.index && promised != entry.at)
            {
                let what = "is not the committed entry recorded in the marker";
                return Err(db.damaged(format!("entry {expected} {what}")).into());
            }
            last = Some(entry.at);
            sizes.push(&entry);
        }
        let bounds = LogBounds {
            last_purged: purged,
            last,
        };
        let committed = layout::committed(db)?;
        Ok(Self {
            bounds,
            first,
            vote: layout::vote(db)?,
            committed: segments
                .as_ref()
                .map_or(committed, |found| found.committed_or(committed)),
            sizes,
            segments,
        })
    }

    /// Fails if a committed entry or the marker's vote was lost. The log may lack entries up to
    /// `applied`, because the tables contain them.
    pub(crate) fn keeps(
        &self,
        db: &Database,
        marker: &Marker,
        applied: Option<LogPos>,
    ) -> Result<(), OpenError> {
        let promise = marker.promise();
        let end = index(self.bounds.last).max(index(applied));
        for committed in [promise.committed, self.committed].into_iter().flatten() {
            if end < Some(committed.index) {
                let end = end.map_or("is empty".to_owned(), |end| format!("ends at {end}"));
                return Err(OpenError::forgot(
                    db.dir(),
                    format!("the log {end}, but entry {committed} was committed on this disk"),
                ));
            }
        }
        match promise.vote {
            Some(voted) if !self.vote.is_some_and(|vote| vote.is_not_before(&voted)) => {
                Err(OpenError::forgot(
                    db.dir(),
                    format!(
                        "its vote is older than the vote of term {} in {}",
                        voted.term,
                        marker.path().display()
                    ),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Returns the position of the entry at `index`, if it is in the log or is the last purged
    /// entry.
    pub(crate) fn at(&self, files: &LogFiles, index: u64) -> Result<Option<LogPos>, StoreError> {
        let mut found = self
            .bounds
            .last_purged
            .filter(|purged| purged.index == index);
        if index >= self.first {
            for entry in files.entries(index..index.saturating_add(1))? {
                found = Some(entry?.at);
            }
        }
        Ok(found)
    }

    /// Restarts the log after `upto`, because an installed snapshot covers all entries up to that
    /// point.
    pub(crate) fn continue_after(&mut self, db: &Database, upto: LogPos) -> Result<(), OpenError> {
        let mut batch = Batch::default();
        layout::put_purged(&mut batch, upto);
        db.apply(batch)?;
        db.sync()?;
        self.bounds = LogBounds {
            last_purged: Some(upto),
            last: Some(upto),
        };
        self.first = after(Some(upto));
        self.sizes = LogSizes::default();
        Ok(())
    }

    pub(super) fn into_parts(self) -> (LogMemory, Option<FoundSegments>) {
        let memory = LogMemory::new(
            self.bounds,
            self.first,
            self.vote,
            self.committed,
            self.sizes,
        );
        (memory, self.segments)
    }
}

/// Returns the index after `pos`, or 0 for `None`.
pub(super) fn after(pos: Option<LogPos>) -> u64 {
    pos.map_or(0, |pos| pos.index.saturating_add(1))
}

fn index(pos: Option<LogPos>) -> Option<u64> {
    pos.map(|pos| pos.index)
}
