//! Decides what a node writes to the archive.
//!
//! The node named in `head` is the writer. The others are standbys, which keep the changes that
//! `head` doesn't cover yet and take over if it stops changing. If several nodes take over at once,
//! the last one to write `head` wins.
//!
//! A node repeatedly calls [`Archiver::read_head`], waits for a read barrier, and calls
//! [`Archiver::write_changes`]. It runs [`Archiver::maintain`] concurrently, so that uploading a
//! base doesn't delay segments.

use super::files::{Archive, ArchiveError, Head};
use super::layout::{ArchiveFile, segment_chain};
use crate::format::BackupHeader;
use curfew_model::domain::{LogIndex, NodeId, Timestamp};
use curfew_state::{ChangeSet, ChangeTracker, View};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The minimum time between writes of `head`. In practice, it is written on every other call to
/// `write_changes`.
const HEAD_INTERVAL_MS: u64 = 3_000;
/// A standby takes over if `head` hasn't changed for this long.
const TAKEOVER_TIMEOUT_MS: u64 = 7_000;
/// A new base is due when the segments written since the last one exceed both this size and
/// `SEGMENTS_PER_BASE_RATIO` times the base's size.
const SEGMENTS_BYTES_MAX: u64 = 256 << 20;
const SEGMENTS_PER_BASE_RATIO: u64 = 4;
/// Each segment counts as at least this size, which limits the number of requests in a restore.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// Pruning stops after this many failed deletions.
const PRUNE_ERRORS_MAX: usize = 8;

#[derive(Clone, Copy, Debug)]
pub struct ArchiverSettings {
    pub node: NodeId,
    /// The maximum time between bases.
    pub base_interval_ms: u64,
    /// How often the writer lists the archive to check its size and look for gaps.
    pub check_interval_ms: u64,
}

/// The archive's status as seen by this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ArchiveStatus {
    /// Every write that was acknowledged before this time is archived.
    pub until: Option<Timestamp>,
    /// Whether files are missing, so that a restore would fail until the next base.
    pub has_gap: bool,
    /// How many gaps this process has found, including those that it has repaired.
    pub gaps_found: u64,
    pub is_writer: bool,
}

#[derive(Default)]
struct Progress {
    status: ArchiveStatus,
    /// The last index that can be restored, or `None` if the archive has no base.
    archived_index: Option<LogIndex>,
    /// The time at which the latest successful read barrier began.
    barrier_at: Option<Timestamp>,
    /// The latest readable `head`.
    head: Option<BackupHeader>,
    head_changed_ms: Option<u64>,
    head_written_ms: Option<u64>,
    is_ahead_of_cluster: bool,
    /// The latest base that this process has verified, and the time of verification. If this is
    /// `None`, the writer creates a new base, so that it does not keep relying on files that might
    /// use an old secret or come from a rolled-back disk.
    base: Option<(ArchiveFile, u64)>,
    checked_ms: Option<u64>,
}

impl Progress {
    fn advance(&mut self, index: LogIndex, until: Timestamp) {
        if Some(index) >= self.archived_index {
            self.archived_index = Some(index);
            self.status.until = Some(until);
        }
    }

    fn record_gap(&mut self, has_gap: bool) {
        self.status.gaps_found += u64::from(has_gap && !self.status.has_gap);
        self.status.has_gap = has_gap;
    }

    /// Returns the `until` timestamp for the next file, or `None` if this node must not write. A
    /// partitioned node still archives what it has applied, but does not advance the timestamp.
    fn next_file_timestamp(&self) -> Option<Timestamp> {
        let timestamp = self
            .barrier_at
            .or(self.archived_index.and(self.status.until));
        timestamp.filter(|_| !self.is_ahead_of_cluster)
    }
}

/// Writes this node's changes to the archive. All `now_ms` arguments are monotonic times.
pub struct Archiver {
    archive: Archive,
    settings: ArchiverSettings,
    view: View,
    tracker: ChangeTracker,
    /// Locked for the duration of a segment upload.
    pending: Mutex<ChangeSet>,
    progress: Mutex<Progress>,
}

