//! Backups that a node makes by itself, if `backup.directory` is set. They are encrypted under the
//! cluster secret.

use super::BackupFiles;
use crate::bucket::is_s3;
use crate::config::BackupSettings;
use curfew_base::backup::{self, BackupKey, Protection};
use curfew_base::clock::{Clock, wait};
use curfew_base::secret::SecretRing;
use curfew_consensus::raft::Cluster;
use curfew_core::domain::{ClusterId, Moment, NodeId};
use curfew_http::{begin_backup, note_backup};
use rustix::fs::{Access, access};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_node::boot::backups";

/// How often to check whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The same for S3-compatible storage, where each check costs a request.
const BUCKET_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The longest pause after failures. It doubles with each one, because each attempt builds a
/// snapshot of the whole state.
const PAUSE_MAX: Duration = Duration::from_secs(1_800);
/// How far the time of a file may be ahead of the clock. More shows that a clock was wrong. The
/// clock of a provider of storage may differ by minutes.
const FUTURE_SECONDS: u64 = 3_600;
/// How much of the reason of a failure other members can ask for, characters.
const FAILURE_MAX: usize = 300;
const ENDING: &str = ".backup";
/// The ending of a scheduled backup that is not finished.
const PART_ENDING: &str = ".backup.part";

/// Checks that this process can make its scheduled backups in the directory of the settings.
/// Changes nothing, and does not look at S3-compatible storage.
///
/// # Errors
/// A sentence for the operator.
pub fn check_backup_directory(settings: &BackupSettings) -> Result<(), String> {
    settings
        .directory
        .as_deref()
        .filter(|directory| !is_s3(directory))
        .map_or(Ok(()), check_directory)
}

fn check_directory(directory: &Path) -> Result<(), String> {
    let can_write = || Ok(access(directory, Access::WRITE_OK | Access::EXEC_OK)?);
    fs::read_dir(directory).and_then(|_| can_write()).map_err(|error| {
        format!("backup.directory, {}, cannot be used: {error}; create the directory, and let the user of the node write to it", directory.display())
    })
}

