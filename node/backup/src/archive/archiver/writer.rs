//! Elects the node that writes the archive, and uploads that node's changes.

use super::progress::{ArchiveStatus, Progress, has_elapsed};
use crate::archive::files::{Archive, ArchiveError, Head, Tip, none_if_lost};
use crate::archive::layout::ArchiveFile;
use crate::format::BackupHeader;
use curfew_model::domain::{HistoryPoint, NodeId, Timestamp};
use curfew_state::{ChangeSet, ChangeTracker, View};
use parking_lot::{Mutex, MutexGuard};

/// The minimum time between writes of the `head` file: about every other `write_changes` call.
const HEAD_INTERVAL_MS: u64 = 3_000;
/// During a long upload, the writer rewrites the `head` file this often to show that it is alive.
const HEAD_RENEWAL_MS: u64 = 4_500;
/// A standby takes over if `head` hasn't changed for this long.
pub(crate) const TAKEOVER_TIMEOUT_MS: u64 = 7_000;
/// The largest segment that a standby uploads before it knows that it has won the takeover.
const CONTESTED_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Debug)]
pub struct ArchiverSettings {
    pub node: NodeId,
    /// See [`Head::location`].
    pub location: u64,
    /// The maximum time between full snapshots.
    pub base_interval_ms: u64,
    /// How often the writer lists the archive and reads part of it back.
    pub check_interval_ms: u64,
}

/// Writes this node's changes to the archive. All `now_ms` arguments are monotonic times.
pub struct Archiver {
    pub(super) archive: Archive,
    pub(super) settings: ArchiverSettings,
    pub(super) view: View,
    tracker: ChangeTracker,
    /// Locked for the duration of a segment upload.
    pending: Mutex<ChangeSet>,
    /// Locked while `head` is written, so that a renewal can't overwrite a newer `head`.
    head_lock: Mutex<()>,
    progress: Mutex<Progress>,
}

impl Archiver {
    /// Creates an archiver. `tracker` must track the state in `view`.
    pub fn new(
        archive: Archive,
        settings: ArchiverSettings,
        view: View,
        tracker: ChangeTracker,
    ) -> Self {
        Self {
            archive,
            settings,
            view,
            pending: Mutex::new(tracker.take()),
            tracker,
            head_lock: Mutex::default(),
            progress: Mutex::default(),
        }
    }

    pub fn status(&self) -> ArchiveStatus {
        self.progress().status
    }

    /// Returns the `head` file that [`Self::read_head`] last found, if it was readable.
    pub(crate) fn last_head(&self) -> Option<(BackupHeader, Head)> {
        self.progress().last_head.clone()
    }

    pub(crate) fn location(&self) -> u64 {
        self.settings.location
    }

    /// Returns the archive's end positions that this node hasn't applied. If an authenticated
    /// position is still missing after a read barrier, the cluster was rolled back.
    pub fn missing_tips(&self) -> Vec<Tip> {
        let mut tips = self.progress().tips.clone().unwrap_or_default();
        tips.retain(|tip| !self.contains(tip));
        tips
    }

    /// Returns whether to commit `ConfirmArchive` before [`Self::write_changes`]. Call this only
    /// after [`Self::read_head`] and a read barrier have succeeded.
    pub fn should_confirm(&self) -> bool {
        let progress = self.progress();
        let state = self.view.read();
        let point = state.history_point();
        let contains_all = |tips: &[Tip]| tips.iter().all(|tip| state.history_contains(tip.point));
        progress.status.is_writer
            && point.confirmed_index < Some(point.index)
            && progress.tips.as_deref().is_some_and(contains_all)
    }

    pub(super) fn contains(&self, tip: &Tip) -> bool {
        self.view.read().history_contains(tip.point)
    }

    /// Returns `None` if this node must not change the archive. Otherwise, returns the time up to
    /// which the next file will contain every acknowledged write. A partitioned node still archives
    /// what it has applied, but this time stops advancing.
    pub(super) fn authorize_write(&self) -> Option<Timestamp> {
        let progress = self.progress();
        let until = progress
            .barrier_at
            .or(progress.archived.and(progress.status.until));
        let tips = progress.tips.as_ref()?;
        until.filter(|_| tips.iter().all(|tip| self.contains(tip)))
    }

