//! Accesses backups as local files, or as S3 objects if the path begins with `s3://`.

use crate::bucket::{Bucket, BucketObject, S3Address, S3Settings, Upload, is_s3};
use crate::format::{Backup, BackupError, BackupHeader, PendingBackupFile};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

/// Blocking access to backup files. Clones share connections.
#[derive(Clone, Default)]
pub struct BackupFiles {
    s3: S3Settings,
    buckets: Arc<Mutex<BTreeMap<String, Bucket>>>,
}

/// A backup that is being written. It becomes visible only when it is complete.
pub enum PendingBackup {
    File(PendingBackupFile),
    Object(Box<Upload>),
}

impl BackupFiles {
    /// S3 credentials are loaded lazily, on the first request.
    pub fn new(s3: S3Settings) -> Self {
        Self {
            s3,
            buckets: Arc::default(),
        }
    }

    /// Makes the next request read the credentials again, in case they have been replaced.
    pub(crate) fn reconnect(&self) {
        self.buckets.lock().clear();
    }

    /// Creates or replaces an object with a single request.
    pub(crate) fn put_object(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
        let (bucket, address) = self.resolve_object(path)?;
        Ok(bucket.put(&address, bytes)?)
    }

    /// Opens a file or an object.
    pub(crate) fn reader(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        if !is_s3(path) {
            return Ok(Box::new(BufReader::new(fs::File::open(path)?)));
        }
        let (bucket, address) = self.resolve_object(path)?;
        Ok(Box::new(BufReader::new(bucket.read(&address)?)))
    }

    /// Whether a path is a backup destination, as opposed to a single file.
    pub fn is_destination(&self, path: &Path) -> bool {
        if !is_s3(path) {
            return path.is_dir();
        }
        !matches!(self.size(path), Ok(Some(_)))
            && (self.list(path).is_ok_and(|files| !files.is_empty())
                || self
                    .subdirectories(path)
                    .is_ok_and(|names| !names.is_empty()))
    }

    /// Lists subdirectory names. A missing directory is treated as empty.
    pub(crate) fn subdirectories(&self, directory: &Path) -> io::Result<Vec<String>> {
        if is_s3(directory) {
            let address = directory.to_str().unwrap_or_default().parse()?;
            return Ok(self.bucket(&address)?.list_prefixes(&address)?);
        }
        let names = match self.list(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            result => result?.into_iter().map(|(name, _)| name),
        };
        Ok(names.filter(|name| directory.join(name).is_dir()).collect())
    }

    /// Starts writing a backup.
    pub fn create(&self, path: &Path) -> io::Result<PendingBackup> {
        if !is_s3(path) {
            return PendingBackupFile::create(path).map(PendingBackup::File);
        }
        let (bucket, address) = self.resolve_object(path)?;
        Ok(PendingBackup::Object(Box::new(bucket.write(&address)?)))
    }

    /// Reads an entire backup to check that it is complete.
    pub fn open(
        &self,
        path: &Path,
        on_progress: impl FnMut(u64, u64),
    ) -> Result<Backup, BackupError> {
        if !is_s3(path) {
            return Backup::open(path, on_progress);
        }
        let (bucket, address) = self.resolve_object(path).map_err(BackupError::Io)?;
        let open_reader =
            move || Ok(Box::new(BufReader::new(bucket.read(&address)?)) as Box<dyn Read + Send>);
        Backup::from_source(open_reader, on_progress)
    }

    /// Reads only a backup's header.
    pub fn header(&self, path: &Path) -> Result<BackupHeader, BackupError> {
        BackupHeader::read_from(self.reader(path)?)
    }

    /// Returns a backup's size in bytes, or `None` if it doesn't exist.
    pub fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        if is_s3(path) {
            let (bucket, address) = self.resolve_object(path)?;
            return Ok(bucket.size(&address)?);
        }
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists file names with their modification times in Unix seconds.
    pub fn list(&self, directory: &Path) -> io::Result<Vec<(String, u64)>> {
        let files = self.list_with_sizes(directory)?.into_iter();
        Ok(files.map(|file| (file.name, file.modified_at)).collect())
    }

    pub(crate) fn list_with_sizes(&self, directory: &Path) -> io::Result<Vec<BucketObject>> {
        if is_s3(directory) {
            let address = directory.to_str().unwrap_or_default().parse()?;
            return Ok(self.bucket(&address)?.list(&address)?);
        }
        let mut files = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                // Another node has just renamed or deleted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            files.extend(entry.file_name().into_string().map(|name| BucketObject {
                name,
                modified_at: u64::try_from(metadata.mtime()).unwrap_or(0),
                size_bytes: metadata.len(),
            }));
        }
        Ok(files)
    }

    /// Deletes a backup if it exists.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        if !is_s3(path) {
            return match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io::Error::new(
                    error.kind(),
                    format!("{} cannot be deleted: {error}", path.display()),
                )),
                _ => Ok(()),
            };
        }
        let (bucket, address) = self.resolve_object(path)?;
        Ok(bucket.delete(&address)?)
    }

    fn resolve_object(&self, path: &Path) -> io::Result<(Bucket, S3Address)> {
        let address = S3Address::parse_object(path)?;
        Ok((self.bucket(&address)?, address))
    }

    fn bucket(&self, address: &S3Address) -> io::Result<Bucket> {
        let mut buckets = self.buckets.lock();
        if let Some(bucket) = buckets.get(&address.bucket) {
            return Ok(bucket.clone());
        }
        let bucket = Bucket::open(address, &self.s3)?;
        buckets.insert(address.bucket.clone(), bucket.clone());
        Ok(bucket)
    }
}

impl PendingBackup {
    /// Makes the backup durable under its final name, replacing any existing file.
    ///
    /// # Errors
    /// Returns any file system or S3 error, in which case no backup is created.
    pub fn finish(self) -> io::Result<()> {
        match self {
            Self::File(file) => file.finish(),
            Self::Object(upload) => Ok(upload.finish()?),
        }
    }
}

impl Write for PendingBackup {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file) => file.file().write(bytes),
            Self::Object(upload) => upload.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::File(file) => file.file().flush(),
            Self::Object(upload) => upload.flush(),
        }
    }
}
