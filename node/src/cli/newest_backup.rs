//! Opens the backup for `curfew restore` or `curfew backup check`: either a single file or the
//! newest intact backup in a directory or bucket.

use super::Console;
use super::args::PassphraseArgs;
use super::error::CliError;
use super::terminal::meter::Meter;
use super::terminal::show::clean;
use curfew_backup::{Backup, BackupError};
use curfew_server::boot::{BackupFiles, NewestBackups, newest_backups};
use std::path::{Path, PathBuf};

pub(super) struct OpenedBackup {
    pub(super) backup: Backup,
    pub(super) file: PathBuf,
    /// The directory or bucket, if the command has named one.
    pub(super) place: Option<PathBuf>,
}

pub(super) fn open_newest(
    console: &mut Console<'_>,
    files: &BackupFiles,
    path: &Path,
    passphrase: &PassphraseArgs,
) -> Result<OpenedBackup, CliError> {
    if !files.is_place(path) {
        let (backup, file) = (open(files, path)?, path.to_owned());
        return Ok(OpenedBackup {
            backup,
            file,
            place: None,
        });
    }
    let NewestBackups {
        files: found,
        notes,
    } = newest_backups(files, path, passphrase.passphrase_file.is_some())?;
    notes.iter().for_each(|note| console.note(&clean(note)));
    for file in found {
        match files.open(&file, progress()) {
            Ok(backup) => {
                return Ok(OpenedBackup {
                    backup,
                    file,
                    place: Some(path.to_owned()),
                });
            }
            Err(error @ (BackupError::Cut | BackupError::Damaged)) => {
                console.note(&clean(&format!(
                    "warning: {} {error}; trying the backup before it",
                    file.display()
                )));
            }
            Err(error) => return Err(CliError::Failed(format!("{} {error}", file.display()))),
        }
    }
    Err(CliError::Failed(format!(
        "{} has no intact backup of the cluster that wrote there most recently: use another copy",
        path.display()
    )))
}

/// Checks that the file is a complete backup.
pub(super) fn open(files: &BackupFiles, path: &Path) -> Result<Backup, CliError> {
    files
        .open(path, progress())
        .map_err(|error| CliError::Failed(format!("{} {error}", path.display())))
}

/// Shows the progress on a terminal. The bar disappears when the returned function is dropped.
pub(super) fn progress() -> impl FnMut(u64, u64) {
    let mut meter = None;
    move |done, all| {
        meter
            .get_or_insert_with(|| Meter::new("backup, MiB", all))
            .at(done, String::new())
    }
}
