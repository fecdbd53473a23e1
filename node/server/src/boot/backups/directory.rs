//! Naming and retention of scheduled backups in a directory or bucket.

use super::files::{BackupFiles, NewBackup};
use super::parts;
use crate::bucket::is_s3;
use crate::config::BackupSettings;
use curfew_backup::{BackupError, BackupHeader};
use curfew_model::domain::{ClusterId, NodeId, Timestamp};
use rustix::fs::{Access, access};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// How far in the future a file's timestamp may be before it is considered wrong. A storage
/// provider's clock can be off by minutes.
const FUTURE_SECONDS: u64 = 3_600;
const NAMES_TRIED_MAX: usize = 60;
const ENDING: &str = ".backup";
const UNFINISHED_ENDING: &str = ".backup.part";

/// Checks that the backup directory is writable, without modifying it. S3 destinations are not
/// checked.
///
/// # Errors
/// Returns a message for the operator.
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

pub(super) fn is_due(newest: Option<u64>, now_seconds: u64, every: u64) -> bool {
    newest.is_none_or(|written| now_seconds.saturating_sub(written) >= every)
}

/// The scheduled backups of a node.
#[derive(Clone)]
pub(super) struct BackupDirectory {
    pub(super) files: BackupFiles,
    pub(super) path: PathBuf,
    pub(super) node: NodeId,
    /// The path and local Unix time, in seconds, of this node's last backup. Used to correct for
    /// the storage's clock skew.
    pub(super) last_made: Option<(PathBuf, u64)>,
}

/// Identifies former members, whose old backups the remaining nodes delete.
pub(super) struct Former<'a> {
    pub(super) cluster: ClusterId,
    pub(super) has_left: &'a dyn Fn(NodeId) -> bool,
}

struct Scheduled {
    node: NodeId,
    path: PathBuf,
    /// Unix time in seconds.
    written: u64,
}

/// A file that may belong to this cluster, with the result of reading its header.
type Candidate = (Scheduled, Result<BackupHeader, BackupError>);

fn name(node: NodeId, at: Timestamp) -> String {
    let time: String = at
        .to_string()
        .chars()
        .take_while(|c| *c != '.')
        .filter(|c| !matches!(c, '-' | ':'))
        .collect();
    format!("curfew-{node}-{time}Z{ENDING}")
}

/// Returns the node that wrote the file with this name, or `None` if it is not a scheduled backup.
fn node_of(name: &str, ending: &str) -> Option<NodeId> {
    let (node, time) = name
        .strip_prefix("curfew-")?
        .strip_suffix(ending)?
        .split_once('-')?;
    let id: NodeId = node.parse().ok()?;
    (is_time(time) && id.to_string() == node).then_some(id)
}

/// Whether `text` looks like `20260101T100000Z`. This excludes copies that an operator has renamed.
fn is_time(text: &str) -> bool {
    text.len() == 16
        && text.bytes().enumerate().all(|(at, byte)| match at {
            8 => byte == b'T',
            15 => byte == b'Z',
            _ => byte.is_ascii_digit(),
        })
}

impl BackupDirectory {
    fn scheduled(&self, ending: &str) -> io::Result<Vec<Scheduled>> {
        let found = self.files.list(&self.path)?;
        let behind = self.last_made.as_ref().and_then(|(path, at)| {
            let (_, written) = found.iter().find(|it| path.ends_with(&it.0))?;
            at.checked_signed_diff(*written)
        });
        let scheduled = |(name, written): (String, u64)| {
            Some(Scheduled {
                node: node_of(&name, ending)?,
                path: self.path.join(name),
                written: written.saturating_add_signed(behind.unwrap_or(0)),
            })
        };
        Ok(found.into_iter().filter_map(scheduled).collect())
    }

