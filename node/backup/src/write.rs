//! Writes a backup. The file gets its final name only once it is complete.

use super::key::ChunkPlace;
use super::{BackupHeader, BackupKey, CHUNK_BYTES};
use aws_lc_rs::digest::{Context, SHA256};
use miniz_oxide::deflate::compress_to_vec;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The fastest DEFLATE level. Session data is mostly random, so higher levels save little space.
const LEVEL: u8 = 1;

/// Writes `snapshot` as a backup, one chunk at a time. Only a few chunks are held in memory,
/// regardless of the snapshot's size.
pub fn write(
    mut snapshot: impl Read,
    header: &BackupHeader,
    key: &BackupKey,
    mut to: impl Write,
) -> io::Result<()> {
    let head = header.encode();
    let mut hash = Context::new(&SHA256);
    let mut put = |bytes: &[u8]| {
        hash.update(bytes);
        to.write_all(bytes)
    };
    put(&head)?;
    let mut content = next_of(&mut snapshot)?;
    for number in 0.. {
        let next = next_of(&mut snapshot)?;
        let place = ChunkPlace {
            number,
            is_last: next.is_empty(),
        };
        let mut chunk = compress_to_vec(&content, LEVEL);
        key.seal(place, &head, &mut chunk);
        let length = u32::try_from(chunk.len()).expect("a chunk has about 1 MiB");
        put(&[&length.to_be_bytes()[..], &chunk].concat())?;
        if place.is_last {
            break;
        }
        content = next;
    }
    put(&[0; 4])?;
    to.write_all(hash.finish().as_ref())?;
    to.flush()
}

fn next_of(snapshot: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::with_capacity(CHUNK_BYTES);
    snapshot
        .take(CHUNK_BYTES as u64)
        .read_to_end(&mut content)?;
    Ok(content)
}

/// A backup that is being written to the temporary file `FILE.part`. The file is readable only by
/// its owner, and is deleted on drop.
pub struct NewBackupFile {
    file: File,
    part: PathBuf,
    path: PathBuf,
}

impl NewBackupFile {
    /// Creates `FILE.part`, overwriting any file left behind by a killed process.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::WouldBlock`] if another process is writing the same backup.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::create_as(path, path.with_added_extension("part"))
    }

    /// Like [`Self::create`], but with a custom temporary path.
    pub fn create_as(path: &Path, part: PathBuf) -> io::Result<Self> {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&part)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::WouldBlock,
                "another process writes this backup now",
            ),
            TryLockError::Error(error) => error,
        })?;
        let new = Self {
            file,
            part,
            path: path.to_owned(),
        };
        new.file.set_permissions(Permissions::from_mode(0o600))?;
        new.file.set_len(0)?;
        Ok(new)
    }

    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the backup and renames it to its final path, replacing any existing file.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.part, &self.path)?;
        let folder = self
            .path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        File::open(folder)?.sync_all()
    }
}

impl Drop for NewBackupFile {
    fn drop(&mut self) {
        // Ignore errors, because `finish` may have already renamed the file.
        let _ = fs::remove_file(&self.part);
    }
}
