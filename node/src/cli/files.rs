//! File operations that root performs on behalf of another user. They never follow symbolic links,
//! because that user may control the directory.

use rustix::fs::{AtFlags, CWD, Dir, Gid, Mode, OFlags, Uid, chownat, openat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

/// A `(uid, gid)` pair.
pub(super) type OwnerIds = (u32, u32);

pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns the user who invoked `sudo`, if this process is running as root.
pub(super) fn sudo_user() -> Option<OwnerIds> {
    let id = |name| std::env::var(name).ok()?.parse().ok();
    id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| is_root())
}

pub(super) fn file_owner(path: &Path) -> io::Result<OwnerIds> {
    fs::metadata(path).map(|metadata| (metadata.uid(), metadata.gid()))
}

/// Writes a file durably, atomically replacing any existing file.
pub(super) fn replace(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    owner: Option<OwnerIds>,
) -> io::Result<()> {
    let temp_path = path.with_added_extension("part");
    remove(&temp_path)?;
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temp_path)?;
    let result = file
        .write_all(bytes)
        .and_then(|()| fchown(&file, owner.map(|ids| ids.0), owner.map(|ids| ids.1)))
        .and_then(|()| file.set_permissions(Permissions::from_mode(mode)))
        .and_then(|()| file.sync_all())
        .and_then(|()| rename(&temp_path, path));
    result.inspect_err(|_| drop(remove(&temp_path)))
}

/// Renames a file or a directory durably.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    [from, to]
        .iter()
        .try_for_each(|path| File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all())
}

/// Removes a file or directory tree. Succeeds if the path doesn't exist.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

/// Changes the owner of a directory tree. The top directory is changed last, so its owner indicates
/// whether the operation completed.
pub(super) fn chown_recursive(path: &Path, owner: OwnerIds) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    chown_tree_at(CWD, &path, Uid::from_raw(owner.0), Gid::from_raw(owner.1)).map_err(Into::into)
}

/// Resolves names relative to open directories, so that replacing a directory with a symbolic link
/// cannot redirect the traversal.
fn chown_tree_at(parent: BorrowedFd<'_>, name: &CStr, uid: Uid, gid: Gid) -> Result<(), Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let dir = match openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => {
            return chownat(
                parent,
                name,
                Some(uid),
                Some(gid),
                AtFlags::SYMLINK_NOFOLLOW,
            );
        }
        result => result?,
    };
    for entry in Dir::read_from(&dir)? {
        let entry = entry?;
        if [c".", c".."].contains(&entry.file_name()) {
            continue;
        }
        match chown_tree_at(dir.as_fd(), entry.file_name(), uid, gid) {
            // A running node may have just removed the file.
            Err(Errno::NOENT) => {}
            result => result?,
        }
    }
    rustix::fs::fchown(&dir, Some(uid), Some(gid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chown_recursive_does_not_follow_symlinks() {
        let temp = tempfile::tempdir().unwrap();
        let tree = temp.path().join("tree");
        fs::create_dir_all(tree.join("dir")).unwrap();
        fs::write(tree.join("dir/file"), "").unwrap();
        // Following this link would leave the tree and recurse forever.
        std::os::unix::fs::symlink(temp.path(), tree.join("link")).unwrap();
        let original = file_owner(temp.path()).unwrap();
        let owner = if is_root() { (1, 1) } else { original };

        chown_recursive(&tree, owner).unwrap();

        for name in [".", "dir", "dir/file", "link"] {
            let metadata = fs::symlink_metadata(tree.join(name)).unwrap();
            assert_eq!((metadata.uid(), metadata.gid()), owner, "{name}");
        }
        assert_eq!(file_owner(temp.path()).unwrap(), original);
    }
}
