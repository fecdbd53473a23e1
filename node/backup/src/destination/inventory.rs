//! Lists the clusters in a backup destination and selects the one to restore.

use super::files::BackupFiles;
use super::old_formats::{self, RevocationLogFile};
use super::storage::open_archive;
use crate::RestoreError;
use crate::archive::{ARCHIVE_DIRECTORY, Archive, ArchiveError, Head, none_if_lost};
use crate::format::{BackupError, BackupHeader, BackupKeySource};
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{ClusterId, LogIndex, Timestamp};
use curfew_state::Lineage;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A directory or bucket that contains the nodes' backups. All functions block.
#[derive(Clone)]
pub struct Destination {
    pub files: BackupFiles,
    /// The directory, or an `s3://` address.
    pub path: PathBuf,
    pub secrets: Option<Arc<SecretRing>>,
}

/// The contents of a destination.
pub struct Inventory {
    /// Sorted by last write, newest first.
    pub clusters: Vec<StoredCluster>,
    /// One warning for each unreadable file.
    pub warnings: Vec<String>,
    /// The modification time and error of the newest full backup that the storage failed to read.
    unreadable: Option<(Timestamp, String)>,
}

/// The files of one cluster.
#[derive(Clone)]
pub struct StoredCluster {
    pub id: ClusterId,
    /// The highest log index in any file.
    pub index: LogIndex,
    /// The earliest timestamp in any file.
    pub first_at: Timestamp,
    /// The header of the most recent file.
    pub latest: BackupHeader,
    /// Full backups, newest first.
    pub backups: Vec<(BackupHeader, PathBuf)>,
    /// The latest timestamp in the archive, if there is one.
    pub archived_at: Option<Timestamp>,
    /// The contents of the archive's `head` file, if it can be decrypted.
    pub head: Option<Head>,
    /// The revocation log written by version 0.2.0, which ends at `log_index`.
    pub(crate) log_files: Vec<RevocationLogFile>,
    pub(crate) log_index: LogIndex,
}

impl StoredCluster {
    pub(crate) fn lineage(&self) -> Lineage {
        let recorded = self.head.iter().flat_map(|head| &head.lineage.0);
        let ancestors = recorded.copied().filter(|(id, _)| *id != self.id);
        Lineage(ancestors.chain([(self.id, self.index)]).collect())
    }

    /// Returns the full backups that segments can be applied to, each with its log index.
    pub(crate) fn backups_as_bases(&self) -> Vec<(LogIndex, PathBuf)> {
        self.backups
            .iter()
            .filter(|(header, _)| matches!(header.key_source, BackupKeySource::ClusterSecret(_)))
            .map(|(header, path)| (header.index, path.clone()))
            .collect()
    }

    /// Whether this cluster shares history with `other`, or may have been restored from it.
    pub fn is_related_to(&self, other: &Self) -> bool {
        let lineage = self.lineage();
        lineage.fork_point(&other.lineage()).is_some()
            || lineage.may_descend_from(other.id, other.index)
    }

    /// Whether this cluster was restored from `other`, which has written nothing since.
    fn supersedes(&self, other: &Self) -> bool {
        self.lineage().may_descend_from(other.id, other.index) && other.latest.at <= self.first_at
    }
}