impl Archiver {
    /// Creates an archiver. `tracker` must track the state in `view`.
    #[must_use]
    pub fn new(
        archive: Archive,
        settings: ArchiverSettings,
        view: View,
        tracker: ChangeTracker,
    ) -> Self {
        let pending = Mutex::new(tracker.take());
        let progress = Mutex::default();
        Self {
            archive,
            settings,
            view,
            tracker,
            pending,
            progress,
        }
    }

    pub fn status(&self) -> ArchiveStatus {
        self.progress().status
    }

    /// Reads `head` to update the archived index and determine whether this node is the writer.
    pub fn read_head(&self, now_ms: u64) -> Result<(), ArchiveError> {
        let head = match self.archive.head() {
            Err(error) if error.is_io() => return Err(error),
            head => head,
        };
        let mut progress = self.progress();
        // Treat an invalid `head` as a stalled writer, and take over after the timeout.
        let mut can_write = false;
        if let Ok(head) = head {
            let writer = head.as_ref().and_then(|(_, head)| head.writer);
            can_write = writer.is_none_or(|node| node == self.settings.node);
            self.record_head(&mut progress, head.map(|(header, _)| header), now_ms);
        }
        let unchanged_ms = now_ms.saturating_sub(*progress.head_changed_ms.get_or_insert(now_ms));
        progress.status.is_writer = can_write || unchanged_ms >= TAKEOVER_TIMEOUT_MS;
        progress.status.has_gap &= progress.status.is_writer;
        Ok(())
    }

    fn record_head(&self, progress: &mut Progress, head: Option<BackupHeader>, now_ms: u64) {
        if progress.head == head {
            return;
        }
        match &head {
            Some(head) => progress.advance(head.index, head.at),
            None => progress.archived_index = None,
        }
        if head.as_ref().map(|head| head.key_source) != Some(self.archive.key_source()) {
            progress.base = None;
        }
        progress.head = head;
        progress.head_changed_ms = Some(now_ms);
        progress.is_ahead_of_cluster = false;
    }

    /// Writes a segment and `head`, as needed. `barrier_at` is the cluster time just before a read
    /// barrier that followed [`Self::read_head`], or `None` if the barrier failed.
    pub fn write_changes(
        &self,
        now_ms: u64,
        barrier_at: Option<Timestamp>,
    ) -> Result<(), ArchiveError> {
        let applied = self.view.read().last_applied();
        let mut progress = self.progress();
        if barrier_at.is_some() {
            progress.barrier_at = barrier_at;
            progress.is_ahead_of_cluster |= progress.head.iter().any(|head| head.index > applied);
        }
        if progress.is_ahead_of_cluster {
            return Err(ArchiveError::AheadOfCluster);
        }
        let is_writer = progress.status.is_writer;
        let is_head_due = has_elapsed(progress.head_written_ms, HEAD_INTERVAL_MS, now_ms);
        drop(progress);

        // Without a barrier, leave `head` unchanged, so that a healthy node takes over.
        if let Some((index, until)) = self.write_segment(is_writer)?
            && barrier_at.is_some()
            && is_head_due
        {
            self.write_head(index, until, Some(self.settings.node))?;
            self.progress().head_written_ms = Some(now_ms);
        }
        Ok(())
    }

    /// Archives the remaining changes at shutdown, and lets a standby take over immediately.
    pub fn flush(&self) -> Result<(), ArchiveError> {
        match self.write_segment(true)? {
            Some((index, until)) if self.status().is_writer => self.write_head(index, until, None),
            _ => Ok(()),
        }
    }

