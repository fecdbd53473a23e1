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
const MOVING: &str = "FORMAT.moving";
/// A symlink from the source to the destination, created before the source's header is renamed.
const TARGET: &str = "FORMAT.target";
const MOVED: &str = "FORMAT.moved";

pub(super) fn has_store(data_dir: &Path) -> bool {
    data_dir.join(HEADER).exists()
}

/// Whether the directory is missing, is empty, or holds only an incomplete copy.
pub(super) fn is_free(data_dir: &Path) -> bool {
    data_dir.join(MOVING).exists()
        || entries(data_dir).map_or(!data_dir.exists(), |it| it.is_empty())
}

pub(super) fn move_data(from: &Path, to: &Path) -> io::Result<()> {
    if !is_free(to) {
        return Err(io::Error::other(format!("{} is not empty", to.display())));
    }
    match rename(from, to) {
        Err(_) if from.exists() => copy_and_delete(from, to, &mut || Ok(())),
        renamed => renamed,
    }
}

/// `after_step` lets tests interrupt the move.
fn copy_and_delete(
    from: &Path,
    to: &Path,
    between: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    clear(to, MOVING)?;
    remove(&from.join(TARGET))?;
    copy_files(from, to).inspect_err(|_| drop(clear(to, MOVING)))?;
    between()?;
    symlink(to, from.join(TARGET))?;
    if has_store(from) {
        rename(&from.join(HEADER), &from.join(MOVED))?;
        between()?;
        rename(&to.join(MOVING), &to.join(HEADER))?;
    } else {
        remove(&to.join(MOVING))?;
    }
    between()?;
    delete(from)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    match has_store(from) {
        true => copy(&from.join(HEADER), &to.join(MOVING))?,
        false => File::create(to.join(MOVING))?.sync_all()?,
    }
    for name in entries(from)?.iter().filter(|name| *name != HEADER) {
        copy(&from.join(name), &to.join(name))?;
    }
    File::open(to)?.sync_all()
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(from)?;
    if found.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if found.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, found.permissions())?;
        entries(from)?
            .iter()
            .try_for_each(|name| copy(&from.join(name), &to.join(name)))?;
    } else {
        fs::copy(from, to)?;
    }
    File::open(to)?.sync_all()
}

/// Completes or rolls back an interrupted move out of `from`.
pub(super) fn recover(from: &Path) -> io::Result<()> {
    let Ok(to) = fs::read_link(from.join(TARGET)) else {
        return Ok(());
    };
    let same = |ours: PathBuf, theirs: PathBuf| {
        fs::read(ours).is_ok_and(|it| fs::read(theirs).is_ok_and(|other| other == it))
    };
    if same(from.join(MOVED), to.join(HEADER)) {
        return delete(from);
    }
    if from.join(MOVED).exists() {
        rename(&from.join(MOVED), &from.join(HEADER))?;
    }
    remove(&from.join(TARGET))
}

/// Deletes the source directory, or only its contents if it is a mount point.
fn delete(from: &Path) -> io::Result<()> {
    let is_mark = |name: &&OsString| name.as_bytes().starts_with(HEADER.as_bytes());
    entries(from)?
        .iter()
        .filter(|name| !is_mark(name))
        .try_for_each(|name| remove(&from.join(name)))?;
    clear(from, TARGET)?;
    let _ = fs::remove_dir(from);
    Ok(())
}

/// Empties a directory, removing `marker` last.
fn clear(folder: &Path, mark: &str) -> io::Result<()> {
    let mut names = entries(folder)?;
    names.sort_by_key(|name| name == mark);
    names.iter().try_for_each(|name| remove(&folder.join(name)))
}

fn entries(folder: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    names
        .filter(|name| !name.as_ref().is_ok_and(|it| it == "lost+found"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_dir(path: &Path) {
        fs::create_dir_all(path.join("log")).unwrap();
        fs::write(path.join(HEADER), "store 1").unwrap();
        fs::write(path.join("log/db"), "entries").unwrap();
    }

    #[test]
    fn killed_move_leaves_one_whole_copy() {
        for steps in 0..=3 {
            let folder = tempfile::tempdir().unwrap();
            let (from, to) = (folder.path().join("from"), folder.path().join("to"));
            data_dir(&from);
            let mut left = 0..steps;
            let moved = copy_and_delete(&from, &to, &mut || {
                left.next().map(drop).ok_or(io::Error::other("killed"))
            });
            assert_eq!(moved.is_ok(), steps == 3);
            assert!(!(has_store(&from) && has_store(&to)));

            recover(&from).unwrap();
            assert_eq!([has_store(&from), has_store(&to)], [steps < 2, steps >= 2]);
            if has_store(&from) {
                move_data(&from, &to).unwrap();
            }
            assert_eq!(fs::read(to.join("log/db")).unwrap(), b"entries");
            assert_eq!(
                (entries(&to).unwrap().len(), has_store(&to), from.exists()),
                (2, true, false)
            );
        }
    }

    #[test]
    fn other_data_is_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let (from, to) = (folder.path().join("from"), folder.path().join("to"));
        data_dir(&from);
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
