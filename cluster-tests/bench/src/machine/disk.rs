//! Detects the file system of a directory. Syncs are free on an in-memory file system, so results
//! measured there would be meaningless.

use rustix::fs::statfs;
use std::path::Path;

/// File system magic numbers from statfs(2).
const KNOWN: &[(u64, &str)] = &[
    (0xef53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683e, "btrfs"),
    (0x2fc1_2fc1, "zfs"),
    (0x794c_7630, "overlayfs"),
    (0x6969, "nfs"),
];
const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58f6;

/// A file system type, identified by its magic number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSystem(u64);

/// Detects the file system that contains `dir`.
///
/// # Errors
/// Fails if `statfs` fails.
pub fn kind(folder: &Path) -> Result<FileSystem, String> {
    let received = statfs(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    #[expect(clippy::cast_sign_loss, reason = "a magic number is bits")]
    Ok(FileSystem(received.f_type as u64 & 0xffff_ffff))
}

impl FileSystem {
    /// Checks that the file system is backed by a disk.
    ///
    /// # Errors
    /// Fails for in-memory file systems.
    pub fn durable(self) -> Result<(), String> {
        if matches!(self.0, TMPFS | RAMFS) {
            return Err("the data would be in memory, where a sync costs nothing; TMPDIR names another place".to_owned());
        }
        Ok(())
    }

    #[must_use]
    pub fn name(self) -> String {
        KNOWN.iter().find(|it| it.0 == self.0).map_or_else(
            || format!("file system {:#x}", self.0),
            |it| it.1.to_owned(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_no_disk() {
        assert!(FileSystem(TMPFS).durable().is_err());
        assert!(FileSystem(RAMFS).durable().is_err());
        assert!(FileSystem(0xef53).durable().is_ok());
    }

    #[test]
    fn the_kind_of_a_directory_is_told() {
        assert!(
            !kind(Path::new(env!("CARGO_MANIFEST_DIR")))
                .expect("it is there")
                .name()
                .is_empty()
        );
        assert!(kind(Path::new("/nowhere/at/all")).is_err());
        assert_eq!(FileSystem(0xef53).name(), "ext4");
        assert_eq!(FileSystem(0x1234).name(), "file system 0x1234");
    }
}