/// Makes a backup whenever the newest one is too old, also across restarts.
pub(super) async fn run(cluster: Cluster, ring: Arc<SecretRing>, settings: BackupSettings) {
    let Some(path) = settings.directory.clone() else {
        return;
    };
    let every = settings.every.seconds();
    let look = if is_s3(&path) {
        BUCKET_CHECK_INTERVAL.min(Duration::from_secs(every))
    } else {
        CHECK_INTERVAL
    };
    while cluster.view().read().cluster().is_none() {
        wait::sleep(Duration::from_millis(100)).await;
    }
    let directory = BackupDirectory {
        files: BackupFiles { s3: settings.s3() },
        path,
        node: cluster.node_id(),
    };
    let keep = usize::try_from(settings.keep).unwrap_or(usize::MAX);
    cluster.note_backups(|backups| backups.every_seconds = Some(every));
    let (mut said, mut pause) = (String::new(), CHECK_INTERVAL);
    loop {
        let (looked_at, now) = (directory.clone(), wall_seconds(cluster.clock()));
        let newest = async {
            check_backup_directory(&settings)?;
            run_blocking(move || looked_at.newest(now)).await
        };
        let newest = newest.await;
        if let Ok(Some(written)) = &newest {
            let written = Moment(written * 1_000);
            cluster.note_backups(|backups| backups.last_at = backups.last_at.max(Some(written)));
        }
        let done = match newest.map(|newest| is_due(newest, now, every)) {
            Ok(true) => make(&cluster, &ring, directory.clone(), keep).await,
            Ok(false) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(why) = &done {
            let (at, why) = (
                Moment(cluster.clock().wall_ms()),
                why.chars().take(FAILURE_MAX).collect(),
            );
            cluster.note_backups(|backups| {
                (backups.failed_at, backups.failure) = (Some(at), Some(why))
            });
        }
        pause = if done.is_ok() {
            look
        } else {
            (pause * 2).clamp(CHECK_INTERVAL, PAUSE_MAX)
        };
        match done {
            Ok(()) => said.clear(),
            Err(why) if why != said => {
                tracing::error!(
                    target: LOG_TARGET,
                    reason = %why,
                    "a scheduled backup was not made; the node tries again"
                );
                said = why;
            }
            Err(_) => {}
        }
        wait::sleep(pause).await;
    }
}

fn wall_seconds(clock: &Clock) -> u64 {
    clock.wall_ms() / 1_000
}

/// Does work that waits for a disk or a network.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

async fn make(
    cluster: &Cluster,
    ring: &Arc<SecretRing>,
    directory: BackupDirectory,
    keep: usize,
) -> Result<(), String> {
    let (snapshot, header, is_current) = begin_backup(cluster, Protection::by_secret(ring)).await?;
    let (position, ring, members) = (header.position(), ring.clone(), cluster.clone());
    let cleaned = run_blocking(move || {
        let key = BackupKey::derive(&header, Some(&ring), None).map_err(io::Error::other)?;
        let has_left = |node| members.view().read().retired(node).is_some();
        let former = Former {
            cluster: header.cluster,
            has_left: &has_left,
        };
        // Delete them before the new backup is made, because they may take much of the disk.
        let parts_removed = directory.remove_parts(&former);
        let mut new = directory
            .files
            .create(&directory.path.join(name(directory.node, header.at)))?;
        backup::write(snapshot, &header, &key, &mut new)?;
        new.finish()?;
        let old_removed = directory.remove_old(wall_seconds(members.clock()), keep, &former);
        Ok(parts_removed.and(old_removed))
    })
    .await?;
    note_backup(cluster, "schedule", position, is_current);
    if let Err(error) = cleaned {
        tracing::warn!(
            target: LOG_TARGET,
            reason = %error,
            "old backups were not deleted; the node tries again after its next backup"
        );
    }
    Ok(())
}

/// Whether the newest backup is at least `every` seconds old.
fn is_due(newest: Option<u64>, now_seconds: u64, every: u64) -> bool {
    newest.is_none_or(|written| now_seconds.saturating_sub(written) >= every)
}

/// The scheduled backups of a node.
#[derive(Clone)]
struct BackupDirectory {
    files: BackupFiles,
    path: PathBuf,
    node: NodeId,
}

/// The nodes that have left the cluster. The remaining nodes delete their old backups.
struct Former<'a> {
    cluster: ClusterId,
    has_left: &'a dyn Fn(NodeId) -> bool,
}

/// The file of a scheduled backup.
struct Scheduled {
    node: NodeId,
    path: PathBuf,
    /// When it was written, Unix seconds.
    written: u64,
}

fn name(node: NodeId, at: Moment) -> String {
    let time: String = at
        .to_string()
        .chars()
        .take_while(|c| *c != '.')
        .filter(|c| !matches!(c, '-' | ':'))
        .collect();
    format!("curfew-{node}-{time}Z{ENDING}")
}

/// The node that has written a file with this name; `None` if it is no scheduled backup.
fn node_of(name: &str, ending: &str) -> Option<NodeId> {
    let (node, time) = name
        .strip_prefix("curfew-")?
        .strip_suffix(ending)?
        .split_once('-')?;
    let id: NodeId = node.parse().ok()?;
    (is_time(time) && id.to_string() == node).then_some(id)
}

/// Whether this is the time in a name, such as `20260101T100000Z`. An operator may have copies with
/// other names.
fn is_time(text: &str) -> bool {
    text.len() == 16
        && text.bytes().enumerate().all(|(at, byte)| match at {
            8 => byte == b'T',
            15 => byte == b'Z',
            _ => byte.is_ascii_digit(),
        })
}

impl BackupDirectory {
    /// All scheduled backups with this ending.
    fn scheduled(&self, ending: &str) -> io::Result<Vec<Scheduled>> {
        let found = self.files.list(&self.path)?;
        let scheduled = |(name, written): (String, u64)| {
            Some(Scheduled {
                node: node_of(&name, ending)?,
                path: self.path.join(name),
                written,
            })
        };
        Ok(found.into_iter().filter_map(scheduled).collect())
    }

