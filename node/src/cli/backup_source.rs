//! Selects and opens the backups that `curfew restore` and `curfew backup` read.

use super::Console;
use super::args::PassphraseArgs;
use super::error::CliError;
use super::terminal::progress_bar::ProgressMeter;
use super::terminal::render::{self, escape_text};
use curfew_backup::archive::GapPolicy;
use curfew_backup::bucket::{ProgressReporter, S3Settings};
use curfew_backup::destination::{
    ActivityMonitor, BackupFiles, Destination, Impact, Inventory, StoredCluster,
};
use curfew_backup::format::{Backup, BackupError, BackupKeySource};
use curfew_backup::restore::RestorePoint;
use curfew_model::domain::ClusterId;
use curfew_server::boot::read_backup;
use curfew_server::config::{Config, NodeSecrets};
use serde::Serialize;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// A backup destination and its contents.
pub(super) struct BackupSource<'a> {
    pub(super) destination: Destination,
    pub(super) inventory: Inventory,
    activity: ActivityMonitor,
    secrets: &'a NodeSecrets,
}

/// One row of `curfew backup list`.
#[derive(Serialize)]
pub(super) struct ClusterSummary {
    cluster: String,
    first_backup_at: String,
    last_write_at: String,
    /// `None` if the cluster's files cannot be decrypted.
    sessions: Option<u64>,
    full_backups: usize,
    has_archive: bool,
    /// The range of times that `restore --until` can return to.
    restorable_from: Option<String>,
    restorable_until: Option<String>,
    restored_from: Option<String>,
    fenced_by: Option<String>,
}

impl<'a> BackupSource<'a> {
    pub(super) fn read(
        console: &mut Console<'_>,
        files: &BackupFiles,
        path: &Path,
        secrets: &'a NodeSecrets,
    ) -> Result<Self, CliError> {
        let destination = curfew_server::boot::open_destination(files, path, secrets)?;
        let inventory = destination.inventory()?;
        print_warnings(console, &inventory.warnings);
        Ok(Self {
            activity: ActivityMonitor::start(&destination, &inventory)?,
            destination,
            inventory,
            secrets,
        })
    }

    /// Returns the cluster with the given ID, or the default cluster if there is an unambiguous
    /// one.
    pub(super) fn select_cluster(&self, id: Option<ClusterId>) -> Result<&StoredCluster, CliError> {
        let inventory = &self.inventory;
        let cluster = id.map_or_else(|| inventory.current(), |id| inventory.cluster(id));
        cluster.ok_or_else(|| {
            let path = self.destination.path.display();
            let table = self.table();
            CliError::Failed(match id {
                _ if inventory.clusters.is_empty() => format!("{path} has no backup that can be read"),
                Some(id) => format!("{path} has no backups of cluster {id}. It contains:\n{}", table.trim_end()),
                None => format!(
                    "{path} contains backups of several clusters, and it is unclear which one to use:\n{table}\
                     Specify the cluster that has your applications' data with --cluster ID"
                ),
            })
        })
    }

    pub(super) fn has_archive(&self, id: ClusterId) -> bool {
        self.inventory
            .cluster(id)
            .is_some_and(|cluster| cluster.archived_at.is_some())
    }