    /// Starts a backup. If the name is taken, such as by another cluster's node with the same ID,
    /// its timestamp is advanced by a second.
    pub(super) fn create(&self, mut at: Timestamp) -> io::Result<(PathBuf, NewBackup)> {
        let taken = self.scheduled(ENDING)?;
        for _ in 0..NAMES_TRIED_MAX {
            let path = self.path.join(name(self.node, at));
            if taken.iter().all(|it| it.path != path) {
                match self.files.create(&path) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    new => return Ok((path, new?)),
                }
            }
            at = at.plus_ms(1_000);
        }
        Err(io::Error::other(format!(
            "other backups have all names until {at}"
        )))
    }

    /// Returns the modification time (Unix seconds) and header of this node's newest readable
    /// backup of `cluster`. The time in the name is not used because cluster time can be set back.
    /// Files dated in the future are ignored.
    pub(super) fn newest(
        &self,
        cluster: ClusterId,
        now_seconds: u64,
    ) -> io::Result<Option<(u64, BackupHeader)>> {
        let mut own = self.scheduled(ENDING)?;
        own.retain(|it| it.node == self.node && age_key(it.written, now_seconds) > 0);
        own.sort_by_cached_key(|it| (it.written, it.path.clone()));
        Ok(own.iter().rev().find_map(|backup| {
            let header = self.files.header(&backup.path).ok()?;
            (header.cluster == cluster).then_some((backup.written, header))
        }))
    }

    /// Initializes `last_backup` after a restart if the newest file's modification time is in the
    /// future or precedes the time in its header. The header's time is used instead, unless it is
    /// also in the future.
    pub(super) fn find_last_made(&mut self, now_seconds: u64) -> io::Result<()> {
        let mut own = self.scheduled(ENDING)?;
        own.retain(|it| it.node == self.node);
        if let Some(last) = own.iter().max_by_key(|it| (it.written, &it.path))
            && let Ok(header) = self.files.header(&last.path)
            && age_key(last.written, now_seconds) < age_key(header.at.0 / 1_000, now_seconds)
        {
            self.last_made = Some((last.path.clone(), header.at.0 / 1_000));
        }
        Ok(())
    }

    /// Deletes the incomplete files that nodes left behind when they were killed during a backup.
    pub(super) fn remove_unfinished(&self, former: &Former<'_>) -> io::Result<()> {
        let mut candidates = self.candidates(UNFINISHED_ENDING, former)?;
        // A power failure can leave an empty file, which has neither an owner nor any data to lose.
        let is_empty = |path: &Path| {
            let read = self
                .files
                .reader(path)
                .and_then(|mut file| file.read(&mut [0]));
            matches!(read, Ok(0))
        };
        let empty = candidates.extract_if(.., |(file, _)| is_empty(&file.path));
        let removed = empty.map(|(file, _)| self.files.remove(&file.path));
        let removed = removed.fold(Ok(()), io::Result::and);
        self.remove_all_but(0, &candidates).and(removed)
    }

    /// Deletes all but the newest `keep` backups. Backups of former members count as the oldest.
    pub(super) fn remove_old(
        &self,
        now_seconds: u64,
        keep: usize,
        former: &Former<'_>,
    ) -> io::Result<()> {
        self.remove_all_but(keep, &self.oldest_first(now_seconds, former)?)
    }

    /// Deletes the revocation log files that none of the retained backups needs.
    pub(super) fn remove_old_parts(
        &self,
        now_seconds: u64,
        keep: usize,
        former: &Former<'_>,
    ) -> io::Result<()> {
        let backups = self.oldest_first(now_seconds, former)?;
        // An unreadable backup may belong to this cluster and need any of the files. It stops
        // mattering once it is old enough that it would have been deleted.
        let mut retained = backups.iter().rev().take(keep);
        if retained.any(|(_, header)| header.is_err()) {
            return Ok(());
        }
        let headers = backups
            .iter()
            .filter_map(|(_, header)| header.as_ref().ok());
        let Some(oldest) = headers.map(|header| header.index).min() else {
            return Ok(());
        };
        let mut old = parts::list(&self.files, &self.path)?;
        old.retain(|part| {
            let is_old = || match part.next_after {
                Some(next) => next <= oldest,
                None => self
                    .files
                    .header(&part.path)
                    .is_ok_and(|it| it.index < oldest),
            };
            part.cluster == former.cluster
                && (part.node == self.node || (former.has_left)(part.node))
                && is_old()
        });
        let removed = old.iter().map(|part| part.remove(&self.files));
        removed.fold(Ok(()), io::Result::and)
    }

    /// Lists the files of this node and former members, excluding other clusters' files. Clusters
    /// can share a directory and node IDs, so only the header identifies the owner.
    fn candidates(&self, ending: &str, former: &Former<'_>) -> io::Result<Vec<Candidate>> {
        let mut files = self.scheduled(ending)?;
        files.retain(|file| file.node == self.node || (former.has_left)(file.node));
        let with_header = files.into_iter().filter_map(|file| {
            let header = self.files.header(&file.path);
            let is_foreign = matches!(&header, Ok(header) if header.cluster != former.cluster);
            (!is_foreign).then_some((file, header))
        });
        Ok(with_header.collect())
    }

    fn oldest_first(&self, now_seconds: u64, former: &Former<'_>) -> io::Result<Vec<Candidate>> {
        let mut backups = self.candidates(ENDING, former)?;
        backups.sort_by_cached_key(|(file, _)| {
            let age = age_key(file.written, now_seconds);
            (file.node == self.node, age, file.path.clone())
        });
        Ok(backups)
    }

    /// Deletes all but the last `keep` readable files. A file with an unreadable header may belong
    /// to another cluster, so it is reported instead of deleted. Continues after an error, and
    /// reports all of them together.
    fn remove_all_but(&self, keep: usize, candidates: &[Candidate]) -> io::Result<()> {
        let mut readable = 0;
        let mut errors = Vec::new();
        for (file, header) in candidates.iter().rev() {
            if let Err(error) = header {
                errors.push(io::Error::other(format!(
                    "{} was kept because its cluster is unknown. The file {error}",
                    file.path.display()
                )));
                continue;
            }
            readable += 1;
            if readable > keep {
                errors.extend(self.files.remove(&file.path).err());
            }
        }
        let Some(first) = errors.first() else {
            return Ok(());
        };
        let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
        Err(io::Error::new(first.kind(), messages.join("; ")))
    }
}

