//! Writes secrets to files.

use super::secret_value::Secret;
use crate::config::SECRET_FILE_MAX_BYTES;
use rustix::process::geteuid;
use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Space reserved in a new file, enough for any generated API key or cluster secret.
const RESERVED_BYTES: usize = 256;
/// The permissions of users who are neither the owner nor in the group.
const OTHERS_MODE: u32 = 0o007;

/// An open file waiting to receive a secret. Open it before activating the secret, so that a bad
/// path, missing permissions, or a full disk cannot lose the secret.
///
/// The file is overwritten in place, which preserves its owner, group, and links, and works
/// in a read-only directory. A new file is removed if nothing is written to it.
#[derive(Debug)]
pub struct SecretWriter {
    file: File,
    path: PathBuf,
    current_len: usize,
    remove_on_drop: bool,
}

impl SecretWriter {
    /// Creates a file that only its owner can read, and reserves space for a secret.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut writer = Self::new_file(path)?;
        writer.file.write_all_at(&[b'\n'; RESERVED_BYTES], 0)?;
        writer.file.sync_all()?;
        writer.current_len = RESERVED_BYTES;
        Ok(writer)
    }

    /// Opens a file to replace its content, or creates it. Only the owner and the group of an
    /// existing file keep their permissions.
    pub fn create_or_open(path: &Path) -> io::Result<Self> {
        let metadata = match std::fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::create(path),
            result => result?,
        };
        if !metadata.is_file() {
            return Err(io::Error::other("this is not a regular file"));
        }
        let current_len =
            usize::try_from(metadata.len().min(SECRET_FILE_MAX_BYTES + 1)).unwrap_or(usize::MAX);
        if current_len as u64 > SECRET_FILE_MAX_BYTES {
            return Err(io::Error::other(format!(
                "the file is larger than {SECRET_FILE_MAX_BYTES} bytes, so it contains more than a secret"
            )));
        }
        let open = || OpenOptions::new().write(true).open(path);
        let is_owned_and_read_only =
            metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o200 == 0;
        let file = match open() {
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied && is_owned_and_read_only =>
            {
                std::fs::set_permissions(path, Permissions::from_mode(metadata.mode() | 0o200))?;
                let result = open();
                std::fs::set_permissions(path, metadata.permissions())?;
                result?
            }
            result => result?,
        };
        if metadata.mode() & OTHERS_MODE != 0 {
            file.set_permissions(Permissions::from_mode(metadata.mode() & !OTHERS_MODE))
                .map_err(|error| {
                    io::Error::other(format!(
                        "all users can access it, and its mode cannot be changed: {error}. Run `chmod o=` on it"
                    ))
                })?;
        }
        Ok(Self {
            file,
            path: path.to_owned(),
            current_len,
            remove_on_drop: false,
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
            current_len: 0,
            remove_on_drop: true,
        })
    }

    /// Durably writes the secret.
    pub fn write(mut self, secret: &Secret) -> io::Result<()> {
        let mut bytes = [secret.reveal().as_bytes(), b"\n"].concat();
        let secret_len = bytes.len();
        // Overwrite all of the existing content in one write, so that no reader sees leftover bytes
        // after the new secret.
        bytes.resize(secret_len.max(self.current_len), b'\n');
        self.file.write_all_at(&bytes, 0)?;
        let is_new = std::mem::take(&mut self.remove_on_drop);
        self.file.set_len(secret_len as u64)?;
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
        if self.remove_on_drop {
            // If the removal fails, an empty file is left.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Durably writes a secret to a new file that only its owner can read.
pub fn create_secret_file(path: &Path, secret: &Secret) -> io::Result<()> {
    SecretWriter::new_file(path)?.write(secret)
}

/// Atomically creates or replaces a file in the data directory. For a user-supplied path, use
/// [`SecretWriter`].
///
/// # Errors
/// Fails if the file cannot be written, leaving any existing file unchanged.
pub fn replace_secret_file(path: &Path, secret: &Secret) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".part");
    let temp_path = PathBuf::from(temp_path);
    match std::fs::remove_file(&temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    create_secret_file(&temp_path, secret)?;
    std::fs::rename(&temp_path, path)?;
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
    fn new_secret_file_is_private_and_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        create_secret_file(&path, &secret("one")).unwrap();
        assert_eq!(mode(&path), 0o600);
        for result in [
            create_secret_file(&path, &secret("two")),
            SecretWriter::create(&path).map(drop),
        ] {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        }
        replace_secret_file(&path, &secret("two")).unwrap();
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
    fn rejects_large_or_non_regular_files() {
        let dir = tempfile::tempdir().unwrap();
        let large = dir.path().join("large");
        std::fs::write(
            &large,
            vec![b'x'; usize::try_from(SECRET_FILE_MAX_BYTES).unwrap() + 1],
        )
        .unwrap();
        for (path, expected) in [
            (dir.path(), "not a regular file"),
            (Path::new("/dev/null"), "not a regular file"),
            (&large, "larger than"),
        ] {
            let message = SecretWriter::create_or_open(path).unwrap_err().to_string();
            assert!(message.contains(expected), "{}: {message}", path.display());
        }
    }
}