    /// Writes the pending changes as a segment. Returns the archive's new index and timestamp if it
    /// now contains all of this node's changes. A standby only discards changes that are already
    /// archived.
    fn write_segment(
        &self,
        is_writer: bool,
    ) -> Result<Option<(LogIndex, Timestamp)>, ArchiveError> {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        // Read the timestamp first, so that the changes taken next include every write before it.
        let timestamp = self.progress().next_file_timestamp().filter(|_| is_writer);
        pending.append(self.tracker.take());
        let mut progress = self.progress();
        let Some(archived) = progress
            .archived_index
            .filter(|index| *index >= pending.after)
        else {
            // A segment would leave a gap, so the archive has to continue from a new base.
            progress.base.take_if(|_| is_writer);
            return Ok(None);
        };
        drop(progress);
        pending.discard_through(archived);
        let Some(until) = timestamp else {
            return Ok(None);
        };
        if pending.index > archived {
            let index = pending.index;
            let node = self.settings.node;
            let file = ArchiveFile {
                index,
                after: Some(archived),
                node,
            };
            self.archive.write_rows(
                file,
                until,
                (pending.digest.algorithm(), pending.digest.to_bytes()),
                pending.rows(),
            )?;
            self.progress().advance(index, until);
        }
        Ok(Some((pending.index.max(archived), until)))
    }

    fn write_head(
        &self,
        index: LogIndex,
        until: Timestamp,
        writer: Option<NodeId>,
    ) -> Result<(), ArchiveError> {
        let state = self.view.read();
        let sessions = state.active_session_count();
        let lineage = state.lineage();
        drop(state);
        self.archive.write_head(
            index,
            until,
            Head {
                writer,
                sessions,
                lineage,
            },
        )?;
        self.progress().advance(index, until);
        Ok(())
    }

    /// On the writer, checks the chain, writes a base if one is due, and deletes obsolete files.
    pub fn maintain(&self, now_ms: u64) -> Result<(), ArchiveError> {
        // Files from before this index contain exposed secrets.
        let clean_from = self
            .view
            .read()
            .last_compromise_recovery()
            .and_then(|revocation| revocation.clean_from);
        let mut progress = self.progress();
        progress.base.take_if(|(base, written_ms)| {
            Some(base.index) < clean_from
                || has_elapsed(Some(*written_ms), self.settings.base_interval_ms, now_ms)
        });
        let is_due = progress.base.is_none()
            || has_elapsed(progress.checked_ms, self.settings.check_interval_ms, now_ms);
        if !(is_due && progress.status.is_writer && progress.next_file_timestamp().is_some()) {
            return Ok(());
        }
        let archived = progress.archived_index;
        let mut base = progress.base.map(|(base, _)| base);
        progress.checked_ms = None;
        drop(progress);

        let entries = self.archive.list()?;
        let parse = |(name, bytes): &(String, u64)| Some((ArchiveFile::parse(name)?, *bytes));
        let sizes: Vec<_> = entries.iter().filter_map(parse).collect();
        let files: Vec<_> = sizes.iter().map(|(file, _)| *file).collect();
        let newest = files.iter().filter(|file| file.is_base()).max();
        let restorable_index = newest.map(|base| segment_chain(&files, base.index).1);
        let has_gap = restorable_index < archived.max(files.iter().map(|file| file.index).max());
        self.progress().record_gap(has_gap);
        let is_missing =
            |local_base: ArchiveFile| newest.is_none_or(|newest| newest.index < local_base.index);
        if has_gap
            || base.is_none_or(is_missing)
            || newest.is_some_and(|base| needs_new_base(*base, &sizes))
        {
            base = self.write_base(&files, now_ms)?;
        } else if base.is_some_and(|local_base| !files.contains(&local_base)) {
            // Another writer has created a newer base and pruned the archive.
            self.progress().checked_ms = Some(now_ms);
            return Ok(());
        }
        if let Some(base) = base {
            // Keep the previous base in case the new one becomes corrupt.
            let bases = files.iter().filter(|file| file.is_base());
            let previous = bases
                .map(|file| file.index)
                .filter(|index| *index < base.index)
                .max();
            let oldest = previous.filter(|index| Some(*index) >= clean_from);
            self.prune(&entries, oldest.unwrap_or(base.index))?;
            self.progress().checked_ms = Some(now_ms);
        }
        Ok(())
    }

