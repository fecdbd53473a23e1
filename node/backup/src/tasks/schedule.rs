//! Creates a full backup on schedule, and after the CA, secret, or data format changes.

use super::blocking::{run_blocking, truncate_middle};
use super::history::check_may_back_up;
use crate::archive::Archive;
use crate::bucket::{S3Settings, is_s3};
use crate::destination::directory::{BackupDirectory, Membership, check_backup_directory, is_due};
use crate::destination::files::BackupFiles;
use crate::format::{self as backup, BackupHeader, BackupKey, BackupKeySource, BackupReader};
use crate::snapshot::{begin_backup, record_backup};
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::{SecretRing, hex};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::wait;
use curfew_store::read_snapshot;
use parking_lot::Mutex;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::{Notify, watch};

/// How often to check whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// S3 is checked less often because requests cost money.
const BUCKET_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Caps the exponential backoff after failed or unscheduled backups. Each backup snapshots the
/// whole state and displaces an older backup.
const BACKOFF_MAX: Duration = Duration::from_secs(1_800);
/// How often to check whether the newest backup has become outdated.
const OUTDATED_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Where and how often a node writes backups.
#[derive(Clone)]
pub struct TaskSettings {
    pub destination: PathBuf,
    pub s3: S3Settings,
    pub interval_seconds: u64,
    /// The number of intervals for which a full backup is retained.
    pub keep: usize,
    pub data_dir: PathBuf,
}

pub(super) struct BackupScheduler {
    cluster: Cluster,
    ring: Arc<SecretRing>,
    pub(super) settings: TaskSettings,
    last_backup: Mutex<Option<(PathBuf, u64)>>,
}

struct DestinationStatus {
    /// The time of this node's newest backup in Unix seconds, and its header.
    newest: Option<(u64, BackupHeader)>,
    is_on_data_disk: bool,
}

impl BackupScheduler {
    pub(super) fn new(cluster: Cluster, ring: Arc<SecretRing>, settings: TaskSettings) -> Self {
        Self {
            cluster,
            ring,
            settings,
            last_backup: Mutex::default(),
        }
    }

    /// Runs until the node stops serving. `retry` signals that the destination works again.
    pub(super) async fn run(
        &self,
        archive: Archive,
        retry: &Notify,
        may_write: &watch::Sender<bool>,
    ) {
        let interval_seconds = self.settings.interval_seconds;
        let check_interval = if is_s3(&self.settings.destination) {
            BUCKET_CHECK_INTERVAL.min(Duration::from_secs(interval_seconds))
        } else {
            CHECK_INTERVAL
        };
        let mut last_failure = None;
        let mut backoff = Duration::ZERO;
        while self.cluster.contradiction().is_none() {
            let last_state = (self.config_fingerprint(), self.cluster.freshness().fresh);
            let result = self.back_up_if_needed(&archive, may_write).await;
            let failure = result.as_ref().err().map(|reason| truncate_middle(reason));
            let now = Timestamp(self.cluster.clock().wall_ms());
            self.cluster.update_backup_status(|backups| {
                backups.failed_at = failure.as_ref().map(|_| now);
                backups.failure = failure.clone();
            });
            if let Some(reason) = failure.as_ref().filter(|_| failure != last_failure) {
                tracing::error!(%reason, "a scheduled backup was not made; the node tries again");
            }
            last_failure = failure;
            if result == Ok(false) {
                backoff = Duration::ZERO;
                let changed = async {
                    while last_state == (self.config_fingerprint(), self.cluster.freshness().fresh)
                    {
                        wait::sleep(OUTDATED_CHECK_INTERVAL).await;
                    }
                };
                let _ = wait::timeout(check_interval, changed).await;
            } else if result.is_ok() {
                backoff = (backoff * 2).clamp(
                    CHECK_INTERVAL,
                    BACKOFF_MAX.min(Duration::from_secs(interval_seconds)),
                );
                wait::sleep(backoff).await;
            } else {
                backoff = (backoff * 2).clamp(CHECK_INTERVAL, BACKOFF_MAX);
                let _ = wait::timeout(backoff, retry.notified()).await;
            }
        }
    }

    /// Returns a value that changes when earlier backups become outdated: after the CA or secret is
    /// replaced, or an upgrade finishes. A secret rotation is complete once one secret remains.
    fn config_fingerprint(&self) -> String {
        let state = self.cluster.view().read();
        let ca = state
            .ca_ring()
            .map_or("no CA", |ca_ring| &ca_ring.signing.name);
        let level = state.cluster().map_or(0, |info| info.format_level);
        let secret = match &self.ring.ids()[..] {
            [id] => hex(id),
            _ => "several secrets".to_owned(),
        };
        format!("{ca}, {secret}, level {level}")
    }

