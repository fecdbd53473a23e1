//! Writes a backup. The file gets its final name only once it is complete.

use super::key::ChunkPosition;
use super::{BackupHeader, BackupKey, CHUNK_BYTES};
use aws_lc_rs::digest::{Context, SHA256};
use miniz_oxide::deflate::compress_to_vec;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The fastest DEFLATE level. Session data is mostly random, so higher levels save little space.
const COMPRESSION_LEVEL: u8 = 1;

/// Writes `snapshot` as a backup, one chunk at a time. Only a few chunks are held in memory,
/// regardless of the snapshot's size.
pub fn write(
    mut snapshot: impl Read,
    header: &BackupHeader,
    key: &BackupKey,
    mut writer: impl Write,
) -> io::Result<()> {
    let header_bytes = header.encode();
    let mut hash = Context::new(&SHA256);
    let mut write_hashed = |bytes: &[u8]| {
        hash.update(bytes);
        writer.write_all(bytes)
    };
    write_hashed(&header_bytes)?;
    let mut content = read_chunk(&mut snapshot)?;
    for index in 0.. {
        let next = read_chunk(&mut snapshot)?;
        let position = ChunkPosition {
            index,
            is_last: next.is_empty(),
        };
        let mut chunk = compress_to_vec(&content, COMPRESSION_LEVEL);
        key.encrypt(position, &header_bytes, &mut chunk);
        let length = u32::try_from(chunk.len()).expect("a chunk is about 1 MiB");
        write_hashed(&[&length.to_be_bytes()[..], &chunk].concat())?;
        if position.is_last {
            break;
        }
        content = next;
    }
    write_hashed(&[0; 4])?;
    writer.write_all(hash.finish().as_ref())?;
    writer.flush()
}

fn read_chunk(snapshot: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::with_capacity(CHUNK_BYTES);
    snapshot
        .take(CHUNK_BYTES as u64)
        .read_to_end(&mut content)?;
    Ok(content)
}

/// A backup that is being written to the temporary file `FILE.part`. The file is readable only by
/// its owner, and is deleted on drop.
pub struct PendingBackupFile {
    file: File,
    temp_path: PathBuf,
    path: PathBuf,
}

impl PendingBackupFile {
    /// Creates `FILE.part`, overwriting any file left behind by a killed process.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::create_with_temp_path(path, path.with_added_extension("part"))
    }

    /// Like [`Self::create`], but with a custom temporary path.
    pub fn create_with_temp_path(path: &Path, temp_path: PathBuf) -> io::Result<Self> {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&temp_path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::WouldBlock,
                "another process writes this backup now",
            ),
            TryLockError::Error(error) => error,
        })?;
        let pending = Self {
            file,
            temp_path,
            path: path.to_owned(),
        };
        pending
            .file
            .set_permissions(Permissions::from_mode(0o600))?;
        pending.file.set_len(0)?;
        Ok(pending)
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the backup and renames it to its final path, replacing any existing file.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temp_path, &self.path)?;
        let dir = self
            .path
            .parent()
            .filter(|dir| !dir.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        File::open(dir)?.sync_all()
    }
}

impl Drop for PendingBackupFile {
    fn drop(&mut self) {
        // Ignore errors, because `finish` may have already renamed the file.
        let _ = fs::remove_file(&self.temp_path);
    }
}
