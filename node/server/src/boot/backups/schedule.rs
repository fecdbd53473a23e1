//! Creates a backup whenever the newest one is too old, or its revocation log would not be enough
//! to keep the sessions.

use super::blocking::{run_blocking, shorten};
use super::directory::{BackupDirectory, Former, check_backup_directory, is_due};
use super::files::BackupFiles;
use super::parts::RevocationLogEnds;
use super::writer::RevocationLogWriter;
use crate::bucket::is_s3;
use crate::config::{BackupSettings, Config};
use curfew_backup::{self as backup, BackupHeader, BackupKey, Content, Protection};
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::SecretRing;
use curfew_http::{begin_backup, note_backup};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::wait;
use curfew_store::read_snapshot;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

const LOG_TARGET: &str = "curfew_node::boot::backups";

/// How often to check whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The same for S3-compatible storage, where each check costs requests.
const BUCKET_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The longest pause after failures, and after backups out of turn. It doubles with each one, because
/// each builds a snapshot of the whole state, and pushes out an older backup.
const PAUSE_MAX: Duration = Duration::from_secs(1_800);
/// How long the first backup waits for the first part, which must not begin after it.
const FIRST_PART_MAX: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(crate) async fn run(cluster: Cluster, ring: Arc<SecretRing>, config: Config) {
    let Some(destination) = config.backup.directory.clone() else {
        return;
    };
    while cluster.view().read().cluster().is_none() {
        wait::sleep(Duration::from_millis(100)).await;
    }
    let settings = config.backup;
    let writer = RevocationLogWriter::new(
        cluster.clone(),
        ring.clone(),
        settings.s3(),
        destination.clone(),
    );
    let data_dir = config.node.data_dir;
    let schedule = Schedule {
        cluster,
        ring,
        settings,
        destination,
        data_dir,
        writer,
        last_made: Mutex::default(),
    };
    if schedule.settings.revocations {
        let after_first_part = async {
            let _ = wait::timeout(FIRST_PART_MAX, schedule.writer.look.notified()).await;
            schedule.run().await;
        };
        tokio::join!(schedule.writer.run(), after_first_part);
    } else {
        schedule.run().await;
    }
}

struct Schedule {
    cluster: Cluster,
    ring: Arc<SecretRing>,
    settings: BackupSettings,
    destination: PathBuf,
    data_dir: PathBuf,
    writer: RevocationLogWriter,
    last_made: Mutex<Option<(PathBuf, u64)>>,
}

/// What a look at the place has found.
struct Look {
    /// When this node has written its newest backup, seconds, and its header.
    newest: Option<(u64, BackupHeader)>,
    has_gap: bool,
    is_on_own_disk: bool,
}

impl Schedule {
    async fn run(&self) {
        let every = self.settings.every.seconds();
        let usual = match is_s3(&self.destination) {
            true => BUCKET_CHECK_INTERVAL.min(Duration::from_secs(every)),
            false => CHECK_INTERVAL,
        };
        self.cluster
            .note_backups(|backups| backups.every_seconds = Some(every));
        let (mut said, mut pause, mut ends) = (None, Duration::ZERO, RevocationLogEnds::default());
        loop {
            let made = self.make_if_needed(&mut ends).await;
            let failure = made.as_ref().err().map(|why| shorten(why));
            let now = Timestamp(self.cluster.clock().wall_ms());
            self.cluster.note_backups(|backups| {
                (backups.failed_at, backups.failure) =
                    (failure.as_ref().map(|_| now), failure.clone());
            });
            if let Some(reason) = failure.as_ref().filter(|_| failure != said) {
                tracing::error!(target: LOG_TARGET, %reason, "a scheduled backup was not made; the node tries again");
            }
            said = failure;
            if made == Ok(false) {
                pause = Duration::ZERO;
                let _ = wait::timeout(usual, self.writer.look.notified()).await;
            } else if made.is_ok() {
                pause =
                    (pause * 2).clamp(CHECK_INTERVAL, PAUSE_MAX.min(Duration::from_secs(every)));
                wait::sleep(pause).await;
            } else {
                // The writer of the parts notices when the place works again.
                pause = (pause * 2).clamp(CHECK_INTERVAL, PAUSE_MAX);
                let _ = wait::timeout(pause, self.writer.look.notified()).await;
            }
        }
    }

