//! Finds missing and damaged files, writes bases (full snapshots), and deletes obsolete files.

use super::progress::has_elapsed;
use super::writer::Archiver;
use crate::archive::files::{ArchiveError, Tip, none_if_lost};
use crate::archive::layout::{ArchiveFile, segment_chain};
use crate::archive::retention::{Retention, needs_new_base};
use curfew_model::domain::{LogIndex, Timestamp};
use std::collections::BTreeMap;

/// Pruning stops after this many failed deletions.
const PRUNE_ERRORS_MAX: usize = 8;
/// A larger archive is checked less often, because listing it takes more requests.
const FILES_PER_CHECK_INTERVAL: u64 = 10_000;

impl Archiver {
    /// Checks the files, writes a snapshot if due, and deletes obsolete files. Standbys skip this.
    pub fn maintain(&self, now_ms: u64) -> Result<(), ArchiveError> {
        let Some(until) = self.authorize_write().filter(|_| self.is_check_due(now_ms)) else {
            return Ok(());
        };
        let archived = self.progress().archived_index();
        let entries = self.archive.list()?;
        let parse = |(name, bytes): &(String, u64)| Some((ArchiveFile::parse(name)?, *bytes));
        let mut sizes: Vec<_> = entries.iter().filter_map(parse).collect();
        sizes.sort();
        let mut files: Vec<_> = sizes.iter().map(|(file, _)| *file).collect();
        if self
            .archive
            .newest_tip(&files)?
            .is_some_and(|tip| !self.contains(&tip))
        {
            // The archive has changes that this node lacks. The next read barrier shows whether the
            // node is merely lagging or was rolled back.
            self.progress().tips = None;
            return Ok(());
        }
        // Files beyond `applied` must be damaged, or the check above would have returned. Ignore
        // them, because a new snapshot would end at `applied` and couldn't replace them.
        let applied = self.view.read().last_applied();
        files.retain(|file| file.index <= applied);
        sizes.truncate(files.len());
        if self.progress().barrier_at.is_none() {
            // No quorum has confirmed this node's state, so add a snapshot but delete no old files.
            return self.write_base(&files, now_ms).map(drop);
        }

        let local_base = self.progress().base.map(|(base, _)| base);
        let bases = files.iter().copied().filter(ArchiveFile::is_base);
        let newest = bases.max_by_key(|base| (base.index, Some(*base) == local_base));
        let restorable_index = newest.map(|base| segment_chain(&files, base.index).1);
        let reusable = newest.filter(|newest| {
            local_base.is_some_and(|local| local.index <= newest.index)
                && !needs_new_base(*newest, &sizes)
        });
        if restorable_index < archived.max(files.last().map(|file| file.index))
            || reusable.map_or(Ok(false), |base| self.finds_damage(base, &sizes))?
        {
            self.progress().record_gap();
        }

        let is_low_on_space = self
            .archive
            .storage
            .is_low_on_space(&self.archive.directory);
        self.progress().status.is_low_on_space = is_low_on_space;
        let prune = |base: ArchiveFile| {
            let bases = self.retainable_bases(&files)?;
            let mut retention = Retention::minimal(base.index, &bases);
            if !is_low_on_space {
                retention.extend_over_window(&bases, &sizes, until);
                self.pin_discarded_history(&mut retention, &files, &bases)?;
            }
            self.prune(&entries, &retention)
        };
        let verified_base = if reusable.is_none() || self.status().has_gap {
            // A full destination can't take a new base until something is deleted.
            newest.filter(|_| is_low_on_space).map_or(Ok(()), prune)?;
            self.write_base(&files, now_ms)?
        } else {
            local_base.filter(|base| files.contains(base))
        };
        verified_base.map_or(Ok(()), prune)?;
        let intervals = 1 + files.len() as u64 / FILES_PER_CHECK_INTERVAL;
        self.progress().next_check_ms = now_ms + intervals * self.settings.check_interval_ms;
        Ok(())
    }

    fn is_check_due(&self, now_ms: u64) -> bool {
        let clean_from = self.clean_from();
        let mut progress = self.progress();
        if !progress.status.is_writer || progress.is_contested() {
            return false;
        }
        let needs_base = progress.needs_base;
        progress.base.take_if(|(base, written_ms)| {
            needs_base
                || Some(base.index) < clean_from
                || has_elapsed(Some(*written_ms), self.settings.base_interval_ms, now_ms)
        });
        let is_due = progress.base.is_none() || now_ms >= progress.next_check_ms;
        needs_base || is_due && progress.barrier_at.is_some()
    }

    /// Returns the first log index that is free of the secrets leaked in the last compromise.
    fn clean_from(&self) -> Option<LogIndex> {
        self.view.read().last_compromise_recovery()?.clean_from
    }

