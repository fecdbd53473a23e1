//! Creates a full backup whenever the newest one is too old or outdated.

use super::blocking::{run_blocking, shorten};
use super::directory::{BackupDirectory, Former, check_backup_directory, is_due};
use super::files::BackupFiles;
use crate::bucket::is_s3;
use crate::config::{BackupSettings, Config};
use curfew_backup::{self as backup, BackupHeader, BackupKey, Content, Protection};
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::{SecretRing, hex};
use curfew_http::{begin_backup, note_backup};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::wait;
use curfew_store::read_snapshot;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};
use tokio::sync::Notify;

const LOG_TARGET: &str = "curfew_node::boot::backups";

/// How often to check whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// S3 is checked less often because requests cost money.
const BUCKET_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Caps the exponential backoff after failed or unscheduled backups. Each backup snapshots the
/// whole state and displaces an older backup.
const PAUSE_MAX: Duration = Duration::from_secs(1_800);
/// How often to check whether the newest backup has become outdated.
const OUTDATED_CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Schedule {
    cluster: Cluster,
    ring: Arc<SecretRing>,
    settings: BackupSettings,
    destination: PathBuf,
    data_dir: PathBuf,
    last_made: Mutex<Option<(PathBuf, u64)>>,
}

/// The result of checking the destination.
struct DestinationStatus {
    /// The time of this node's newest backup in Unix seconds, and its header.
    newest: Option<(u64, BackupHeader)>,
    is_on_own_disk: bool,
}

impl Schedule {
    pub(super) fn new(
        cluster: Cluster,
        ring: Arc<SecretRing>,
        config: &Config,
        destination: PathBuf,
    ) -> Self {
        let (settings, data_dir) = (config.backup.clone(), config.node.data_dir.clone());
        Self {
            cluster,
            ring,
            settings,
            destination,
            data_dir,
            last_made: Mutex::default(),
        }
    }

    /// Runs until the node stops serving. `retry` signals that the destination works again.
    pub(super) async fn run(&self, retry: &Notify) {
        let every = self.settings.every.seconds();
        let usual = match is_s3(&self.destination) {
            true => BUCKET_CHECK_INTERVAL.min(Duration::from_secs(every)),
            false => CHECK_INTERVAL,
        };
        let (mut logged, mut pause) = (None, Duration::ZERO);
        while self.cluster.contradiction().is_none() {
            let checked = (self.made_with(), self.cluster.freshness().fresh);
            let made = self.make_if_needed().await;
            let failure = made.as_ref().err().map(|why| shorten(why));
            let now = Timestamp(self.cluster.clock().wall_ms());
            self.cluster.note_backups(|backups| {
                (backups.failed_at, backups.failure) =
                    (failure.as_ref().map(|_| now), failure.clone());
            });
            if let Some(reason) = failure.as_ref().filter(|_| failure != logged) {
                tracing::error!(target: LOG_TARGET, %reason, "a scheduled backup was not made; the node tries again");
            }
            logged = failure;
            if made == Ok(false) {
                pause = Duration::ZERO;
                let changed = async {
                    while checked == (self.made_with(), self.cluster.freshness().fresh) {
                        wait::sleep(OUTDATED_CHECK_INTERVAL).await;
                    }
                };
                let _ = wait::timeout(usual, changed).await;
            } else if made.is_ok() {
                pause =
                    (pause * 2).clamp(CHECK_INTERVAL, PAUSE_MAX.min(Duration::from_secs(every)));
                wait::sleep(pause).await;
            } else {
                pause = (pause * 2).clamp(CHECK_INTERVAL, PAUSE_MAX);
                let _ = wait::timeout(pause, retry.notified()).await;
            }
        }
    }