    /// Reads `head` to update the archived state and determine whether this node is the writer.
    pub fn read_head(&self, now_ms: u64) -> Result<(), ArchiveError> {
        let head = none_if_lost(self.archive.head())?;
        self.progress().last_head = head.clone().flatten();
        let known_tips = self.progress().tips.clone();
        // Detects a `head` file that this node wrote but doesn't remember. That happens when a VM
        // is rolled back together with its memory.
        let is_forgotten = |(header, head): &(BackupHeader, Head)| {
            head.writer == Some(self.settings.node) && Some(header.at) > self.status().until
        };
        // Listing is expensive. After the first listing, the `head` file shows any progress.
        let mut tips = match (&head, known_tips) {
            (Some(Some(head)), Some(mut tips)) if !is_forgotten(head) => {
                tips.retain(|tip| !self.contains(tip));
                // Cap the list, which would grow with every read while this node is partitioned.
                tips.truncate(2);
                tips
            }
            _ => self.archive.tips()?,
        };
        let mut progress = self.progress();
        // Treat an invalid `head` as a stalled writer, and take over after the timeout.
        let mut is_available = false;
        if let Some(head) = head {
            let (header, head) = head.unzip();
            let writer = head.and_then(|head| head.writer);
            is_available = writer.is_none_or(|node| node == self.settings.node);
            tips.extend(header.as_ref().map(Tip::authentic));
            progress.confirmations_needed = match writer {
                None => 0,
                Some(_) if is_available => progress.confirmations_needed.saturating_sub(1),
                Some(_) => 2,
            };
            self.record_head(&mut progress, header, now_ms);
        }
        progress.tips = Some(tips);
        let unchanged_ms = now_ms.saturating_sub(*progress.head_changed_ms.get_or_insert(now_ms));
        progress.status.is_writer = is_available || unchanged_ms >= TAKEOVER_TIMEOUT_MS;
        progress.status.has_gap &= progress.status.is_writer;
        progress.has_upload_failed &= progress.status.is_writer;
        Ok(())
    }

    fn record_head(&self, progress: &mut Progress, head: Option<BackupHeader>, now_ms: u64) {
        if progress.head == head {
            return;
        }
        match &head {
            Some(head) => progress.advance(head.history_point(), head.at),
            None => progress.archived = None,
        }
        if head.as_ref().map(|head| head.key_source) != Some(self.archive.key_source()) {
            progress.base = None;
        }
        if head.as_ref().map(|head| head.index) < progress.head.as_ref().map(|head| head.index) {
            // The destination may have been restored to an older version, so look for a gap now.
            progress.next_check_ms = 0;
        }
        progress.head = head;
        progress.head_changed_ms = Some(now_ms);
    }

    /// Uploads pending changes and updates the `head` file, as needed. Call [`Self::read_head`]
    /// first, and then wait for a read barrier. `barrier_at` is the cluster time just before that
    /// barrier, or `None` if it failed.
    pub fn write_changes(
        &self,
        now_ms: u64,
        barrier_at: Option<Timestamp>,
    ) -> Result<(), ArchiveError> {
        if barrier_at.is_some() && !self.missing_tips().is_empty() {
            // List the files again, in case an operator moves them aside.
            self.progress().tips = None;
            return Err(ArchiveError::AheadOfCluster);
        }
        let mut progress = self.progress();
        progress.barrier_at = barrier_at.or(progress.barrier_at);
        progress.has_quorum = barrier_at.is_some();
        let is_contested = progress.is_contested();
        let bytes_max = if is_contested {
            CONTESTED_BYTES_MAX
        } else {
            usize::MAX
        };
        let is_writer = progress.status.is_writer;
        let is_head_due = has_elapsed(progress.head_written_ms, HEAD_INTERVAL_MS, now_ms);
        drop(progress);

        let archived = self.write_segment(is_writer.then_some(bytes_max))?;
        // If the read barrier failed, leave `head` unchanged so that a healthy node takes over.
        if (archived.is_some() || is_contested) && barrier_at.is_some() && is_head_due {
            self.write_head(archived, Some(self.settings.node), now_ms)?;
        }
        Ok(())
    }