/// Returns a key for sorting files by age. A file dated in the future sorts as the oldest, because
/// its timestamp is wrong.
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
    use curfew_backup::Protection;
    use curfew_model::domain::{LogIndex, Position};
    use std::time::Duration;

    const AT: Timestamp = Timestamp(1_767_261_600_123);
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
            last_made: None,
        }
    }

    /// Writes a backup with the given modification time.
    fn written(path: &Path, seconds: u64) {
        written_by(CLUSTER, path, seconds);
    }

    fn written_by(cluster: ClusterId, path: &Path, seconds: u64) {
        written_at_index(cluster, 1, path, seconds);
    }

    fn written_at_index(cluster: ClusterId, index: LogIndex, path: &Path, seconds: u64) {
        let header = BackupHeader {
            after: None,
            made_with: None,
            cluster,
            index,
            at: AT,
            release: String::new(),
            content_bytes: 0,
            protection: Protection::Passphrase { rounds: 1 },
            salt: [0; 32],
        };
        fs::write(path, header.encode()).unwrap();
        let file = fs::File::options().write(true).open(path).unwrap();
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
            written_by(cluster, &path, NOW - 90 + hour);
            path
        };
        let other = ClusterId(1);
        let own = [made(1, 0, CLUSTER), made(1, 1, CLUSTER)];
        let former = [made(2, 2, CLUSTER), made(2, 3, CLUSTER)];
        let foreign = [made(2, 4, other), made(3, 5, CLUSTER), made(1, 6, other)];
        let left = |paths: &[PathBuf]| paths.iter().filter(|path| path.exists()).count();
        directory(dir.path()).remove_old(NOW, 3, &FORMER).unwrap();
        assert!(left(&own) == 2 && !former[0].exists() && former[1].exists());
        directory(dir.path()).remove_old(NOW, 1, &FORMER).unwrap();
        assert!(own[1].exists() && left(&own) == 1 && left(&former) == 0 && left(&foreign) == 3);
    }

    #[test]
    fn revocation_log_is_deleted_up_to_the_oldest_backup() {
        let dir = tempfile::tempdir().unwrap();
        written_at_index(CLUSTER, 9, &dir.path().join(name(1, AT)), NOW);
        fs::create_dir(dir.path().join("revocations")).unwrap();
        let parts = [(1, 2), (1, 8), (2, 4)].map(|(node, index)| {
            let cluster = CLUSTER;
            let path = parts::path(dir.path(), node, Position { cluster, index });
            written_at_index(cluster, index + 2, &path, NOW);
            path
        });
        directory(dir.path())
            .remove_old_parts(NOW, 1, &FORMER)
            .unwrap();
        assert_eq!(parts.map(|path| path.exists()), [false, true, false]);
    }

    #[test]
    fn file_with_an_unknown_owner_is_kept_and_reported() {
        type Damage = fn(&Path) -> io::Result<()>;
        let read_error: Damage = |path| fs::create_dir(path);
        let truncated: Damage = |path| fs::write(path, "C");
        let empty: Damage = |path| fs::write(path, "");
        for (damage, damage_unfinished) in [
            (read_error, read_error),
            (truncated, truncated),
            (empty, truncated),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = |hour: u64| dir.path().join(name(1, AT.plus_ms(hour * 3_600_000)));
            let (unreadable, unfinished) = (path(0), path(0).with_added_extension("part"));
            damage(&unreadable)
                .and(damage_unfinished(&unfinished))
                .unwrap();
            let mut directory = directory(dir.path());

            // An unreadable file does not prevent the first backup.
            directory.find_last_made(NOW).unwrap();
            assert!(directory.newest(CLUSTER, NOW).unwrap().is_none());

            (1..=3).for_each(|hour| written(&path(hour), NOW + hour));
            for (result, kept) in [
                (directory.remove_old(NOW, 2, &FORMER), &unreadable),
                (directory.remove_unfinished(&FORMER), &unfinished),
            ] {
                let message = result.unwrap_err().to_string();
                assert!(message.starts_with(&format!("{} was kept", kept.display())));
                assert!(kept.exists());
            }
            assert_eq!(
                [1, 2, 3].map(|hour| path(hour).exists()),
                [false, true, true]
            );
        }
    }

    #[test]
    fn revocation_log_is_kept_while_a_retained_backup_is_unreadable() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(name(1, AT)), "").unwrap();
        let newest = dir.path().join(name(1, AT.plus_ms(1_000)));
        written_at_index(CLUSTER, 9, &newest, NOW);
        fs::create_dir(dir.path().join("revocations")).unwrap();
        let [old_log, _current_log] = [2, 4].map(|index| {
            let cluster = CLUSTER;
            let path = parts::path(dir.path(), 1, Position { cluster, index });
            written_at_index(cluster, index + 2, &path, NOW);
            path
        });
        for (keep, is_kept) in [(2, true), (1, false)] {
            let directory = directory(dir.path());
            directory.remove_old_parts(NOW, keep, &FORMER).unwrap();
            assert_eq!(old_log.exists(), is_kept, "keep = {keep}");
        }
    }

    #[test]
    fn backup_of_the_same_second_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [0, 1_000, 2_000].map(|ms| dir.path().join(name(1, AT.plus_ms(ms))));
        written_by(ClusterId(1), &paths[0], NOW);
        let unfinished = [(); 2].map(|()| directory(dir.path()).create(AT).unwrap());
        assert_eq!(unfinished.map(|it| it.0), paths[1..]);
    }

    #[test]
    fn undeletable_backup_stops_no_other_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let paths =
            [0, 1, 2].map(|hour: u64| dir.path().join(name(1, AT.plus_ms(hour * 3_600_000))));
        fs::create_dir(&paths[0]).unwrap();
        (1..3).for_each(|at| written(&paths[at], 1));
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
        let empty = dir.path().join(name(1, AT.plus_ms(1_000)) + ".part");
        fs::write(&empty, "").unwrap();
        directory(dir.path()).remove_unfinished(&FORMER).unwrap();
        assert!(!empty.exists());
        assert!(!dir.path().join(part(1)).exists());
        assert!(others.iter().all(|name| dir.path().join(name).exists()));
    }

    #[test]
    fn clock_of_the_storage_does_not_make_a_backup_due() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name(1, AT));
        let mut directory = directory(dir.path());
        directory.last_made = Some((path.clone(), NOW));
        let newest = || directory.newest(CLUSTER, NOW).unwrap().map(|it| it.0);
        for seconds in [NOW - 172_800, NOW + 172_800] {
            written(&path, seconds);
            assert_eq!(newest(), Some(NOW));
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(newest(), None);
    }

    #[test]
    fn time_in_the_last_backup_counts_after_a_start() {
        let dir = tempfile::tempdir().unwrap();
        let made = AT.0 / 1_000;
        for (file, now, newest) in [
            (made - 172_800, made + 9, Some(made)),
            (made + 172_800, made + 9, Some(made)),
            (made, made - 172_800, None),
            // A node without a quorum backed up stale state.
            (made + 172_800, made + 172_809, Some(made + 172_800)),
        ] {
            written(&dir.path().join(name(1, AT)), file);
            let mut directory = directory(dir.path());
            directory.find_last_made(now).unwrap();
            let found = directory.newest(CLUSTER, now).unwrap();
            assert_eq!(found.map(|it| it.0), newest, "{file}");
        }
    }

    #[test]
    fn backup_is_due_when_the_newest_is_old() {
        let dir = tempfile::tempdir().unwrap();
        let newest = || directory(dir.path()).newest(CLUSTER, NOW).unwrap();
        let is_due = || is_due(newest().map(|it| it.0), NOW, 60);
        written_by(
            ClusterId(1),
            &dir.path().join(name(1, AT.plus_ms(5_000))),
            NOW,
        );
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
        assert!(
            directory(&dir.path().join("missing"))
                .newest(CLUSTER, NOW)
                .is_err()
        );
    }
}