    /// When this node has written its newest backup, seconds. The time is that of the file: the
    /// name has cluster time, which can be set back. A file with a time in the future does not
    /// count, because a clock was wrong when it was written.
    fn newest(&self, now_seconds: u64) -> io::Result<Option<u64>> {
        let own = self
            .scheduled(ENDING)?
            .into_iter()
            .filter(|it| it.node == self.node);
        Ok(own
            .map(|it| age_key(it.written, now_seconds))
            .max()
            .filter(|written| *written > 0))
    }

    /// Deletes what nodes left when they were killed during a scheduled backup. The next one has
    /// another name.
    fn remove_parts(&self, former: &Former<'_>) -> io::Result<()> {
        self.remove(
            self.scheduled(PART_ENDING)?
                .iter()
                .filter(|it| self.is_ours(it, former)),
        )
    }

    /// Deletes the oldest backups above `keep`. Those of nodes that have left the cluster count as
    /// the oldest.
    fn remove_old(&self, now_seconds: u64, keep: usize, former: &Former<'_>) -> io::Result<()> {
        let mut found = self.scheduled(ENDING)?;
        found.retain(|it| self.is_ours(it, former));
        found.sort_by_cached_key(|it| {
            (
                it.node == self.node,
                age_key(it.written, now_seconds),
                it.path.clone(),
            )
        });
        self.remove(found.iter().take(found.len().saturating_sub(keep)))
    }

    /// Whether this node may delete a backup: its own, or one that a former member has made of this
    /// cluster. Another cluster can use the same directory, and has nodes with the same ids.
    fn is_ours(&self, found: &Scheduled, former: &Former<'_>) -> bool {
        let is_of_cluster = || {
            self.files
                .header(&found.path)
                .is_ok_and(|header| header.cluster == former.cluster)
        };
        found.node == self.node || ((former.has_left)(found.node) && is_of_cluster())
    }

    /// Deletes all of them, also after a failure. Returns the first failure.
    fn remove<'a>(&self, old: impl Iterator<Item = &'a Scheduled>) -> io::Result<()> {
        old.map(|it| self.files.remove(&it.path))
            .fold(Ok(()), io::Result::and)
    }
}

