//! Stores the archive in a directory or a bucket.

use super::files::{BackupFiles, PendingBackup};
use super::stall::{StallDetector, WatchedWriter};
use crate::archive::{Archive, Storage, WriteContent};
use crate::bucket::is_s3;
use crate::format::PendingBackupFile;
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{ClusterId, NodeId};
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Larger objects use a multipart upload.
const SINGLE_PUT_BYTES_MAX: usize = 8 << 20;
/// With less free space, old restore points are deleted, because a node's data may share the disk.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// Old restore points are deleted after this many "storage full" errors. That takes about a minute,
/// so a brief shortage deletes nothing.
const FULL_ERRORS_MIN: u32 = 30;

/// Opens a cluster's archive. `node` is 0 if the caller is not a node.
pub(crate) fn open_archive(
    files: &BackupFiles,
    destination: &Path,
    (cluster, node): (ClusterId, NodeId),
    secrets: Option<Arc<SecretRing>>,
) -> Archive {
    let files = files.clone();
    Archive::new(
        Arc::new(ArchiveStorage {
            files,
            node,
            full_errors: AtomicU32::new(0),
            stalls: StallDetector::default(),
        }),
        destination,
        cluster,
        secrets,
    )
}

struct ArchiveStorage {
    files: BackupFiles,
    /// Makes temporary names unique, because several nodes may write `head` at once.
    node: NodeId,
    /// How many writes have run out of space since that was last reported.
    full_errors: AtomicU32,
    /// Watches only writes to a directory, because uploads to a bucket time out on their own.
    stalls: StallDetector,
}

impl Storage for ArchiveStorage {
    fn list(&self, directory: &Path) -> io::Result<Vec<(String, u64)>> {
        match self.files.list_with_sizes(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            result => Ok(result?
                .into_iter()
                .map(|file| (file.name, file.size_bytes))
                .collect()),
        }
    }

    fn subdirectories(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.files.subdirectories(directory)
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        self.files.reader(path)
    }

    fn write(&self, path: &Path, write_content: &mut WriteContent<'_>) -> io::Result<()> {
        self.write_file(path, write_content).inspect_err(|error| {
            let is_full = matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            );
            self.full_errors
                .fetch_add(is_full.into(), Ordering::Relaxed);
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.files.remove(path)
    }

    fn has_stalled_write(&self) -> bool {
        self.stalls.has_stalled()
    }

    fn is_low_on_space(&self, directory: &Path) -> bool {
        // Some network file systems report no size at all.
        let is_low = |disk: rustix::fs::StatVfs| {
            disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN
        };
        let reset = |count| (count >= FULL_ERRORS_MIN).then_some(0);
        self.full_errors
            .try_update(Ordering::Relaxed, Ordering::Relaxed, reset)
            .is_ok()
            || !is_s3(directory) && rustix::fs::statvfs(directory).is_ok_and(is_low)
    }
}

impl ArchiveStorage {
    fn write_file(&self, path: &Path, write_content: &mut WriteContent<'_>) -> io::Result<()> {
        if is_s3(path) {
            let mut object = ObjectWriter {
                files: &self.files,
                path,
                buffer: Vec::new(),
                multipart: None,
            };
            write_content(&mut object)?;
            return match object.multipart {
                Some(upload) => upload.finish(),
                None => self.files.put_object(path, object.buffer),
            };
        }
        let watched = self.stalls.watch();
        // Never create the destination itself, because it may be a missing mount.
        for directory in [2, 1]
            .into_iter()
            .filter_map(|depth| path.ancestors().nth(depth))
        {
            create_directory(directory)?;
        }
        let temp_path = path.with_added_extension(format!("{}.part", self.node));
        let pending = PendingBackupFile::create_with_temp_path(path, temp_path)?;
        inherit_owner(pending.file(), path)?;
        write_content(&mut WatchedWriter(&watched, pending.file()))?;
        pending.finish()
    }
}

fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        result => result?,
    }
    inherit_owner(&fs::File::open(path)?, path)?;
    fs::File::open(path.with_file_name("."))?.sync_all()
}

/// Changes a root-owned file's owner to match its directory. Otherwise, nodes could not read the
/// fence marker written by `sudo curfew restore`.
fn inherit_owner(file: &fs::File, path: &Path) -> io::Result<()> {
    let parent = fs::metadata(path.with_file_name("."))?;
    if file.metadata()?.uid() == 0 && parent.uid() != 0 {
        fchown(file, Some(parent.uid()), Some(parent.gid()))?;
    }
    Ok(())
}

/// Buffers an object for a single PUT, and switches to a multipart upload if it grows too large.
struct ObjectWriter<'a> {
    files: &'a BackupFiles,
    path: &'a Path,
    buffer: Vec<u8>,
    multipart: Option<PendingBackup>,
}

impl Write for ObjectWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() > SINGLE_PUT_BYTES_MAX {
            let upload = self.multipart.insert(self.files.create(self.path)?);
            upload.write_all(&std::mem::take(&mut self.buffer))?;
        }
        match &mut self.multipart {
            Some(upload) => upload.write(bytes),
            None => self.buffer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