    fn last_made(&self) -> MutexGuard<'_, Option<(PathBuf, u64)>> {
        (self.last_made.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a value that changes when earlier backups become outdated: after the CA or secret is
    /// replaced, or an upgrade finishes. A single remaining secret means that a rewrap is complete.
    fn made_with(&self) -> String {
        let state = self.cluster.view().read();
        let ca = state.cas().map_or("no CA", |cas| &cas.signing.name);
        let level = state.cluster().map_or(0, |facts| facts.format_level);
        let secret = match &self.ring.ids()[..] {
            [id] => hex(id),
            _ => "several secrets".to_owned(),
        };
        format!("{ca}, {secret}, level {level}")
    }

    /// Returns whether it created a backup ahead of schedule.
    async fn make_if_needed(&self) -> Result<bool, String> {
        let directory = BackupDirectory {
            files: BackupFiles::new(self.settings.s3()),
            path: self.destination.clone(),
            node: self.cluster.node_id(),
            last_made: self.last_made().clone(),
        };
        let now = self.cluster.clock().wall_ms() / 1_000;
        let status = self.check_destination(directory.clone(), now).await?;
        let written = status.newest.as_ref().map(|(seconds, _)| *seconds);
        self.cluster.note_backups(|backups| {
            backups.last_at = backups
                .last_at
                .max(written.map(|seconds| Timestamp(seconds * 1_000)));
        });
        self.cluster
            .with_readiness(|readiness| readiness.backs_up_to_own_disk = status.is_on_own_disk);

        let is_due = is_due(written, now, self.settings.every.seconds());
        let made_with = Some(self.made_with());
        let is_outdated = status
            .newest
            .is_some_and(|(_, header)| header.made_with != made_with);
        // An extra backup of a partitioned node would only displace a better one.
        if !(is_due || is_outdated && self.cluster.freshness().fresh) {
            return Ok(false);
        }
        self.make(directory).await?;
        Ok(!is_due)
    }

    async fn check_destination(
        &self,
        mut directory: BackupDirectory,
        now: u64,
    ) -> Result<DestinationStatus, String> {
        let (settings, data_dir) = (self.settings.clone(), self.data_dir.clone());
        let cluster = self
            .cluster
            .cluster_id()
            .ok_or("this node has not joined a cluster yet")?;
        run_blocking(move || {
            check_backup_directory(&settings).map_err(io::Error::other)?;
            if directory.last_made.is_none() {
                directory.find_last_made(now)?;
            }
            let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
            Ok(DestinationStatus {
                newest: directory.newest(cluster, now)?,
                is_on_own_disk: device(&directory.path) == device(&data_dir),
            })
        })
        .await
    }

    async fn make(&self, mut directory: BackupDirectory) -> Result<(), String> {
        let (cluster, ring) = (self.cluster.clone(), self.ring.clone());
        // Read this before the snapshot, so that a concurrent change triggers another backup.
        let made_with = Some(self.made_with());
        let (snapshot, header, is_current) =
            begin_backup(&cluster, Protection::by_secret(&ring)).await?;
        let header = BackupHeader {
            made_with,
            ..header
        };
        let (position, keep) = (
            header.position(),
            usize::try_from(self.settings.keep).unwrap_or(usize::MAX),
        );
        let (cleaned, made) = run_blocking(move || {
            let key = BackupKey::derive(&header, Some(&ring), None).map_err(io::Error::other)?;
            let has_left = |node| cluster.view().read().retired(node).is_some();
            let former = Former {
                cluster: header.cluster,
                has_left: &has_left,
            };
            // Delete unfinished backups first to free disk space.
            let unfinished_removed = directory.remove_unfinished(&former);
            let (path, mut new) = directory.create(header.at)?;
            backup::write(snapshot, &header, &key, &mut new)?;
            new.finish()?;
            if let Err(error) = read_back(&directory.files, &path, &ring) {
                // Otherwise, the unreadable file would be treated as the newest backup.
                directory.files.remove(&path)?;
                return Err(io::Error::other(format!(
                    "the new backup cannot be read back: {error}"
                )));
            }
            let now = cluster.clock().wall_ms() / 1_000;
            directory.last_made = Some((path, now));
            let cleaned = unfinished_removed
                .and(directory.remove_old(now, keep, &former))
                .and(directory.remove_old_parts(now, keep, &former));
            Ok((cleaned, directory.last_made))
        })
        .await?;
        *self.last_made() = made;
        note_backup(&self.cluster, "schedule", position, is_current);
        if let Err(error) = cleaned {
            tracing::warn!(
                target: LOG_TARGET,
                reason = %error,
                "some old backups were not deleted; the node tries again after its next backup"
            );
        }
        Ok(())
    }
}

/// Decrypts a stored backup, and checks each of its rows.
fn read_back(
    files: &BackupFiles,
    path: &Path,
    ring: &SecretRing,
) -> Result<(), Box<dyn std::error::Error>> {
    let content = Content::decrypt(files.reader(path)?, Some(ring))?;
    let (_, mut rows) = read_snapshot(content, path)?;
    Ok(rows.try_for_each(|row| row.map(drop))?)
}
