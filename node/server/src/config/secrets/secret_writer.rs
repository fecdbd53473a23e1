//! Writes secrets to files.

use super::secret_value::Secret;
use crate::config::SECRET_FILE_MAX_BYTES;
use rustix::process::geteuid;
use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Space reserved in a new file, enough for any generated API key or cluster secret.
const ROOM_BYTES: usize = 256;

/// An open file waiting to receive a secret. Open it before activating the secret, so that a bad
/// path, missing permissions, or a full disk cannot lose the secret.
///
/// The file is overwritten in place, which preserves its owner, permissions, and links, and works
/// in a read-only directory. A new file is removed if nothing is written to it.
#[derive(Debug)]
pub struct SecretWriter {
    file: File,
    path: PathBuf,
    present_bytes: usize,
    is_unused: bool,
}

impl SecretWriter {
    /// Creates a file that only its owner can read, and reserves space for a secret.
    ///
    /// # Errors
    /// The file exists or cannot be written.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut new = Self::new_file(path)?;
        new.file.write_all_at(&[b'\n'; ROOM_BYTES], 0)?;
        new.file.sync_all()?;
        new.present_bytes = ROOM_BYTES;
        Ok(new)
    }

    /// Opens a file to replace its content, or creates it.
    ///
    /// # Errors
    /// The file cannot be written, or it is not suitable for a secret.
    pub fn create_or_open(path: &Path) -> io::Result<Self> {
        let found = match std::fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::create(path),
            found => found?,
        };
        if !found.is_file() {
            return Err(io::Error::other("this is not a regular file"));
        }
        let present_bytes =
            usize::try_from(found.len().min(SECRET_FILE_MAX_BYTES + 1)).unwrap_or(usize::MAX);
        if present_bytes as u64 > SECRET_FILE_MAX_BYTES {
            return Err(io::Error::other(format!(
                "the file is larger than {SECRET_FILE_MAX_BYTES} bytes, so it contains more than a secret"
            )));
        }
        let open = || OpenOptions::new().write(true).open(path);
        let is_own_and_read_only = found.uid() == geteuid().as_raw() && found.mode() & 0o200 == 0;
        let file = match open() {
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied && is_own_and_read_only =>
            {
                std::fs::set_permissions(path, Permissions::from_mode(found.mode() | 0o200))?;
                let opened = open();
                std::fs::set_permissions(path, found.permissions())?;
                opened?
            }
            opened => opened?,
        };
        Ok(Self {
            file,
            path: path.to_owned(),
            present_bytes,
            is_unused: false,
        })
    }

    fn new_file(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        Ok(Self {
            file,
            path: path.to_owned(),
            present_bytes: 0,
            is_unused: true,
        })
    }

    /// Returns the file's mode if it is world-readable.
    #[must_use]
    pub fn mode_for_everybody(&self) -> Option<u32> {
        let mode = self.file.metadata().ok()?.mode() & 0o777;
        (mode & 0o004 != 0).then_some(mode)
    }

    /// Durably writes the secret.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(mut self, secret: &Secret) -> io::Result<()> {
        let mut bytes = [secret.reveal().as_bytes(), b"\n"].concat();
        let secret_bytes = bytes.len();
        // Overwrite all of the existing content in one write, so that no reader sees leftover bytes
        // after the new secret.
        bytes.resize(secret_bytes.max(self.present_bytes), b'\n');
        self.file.write_all_at(&bytes, 0)?;
        let is_new = std::mem::take(&mut self.is_unused);
        self.file.set_len(secret_bytes as u64)?;
        self.file.sync_all()?;
        if is_new {
            sync_parent(&self.path)
        } else {
            Ok(())
        }
    }
}

impl Drop for SecretWriter {
    fn drop(&mut self) {
        if self.is_unused {
            // If the removal fails, an empty file is left.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Durably writes a secret to a new file that only its owner can read.
///
/// # Errors
/// The file already exists or cannot be written.
pub fn keep_secret(path: &Path, secret: &Secret) -> io::Result<()> {
    SecretWriter::new_file(path)?.write(secret)
}

/// Atomically creates or replaces a file in the data directory. For a user-supplied path, use
/// [`SecretWriter`].
///
/// # Errors
/// Fails if the file cannot be written, leaving any existing file unchanged.
pub fn keep_secret_again(path: &Path, secret: &Secret) -> io::Result<()> {
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    match std::fs::remove_file(&part) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    keep_secret(&part, secret)?;
    std::fs::rename(&part, path)?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    File::open(parent)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Secret {
        Secret::new(text.to_owned())
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn kept_secret_is_private_and_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        keep_secret(&path, &secret("one")).unwrap();
        assert_eq!(mode(&path), 0o600);
        for refused in [
            keep_secret(&path, &secret("two")),
            SecretWriter::create(&path).map(drop),
        ] {
            assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        }
        keep_secret_again(&path, &secret("two")).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two\n");
        assert_eq!(mode(&path), 0o600);
    }

    #[test]
    fn replaced_secret_keeps_owner_mode_and_links() {
        let dir = tempfile::tempdir().unwrap();
        let [file, link, hard_link] =
            ["file", "link", "hard-link"].map(|name| dir.path().join(name));
        std::fs::write(&file, "a-longer-secret-than-the-new-one\nwith a note\n").unwrap();
        std::os::unix::fs::symlink("file", &link).unwrap();
        std::fs::hard_link(&file, &hard_link).unwrap();
        // Changing the owner succeeds only as root.
        let _ = std::os::unix::fs::chown(&file, Some(4711), Some(4712));
        std::fs::set_permissions(&file, Permissions::from_mode(0o440)).unwrap();
        let before = std::fs::metadata(&file).unwrap();
        SecretWriter::create_or_open(&link)
            .unwrap()
            .write(&secret("new"))
            .unwrap();
        let after = std::fs::metadata(&file).unwrap();
        assert_eq!(
            (after.uid(), after.gid(), after.mode(), after.ino()),
            (before.uid(), before.gid(), before.mode(), before.ino())
        );
        assert!(std::fs::symlink_metadata(&link).unwrap().is_symlink());
        for path in [&file, &link, &hard_link] {
            assert_eq!(
                std::fs::read_to_string(path).unwrap(),
                "new\n",
                "{}",
                path.display()
            );
        }
    }

    #[test]
    fn unused_file_is_removed_only_if_new() {
        let dir = tempfile::tempdir().unwrap();
        let [new, old] = ["new", "old"].map(|name| dir.path().join(name));
        std::fs::write(&old, "old\n").unwrap();
        let writers = [&new, &old].map(|path| SecretWriter::create_or_open(path).unwrap());
        assert!(new.exists());
        drop(writers);
        assert!(!new.exists());
        assert_eq!(std::fs::read_to_string(&old).unwrap(), "old\n");
    }

    #[test]
    fn only_a_small_regular_file_takes_a_secret() {
        let dir = tempfile::tempdir().unwrap();
        let large = dir.path().join("large");
        std::fs::write(
            &large,
            vec![b'x'; usize::try_from(SECRET_FILE_MAX_BYTES).unwrap() + 1],
        )
        .unwrap();
        for (path, why) in [
            (dir.path(), "not a regular file"),
            (Path::new("/dev/null"), "not a regular file"),
            (&large, "larger than"),
        ] {
            let refusal = SecretWriter::create_or_open(path).unwrap_err().to_string();
            assert!(refusal.contains(why), "{}: {refusal}", path.display());
        }
    }
}