    fn last_made(&self) -> MutexGuard<'_, Option<(PathBuf, u64)>> {
        (self.last_made.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether it has made a backup out of turn.
    async fn make_if_needed(&self, ends: &mut RevocationLogEnds) -> Result<bool, String> {
        let directory = BackupDirectory {
            files: BackupFiles::new(self.settings.s3()),
            path: self.destination.clone(),
            node: self.cluster.node_id(),
            writes_parts: self.settings.revocations,
            last_made: self.last_made().clone(),
        };
        let now = self.cluster.clock().wall_ms() / 1_000;
        let look = self.look(directory.clone(), now, ends).await?;
        let written = look.newest.as_ref().map(|it| it.0);
        self.cluster.note_backups(|backups| {
            backups.last_at = backups.last_at.max(written.map(|it| Timestamp(it * 1_000)));
        });
        self.cluster
            .with_readiness(|it| it.backs_up_to_own_disk = look.is_on_own_disk);
        self.writer.note(|it| it.has_gap = look.has_gap);

        let is_due = is_due(written, now, self.settings.every.seconds());
        let made_with = Some(self.writer.made_with());
        let is_outdated = look.newest.is_some_and(|it| it.1.made_with != made_with);
        let is_wanted =
            look.has_gap || is_outdated || self.writer.wants_backup.load(Ordering::Relaxed);
        // A node that is cut off would only push out better backups.
        if !(is_due || is_wanted && self.cluster.freshness().fresh) {
            return Ok(false);
        }
        let was_wanted = self.writer.wants_backup.swap(false, Ordering::Relaxed);
        let made = self.make(directory).await;
        self.writer
            .wants_backup
            .fetch_or(was_wanted && made != Ok(true), Ordering::Relaxed);
        if made? {
            self.writer.note(|it| it.has_gap = false);
        }
        Ok(!is_due)
    }

    async fn look(
        &self,
        mut directory: BackupDirectory,
        now: u64,
        ends: &mut RevocationLogEnds,
    ) -> Result<Look, String> {
        let (settings, data_dir) = (self.settings.clone(), self.data_dir.clone());
        let cluster = self
            .cluster
            .cluster_id()
            .ok_or("this node belongs to no cluster yet")?;
        let mut known = std::mem::take(ends);
        let (look, known) = run_blocking(move || {
            check_backup_directory(&settings).map_err(io::Error::other)?;
            if directory.last_made.is_none() {
                directory.find_last_made(now)?;
            }
            let backup = directory.newest_of_cluster(cluster)?;
            let has_gap = match backup.filter(|_| settings.revocations) {
                Some(backup) => directory.has_gap_after(backup, &mut known)?,
                None => false,
            };
            let device = |path: &Path| fs::metadata(path).map(|it| it.dev()).ok();
            let look = Look {
                newest: directory.newest(cluster, now)?,
                has_gap,
                is_on_own_disk: device(&directory.path) == device(&data_dir),
            };
            Ok((look, known))
        })
        .await?;
        *ends = known;
        Ok(look)
    }

    /// Returns whether the backup has every write that was acknowledged before.
    async fn make(&self, mut directory: BackupDirectory) -> Result<bool, String> {
        let (cluster, ring) = (self.cluster.clone(), self.ring.clone());
        // Before the snapshot, so that a change in between brings another backup.
        let made_with = Some(self.writer.made_with());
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
            // Delete them before the new backup is made, because they may take much of the disk.
            let unfinished_removed = directory.remove_unfinished(&former);
            let (path, mut new) = directory.create(header.at)?;
            backup::write(snapshot, &header, &key, &mut new)?;
            new.finish()?;
            if let Err(error) = read_back(&directory.files, &path, &ring) {
                // If it stays, it counts as the newest backup.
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
        Ok(is_current)
    }
}

/// Decrypts a stored backup, and checks each of its rows.
fn read_back(
    files: &BackupFiles,
    path: &Path,
    ring: &SecretRing,
) -> Result<(), Box<dyn std::error::Error>> {
    let content = Content::decrypt(files.read(path)?, Some(ring))?;
    let (_, mut rows) = read_snapshot(content, path)?;
    Ok(rows.try_for_each(|row| row.map(drop))?)
}
