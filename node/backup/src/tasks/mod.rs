//! Starts and stops the tasks that use the backup destination.

mod archive_task;
mod blocking;
mod copy_marker;
mod history;
mod ownership;
mod schedule;
mod watcher;

pub use schedule::TaskSettings;

use crate::archive::{Archiver, ArchiverSettings};
use crate::bucket::is_s3;
use crate::destination::files::BackupFiles;
use crate::destination::inventory::Destination;
use crate::destination::storage::open_archive;
use archive_task::ArchiveTask;
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::ClusterId;
use curfew_platform::clock::wait;
use curfew_state::{ChangeTracker, State};
use schedule::BackupScheduler;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use watcher::Watcher;

/// If more rows than this are waiting to be archived, the node drops them and writes a snapshot.
const PENDING_ROWS_MAX: usize = 1_000_000;
/// How long an unresponsive destination can delay startup, or the first scheduled backup.
const STARTUP_WAIT: Duration = Duration::from_secs(5);
/// How often the writer lists its archive. Listing a bucket costs requests.
const DIRECTORY_CHECK_MS: u64 = 10_000;
const BUCKET_CHECK_MS: u64 = 60_000;

/// Returns a function that starts tracking changes if this node is configured to archive them.
pub fn change_tracker_factory(is_archiving: bool) -> fn(&State) -> Option<ChangeTracker> {
    if is_archiving {
        |state| {
            (!state.is_drill()).then(|| {
                ChangeTracker::new(state, curfew_platform::memory::scale(PENDING_ROWS_MAX))
            })
        }
    } else {
        |_| None
    }
}

/// A handle to the running tasks.
#[derive(Clone, Default)]
pub struct BackupTasks(Arc<OnceLock<ArchiveTask>>);

impl BackupTasks {
    /// Starts the tasks. Call this before serving requests, because it also checks whether the
    /// cluster was replaced or rolled back.
    pub async fn start(
        runtime: &Handle,
        cluster: &Cluster,
        settings: Option<TaskSettings>,
        ring: &Arc<SecretRing>,
        changes: Option<ChangeTracker>,
    ) -> Self {
        let tasks = Self::default();
        if let Some(settings) = settings {
            let scheduler = BackupScheduler::new(cluster.clone(), ring.clone(), settings.clone());
            let files = BackupFiles::new(settings.s3);
            let destination = Destination {
                files,
                path: settings.destination,
                secrets: Some(ring.clone()),
            };
            let watcher = Watcher::new(cluster.clone(), destination);
            let _ = wait::timeout(
                STARTUP_WAIT,
                runtime.spawn(watcher.clone().check_at_startup()),
            )
            .await;
            cluster.finish_archive_check();
            let interval_seconds = settings.interval_seconds;
            runtime.spawn(
                tasks
                    .clone()
                    .run(watcher, scheduler, changes, interval_seconds),
            );
        }
        tasks
    }

    /// Archives the last changes before the process exits.
    pub async fn flush(self) {
        if let Some(archive_task) = self.0.get() {
            archive_task.flush().await;
        }
    }

    async fn run(
        self,
        watcher: Watcher,
        scheduler: BackupScheduler,
        changes: Option<ChangeTracker>,
        interval_seconds: u64,
    ) {
        let cluster = &watcher.cluster;
        let Destination {
            files,
            path,
            secrets,
        } = &watcher.destination;
        let id = wait_until_servable(cluster).await;
        if cluster.view().read().is_drill() {
            tracing::warn!("this cluster is a restore drill, so it ignores backup.directory");
            return;
        }
        cluster.update_backup_status(|backups| backups.every_seconds = Some(interval_seconds));
        let Some(changes) = changes else {
            let never = Notify::new();
            let always = watch::Sender::new(true);
            tokio::join!(
                watcher.run(id),
                scheduler.run(watcher.destination.archive(id), &never, &always)
            );
            return;
        };
        let node = cluster.node_id();
        let check_interval_ms = if is_s3(path) {
            BUCKET_CHECK_MS
        } else {
            DIRECTORY_CHECK_MS
        };
        let settings = ArchiverSettings {
            node,
            location: ownership::location(&scheduler.settings.data_dir),
            base_interval_ms: interval_seconds * 1_000,
            check_interval_ms,
        };
        let archive = open_archive(files, path, (id, node), secrets.clone());
        let copies = copy_marker::run(cluster, archive.clone());
        let archiver = Archiver::new(archive, settings, cluster.view().clone(), changes);
        let archive_task = self
            .0
            .get_or_init(|| ArchiveTask::new(cluster.clone(), archiver, files.clone()));
        let backups = async {
            // Wait for archiving to start, because restoring a backup's sessions needs the archive.
            let _ = wait::timeout(STARTUP_WAIT, archive_task.became_available.notified()).await;
            scheduler
                .run(
                    watcher.destination.archive(id),
                    &archive_task.became_available,
                    &archive_task.may_write,
                )
                .await;
        };
        tokio::join!(watcher.run(id), archive_task.run(), backups, copies);
    }
}

/// Waits until the cluster has formed and has a format level that this release serves.
async fn wait_until_servable(cluster: &Cluster) -> ClusterId {
    loop {
        let id = cluster.view().read().cluster().map(|info| info.cluster_id);
        if let Some(id) = id.filter(|_| cluster.level_problem().is_none()) {
            return id;
        }
        wait::sleep(Duration::from_millis(100)).await;
    }
}
