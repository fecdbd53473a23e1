//! Reads secret files and checks their permissions.

use super::secret_value::Secret;
use crate::config::SECRET_FILE_MAX_BYTES;
use rustix::process::{getegid, geteuid, getgroups};
use std::fs::{File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretFileError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error(
        "is accessible to other users (mode {0:04o}): run chmod 0600 on it. A secret mounted by \
         Kubernetes needs defaultMode: 0400 on its volume and fsGroup in the pod's \
         securityContext; a secret mounted by Docker needs uid and mode: 0400"
    )]
    InsecurePermissions(u32),
    #[error("is not a file")]
    NotAFile,
    #[error("is larger than {SECRET_FILE_MAX_BYTES} bytes")]
    TooLarge,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecretLocation {
    /// A path from the settings.
    Configured,
    /// A file in the data directory, whose permissions the node restricts at startup.
    DataDir,
}

pub(crate) fn read_secret_file(
    path: &Path,
    location: SecretLocation,
) -> Result<Vec<u8>, SecretFileError> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(SecretFileError::NotAFile);
    }
    let access = FileAccess {
        mode: metadata.mode() & 0o7777,
        user: metadata.uid(),
        group: metadata.gid(),
    };
    if !access.is_private(location, &ProcessIdentity::current()?) {
        return Err(SecretFileError::InsecurePermissions(access.mode));
    }
    let mut bytes = Vec::new();
    file.take(SECRET_FILE_MAX_BYTES + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > SECRET_FILE_MAX_BYTES {
        Err(SecretFileError::TooLarge)
    } else {
        Ok(bytes)
    }
}

/// Reads an operator's request file, if it exists.
pub(crate) fn read_request(path: &Path) -> io::Result<Option<String>> {
    read_if_exists(path, SecretLocation::Configured)
}

/// Reads a secret file in the data directory, if it exists.
pub fn read_saved_secret(path: &Path) -> io::Result<Option<Secret>> {
    Ok(read_if_exists(path, SecretLocation::DataDir)?.map(Secret::new))
}

fn read_if_exists(path: &Path, location: SecretLocation) -> io::Result<Option<String>> {
    match read_secret_file(path, location) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).trim_end().to_owned())),
        Err(SecretFileError::Io(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(SecretFileError::Io(error)) => Err(error),
        Err(error) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            error.to_string(),
        )),
    }
}

/// A file's permissions and ownership.
struct FileAccess {
    mode: u32,
    user: u32,
    group: u32,
}

struct ProcessIdentity {
    user: u32,
    groups: Vec<u32>,
}

impl ProcessIdentity {
    fn current() -> io::Result<Self> {
        let groups = getgroups()?
            .into_iter()
            .chain([getegid()])
            .map(rustix::process::Gid::as_raw)
            .collect();
        Ok(Self {
            user: geteuid().as_raw(),
            groups,
        })
    }
}

impl FileAccess {
    /// Whether access is limited to the owner, or was deliberately granted to one of this process's
    /// groups.
    fn is_private(&self, location: SecretLocation, process: &ProcessIdentity) -> bool {
        let is_group_only = self.mode & 0o007 == 0 && process.groups.contains(&self.group);
        // An administrator or Kubernetes (fsGroup) may grant group read access to a root-owned
        // file.
        let is_shared_by_root = is_group_only && self.user == 0 && self.mode & 0o020 == 0;
        // Kubernetes grants fsGroup access to every file in a volume whenever the pod starts.
        let is_node_data_file =
            is_group_only && self.user == process.user && location == SecretLocation::DataDir;
        self.mode & 0o077 == 0 || is_shared_by_root || is_node_data_file
    }
}

/// Removes group and world access from a file owned by the current user. Ignores symlinks and
/// missing files.
pub fn restrict_permissions(path: &Path) -> io::Result<()> {
    let metadata = match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    let is_exposed =
        metadata.is_file() && metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o077 != 0;
    if is_exposed {
        std::fs::set_permissions(path, Permissions::from_mode(metadata.mode() & 0o700))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROCESS_USER: u32 = 1000;
    const PROCESS_GROUP: u32 = 2000;
    const ROOT: u32 = 0;

    fn is_private(mode: u32, user: u32, group: u32, location: SecretLocation) -> bool {
        FileAccess { mode, user, group }.is_private(
            location,
            &ProcessIdentity {
                user: PROCESS_USER,
                groups: vec![PROCESS_USER, PROCESS_GROUP],
            },
        )
    }

    #[test]
    fn group_readable_file_must_be_owned_by_root() {
        for (mode, user, group, expected) in [
            (0o600, PROCESS_USER, 9, true),
            (0o400, ROOT, 9, true),
            (0o440, ROOT, PROCESS_GROUP, true),
            (0o640, ROOT, PROCESS_GROUP, true),
            (0o440, ROOT, 9, false),
            (0o660, ROOT, PROCESS_GROUP, false),
            (0o444, ROOT, PROCESS_GROUP, false),
            (0o644, ROOT, PROCESS_GROUP, false),
            (0o440, PROCESS_USER, PROCESS_GROUP, false),
            (0o604, PROCESS_USER, PROCESS_GROUP, false),
        ] {
            assert_eq!(
                is_private(mode, user, group, SecretLocation::Configured),
                expected,
                "{mode:o} {user} {group}"
            );
        }
        assert!(
            is_private(0o660, PROCESS_USER, PROCESS_GROUP, SecretLocation::DataDir),
            "after a restart of a pod with fsGroup"
        );
        assert!(
            !is_private(0o660, PROCESS_USER, 9, SecretLocation::DataDir)
                && !is_private(0o664, PROCESS_USER, PROCESS_GROUP, SecretLocation::DataDir)
        );
    }

    #[test]
    fn restrict_permissions_removes_group_access() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        restrict_permissions(&path).unwrap();
        std::fs::write(&path, "secret").unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o660)).unwrap();
        restrict_permissions(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }
}