    /// Reads back some of the files that a restore from `base` needs.
    fn finds_damage(
        &self,
        base: ArchiveFile,
        sizes: &[(ArchiveFile, u64)],
    ) -> Result<bool, ArchiveError> {
        let needed = sizes
            .iter()
            .filter(|(file, _)| *file == base || file.index > base.index);
        let (bases, segments): (Vec<_>, Vec<_>) = needed.partition(|(file, _)| file.is_base());
        let mut batch = self.progress().segment_scrubber.next_batch(&segments);
        batch.extend(self.progress().base_scrubber.next_batch(&bases));
        for file in batch {
            let Some(header) = none_if_lost(self.archive.verify(file))? else {
                return Ok(true);
            };
            let tip = Tip::authentic(&header);
            if !self.contains(&tip) {
                self.progress().tips = Some(vec![tip]);
                return Err(ArchiveError::AheadOfCluster);
            }
        }
        Ok(false)
    }

    /// Writes a full snapshot and reads it back. Returns `None` if this node must not write.
    fn write_base(
        &self,
        existing: &[ArchiveFile],
        now_ms: u64,
    ) -> Result<Option<ArchiveFile>, ArchiveError> {
        let Some(until) = self.authorize_write() else {
            return Ok(None);
        };
        let state = self.view.read();
        let point = state.history_point();
        let snapshot = state.freeze();
        let digest = (state.digest_algorithm(), state.digest());
        drop(state);

        let base = ArchiveFile {
            index: point.index,
            after: None,
            node: self.settings.node,
        };
        let verify = || self.archive.verify(base).map(|header| header.key_source);
        if !existing.contains(&base) || verify().ok() != Some(self.archive.key_source()) {
            let result = self.track_upload(|| {
                let rows = snapshot.rows().map(|(key, value)| (key, Some(value)));
                self.archive.write_rows(base, point, until, digest, rows)?;
                verify().map(drop)
            });
            // Delete the failed snapshot, because retries use new names and the files would pile
            // up. If the deletion fails too, pruning removes the file later.
            if result.is_err() && !existing.contains(&base) {
                let _ = self.archive.remove(&base.name());
            }
            result?;
        }
        let mut progress = self.progress();
        if Some(point.index) > progress.archived_index() {
            progress.advance(point, until);
        }
        progress.base = Some((base, now_ms));
        progress.needs_base = false;
        progress.status.has_gap = false;
        Ok(Some(base))
    }

    /// Maps the log index of each base (full snapshot) to its timestamp. Skips bases that have a
    /// damaged header or contain secrets leaked in a compromise.
    fn retainable_bases(
        &self,
        files: &[ArchiveFile],
    ) -> Result<BTreeMap<LogIndex, Timestamp>, ArchiveError> {
        let clean_from = self.clean_from();
        let cached = self.progress().base_times.clone();
        let mut times = BTreeMap::new();
        for base in files
            .iter()
            .filter(|file| file.is_base() && Some(file.index) >= clean_from)
        {
            let at = match cached.get(&base.index) {
                Some(at) => Some(*at),
                None => {
                    none_if_lost(self.archive.read_header(&base.name()))?.map(|header| header.at)
                }
            };
            times.extend(at.map(|at| (base.index, at)));
        }
        self.progress().base_times.clone_from(&times);
        Ok(times)
    }

    /// Keeps this cluster's state from when a related cluster discarded its history. A restore of
    /// that cluster needs the state to distinguish discarded revocations from later logouts.
    fn pin_discarded_history(
        &self,
        retention: &mut Retention,
        files: &[ArchiveFile],
        bases: &BTreeMap<LogIndex, Timestamp>,
    ) -> Result<(), ArchiveError> {
        if files.iter().all(|file| retention.keeps(*file)) {
            return Ok(());
        }
        let lineage = self.view.read().lineage();
        for head in self.archive.other_heads()? {
            if let Some(time) = head.discarded_until
                && lineage.fork_point(&head.lineage).is_some()
            {
                let count = self.archive.count_files_until(files, time)?;
                retention.pin(&files[..count], bases);
            }
        }
        Ok(())
    }

    fn prune(&self, entries: &[(String, u64)], retention: &Retention) -> Result<(), ArchiveError> {
        let names = entries.iter().map(|(name, _)| name);
        let errors = names
            .filter(|name| {
                ArchiveFile::parse_including_temp(name).is_some_and(|file| !retention.keeps(file))
            })
            .take_while(|_| self.authorize_write().is_some())
            .filter_map(|name| self.archive.remove(name).err());
        errors.take(PRUNE_ERRORS_MAX).last().map_or(Ok(()), Err)
    }
}