impl Inventory {
    /// Fails if an unreadable full backup was modified after `time`, as it may have newer changes.
    pub fn check_readable_after(&self, time: Timestamp) -> Result<(), RestoreError> {
        match &self.unreadable {
            Some((at, message)) if *at > time => Err(RestoreError(format!(
                "{message}\nThat file may contain newer changes, so make it readable or move it aside"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the cluster that supersedes all others, or `None` if the operator must choose.
    pub fn current(&self) -> Option<&StoredCluster> {
        let (latest, others) = self.clusters.split_first()?;
        others
            .iter()
            .all(|other| latest.supersedes(other))
            .then_some(latest)
    }

    pub fn cluster(&self, id: ClusterId) -> Option<&StoredCluster> {
        self.clusters.iter().find(|cluster| cluster.id == id)
    }
}

impl From<ArchiveError> for RestoreError {
    fn from(error: ArchiveError) -> Self {
        Self(format!(
            "{error}\nSee \"If the restore fails\" in docs/run/disaster-recovery.md"
        ))
    }
}

impl Destination {
    /// Opens a cluster's archive, which may be empty.
    pub fn archive(&self, cluster: ClusterId) -> Archive {
        open_archive(&self.files, &self.path, (cluster, 0), self.secrets.clone())
    }

    /// Reads the header of every backup and the head of every archive.
    pub fn inventory(&self) -> Result<Inventory, RestoreError> {
        let read_error = |error: io::Error| {
            let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
            let advice = if is_denied {
                "; run the command with sudo"
            } else {
                ""
            };
            RestoreError(format!(
                "{} cannot be read: {error}{advice}",
                self.path.display()
            ))
        };
        let mut clusters = BTreeMap::new();
        let mut warnings = Vec::new();
        let mut unreadable = None;
        for (header, path) in self
            .backups(&mut warnings, &mut unreadable)
            .map_err(read_error)?
        {
            record_header(&mut clusters, &header)
                .backups
                .push((header, path));
        }
        for id in self.archived_clusters().map_err(read_error)? {
            let archive = self.archive(id);
            if let Some(header) = archive.latest_header()? {
                let cluster = record_header(
                    &mut clusters,
                    &BackupHeader {
                        cluster: id,
                        ..header
                    },
                );
                cluster.archived_at = Some(header.at);
                cluster.head = none_if_lost(archive.head())?
                    .flatten()
                    .map(|(_, head)| head);
            }
        }
        let log_files = old_formats::list(&self.files, &self.path).map_err(read_error)?;
        for file in log_files.iter().filter(|file| file.next_after.is_none()) {
            match self.files.header(&file.path) {
                Ok(header) => {
                    let cluster = record_header(&mut clusters, &header);
                    cluster.log_index = cluster.log_index.max(header.index);
                }
                Err(error) => warnings.push(format!("{} {error}", file.path.display())),
            }
        }
        for file in log_files {
            clusters
                .entry(file.cluster)
                .and_modify(|cluster| cluster.log_files.push(file));
        }
        let mut clusters: Vec<_> = clusters.into_values().collect();
        clusters.sort_by_key(|cluster| Reverse((cluster.latest.at, cluster.index)));
        Ok(Inventory {
            clusters,
            warnings,
            unreadable,
        })
    }

    /// Deletes a cluster's files, except for its `replaced` marker. Full backups are deleted first,
    /// so that an interruption can't leave a backup without its later revocations.
    pub fn delete(&self, cluster: &StoredCluster) -> Result<(), RestoreError> {
        let backups = cluster
            .backups
            .iter()
            .map(|(_, path)| self.files.remove(path));
        let log_files = cluster
            .log_files
            .iter()
            .map(|file| file.remove(&self.files));
        let result: io::Result<()> = backups.chain(log_files).collect();
        result.map_err(|error| RestoreError(error.to_string()))?;
        Ok(self.archive(cluster.id).delete()?)
    }

    pub(crate) fn archived_clusters(&self) -> io::Result<Vec<ClusterId>> {
        let names = self
            .files
            .subdirectories(&self.path.join(ARCHIVE_DIRECTORY))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Lists all full backups regardless of name, newest first.
    fn backups(
        &self,
        warnings: &mut Vec<String>,
        unreadable: &mut Option<(Timestamp, String)>,
    ) -> io::Result<Vec<(BackupHeader, PathBuf)>> {
        let mut backups = Vec::new();
        for (name, modified_at) in self.files.list(&self.path)? {
            let path = self.path.join(&name);
            if name.ends_with(".part") || path.exists() && !path.is_file() {
                continue;
            }
            match self.files.header(&path) {
                Ok(header) if header.after.is_some() => {}
                Ok(header) => backups.push((header, path)),
                Err(BackupError::NotABackup | BackupError::Io(_)) if !name.ends_with(".backup") => {
                }
                Err(error) => {
                    let message = format!("{} {error}", path.display());
                    if matches!(error, BackupError::Io(_)) {
                        let at = Timestamp(modified_at.saturating_add(1).saturating_mul(1_000));
                        *unreadable = unreadable.take().max(Some((at, message.clone())));
                    }
                    warnings.push(message);
                }
            }
        }
        backups.sort_by_key(|(header, _)| Reverse((header.index, header.at)));
        Ok(backups)
    }
}

fn record_header<'a>(
    clusters: &'a mut BTreeMap<ClusterId, StoredCluster>,
    header: &BackupHeader,
) -> &'a mut StoredCluster {
    let cluster = clusters
        .entry(header.cluster)
        .or_insert_with(|| StoredCluster {
            id: header.cluster,
            index: header.index,
            first_at: header.at,
            latest: header.clone(),
            backups: Vec::new(),
            archived_at: None,
            head: None,
            log_files: Vec::new(),
            log_index: 0,
        });
    cluster.index = cluster.index.max(header.index);
    cluster.first_at = cluster.first_at.min(header.at);
    if header.at > cluster.latest.at {
        cluster.latest = header.clone();
    }
    cluster
}
