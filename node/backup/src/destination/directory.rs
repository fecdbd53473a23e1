//! Naming and retention of scheduled backups in a directory or bucket.

use super::files::{BackupFiles, PendingBackup};
use super::old_formats;
use crate::bucket::is_s3;
use crate::format::{BackupError, BackupHeader};
use curfew_model::domain::{ClusterId, NodeId, Timestamp};
use rustix::fs::{Access, access};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// How far in the future a file's timestamp may be before it is considered wrong. A storage
/// provider's clock can be off by minutes.
const CLOCK_SKEW_MAX_SECONDS: u64 = 3_600;
const NAME_ATTEMPTS_MAX: usize = 60;
const SUFFIX: &str = ".backup";
const UNFINISHED_SUFFIX: &str = ".backup.part";

/// Checks that the backup directory is writable, without modifying it. S3 destinations are not
/// checked.
pub fn check_backup_directory(directory: &Path) -> Result<(), String> {
    if is_s3(directory) {
        return Ok(());
    }
    let can_write = || Ok(access(directory, Access::WRITE_OK | Access::EXEC_OK)?);
    fs::read_dir(directory).and_then(|_| can_write()).map_err(|error| {
        format!("backup.directory, {}, cannot be used: {error}; create the directory, and let the user of the node write to it", directory.display())
    })
}

pub(crate) fn is_due(newest: Option<u64>, now_seconds: u64, interval_seconds: u64) -> bool {
    newest.is_none_or(|modified_at| now_seconds.saturating_sub(modified_at) >= interval_seconds)
}

/// The scheduled backups of a node.
#[derive(Clone)]
pub(crate) struct BackupDirectory {
    pub(crate) files: BackupFiles,
    pub(crate) path: PathBuf,
    pub(crate) node: NodeId,
    /// The path and local Unix time, in seconds, of this node's last backup. Used to correct for
    /// the storage's clock skew.
    pub(crate) last_backup: Option<(PathBuf, u64)>,
}

/// Identifies former members, whose old backups the remaining nodes delete.
pub(crate) struct Membership<'a> {
    pub(crate) cluster: ClusterId,
    pub(crate) has_left: &'a dyn Fn(NodeId) -> bool,
}

struct ScheduledBackup {
    node: NodeId,
    path: PathBuf,
    /// Unix time in seconds.
    modified_at: u64,
}

/// A file that may belong to this cluster, with the result of reading its header.
type Candidate = (ScheduledBackup, Result<BackupHeader, BackupError>);

fn file_name(node: NodeId, at: Timestamp) -> String {
    let time: String = at
        .to_string()
        .chars()
        .take_while(|c| *c != '.')
        .filter(|c| !matches!(c, '-' | ':'))
        .collect();
    format!("curfew-{node}-{time}Z{SUFFIX}")
}

/// Returns the node that wrote the file with this name, or `None` if it is not a scheduled backup.
fn parse_node_id(name: &str, suffix: &str) -> Option<NodeId> {
    let (node, time) = name
        .strip_prefix("curfew-")?
        .strip_suffix(suffix)?
        .split_once('-')?;
    let id: NodeId = node.parse().ok()?;
    (is_timestamp(time) && id.to_string() == node).then_some(id)
}

/// Whether `text` looks like `20260101T100000Z`. This excludes copies that an operator has renamed.
fn is_timestamp(text: &str) -> bool {
    text.len() == 16
        && text.bytes().enumerate().all(|(index, byte)| match index {
            8 => byte == b'T',
            15 => byte == b'Z',
            _ => byte.is_ascii_digit(),
        })
}