    /// Rewrites the `head` file during a long upload, so that standbys don't take over. The renewals
    /// stop if the upload stalls.
    pub fn renew_head(&self, now_ms: u64) -> Result<(), ArchiveError> {
        let progress = self.progress();
        let is_due = progress.uploads_in_flight > 0
            && progress.status.is_writer
            && progress.has_quorum
            && !progress.has_upload_failed
            && !self.archive.storage.has_stalled_write()
            && has_elapsed(progress.head_written_ms, HEAD_RENEWAL_MS, now_ms);
        drop(progress);
        if is_due && let Some((header, head)) = none_if_lost(self.archive.head())?.flatten() {
            let node = self.settings.node;
            let is_writer = head.writer.is_none_or(|writer| writer == node)
                && self.contains(&Tip::authentic(&header));
            if is_writer {
                return self.write_head(None, Some(node), now_ms);
            }
            // `head` still names the previous writer during a takeover. Yield only if it changed.
            let mut progress = self.progress();
            progress.status.is_writer &= progress.head == Some(header);
        }
        Ok(())
    }

    /// Archives the remaining changes at shutdown, and lets a standby take over immediately.
    pub fn flush(&self) -> Result<(), ArchiveError> {
        if self
            .archive
            .head_tip()?
            .is_some_and(|tip| !self.contains(&tip))
        {
            return Ok(());
        }
        match self.write_segment(Some(usize::MAX))? {
            Some(archived) => self.write_head(Some(archived), None, 0),
            None => Ok(()),
        }
    }

    /// Writes the pending changes as a segment, if they fit in `bytes_max`. Returns the archive's
    /// state and timestamp if it now contains all of this node's changes. A standby passes `None`,
    /// and only discards the changes that are already archived.
    fn write_segment(
        &self,
        bytes_max: Option<usize>,
    ) -> Result<Option<(HistoryPoint, Timestamp)>, ArchiveError> {
        let mut pending = self.pending.lock();
        // Read the timestamp first, so that the changes taken next include every write before it.
        let until = self.authorize_write();
        pending.append(self.tracker.take());
        let mut progress = self.progress();
        let archived = progress
            .archived
            .filter(|point| point.index >= pending.after);
        progress.needs_base = archived.is_none();
        drop(progress);
        let Some(archived) = archived else {
            return Ok(None);
        };
        pending.discard_through(archived.index);
        let Some((until, bytes_max)) = until.zip(bytes_max) else {
            return Ok(None);
        };
        if pending.index <= archived.index {
            return Ok(Some((archived, until)));
        }
        if pending.value_bytes() > bytes_max {
            return Ok(None);
        }
        let file = ArchiveFile {
            index: pending.index,
            after: Some(archived.index),
            node: self.settings.node,
        };
        let digest = (pending.digest.algorithm(), pending.digest.to_bytes());
        self.track_upload(|| {
            self.archive
                .write_rows(file, pending.point, until, digest, pending.rows())
        })?;
        self.progress().advance(pending.point, until);
        Ok(Some((pending.point, until)))
    }

    pub(super) fn track_upload(
        &self,
        upload: impl FnOnce() -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        self.progress().uploads_in_flight += 1;
        let head_written_ms = self.progress().head_written_ms;
        let result = upload();
        let mut progress = self.progress();
        progress.uploads_in_flight -= 1;
        // A failure counts against this node only if `head` was written during the upload.
        // Otherwise the storage is probably down, and a standby would do no better.
        progress.has_upload_failed = result.is_err()
            && (progress.has_upload_failed || progress.head_written_ms != head_written_ms);
        result
    }

    /// Writes the `head` file if this node is still the writer. `archived` defaults to the last
    /// known end of the archive.
    fn write_head(
        &self,
        archived: Option<(HistoryPoint, Timestamp)>,
        writer: Option<NodeId>,
        now_ms: u64,
    ) -> Result<(), ArchiveError> {
        let _guard = self.head_lock.lock();
        let may_write = self.status().is_writer && self.authorize_write().is_some();
        let progress = self.progress();
        let archived = archived.or(progress.archived.zip(progress.status.until));
        drop(progress);
        let Some((point, until)) = archived.filter(|_| may_write) else {
            return Ok(());
        };
        let state = self.view.read();
        let head = Head {
            writer,
            location: Some(self.settings.location),
            sessions: state.active_session_count(),
            lineage: state.lineage(),
            discarded_until: state.cluster().and_then(|cluster| cluster.discarded_until),
        };
        drop(state);
        self.archive.write_head(point, until, head)?;
        let mut progress = self.progress();
        progress.advance(point, until);
        progress.head_written_ms = progress.head_written_ms.max(Some(now_ms));
        Ok(())
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }
}
