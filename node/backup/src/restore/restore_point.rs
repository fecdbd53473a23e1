//! Combines the files in a backup destination into the state that a restore starts from.
//!
//! `backup/src/archive/load.rs` reads the archive, and `state/src/apply/restore.rs` turns the
//! result into a new cluster's state.

use super::old_revocation_log::{replay_other_cluster_log, replay_revocation_log};
use super::revocation_replay::{ReplaySummary, replay_export};
use crate::RestoreError;
use crate::archive::{ArchiveError, ArchivedState, GapPolicy};
use crate::destination::inventory::{Destination, Inventory, StoredCluster};
use crate::format::BackupHeader;
use curfew_model::command::SecretEnd;
use curfew_model::domain::{ApiKey, ClusterId, Position, Timestamp};
use curfew_platform::clock::Clock;
use curfew_state::State;
use std::path::Path;

/// Archiving is assumed to have stopped if it lags the newest full backup by more than this.
const ARCHIVE_AGE_MAX_MS: u64 = 10_000;

/// The revocations that returning to an earlier time would undo.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiscardedRevocations {
    pub sessions: u64,
    pub api_keys: u64,
}

/// A state to restore, with its metadata.
pub struct RestorePoint {
    pub state: State,
    /// The last log entry included in the state.
    pub position: Position,
    /// The state's timestamp. An archived state contains every write acknowledged before it.
    pub at: Timestamp,
    /// The time up to which revocations are known. If `None`, sessions cannot be kept safely.
    pub revocations_until: Option<Timestamp>,
    /// The result of applying later revocations to an older state.
    pub replay_summary: Option<ReplaySummary>,
    /// Whether missing or damaged files hide some of the later changes.
    pub has_gap: bool,
    /// Warnings to show before the operator confirms.
    pub warnings: Vec<String>,
}

impl RestorePoint {
    pub fn from_backup(header: &BackupHeader, state: State) -> Self {
        Self {
            state,
            position: header.position(),
            at: header.at,
            revocations_until: None,
            replay_summary: None,
            has_gap: false,
            warnings: Vec::new(),
        }
    }

    /// Loads the latest state from a cluster's archive and verifies its digest.
    pub fn from_archive(
        destination: &Destination,
        cluster: &StoredCluster,
        gaps: GapPolicy,
    ) -> Result<Self, RestoreError> {
        let archive = destination.archive(cluster.id);
        let mut loaded = archive.load(&cluster.backups_as_bases(), gaps)?;
        if let Some((archived_at, (newest, _))) = cluster.archived_at.zip(cluster.backups.first())
            && newest.at.ms_since(archived_at) > ARCHIVE_AGE_MAX_MS
            && newest.index <= loaded.state.last_applied()
        {
            loaded.warnings.push(format!(
                "archiving stopped at {archived_at}, before the newest full backup, so no logout after the \
                 backup is known. To revoke all sessions instead, restore from the backup file alone"
            ));
        }
        Ok(Self::from_archived_state(cluster.id, loaded))
    }

    fn from_archived_state(cluster: ClusterId, loaded: ArchivedState) -> Self {
        let index = loaded.state.last_applied();
        Self {
            state: loaded.state,
            position: Position { cluster, index },
            at: loaded.until,
            revocations_until: Some(loaded.until),
            replay_summary: None,
            has_gap: loaded.has_gap,
            warnings: loaded.warnings,
        }
    }

