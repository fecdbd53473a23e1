//! Writes files durably, in the only order that survives a power failure: write, sync, rename, sync
//! the directory.

use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

pub(crate) const TEMP_EXTENSION: &str = "part";
/// The extension of a directory that is being replaced.
const OLD_EXTENSION: &str = "old";

/// Syncs a file to disk. Production code uses [`DataSyncer`]; tests substitute an implementation
/// that stalls, counts, or fails.
pub trait Syncer: Send + Sync + 'static {
    /// Blocks until the contents of `file` are on stable storage.
    fn sync(&self, path: &Path, file: &File) -> io::Result<()>;
}

/// Calls `fdatasync`, which persists the file's contents and length and flushes the drive's cache.
pub struct DataSyncer;

impl Syncer for DataSyncer {
    fn sync(&self, _path: &Path, file: &File) -> io::Result<()> {
        file.sync_data()
    }
}

/// Replaces a file atomically: after a crash, it has either the old or the new contents.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp_file = temp_path(path);
    write_and_sync(&temp_file, bytes)?;
    rename(&temp_file, path)
}

/// Like [`replace`], but works on a full disk once [`ensure_spare`] has allocated a spare file. The
/// bytes are written to the spare, which then swaps names with the original.
pub(crate) fn replace_with_spare(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let spare = temp_path(path);
    overwrite(&spare, bytes)?;
    match renameat_with(CWD, &spare, CWD, path, RenameFlags::EXCHANGE) {
        Ok(()) => sync_parent(path),
        // Not every file system supports an atomic exchange.
        Err(_) => rename(&spare, path),
    }
}

/// Replaces `dir` with the synced directory at its [`temp_path`]. Call [`clean_up_replaced_dir`]
/// afterward, or after a crash, to leave exactly one of the two.
pub(crate) fn replace_dir(dir: &Path) -> io::Result<()> {
    let new_dir = temp_path(dir);
    match renameat_with(CWD, &new_dir, CWD, dir, RenameFlags::EXCHANGE) {
        Ok(()) => sync_parent(dir),
        // Not every file system supports an atomic exchange.
        Err(_) => {
            rename(dir, &dir.with_extension(OLD_EXTENSION)).and_then(|()| rename(&new_dir, dir))
        }
    }
}

/// Removes the leftovers of [`replace_dir`], restoring the old directory if the new one is not in
/// place.
pub(crate) fn clean_up_replaced_dir(dir: &Path) -> io::Result<()> {
    let old_dir = dir.with_extension(OLD_EXTENSION);
    let temp_dir = temp_path(dir);
    if !dir.exists() && old_dir.exists() {
        rename(&old_dir, dir)?;
    }
    // A killed process may have swapped the names without a sync.
    sync_parent(dir)?;
    remove(&old_dir).and_then(|()| remove(&temp_dir))
}

/// Durably creates a private directory, replacing any existing one.
pub(crate) fn create_empty_dir(dir: &Path) -> io::Result<()> {
    remove(dir)?;
    fs::DirBuilder::new().mode(0o700).create(dir)?;
    sync_parent(dir)
}

/// Creates the spare file for [`replace_with_spare`], unless it exists with the right length.
pub(crate) fn ensure_spare(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let spare = temp_path(path);
    let exists = fs::metadata(&spare).is_ok_and(|metadata| metadata.len() == bytes.len() as u64);
    if exists {
        Ok(())
    } else {
        overwrite(&spare, bytes)
    }
}

/// Overwrites the file in place, so that no new space is allocated.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private_options().create(true).truncate(false).open(path)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}

/// Writes and syncs a file. This is not atomic, so callers usually rename the file afterward.
pub(crate) fn write_and_sync(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private_options().create(true).truncate(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Returns open options that make a new file accessible only to its owner.
pub(crate) fn private_options() -> OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(0o600);
    options
}

/// Recursively removes group and other permissions from `path`. Missing files are ignored.
pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    match restrict_permissions(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn restrict_permissions(path: &Path) -> io::Result<()> {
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

/// Deletes a file or directory tree, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let result = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Renames a synced file, and makes the new name durable.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Returns the path at which a replacement for `path` is staged.
pub(crate) fn temp_path(path: &Path) -> PathBuf {
    let mut name = path.file_name().map(OsString::from).unwrap_or_default();
    name.push(".");
    name.push(TEMP_EXTENSION);
    path.with_file_name(name)
}

pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Makes the directory entry for `path` durable.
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
    fn replace_overwrites_file_and_leaves_no_temp_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        replace(&path, b"old, and longer").unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(temp_path(&path), dir.path().join("marker.part"));
    }

    #[test]
    fn replace_with_spare_updates_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        for bytes in [&b"one"[..], b"two, and longer", b"3"] {
            replace_with_spare(&path, bytes).unwrap();
            assert_eq!(fs::read(&path).unwrap(), bytes);
            ensure_spare(&path, bytes).unwrap();
            assert_eq!(
                fs::metadata(temp_path(&path)).unwrap().len(),
                bytes.len() as u64
            );
        }
    }
}
