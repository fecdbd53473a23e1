//! Writes files durably, in the only order that survives a power failure: write, sync, rename, sync
//! the directory.

use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The extension of a file that is not finished yet.
pub(crate) const PART: &str = "part";
/// The extension of a directory that has made way for a new one.
const OLD: &str = "old";

/// Makes what was written to the file of a database durable. The product uses [`RealSync`]; tests
/// use a sync that waits, counts or fails.
pub trait Syncer: Send + Sync + 'static {
    /// Returns once the bytes of `file`, which lies at `path`, are on stable storage.
    fn sync(&self, path: &Path, file: &File) -> io::Result<()>;
}

/// Calls `fdatasync`, which covers the bytes of the file, its length, and the cache of the drive.
pub struct RealSync;

impl Syncer for RealSync {
    fn sync(&self, _path: &Path, file: &File) -> io::Result<()> {
        file.sync_data()
    }
}

/// Replaces the content of the file at `path`. After any crash, a reader finds either the old bytes
/// or the new ones.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let part = part_of(path);
    write_synced(&part, bytes)?;
    rename(&part, path)
}

/// As [`replace`], for a file that must be written on a full disk too. The new bytes go into a
/// spare file. Then the two files swap names, and the old file becomes the next spare. This needs
/// no new room once [`keep_spare`] has created the first spare.
pub(crate) fn replace_with_spare(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let spare = part_of(path);
    write_over(&spare, bytes)?;
    match renameat_with(CWD, &spare, CWD, path, RenameFlags::EXCHANGE) {
        Ok(()) => sync_parent(path),
        // Not every file system can swap two names.
        Err(_) => rename(&spare, path),
    }
}

/// Puts the synced directory at [`part_of`] in the place of `dir`. After that, or after any crash,
/// [`settle_dir`] leaves either the old directory or the new one.
pub(crate) fn replace_dir(dir: &Path) -> io::Result<()> {
    let new = part_of(dir);
    match renameat_with(CWD, &new, CWD, dir, RenameFlags::EXCHANGE) {
        Ok(()) => sync_parent(dir),
        // Not every file system can swap two names.
        Err(_) => rename(dir, &dir.with_extension(OLD)).and_then(|()| rename(&new, dir)),
    }
}

/// Deletes what [`replace_dir`] has left. Takes the old directory back if the new one is not in place.
pub(crate) fn settle_dir(dir: &Path) -> io::Result<()> {
    let (old, part) = (dir.with_extension(OLD), part_of(dir));
    if !dir.exists() && old.exists() {
        rename(&old, dir)?;
    }
    // A killed process may have swapped the names without a sync.
    sync_parent(dir)?;
    remove(&old).and_then(|()| remove(&part))
}

/// Creates the spare file for [`replace_with_spare`], unless it exists with the right length.
pub(crate) fn keep_spare(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let spare = part_of(path);
    let is_there = fs::metadata(&spare).is_ok_and(|found| found.len() == bytes.len() as u64);
    if is_there {
        Ok(())
    } else {
        write_over(&spare, bytes)
    }
}

/// Overwrites the file in place, so that it needs no new room.
fn write_over(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private().create(true).truncate(false).open(path)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}

/// Writes and syncs a file that no reader trusts yet. The caller renames it afterwards.
pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private().create(true).truncate(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// The options for every file of the store: only its owner may read and write it.
pub(crate) fn private() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(0o600);
    options
}

/// Takes the permissions of all other users away from `path` and everything below it. It is no
/// error if a file is missing or disappears meanwhile.
pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    match close(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        closed => closed,
    }
}

fn close(path: &Path) -> io::Result<()> {
    let meta = fs::symlink_metadata(path)?;
    if meta.is_symlink() {
        return Ok(());
    }
    let mode = meta.permissions().mode() & 0o7777;
    if mode & 0o077 != 0 {
        fs::set_permissions(path, Permissions::from_mode(mode & 0o700))?;
    }
    if meta.is_dir() {
        for entry in fs::read_dir(path)? {
            make_private(&entry?.path())?;
        }
    }
    Ok(())
}

/// Deletes a file, or a directory with its content. Succeeds if there is nothing at `path`.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Renames a synced file, and makes the new name durable.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// The temporary path at which the new bytes for `path` are written first.
pub(crate) fn part_of(path: &Path) -> PathBuf {
    let mut name = path.file_name().map(OsString::from).unwrap_or_default();
    name.push(".");
    name.push(PART);
    path.with_file_name(name)
}

/// Makes the names inside a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Makes the name of `path` durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => sync_dir(Path::new(".")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_replaced_as_a_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        replace(&path, b"old, and longer").unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(part_of(&path), dir.path().join("marker.part"));
    }

    #[test]
    fn file_and_spare_swap_names() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        for bytes in [&b"one"[..], b"two, and longer", b"3"] {
            replace_with_spare(&path, bytes).unwrap();
            assert_eq!(fs::read(&path).unwrap(), bytes);
            keep_spare(&path, bytes).unwrap();
            assert_eq!(
                fs::metadata(part_of(&path)).unwrap().len(),
                bytes.len() as u64
            );
        }
    }
}