    /// Replaces this state, which must be the latest one, with the archived state as of `time`.
    pub fn rewind(
        &mut self,
        destination: &Destination,
        inventory: &Inventory,
        gaps: GapPolicy,
        time: Timestamp,
    ) -> Result<DiscardedRevocations, RestoreError> {
        let id = self.position.cluster;
        let archive = destination.archive(id);
        let backups = inventory.cluster(id).map(StoredCluster::backups_as_bases);
        let Some(loaded) = archive.load_until(&backups.unwrap_or_default(), gaps, time)? else {
            let range = match archive.restorable_from()? {
                Some(from) => format!("its archive begins at {from}"),
                None => "it has no archive".to_owned(),
            };
            return Err(RestoreError(format!(
                "cluster {id} cannot be restored to {time}, because {range}. Run `curfew backup list` to see \
                 the times that each cluster can be restored to, or restore a full backup file"
            )));
        };
        let latest = std::mem::replace(self, Self::from_archived_state(id, loaded));
        self.apply_related_clusters(destination, inventory, Some(time))?;
        let now = latest.now();
        let mut valid = self.state.clone();
        valid.retain_still_valid(&latest.state);
        let discarded = DiscardedRevocations {
            sessions: self
                .state
                .count_active_at(now)
                .saturating_sub(valid.count_active_at(now)),
            api_keys: count_api_keys(&self.state) - count_api_keys(&valid),
        };
        let mut last_write = latest.at;
        for cluster in &inventory.clusters {
            // Check the newest data file too, because the `head` file can lag behind it.
            let tips = destination.archive(cluster.id).tips()?;
            let times = tips
                .iter()
                .filter(|tip| tip.is_authentic)
                .filter_map(|tip| tip.point.time);
            last_write = times
                .map(|(_, at)| at.min(now))
                .fold(last_write, Timestamp::max);
        }
        self.state.discard_related_history(last_write);
        for warning in latest.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings
                    .push(format!("in the history that is being discarded, {warning}"));
            }
        }
        Ok(discarded)
    }

    /// The number of sessions that would be active if the sessions were kept.
    pub fn active_sessions(&self) -> u64 {
        self.state.count_active_at(self.now())
    }

    /// Applies a file written by `curfew revocations export`.
    pub fn apply_export(&mut self, export: &Path) -> Result<(), RestoreError> {
        let now = self.now();
        let summary = replay_export(&mut self.state, self.position, export, now)?;
        self.record_replay(summary);
        Ok(())
    }

    /// Applies all revocations in a destination that this state lacks. That includes revocations by
    /// related clusters, which share history with this one through a restore or recovery.
    pub fn apply_revocations(
        &mut self,
        destination: &Destination,
        inventory: &Inventory,
    ) -> Result<(), RestoreError> {
        if let Some(source) = inventory.cluster(self.position.cluster) {
            self.apply_source_cluster(destination, source)?;
        }
        self.apply_related_clusters(destination, inventory, None)
    }

    /// Applies the revocations of related clusters, except those that they archived after `until`.
    fn apply_related_clusters(
        &mut self,
        destination: &Destination,
        inventory: &Inventory,
        until: Option<Timestamp>,
    ) -> Result<(), RestoreError> {
        let source_id = self.position.cluster;
        let lineage = self.state.lineage();
        for other in inventory
            .clusters
            .iter()
            .filter(|other| other.id != source_id)
        {
            let fork = lineage.fork_point(&other.lineage());
            if fork < Some(other.log_index) && self.discarded_until() < Some(other.latest.at) {
                let log = (&destination.files, &other.log_files[..]);
                let now = self.now();
                self.warnings.extend(replay_other_cluster_log(
                    &mut self.state,
                    log,
                    destination.secrets.as_deref(),
                    now,
                ));
            }
            // Without a readable `head` file, only loading the cluster shows whether it is related.
            if other.archived_at.is_some()
                && (fork.is_some() || other.head.is_none())
                && let Err(error) = self.apply_related_cluster(destination, other, until)
            {
                if error.is_io() {
                    return Err(error.into());
                }
                self.warnings.push(format!(
                    "any revocations in cluster {} are not applied: {error}",
                    other.id
                ));
            }
        }
        Ok(())
    }

    fn apply_source_cluster(
        &mut self,
        destination: &Destination,
        source: &StoredCluster,
    ) -> Result<(), RestoreError> {
        let mut replay_start = (self.position, self.at);
        if self.revocations_until.is_none() && source.archived_at.is_some() {
            let latest = Self::from_archive(destination, source, GapPolicy::Reject)?;
            if latest.position.index < self.position.index {
                return Err(RestoreError(format!(
                    "the archive ends at {}, before the backup was made at {}. To restore without the sessions, omit --revocations",
                    latest.position, self.position
                )));
            }
            replay_start = (latest.position, latest.at);
            self.retain_still_valid(latest);
        }
        // During a rolling upgrade, an older node's revocation log may be ahead of the archive.
        if source.archived_at.is_none() || source.log_index > replay_start.0.index {
            let now = self.now();
            if let Some(summary) = replay_revocation_log(
                &mut self.state,
                replay_start,
                destination,
                &source.log_files,
                now,
            )? {
                self.record_replay(summary);
            }
        }
        Ok(())
    }

    fn retain_still_valid(&mut self, mut latest: Self) {
        let sessions = self.active_sessions();
        let keys = count_api_keys(&self.state);
        self.state.retain_still_valid(&latest.state);
        latest.warnings.push(
            "stored values are those of the backup, including non-session values that were deleted since. \
             To restore the latest values, specify the destination instead of a file".to_owned(),
        );
        self.record_replay(ReplaySummary {
            has_all_policies: true,
            until: latest.at,
            retained_anonymous_sessions: self.state.count_anonymous_at(latest.now()),
            ended_sessions: sessions.saturating_sub(self.active_sessions()),
            api_keys_revoked: keys - count_api_keys(&self.state),
            warnings: latest.warnings,
        });
    }

    /// Applies the revocations of a cluster that shares history with this one. Both accept the
    /// sessions and API keys from before they diverged, so a revocation in either must be honored.
    fn apply_related_cluster(
        &mut self,
        destination: &Destination,
        other: &StoredCluster,
        until: Option<Timestamp>,
    ) -> Result<(), ArchiveError> {
        let id = other.id;
        let lineage = self.state.lineage();
        let archive = destination.archive(id);
        let files = archive.files()?;
        let end = files.last().map_or(0, |file| file.index).max(other.index);
        if lineage
            .0
            .iter()
            .any(|(ancestor, fork)| *ancestor == id && *fork >= end)
        {
            return Ok(());
        }
        let backups = other.backups_as_bases();
        let related = match until {
            Some(time) => archive.load_until(&backups, GapPolicy::Accept, time)?,
            None => Some(archive.load(&backups, GapPolicy::Accept)?),
        };
        let Some(related) = related else {
            return Ok(());
        };
        let Some(fork) = lineage.fork_point(&related.state.lineage()) else {
            return Ok(());
        };
        let discarded = match self.discarded_until() {
            Some(time) if !related.has_gap && related.state.last_applied_at() <= time => {
                return Ok(());
            }
            Some(time) => archive.load_until(&backups, GapPolicy::Accept, time)?,
            None => None,
        };
        if let Some(time) = self.discarded_until()
            && discarded.is_none()
        {
            self.warnings.push(format!(
                "an earlier restore discarded history up to {time}, but the archive of cluster {id} doesn't \
                 reach back that far. Any discarded revocations can't be told apart from its later logouts, \
                 so they all apply. To ignore that cluster, move its files out of the destination"
            ));
        }
        let discarded = discarded.as_ref().map(|loaded| &loaded.state);
        let active_before = self.active_sessions();
        self.state
            .merge_revocations(&related.state, fork, discarded);
        self.warnings.push(format!(
            "the related cluster {id} has changes of its own up to {}, and its revocations also apply. \
             Sessions that are revoked only for that reason: {}.",
            related.until,
            active_before.saturating_sub(self.active_sessions())
        ));
        let is_shared = |key: &ApiKey| {
            // A key that was created together with others can have a number beyond the fork.
            let is_known = key.index <= fork
                || related.state.api_key(key.id).is_some()
                || related.state.secret_end(&key.hash) == Some(SecretEnd::Revoked);
            is_known && discarded.is_none_or(|state| state.api_key(key.id).is_some())
        };
        let find_related = |key: &ApiKey| {
            let found = related.state.api_key(key.id);
            found.filter(|related_key| key.is_disabled || !related_key.is_disabled)
        };
        for key in self
            .state
            .api_keys_after(None, usize::MAX)
            .iter()
            .filter(|key| is_shared(key))
        {
            let consequence = match find_related(key) {
                None => "so the restore revokes it",
                Some(related_key) if related_key.hash != key.hash => {
                    "so rotate it again if you rotated it there"
                }
                Some(_) => continue,
            };
            self.warnings.push(format!(
                "cluster {id} does not accept the API key {}, {consequence}",
                key.name
            ));
        }
        self.state
            .retain_api_keys(|key| !is_shared(key) || find_related(key).is_some());
        let warnings = related.warnings.iter();
        self.warnings
            .extend(warnings.map(|warning| format!("related cluster {id}: {warning}")));
        Ok(())
    }

    fn discarded_until(&self) -> Option<Timestamp> {
        self.state.cluster()?.discarded_until
    }

    fn record_replay(&mut self, mut summary: ReplaySummary) {
        self.revocations_until = self.revocations_until.max(Some(summary.until));
        self.warnings.append(&mut summary.warnings);
        self.replay_summary = Some(summary);
    }

    /// A slow clock on this machine must not make expired sessions active again.
    fn now(&self) -> Timestamp {
        Timestamp(Clock::system().wall_ms()).max(self.revocations_until.unwrap_or_default())
    }
}

fn count_api_keys(state: &State) -> u64 {
    state.api_keys_after(None, usize::MAX).len() as u64
}
