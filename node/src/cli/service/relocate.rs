//! Moves a data directory. At no point can both copies be used to start a node, and if the process
//! is killed, [`recover`] restores the header of one of them.
//!
//! A move between file systems has these steps: copy everything, with the header named
//! `FORMAT.moving`; rename the old header to `FORMAT.moved`; rename the new header; delete the old
//! files.

use crate::cli::files::{remove, rename};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

const HEADER: &str = "FORMAT";
/// The destination's header while the copy is in progress.
const PENDING_HEADER: &str = "FORMAT.moving";
/// A symlink from the source to the destination, created before the source's header is renamed.
const TARGET_LINK: &str = "FORMAT.target";
const RETIRED_HEADER: &str = "FORMAT.moved";

pub(super) fn has_store(data_dir: &Path) -> bool {
    data_dir.join(HEADER).exists()
}

/// Whether the directory is missing, is empty, or holds only an incomplete copy.
pub(super) fn is_available(data_dir: &Path) -> bool {
    data_dir.join(PENDING_HEADER).exists()
        || list_dir(data_dir).map_or(!data_dir.exists(), |names| names.is_empty())
}

pub(super) fn move_data(from: &Path, to: &Path) -> io::Result<()> {
    if !is_available(to) {
        return Err(io::Error::other(format!("{} is not empty", to.display())));
    }
    match rename(from, to) {
        Err(_) if from.exists() => copy_and_delete(from, to, &mut || Ok(())),
        result => result,
    }
}

/// `after_step` lets tests interrupt the move.
fn copy_and_delete(
    from: &Path,
    to: &Path,
    after_step: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    clear_dir(to, PENDING_HEADER)?;
    remove(&from.join(TARGET_LINK))?;
    copy_files(from, to).inspect_err(|_| drop(clear_dir(to, PENDING_HEADER)))?;
    after_step()?;
    symlink(to, from.join(TARGET_LINK))?;
    if has_store(from) {
        rename(&from.join(HEADER), &from.join(RETIRED_HEADER))?;
        after_step()?;
        rename(&to.join(PENDING_HEADER), &to.join(HEADER))?;
    } else {
        remove(&to.join(PENDING_HEADER))?;
    }
    after_step()?;
    delete_source(from)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    if has_store(from) {
        copy_recursive(&from.join(HEADER), &to.join(PENDING_HEADER))?
    } else {
        File::create(to.join(PENDING_HEADER))?.sync_all()?
    }
    for name in list_dir(from)?.iter().filter(|name| *name != HEADER) {
        copy_recursive(&from.join(name), &to.join(name))?;
    }
    File::open(to)?.sync_all()
}

fn copy_recursive(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    if metadata.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if metadata.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, metadata.permissions())?;
        list_dir(from)?
            .iter()
            .try_for_each(|name| copy_recursive(&from.join(name), &to.join(name)))?;
    } else {
        fs::copy(from, to)?;
    }
    File::open(to)?.sync_all()
}

/// Completes or rolls back an interrupted move out of `from`.
pub(super) fn recover(from: &Path) -> io::Result<()> {
    let Ok(to) = fs::read_link(from.join(TARGET_LINK)) else {
        return Ok(());
    };
    let files_equal = |first: PathBuf, second: PathBuf| {
        fs::read(first).is_ok_and(|contents| fs::read(second).is_ok_and(|other| other == contents))
    };
    if files_equal(from.join(RETIRED_HEADER), to.join(HEADER)) {
        return delete_source(from);
    }
    if from.join(RETIRED_HEADER).exists() {
        rename(&from.join(RETIRED_HEADER), &from.join(HEADER))?;
    }
    remove(&from.join(TARGET_LINK))
}

/// Deletes the source directory, or only its contents if it is a mount point.
fn delete_source(from: &Path) -> io::Result<()> {
    let is_marker = |name: &&OsString| name.as_bytes().starts_with(HEADER.as_bytes());
    list_dir(from)?
        .iter()
        .filter(|name| !is_marker(name))
        .try_for_each(|name| remove(&from.join(name)))?;
    clear_dir(from, TARGET_LINK)?;
    let _ = fs::remove_dir(from);
    Ok(())
}

/// Empties a directory, removing `marker` last.
fn clear_dir(dir: &Path, marker: &str) -> io::Result<()> {
    let mut names = list_dir(dir)?;
    names.sort_by_key(|name| name == marker);
    names.iter().try_for_each(|name| remove(&dir.join(name)))
}

fn list_dir(dir: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
    names
        .filter(|name| !name.as_ref().is_ok_and(|name| name == "lost+found"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_data_dir(path: &Path) {
        fs::create_dir_all(path.join("log")).unwrap();
        fs::write(path.join(HEADER), "store 1").unwrap();
        fs::write(path.join("log/db"), "entries").unwrap();
    }

    #[test]
    fn interrupted_move_leaves_exactly_one_intact_copy() {
        for steps in 0..=3 {
            let dir = tempfile::tempdir().unwrap();
            let from = dir.path().join("from");
            let to = dir.path().join("to");
            create_data_dir(&from);
            let mut remaining = 0..steps;
            let result = copy_and_delete(&from, &to, &mut || {
                remaining.next().map(drop).ok_or(io::Error::other("killed"))
            });
            assert_eq!(result.is_ok(), steps == 3);
            assert!(!(has_store(&from) && has_store(&to)));

            recover(&from).unwrap();
            assert_eq!([has_store(&from), has_store(&to)], [steps < 2, steps >= 2]);
            if has_store(&from) {
                move_data(&from, &to).unwrap();
            }
            assert_eq!(fs::read(to.join("log/db")).unwrap(), b"entries");
            assert_eq!(
                (list_dir(&to).unwrap().len(), has_store(&to), from.exists()),
                (2, true, false)
            );
        }
    }

    #[test]
    fn move_fails_if_destination_is_not_empty() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        create_data_dir(&from);
        fs::create_dir(&to).unwrap();
        fs::write(to.join("cluster.secret"), "the only copy").unwrap();
        assert!(
            move_data(&from, &to)
                .unwrap_err()
                .to_string()
                .ends_with("is not empty")
        );
        assert!(has_store(&from) && to.join("cluster.secret").exists());
    }
}