    /// Writes a base and reads it back. Returns `None` if this node is behind the archive.
    fn write_base(
        &self,
        existing: &[ArchiveFile],
        now_ms: u64,
    ) -> Result<Option<ArchiveFile>, ArchiveError> {
        let progress = self.progress();
        let timestamp = progress.next_file_timestamp();
        let archived = progress.archived_index;
        drop(progress);
        let state = self.view.read();
        let Some(until) = timestamp.filter(|_| Some(state.last_applied()) >= archived) else {
            return Ok(None);
        };
        let index = state.last_applied();
        let snapshot = state.freeze();
        let digest = (state.digest_algorithm(), state.digest());
        drop(state);

        let base = ArchiveFile {
            index,
            after: None,
            node: self.settings.node,
        };
        let verify = || {
            let mut rows = self.archive.read_rows(base)?;
            rows.try_for_each(|row| row.map(drop))
                .map(|()| rows.key_source)
        };
        if !existing.contains(&base) || verify().ok() != Some(self.archive.key_source()) {
            let rows = snapshot.rows().map(|(key, value)| (key, Some(value)));
            let result = self.archive.write_rows(base, until, digest, rows);
            if let Err(error) = result.and_then(|()| verify()) {
                // Each retry has a new name, so unverified bases would pile up. If the deletion
                // fails too, pruning removes the file later.
                if !existing.contains(&base) {
                    let _ = self.archive.remove(&base.name());
                }
                return Err(error);
            }
        }
        let mut progress = self.progress();
        if Some(index) > progress.archived_index {
            progress.advance(index, until);
        }
        progress.base = Some((base, now_ms));
        progress.status.has_gap = false;
        Ok(Some(base))
    }

    /// Deletes the files that a restore from the base at `oldest` doesn't need.
    fn prune(&self, entries: &[(String, u64)], oldest: LogIndex) -> Result<(), ArchiveError> {
        let is_obsolete =
            |file: ArchiveFile| file.index < oldest || file.index == oldest && !file.is_base();
        let names = entries.iter().map(|(name, _)| name);
        let obsolete =
            names.filter(|name| ArchiveFile::parse_including_temp(name).is_some_and(is_obsolete));
        let errors = obsolete.filter_map(|name| self.archive.remove(name).err());
        errors.take(PRUNE_ERRORS_MAX).last().map_or(Ok(()), Err)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn has_elapsed(since_ms: Option<u64>, duration_ms: u64, now_ms: u64) -> bool {
    since_ms.is_none_or(|since_ms| now_ms.saturating_sub(since_ms) >= duration_ms)
}

/// Returns true if the segments after `base` would make a restore too slow.
fn needs_new_base(base: ArchiveFile, sizes: &[(ArchiveFile, u64)]) -> bool {
    let total_bytes = |select: &dyn Fn(&ArchiveFile) -> bool| -> u64 {
        let selected = sizes.iter().filter(|(file, _)| select(file));
        selected
            .map(|(_, bytes)| SEGMENT_BYTES_MIN.max(*bytes))
            .sum()
    };
    let limit =
        SEGMENTS_BYTES_MAX.max(SEGMENTS_PER_BASE_RATIO * total_bytes(&|file| *file == base));
    total_bytes(&|file| file.index > base.index) > limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_is_due_when_segments_are_large_or_numerous() {
        const MIB: u64 = 1 << 20;
        let file = |after, index| ArchiveFile {
            index,
            after,
            node: 1,
        };
        for (base_bytes, count, segment_bytes, is_due) in [
            (MIB, 256, MIB, false),
            (MIB, 257, MIB, true),
            (100 * MIB, 400, MIB, false),
            (100 * MIB, 401, MIB, true),
            (MIB, 4_096, 1, false),
            (MIB, 4_097, 1, true),
        ] {
            let mut sizes = vec![(file(Some(0), 1), 999 * MIB), (file(None, 1), base_bytes)];
            sizes.extend((1..=count).map(|after| (file(Some(after), after + 1), segment_bytes)));
            assert_eq!(
                needs_new_base(file(None, 1), &sizes),
                is_due,
                "{count} segments"
            );
        }
    }
}