    /// Asks for confirmation with `confirm`, and fails if the cluster writes to the destination
    /// before or during that prompt. Takes up to 15 seconds.
    pub(super) fn confirm_while_stopped<T>(
        &self,
        console: &mut Console<'_>,
        id: ClusterId,
        impact: Impact,
        confirm: impl FnOnce(&mut Console<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        console.eprint(&format!(
            "checking that cluster {id} has stopped, which takes up to 15 seconds"
        ));
        self.ensure_stopped(id, impact)?;
        if self.select_cluster(Some(id))?.archived_at.is_none() {
            print_warnings(
                console,
                &[format!(
                    "cluster {id} has no archive, so it may be running without writing here. Make sure that it has stopped"
                )],
            );
        }
        let confirmation = confirm(console)?;
        self.ensure_stopped(id, impact).map(|()| confirmation)
    }

    /// Returns whether this cluster's backups may be the only copy of the data. They are not if
    /// there is an intact backup of a related cluster, or of one with at least as many sessions.
    pub(super) fn may_be_only_copy(&self, cluster: &StoredCluster) -> bool {
        let sessions = self.summarize(cluster).sessions.unwrap_or(u64::MAX);
        !self.alternatives(cluster.id).any(|other| {
            let restorable_sessions = match other.archived_at {
                None => self.count_backup_sessions(other),
                Some(_) => RestorePoint::from_archive(&self.destination, other, GapPolicy::Reject)
                    .ok()
                    .map(|point| point.state.active_session_count()),
            };
            restorable_sessions
                .is_some_and(|count| count >= sessions || other.is_related_to(cluster))
        })
    }

    /// Returns the other clusters that have a full backup.
    pub(super) fn alternatives(&self, id: ClusterId) -> impl Iterator<Item = &StoredCluster> {
        self.inventory
            .clusters
            .iter()
            .filter(move |other| other.id != id && !other.backups.is_empty())
    }

    fn ensure_stopped(&self, id: ClusterId, impact: Impact) -> Result<(), CliError> {
        if self.activity.is_running(id, impact)? {
            return Err(CliError::Rejected(format!(
                "cluster {id} is still writing to {}, so no changes were made. If you no longer need that cluster, stop its nodes first. To replace one of its machines, use `curfew cluster invite`. To test a backup, use `curfew restore --drill`",
                self.destination.path.display()
            )));
        }
        Ok(())
    }

    /// Opens the cluster's newest intact full backup, if it has one.
    pub(super) fn open_newest(
        &self,
        console: &mut Console<'_>,
        cluster: &StoredCluster,
        passphrase: &PassphraseArgs,
    ) -> Result<Option<(Backup, PathBuf)>, CliError> {
        for (header, path) in &cluster.backups {
            let name = path.display();
            if matches!(header.key_source, BackupKeySource::Passphrase { .. })
                && passphrase.passphrase_file.is_none()
            {
                console.eprint(&escape_text(&format!(
                    "{name} was skipped because it needs --passphrase-file"
                )));
                continue;
            }
            match self.destination.files.open(path, progress_callback()) {
                Ok(backup) => return Ok(Some((backup, path.clone()))),
                Err(error @ (BackupError::Truncated | BackupError::Damaged)) => {
                    print_warnings(
                        console,
                        &[format!("{name} {error}; trying the previous backup")],
                    );
                }
                Err(error) => return Err(CliError::Failed(format!("{name} {error}"))),
            }
        }
        Ok(None)
    }

    pub(super) fn no_backup_error(&self, cluster: &StoredCluster) -> CliError {
        CliError::Failed(format!(
            "{} has no intact backup of cluster {}. Use another copy, or select another cluster with --cluster ID",
            self.destination.path.display(),
            cluster.id
        ))
    }

    pub(super) fn summaries(&self) -> Vec<ClusterSummary> {
        self.inventory
            .clusters
            .iter()
            .map(|cluster| self.summarize(cluster))
            .collect()
    }

    pub(super) fn table(&self) -> String {
        render::list(
            &self.summaries(),
            &[
                ("cluster", |row| row.cluster.clone()),
                ("first backup", |row| row.first_backup_at.clone()),
                ("last write", |row| row.last_write_at.clone()),
                ("sessions", |row| {
                    row.sessions
                        .map_or("needs its secret".to_owned(), |count| count.to_string())
                }),
                ("full backups", |row| {
                    render::format_value(&row.full_backups)
                }),
                ("archive", |row| render::format_value(&row.has_archive)),
                ("restored from", |row| {
                    render::format_value(&row.restored_from)
                }),
                ("fenced by", |row| render::format_value(&row.fenced_by)),
                ("restorable from", |row| {
                    render::format_value(&row.restorable_from)
                }),
                ("restorable until", |row| {
                    render::format_value(&row.restorable_until)
                }),
            ],
        )
    }

    /// Counts the active sessions in the newest full backup, if it is intact and decryptable.
    fn count_backup_sessions(&self, cluster: &StoredCluster) -> Option<u64> {
        let (_, path) = cluster.backups.first()?;
        let backup = open(&self.destination.files, path).ok()?;
        let state = read_backup(self.secrets, path, backup, None).ok()?;
        Some(state.active_session_count())
    }

    fn summarize(&self, cluster: &StoredCluster) -> ClusterSummary {
        let head = cluster.head.as_ref();
        let parent = head.and_then(|head| head.lineage.0.iter().nth_back(1));
        let archive = self.destination.archive(cluster.id);
        let successor = archive.replaced_by();
        ClusterSummary {
            cluster: cluster.id.to_string(),
            first_backup_at: cluster.first_at.to_string(),
            last_write_at: cluster.latest.at.to_string(),
            sessions: head
                .map(|head| head.sessions)
                .or_else(|| self.count_backup_sessions(cluster)),
            full_backups: cluster.backups.len(),
            has_archive: cluster.archived_at.is_some(),
            restorable_from: archive
                .restorable_from()
                .map_or(Some("unreadable".to_owned()), |at| {
                    at.map(|at| at.to_string())
                }),
            restorable_until: cluster.archived_at.map(|at| at.to_string()),
            restored_from: parent.map(|(id, _)| id.to_string()),
            fenced_by: successor.map_or(Some("unverified".to_owned()), |id| {
                id.map(|id| id.to_string())
            }),
        }
    }
}

/// Opens backup files for a command, which waits for a busy bucket and shows its progress.
pub(super) fn backup_files(config: &Config) -> BackupFiles {
    let reporter = ProgressReporter::new(|line| drop(writeln!(io::stderr(), "{line}")));
    BackupFiles::new(S3Settings {
        reporter: Some(reporter.into()),
        ..config.backup.s3()
    })
}

pub(super) fn print_warnings(console: &mut Console<'_>, warnings: &[String]) {
    for warning in warnings {
        let lines: Vec<_> = warning.lines().map(escape_text).collect();
        console.eprint(&format!("warning: {}", lines.join("\n")));
    }
}

/// Opens a backup file and verifies that it is complete.
pub(super) fn open(files: &BackupFiles, path: &Path) -> Result<Backup, CliError> {
    files
        .open(path, progress_callback())
        .map_err(|error| CliError::Failed(format!("{} {error}", path.display())))
}

/// Like [`open`], but also checks the backup against `--cluster`.
pub(super) fn open_for_cluster(
    files: &BackupFiles,
    path: &Path,
    cluster: Option<ClusterId>,
) -> Result<Backup, CliError> {
    let backup = open(files, path)?;
    match (backup.header().cluster, cluster) {
        (actual, Some(expected)) if actual != expected => Err(CliError::Usage(format!(
            "{} is a backup of cluster {actual}, not {expected}",
            path.display()
        ))),
        _ => Ok(backup),
    }
}

/// Returns a callback that draws a progress bar. Dropping the callback clears the bar.
pub(super) fn progress_callback() -> impl FnMut(u64, u64) {
    let mut meter = None;
    move |done, total| {
        meter
            .get_or_insert_with(|| ProgressMeter::new("backup, MiB", total))
            .update(done, String::new())
    }
}