impl BackupDirectory {
    fn list_backups(&self, suffix: &str) -> io::Result<Vec<ScheduledBackup>> {
        let entries = self.files.list(&self.path)?;
        let skew_seconds = self.last_backup.as_ref().and_then(|(path, local_time)| {
            let (_, modified_at) = entries.iter().find(|entry| path.ends_with(&entry.0))?;
            local_time.checked_signed_diff(*modified_at)
        });
        let parse_entry = |(name, modified_at): (String, u64)| {
            Some(ScheduledBackup {
                node: parse_node_id(&name, suffix)?,
                path: self.path.join(name),
                modified_at: modified_at.saturating_add_signed(skew_seconds.unwrap_or(0)),
            })
        };
        Ok(entries.into_iter().filter_map(parse_entry).collect())
    }

    /// Starts a backup. If the name is taken, such as by another cluster's node with the same ID,
    /// its timestamp is advanced by a second.
    pub(crate) fn create(&self, mut at: Timestamp) -> io::Result<(PathBuf, PendingBackup)> {
        let existing = self.list_backups(SUFFIX)?;
        for _ in 0..NAME_ATTEMPTS_MAX {
            let path = self.path.join(file_name(self.node, at));
            if existing.iter().all(|backup| backup.path != path) {
                match self.files.create(&path) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    result => return Ok((path, result?)),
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
    pub(crate) fn newest(
        &self,
        cluster: ClusterId,
        now_seconds: u64,
    ) -> io::Result<Option<(u64, BackupHeader)>> {
        let mut backups = self.list_backups(SUFFIX)?;
        backups.retain(|backup| {
            backup.node == self.node && age_key(backup.modified_at, now_seconds) > 0
        });
        backups.sort_by_cached_key(|backup| (backup.modified_at, backup.path.clone()));
        Ok(backups.iter().rev().find_map(|backup| {
            let header = self.files.header(&backup.path).ok()?;
            (header.cluster == cluster).then_some((backup.modified_at, header))
        }))
    }

    /// Detects a wrong storage clock after a restart: the newest backup's modification time is in
    /// the future, or earlier than its header's time. In that case, sets `last_backup` from the
    /// header's time, unless that is also in the future.
    pub(crate) fn init_last_backup(&mut self, now_seconds: u64) -> io::Result<()> {
        let mut backups = self.list_backups(SUFFIX)?;
        backups.retain(|backup| backup.node == self.node);
        if let Some(last) = backups
            .iter()
            .max_by_key(|backup| (backup.modified_at, &backup.path))
            && let Ok(header) = self.files.header(&last.path)
            && age_key(last.modified_at, now_seconds) < age_key(header.at.0 / 1_000, now_seconds)
        {
            self.last_backup = Some((last.path.clone(), header.at.0 / 1_000));
        }
        Ok(())
    }

    /// Deletes the incomplete files that nodes left behind when they were killed during a backup.
    pub(crate) fn remove_unfinished(&self, membership: &Membership<'_>) -> io::Result<()> {
        let mut candidates = self.candidates(UNFINISHED_SUFFIX, membership)?;
        // A power failure can leave an empty file. Deleting it is safe, whichever cluster wrote it.
        let is_empty = |path: &Path| {
            let result = self
                .files
                .reader(path)
                .and_then(|mut file| file.read(&mut [0]));
            matches!(result, Ok(0))
        };
        let empty = candidates.extract_if(.., |(file, _)| is_empty(&file.path));
        let results = empty.map(|(file, _)| self.files.remove(&file.path));
        let result = results.fold(Ok(()), io::Result::and);
        self.remove_readable(&candidates, &BTreeSet::new())
            .and(result)
    }

    /// Deletes backups, except for this node's newest `keep`, and one for each of the last `keep`
    /// intervals. The latter may come from former members, and unscheduled backups can't displace them.
    pub(crate) fn remove_old(
        &self,
        now_seconds: u64,
        keep: usize,
        interval_seconds: u64,
        membership: &Membership<'_>,
    ) -> io::Result<()> {
        let backups = self.list_oldest_first(now_seconds, membership)?;
        let readable = backups.iter().rev().filter(|(_, header)| header.is_ok());
        let readable = readable.map(|(file, _)| file);
        let own = readable.clone().filter(|file| file.node == self.node);
        let mut kept: BTreeSet<_> = own.take(keep).map(|file| &*file.path).collect();
        let span_seconds = interval_seconds * (keep as u64).saturating_sub(1);
        let mut last_interval = None;
        for file in readable.filter(|file| age_key(file.modified_at, now_seconds) > 0) {
            // Fixed boundaries make every node choose the same files, at every cleanup.
            let interval = Some(file.modified_at / interval_seconds);
            let is_oldest = now_seconds.saturating_sub(file.modified_at) >= span_seconds;
            if std::mem::replace(&mut last_interval, interval) != interval || is_oldest {
                kept.insert(&file.path);
            }
            if is_oldest {
                break;
            }
        }
        self.remove_readable(&backups, &kept)
    }

    /// Deletes the revocation log files that none of the retained backups needs.
    pub(crate) fn prune_revocation_log(
        &self,
        now_seconds: u64,
        keep: usize,
        membership: &Membership<'_>,
    ) -> io::Result<()> {
        let backups = self.list_oldest_first(now_seconds, membership)?;
        // Keep all log files if one of the newest `keep` backups is unreadable. That backup may
        // belong to this cluster and need any of them.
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
        let mut log_files = old_formats::list(&self.files, &self.path)?;
        log_files.retain(|file| {
            let is_old = || match file.next_after {
                Some(next) => next <= oldest,
                None => self
                    .files
                    .header(&file.path)
                    .is_ok_and(|header| header.index < oldest),
            };
            file.cluster == membership.cluster
                && (file.node == self.node || (membership.has_left)(file.node))
                && is_old()
        });
        let results = log_files.iter().map(|file| file.remove(&self.files));
        results.fold(Ok(()), io::Result::and)
    }

    /// Lists the files of this node and former members, excluding other clusters' files. Clusters
    /// can share a directory and node IDs, so only the header identifies the owner.
    fn candidates(&self, suffix: &str, membership: &Membership<'_>) -> io::Result<Vec<Candidate>> {
        let mut files = self.list_backups(suffix)?;
        files.retain(|file| file.node == self.node || (membership.has_left)(file.node));
        let with_header = files.into_iter().filter_map(|file| {
            let header = self.files.header(&file.path);
            let is_foreign = matches!(&header, Ok(header) if header.cluster != membership.cluster);
            (!is_foreign).then_some((file, header))
        });
        Ok(with_header.collect())
    }

    fn list_oldest_first(
        &self,
        now_seconds: u64,
        membership: &Membership<'_>,
    ) -> io::Result<Vec<Candidate>> {
        let mut backups = self.candidates(SUFFIX, membership)?;
        backups.sort_by_cached_key(|(file, _)| {
            let age = age_key(file.modified_at, now_seconds);
            (age, file.path.clone())
        });
        Ok(backups)
    }

    /// Deletes the files that are not in `kept`. A file with an unreadable header may belong to
    /// another cluster, so it is reported instead of deleted. Continues after an error, and reports
    /// all of them together.
    fn remove_readable(&self, candidates: &[Candidate], kept: &BTreeSet<&Path>) -> io::Result<()> {
        let mut errors = Vec::new();
        for (file, header) in candidates.iter().rev() {
            if let Err(error) = header {
                errors.push(io::Error::other(format!(
                    "{} was kept because its cluster is unknown. The file {error}",
                    file.path.display()
                )));
            } else if !kept.contains(&*file.path) {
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
fn age_key(modified_at: u64, now_seconds: u64) -> u64 {
    if modified_at > now_seconds.saturating_add(CLOCK_SKEW_MAX_SECONDS) {
        0
    } else {
        modified_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::BackupKeySource;
    use curfew_model::domain::{LogIndex, Position};
    use std::time::Duration;

    const AT: Timestamp = Timestamp(1_767_261_600_123);
    const NOW: u64 = 1_800_000_000;
    const DAY: u64 = 86_400;
    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);
    /// Node 2 has left the cluster.
    const MEMBERSHIP: Membership<'static> = Membership {
        cluster: CLUSTER,
        has_left: &|node| node == 2,
    };

    fn directory(path: &Path) -> BackupDirectory {
        BackupDirectory {
            files: BackupFiles::default(),
            path: path.to_owned(),
            node: 1,
            last_backup: None,
        }
    }

    /// Writes a backup with the given modification time.
    fn write_backup(path: &Path, seconds: u64) {
        write_cluster_backup(CLUSTER, path, seconds);
    }

    fn write_cluster_backup(cluster: ClusterId, path: &Path, seconds: u64) {
        write_backup_at_index(cluster, 1, path, seconds);
    }

    fn write_backup_at_index(cluster: ClusterId, index: LogIndex, path: &Path, seconds: u64) {
        let header = BackupHeader {
            history: None,
            after: None,
            config_fingerprint: None,
            cluster,
            index,
            at: AT,
            release: String::new(),
            content_bytes: 0,
            key_source: BackupKeySource::Passphrase { rounds: 1 },
            salt: [0; 32],
        };
        fs::write(path, header.encode()).unwrap();
        let file = fs::File::options().write(true).open(path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(seconds))
            .unwrap();
    }

    #[test]
    fn cleanup_removes_only_this_nodes_old_backups() {
        let dir = tempfile::tempdir().unwrap();
        let names: Vec<String> = (0..4)
            .map(|hour| file_name(1, AT.plus_ms(hour * 3_600_000)))
            .collect();
        assert_eq!(names[0], "curfew-1-20260101T100000Z.backup");
        // Cluster time was set back before the last backup, so its file is the oldest. The clock
        // was a year ahead when the third was written.
        for (name, seconds) in names
            .iter()
            .zip([NOW - 100, NOW - 50, NOW + 31_536_000, NOW - 200])
        {
            write_backup(&dir.path().join(name), seconds);
        }
        let others = [
            "curfew-11-20260101T100000Z.backup",
            "curfew-1-notes.txt",
            "curfew-1-before-upgrade.backup",
        ];
        others
            .iter()
            .for_each(|name| write_backup(&dir.path().join(name), 1));
        directory(dir.path())
            .remove_old(NOW, 2, DAY, &MEMBERSHIP)
            .unwrap();
        let exists = |name: &str| dir.path().join(name).exists();
        assert_eq!(
            names.iter().map(|name| exists(name)).collect::<Vec<_>>(),
            [true, true, false, false]
        );
        assert!(others.into_iter().all(exists));
    }

    #[test]
    fn each_interval_keeps_a_backup_whatever_the_membership() {
        // A machine lasts for this many days, and backs up this often each day.
        for (lifetime, per_day, files_max) in [(99, 1, 7), (1, 1, 7), (3, 1, 7), (99, 4, 13)] {
            let dir = tempfile::tempdir().unwrap();
            let mut directory = directory(dir.path());
            let foreign = [(1, ClusterId(1)), (99, CLUSTER)].map(|(node, cluster)| {
                let path = dir.path().join(file_name(node, AT));
                write_cluster_backup(cluster, &path, 1);
                path
            });
            for number in 0..20 * per_day {
                let (day, now) = (number / per_day, NOW + number * DAY / per_day);
                let node = 1 + day / lifetime;
                directory.node = node;
                write_backup(
                    &dir.path().join(file_name(node, Timestamp(now * 1_000))),
                    now,
                );
                let membership = Membership {
                    cluster: CLUSTER,
                    has_left: &|other| other < node,
                };
                directory.remove_old(now, 7, DAY, &membership).unwrap();
                let files = directory.list_oldest_first(now, &membership).unwrap();
                let days: BTreeSet<_> =
                    (files.iter().map(|(file, _)| file.modified_at / DAY)).collect();
                assert!(
                    (0..=day.min(6)).all(|ago| days.contains(&(now / DAY - ago))),
                    "{days:?}"
                );
                assert!(files.len() <= files_max, "{} files", files.len());
            }
            assert!(foreign.iter().all(|path| path.exists()));
        }
    }

    #[test]
    fn revocation_log_is_deleted_up_to_the_oldest_backup() {
        let dir = tempfile::tempdir().unwrap();
        write_backup_at_index(CLUSTER, 9, &dir.path().join(file_name(1, AT)), NOW);
        fs::create_dir(dir.path().join("revocations")).unwrap();
        let log_files = [(1, 2), (1, 8), (2, 4)].map(|(node, index)| {
            let cluster = CLUSTER;
            let path = old_formats::path(dir.path(), node, Position { cluster, index });
            write_backup_at_index(cluster, index + 2, &path, NOW);
            path
        });
        directory(dir.path())
            .prune_revocation_log(NOW, 1, &MEMBERSHIP)
            .unwrap();
        assert_eq!(log_files.map(|path| path.exists()), [false, true, false]);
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
            let path = |hour: u64| dir.path().join(file_name(1, AT.plus_ms(hour * 3_600_000)));
            let unreadable = path(0);
            let unfinished = path(0).with_added_extension("part");
            damage(&unreadable)
                .and(damage_unfinished(&unfinished))
                .unwrap();
            let mut directory = directory(dir.path());

            // An unreadable file does not prevent the first backup.
            directory.init_last_backup(NOW).unwrap();
            assert!(directory.newest(CLUSTER, NOW).unwrap().is_none());

            (1..=3).for_each(|hour| write_backup(&path(hour), NOW + hour));
            for (result, retained_path) in [
                (directory.remove_old(NOW, 2, DAY, &MEMBERSHIP), &unreadable),
                (directory.remove_unfinished(&MEMBERSHIP), &unfinished),
            ] {
                let message = result.unwrap_err().to_string();
                assert!(message.starts_with(&format!("{} was kept", retained_path.display())));
                assert!(retained_path.exists());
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
        fs::write(dir.path().join(file_name(1, AT)), "").unwrap();
        let newest = dir.path().join(file_name(1, AT.plus_ms(1_000)));
        write_backup_at_index(CLUSTER, 9, &newest, NOW);
        fs::create_dir(dir.path().join("revocations")).unwrap();
        let [old_log, _current_log] = [2, 4].map(|index| {
            let cluster = CLUSTER;
            let path = old_formats::path(dir.path(), 1, Position { cluster, index });
            write_backup_at_index(cluster, index + 2, &path, NOW);
            path
        });
        for (keep, is_kept) in [(2, true), (1, false)] {
            let directory = directory(dir.path());
            directory
                .prune_revocation_log(NOW, keep, &MEMBERSHIP)
                .unwrap();
            assert_eq!(old_log.exists(), is_kept, "keep = {keep}");
        }
    }

    #[test]
    fn backups_in_same_second_get_unique_names() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [0, 1_000, 2_000].map(|ms| dir.path().join(file_name(1, AT.plus_ms(ms))));
        write_cluster_backup(ClusterId(1), &paths[0], NOW);
        let unfinished = [(); 2].map(|()| directory(dir.path()).create(AT).unwrap());
        assert_eq!(unfinished.map(|backup| backup.0), paths[1..]);
    }

    #[test]
    fn cleanup_continues_after_undeletable_backup() {
        let dir = tempfile::tempdir().unwrap();
        let paths =
            [0, 1, 2].map(|hour: u64| dir.path().join(file_name(1, AT.plus_ms(hour * 3_600_000))));
        fs::create_dir(&paths[0]).unwrap();
        (1..3).for_each(|index| write_backup(&paths[index], 1));
        let message = directory(dir.path())
            .remove_old(NOW, 1, DAY, &MEMBERSHIP)
            .unwrap_err()
            .to_string();
        assert!(message.contains(paths[0].to_str().unwrap()), "{message}");
        assert_eq!(paths.map(|path| path.exists()), [true, false, true]);
    }

    #[test]
    fn check_reports_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check_backup_directory(dir.path()), Ok(()));
        let message = check_backup_directory(&dir.path().join("missing")).unwrap_err();
        assert!(
            message.contains("backup.directory, ")
                && message.contains("missing, cannot be used: No such file"),
            "{message}"
        );
    }

    #[test]
    fn unfinished_backups_of_this_node_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let unfinished_name = |node| format!("{}.part", file_name(node, AT));
        let others = [
            unfinished_name(11),
            file_name(1, AT),
            "curfew-1-before-upgrade.backup.part".to_owned(),
        ];
        others
            .iter()
            .chain([&unfinished_name(1)])
            .for_each(|name| write_backup(&dir.path().join(name), NOW));
        let empty = dir.path().join(file_name(1, AT.plus_ms(1_000)) + ".part");
        fs::write(&empty, "").unwrap();
        directory(dir.path())
            .remove_unfinished(&MEMBERSHIP)
            .unwrap();
        assert!(!empty.exists());
        assert!(!dir.path().join(unfinished_name(1)).exists());
        assert!(others.iter().all(|name| dir.path().join(name).exists()));
    }

    #[test]
    fn storage_clock_skew_does_not_trigger_backup() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(file_name(1, AT));
        let mut directory = directory(dir.path());
        directory.last_backup = Some((path.clone(), NOW));
        let newest = || {
            directory
                .newest(CLUSTER, NOW)
                .unwrap()
                .map(|backup| backup.0)
        };
        for seconds in [NOW - 172_800, NOW + 172_800] {
            write_backup(&path, seconds);
            assert_eq!(newest(), Some(NOW));
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(newest(), None);
    }

    #[test]
    fn header_time_overrides_implausible_mtime_after_restart() {
        let dir = tempfile::tempdir().unwrap();
        let header_time = AT.0 / 1_000;
        for (modified_at, now, expected) in [
            (header_time - 172_800, header_time + 9, Some(header_time)),
            (header_time + 172_800, header_time + 9, Some(header_time)),
            (header_time, header_time - 172_800, None),
            // A node without a quorum backed up stale state.
            (
                header_time + 172_800,
                header_time + 172_809,
                Some(header_time + 172_800),
            ),
        ] {
            write_backup(&dir.path().join(file_name(1, AT)), modified_at);
            let mut directory = directory(dir.path());
            directory.init_last_backup(now).unwrap();
            let actual = directory.newest(CLUSTER, now).unwrap();
            assert_eq!(actual.map(|backup| backup.0), expected, "{modified_at}");
        }
    }

    #[test]
    fn backup_is_due_after_interval() {
        let dir = tempfile::tempdir().unwrap();
        let newest = || directory(dir.path()).newest(CLUSTER, NOW).unwrap();
        let is_due = || is_due(newest().map(|backup| backup.0), NOW, 60);
        write_cluster_backup(
            ClusterId(1),
            &dir.path().join(file_name(1, AT.plus_ms(5_000))),
            NOW,
        );
        assert!(is_due());
        let path = dir.path().join(file_name(1, AT));
        for (seconds, due) in [
            (NOW - 60, true),
            (NOW - 59, false),
            (NOW + CLOCK_SKEW_MAX_SECONDS, false),
            (NOW + CLOCK_SKEW_MAX_SECONDS + 1, true),
        ] {
            write_backup(&path, seconds);
            assert_eq!(is_due(), due, "{seconds}");
        }
        assert!(
            directory(&dir.path().join("missing"))
                .newest(CLUSTER, NOW)
                .is_err()
        );
    }
}