    /// Returns whether it created a backup ahead of schedule.
    async fn back_up_if_needed(
        &self,
        archive: &Archive,
        may_write: &watch::Sender<bool>,
    ) -> Result<bool, String> {
        let directory = BackupDirectory {
            files: BackupFiles::new(self.settings.s3.clone()),
            path: self.settings.destination.clone(),
            node: self.cluster.node_id(),
            last_backup: self.last_backup.lock().clone(),
        };
        let now = self.cluster.clock().wall_ms() / 1_000;
        let status = self.check_destination(directory.clone(), now).await?;
        let modified_at = status.newest.as_ref().map(|(seconds, _)| *seconds);
        self.cluster.update_backup_status(|backups| {
            backups.last_at = backups
                .last_at
                .max(modified_at.map(|seconds| Timestamp(seconds * 1_000)));
        });
        self.cluster
            .with_readiness(|readiness| readiness.backs_up_to_own_disk = status.is_on_data_disk);

        let is_due = is_due(modified_at, now, self.settings.interval_seconds);
        let config_fingerprint = Some(self.config_fingerprint());
        let is_outdated = status
            .newest
            .is_some_and(|(_, header)| header.config_fingerprint != config_fingerprint);
        // A partitioned node skips unscheduled backups, which would evict a better backup.
        if !(is_due || is_outdated && self.cluster.freshness().fresh) {
            return Ok(false);
        }
        check_may_back_up(&self.cluster, archive.clone()).await?;
        let _ = may_write.subscribe().wait_for(|may_write| *may_write).await;
        self.create_backup(directory).await?;
        Ok(!is_due)
    }

    async fn check_destination(
        &self,
        mut directory: BackupDirectory,
        now: u64,
    ) -> Result<DestinationStatus, String> {
        let data_dir = self.settings.data_dir.clone();
        let cluster = self
            .cluster
            .cluster_id()
            .ok_or("this node has not joined a cluster yet")?;
        run_blocking(move || {
            check_backup_directory(&directory.path).map_err(io::Error::other)?;
            if directory.last_backup.is_none() {
                directory.init_last_backup(now)?;
            }
            let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
            Ok(DestinationStatus {
                newest: directory.newest(cluster, now)?,
                is_on_data_disk: device(&directory.path) == device(&data_dir),
            })
        })
        .await
    }

    async fn create_backup(&self, mut directory: BackupDirectory) -> Result<(), String> {
        let cluster = self.cluster.clone();
        let ring = self.ring.clone();
        // Read this before the snapshot, so that a concurrent change triggers another backup.
        let config_fingerprint = Some(self.config_fingerprint());
        let (snapshot, header, is_current) =
            begin_backup(&cluster, BackupKeySource::first_secret(&ring)).await?;
        let header = BackupHeader {
            config_fingerprint,
            ..header
        };
        let position = header.position();
        let (keep, interval_seconds) = (self.settings.keep, self.settings.interval_seconds);
        let (cleanup_result, last_backup) = run_blocking(move || {
            let key = BackupKey::derive(&header, Some(&ring), None).map_err(io::Error::other)?;
            let has_left = |node| cluster.view().read().retired_store_uuid(node).is_some();
            let membership = Membership {
                cluster: header.cluster,
                has_left: &has_left,
            };
            // Delete unfinished backups first to free disk space.
            let unfinished_removed = directory.remove_unfinished(&membership);
            let (path, mut pending) = directory.create(header.at)?;
            backup::write(snapshot, &header, &key, &mut pending)?;
            pending.finish()?;
            if let Err(error) = verify_backup(&directory.files, &path, &ring) {
                // Delete the unreadable file so that it isn't treated as the newest backup.
                directory.files.remove(&path)?;
                return Err(io::Error::other(format!(
                    "the new backup cannot be read back: {error}"
                )));
            }
            let now = cluster.clock().wall_ms() / 1_000;
            directory.last_backup = Some((path, now));
            let cleanup_result = unfinished_removed
                .and(directory.remove_old(now, keep, interval_seconds, &membership))
                .and(directory.prune_revocation_log(now, keep, &membership));
            Ok((cleanup_result, directory.last_backup))
        })
        .await?;
        *self.last_backup.lock() = last_backup;
        record_backup(&self.cluster, "schedule", position, is_current);
        if let Err(error) = cleanup_result {
            tracing::warn!(
                reason = %error,
                "some old backups were not deleted; the node tries again after its next backup"
            );
        }
        Ok(())
    }
}

/// Decrypts a stored backup, and checks each of its rows.
fn verify_backup(
    files: &BackupFiles,
    path: &Path,
    ring: &SecretRing,
) -> Result<(), Box<dyn std::error::Error>> {
    let content = BackupReader::decrypt(files.reader(path)?, Some(ring))?;
    let (_, mut rows) = read_snapshot(content, path)?;
    Ok(rows.try_for_each(|row| row.map(drop))?)
}
