//! Finds the backups in a directory or a bucket that a restore should try.

use crate::boot::BootError;
use crate::boot::backups::files::BackupFiles;
use crate::boot::backups::parts;
use curfew_backup::{BackupError, BackupHeader, Protection};
use curfew_state::INDEX_GAP;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The backups of the cluster that has last written to a place.
#[derive(Debug)]
pub struct NewestBackups {
    /// The newest first. There is at least one.
    pub files: Vec<PathBuf>,
    /// What else the place has, for the operator.
    pub notes: Vec<String>,
}

/// Reads the header of each file. Backups with a passphrase count only with `has_passphrase`.
///
/// # Errors
/// The place cannot be read, or has no backup. Or the cluster that has last written there may be an
/// old one that was started by mistake: two have written in turns, or another one was restored more often.
pub fn newest_backups(
    files: &BackupFiles,
    destination: &Path,
    has_passphrase: bool,
) -> Result<NewestBackups, BootError> {
    let refuse = |why: String| BootError::Restore(format!("{} {why}", destination.display()));
    let unreadable = |error: io::Error| match error.kind() {
        io::ErrorKind::PermissionDenied => refuse(format!(
            "cannot be read: {error}; run the command with sudo"
        )),
        _ => refuse(format!("cannot be read: {error}")),
    };
    let (mut found, mut notes) = (Vec::<(BackupHeader, PathBuf)>::new(), Vec::new());
    for (name, _) in files.list(destination).map_err(unreadable)? {
        let path = destination.join(&name);
        let is_named_backup = path.extension().is_some_and(|it| it == "backup");
        if path.extension().is_some_and(|it| it == "part") || path.exists() && !path.is_file() {
            continue;
        }
        match files.header(&path) {
            Ok(header) if header.after.is_some() => {}
            Ok(BackupHeader {
                protection: Protection::Passphrase { .. },
                ..
            }) if !has_passphrase => {
                notes.push(format!(
                    "{} is left out: it needs --passphrase-file",
                    path.display()
                ));
            }
            Ok(header) => found.push((header, path)),
            Err(BackupError::Foreign | BackupError::Io(_)) if !is_named_backup => {}
            Err(error) => notes.push(format!("warning: {} {error}", path.display())),
        }
    }
    found.sort_by_key(|(header, _)| Reverse((header.index, header.at)));

    let mut last_parts = parts::list(files, destination).map_err(unreadable)?;
    last_parts.retain(|part| part.next_after.is_none());
    let of_parts = last_parts
        .iter()
        .filter_map(|it| files.header(&it.path).ok());
    let written: Vec<BackupHeader> = of_parts
        .chain(found.iter().map(|(it, _)| it.clone()))
        .collect();
    let Some(&BackupHeader { cluster, index, .. }) = written.iter().max_by_key(|it| it.at) else {
        notes.insert(0, "has no backup that can be read".to_owned());
        return Err(refuse(notes.join("\n")));
    };
    let own_times = found.iter().filter(|(it, _)| it.cluster == cluster);
    let own_since = own_times.map(|(it, _)| it.at).min();
    let overlaps =
        |it: &BackupHeader| it.cluster != cluster && own_since.is_some_and(|at| at < it.at);
    let later = written
        .iter()
        .find(|it| it.index / INDEX_GAP > index / INDEX_GAP);
    if later.is_some() || found.iter().any(|(it, _)| overlaps(it)) {
        let mut why = choose_a_cluster(&found, destination);
        if let Some(BackupHeader { cluster: lost, .. }) =
            later.filter(|later| found.iter().all(|(it, _)| it.cluster != later.cluster))
        {
            why += &format!(
                "\nThe later cluster {lost} has logouts there, but no backup. They count in a restore, but some may be missing. To end all \
                 sessions, leave out --revocations. If that cluster was a mistake, delete its files, revocations/{lost}-*"
            );
        }
        return Err(refuse(why));
    }
    let (mut own, mut seen) = (Vec::new(), BTreeSet::new());
    for (header, path) in found {
        if header.cluster == cluster {
            own.push(path);
        } else if seen.insert(header.cluster) {
            notes.push(format!(
                "the cluster {} has also written here, with a backup of {}. To restore that one, run `curfew restore {} --revocations {}`",
                header.cluster,
                header.at,
                path.display(),
                destination.display()
            ));
        }
    }
    if own.is_empty() {
        let why = format!(
            "has logouts of the cluster {cluster}, which has last written there, but no backup of it"
        );
        notes.insert(0, why);
        return Err(refuse(notes.join("\n")));
    }
    Ok(NewestBackups { files: own, notes })
}

/// `found` has the backups with the highest index first.
fn choose_a_cluster(found: &[(BackupHeader, PathBuf)], destination: &Path) -> String {
    let mut seen = BTreeSet::new();
    let newest = found.iter().filter(|(it, _)| seen.insert(it.cluster));
    let choices = newest.map(|(BackupHeader { cluster, index, at, .. }, path)| {
        let (path, destination) = (path.display(), destination.display());
        format!("\n  cluster {cluster}, index {index}, {at}: curfew restore {path} --revocations {destination}")
    });
    format!(
        "has files of several clusters, and an old one may have been started again. Choose one: the cluster that your applications have last used. A restore or a recovery raises the index:{}",
        choices.collect::<String>()
    )
}
