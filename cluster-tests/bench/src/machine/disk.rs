//! Detects the file system of a directory. Syncs are free on an in-memory file system, so results
//! measured there would be meaningless.

use rustix::fs::statfs;
use std::path::Path;

/// File system magic numbers from statfs(2).
const FILE_SYSTEM_NAMES: &[(u64, &str)] = &[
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
pub fn detect_file_system(dir: &Path) -> Result<FileSystem, String> {
    let stats = statfs(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    #[expect(clippy::cast_sign_loss, reason = "the magic number is a bit pattern")]
    Ok(FileSystem(stats.f_type as u64 & 0xffff_ffff))
}

impl FileSystem {
    /// Checks that the file system is backed by a disk.
    pub fn check_durable(self) -> Result<(), String> {
        if matches!(self.0, TMPFS | RAMFS) {
            return Err("the data would be in memory, where a sync costs nothing; TMPDIR names another place".to_owned());
        }
        Ok(())
    }

    pub fn name(self) -> String {
        FILE_SYSTEM_NAMES
            .iter()
            .find(|entry| entry.0 == self.0)
            .map_or_else(
                || format!("file system {:#x}", self.0),
                |entry| entry.1.to_owned(),
            )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_memory_file_systems_are_rejected() {
        assert!(FileSystem(TMPFS).check_durable().is_err());
        assert!(FileSystem(RAMFS).check_durable().is_err());
        assert!(FileSystem(0xef53).check_durable().is_ok());
    }

    #[test]
    fn detects_file_system_type() {
        assert!(
            !detect_file_system(Path::new(env!("CARGO_MANIFEST_DIR")))
                .expect("the directory exists")
                .name()
                .is_empty()
        );
        assert!(detect_file_system(Path::new("/nowhere/at/all")).is_err());
        assert_eq!(FileSystem(0xef53).name(), "ext4");
        assert_eq!(FileSystem(0x1234).name(), "file system 0x1234");
    }
}