/// Sorts files by their age. A file with a time in the future counts as the oldest, because a clock
/// was wrong when it was written.
fn age_key(written: u64, now_seconds: u64) -> u64 {
    if written > now_seconds.saturating_add(FUTURE_SECONDS) {
        0
    } else {
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_base::backup::BackupHeader;

    const AT: Moment = Moment(1_767_261_600_123);
    const NOW: u64 = 1_800_000_000;
    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);
    /// Node 2 has left the cluster.
    const FORMER: Former<'static> = Former {
        cluster: CLUSTER,
        has_left: &|node| node == 2,
    };

    fn directory(path: &Path) -> BackupDirectory {
        BackupDirectory {
            files: BackupFiles::default(),
            path: path.to_owned(),
            node: 1,
        }
    }

    /// Writes a file that was last changed at this second.
    fn written(path: &Path, seconds: u64) {
        let file = fs::File::create(path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(seconds))
            .unwrap();
    }

    #[test]
    fn only_own_old_backups_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let names: Vec<String> = (0..4)
            .map(|hour| name(1, AT.plus_ms(hour * 3_600_000)))
            .collect();
        assert_eq!(names[0], "curfew-1-20260101T100000Z.backup");
        // Cluster time was set back before the last backup, so its file is the oldest. The clock
        // was a year ahead when the third was written.
        for (name, seconds) in names
            .iter()
            .zip([NOW - 100, NOW - 50, NOW + 31_536_000, NOW - 200])
        {
            written(&dir.path().join(name), seconds);
        }
        let others = [
            "curfew-11-20260101T100000Z.backup",
            "curfew-1-notes.txt",
            "curfew-1-before-upgrade.backup",
        ];
        others
            .iter()
            .for_each(|name| written(&dir.path().join(name), 1));
        directory(dir.path()).remove_old(NOW, 2, &FORMER).unwrap();
        let left = |name: &str| dir.path().join(name).exists();
        assert_eq!(
            names.iter().map(|name| left(name)).collect::<Vec<_>>(),
            [true, true, false, false]
        );
        assert!(others.into_iter().all(left));
    }

    #[test]
    fn backups_of_a_former_member_count_as_the_oldest() {
        let dir = tempfile::tempdir().unwrap();
        let made = |node, hour: u64, cluster| {
            let path = dir.path().join(name(node, AT.plus_ms(hour * 3_600_000)));
            let protection = Protection::Passphrase { rounds: 1 };
            let header = BackupHeader {
                cluster,
                index: 1,
                at: AT,
                release: String::new(),
                content_bytes: 0,
                protection,
                salt: [0; 32],
            };
            fs::write(&path, header.encode()).unwrap();
            fs::File::options()
                .write(true)
                .open(&path)
                .unwrap()
                .set_modified(std::time::UNIX_EPOCH + Duration::from_secs(NOW - 90 + hour))
                .unwrap();
            path
        };
        let other = ClusterId(1);
        let own = [made(1, 0, CLUSTER), made(1, 1, CLUSTER)];
        let former = [made(2, 2, CLUSTER), made(2, 3, CLUSTER)];
        let foreign = [made(2, 4, other), made(3, 5, CLUSTER), made(3, 6, other)];
        let left = |paths: &[PathBuf]| paths.iter().filter(|path| path.exists()).count();
        directory(dir.path()).remove_old(NOW, 3, &FORMER).unwrap();
        assert!(left(&own) == 2 && !former[0].exists() && former[1].exists());
        directory(dir.path()).remove_old(NOW, 1, &FORMER).unwrap();
        assert!(own[1].exists() && left(&own) == 1 && left(&former) == 0 && left(&foreign) == 3);
    }

    #[test]
    fn undeletable_backup_stops_no_other_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let paths =
            [0, 1, 2].map(|hour: u64| dir.path().join(name(1, AT.plus_ms(hour * 3_600_000))));
        fs::create_dir(&paths[0]).unwrap();
        (1..3).for_each(|at| written(&paths[at], NOW));
        let why = directory(dir.path())
            .remove_old(NOW, 0, &FORMER)
            .unwrap_err()
            .to_string();
        assert!(why.contains(paths[0].to_str().unwrap()), "{why}");
        assert_eq!(paths.map(|path| path.exists()), [true, false, false]);
    }

    #[test]
    fn missing_directory_is_named_before_the_first_backup() {
        let dir = tempfile::tempdir().unwrap();
        let settings = |directory: &Path| BackupSettings {
            directory: Some(directory.to_owned()),
            ..BackupSettings::default()
        };
        assert_eq!(
            (
                check_backup_directory(&BackupSettings::default()),
                check_backup_directory(&settings(dir.path()))
            ),
            (Ok(()), Ok(()))
        );
        let why = check_backup_directory(&settings(&dir.path().join("missing"))).unwrap_err();
        assert!(
            why.contains("backup.directory, ")
                && why.contains("missing, cannot be used: No such file"),
            "{why}"
        );
    }

    #[test]
    fn unfinished_backups_of_this_node_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let part = |node| format!("{}.part", name(node, AT));
        let others = [
            part(11),
            name(1, AT),
            "curfew-1-before-upgrade.backup.part".to_owned(),
        ];
        others
            .iter()
            .chain([&part(1)])
            .for_each(|name| written(&dir.path().join(name), NOW));
        directory(dir.path()).remove_parts(&FORMER).unwrap();
        assert!(!dir.path().join(part(1)).exists());
        assert!(others.iter().all(|name| dir.path().join(name).exists()));
    }

    #[test]
    fn backup_is_due_when_the_newest_is_old() {
        let dir = tempfile::tempdir().unwrap();
        let is_due = || is_due(directory(dir.path()).newest(NOW).unwrap(), NOW, 60);
        assert!(is_due());
        let path = dir.path().join(name(1, AT));
        for (seconds, due) in [
            (NOW - 60, true),
            (NOW - 59, false),
            (NOW + FUTURE_SECONDS, false),
            (NOW + FUTURE_SECONDS + 1, true),
        ] {
            written(&path, seconds);
            assert_eq!(is_due(), due, "{seconds}");
        }
        assert!(directory(&dir.path().join("missing")).newest(NOW).is_err());
    }
}
