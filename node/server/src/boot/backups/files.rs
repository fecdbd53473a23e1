//! Backup locations: local files, or objects in S3-compatible storage if the path begins with
//! `s3://`.

use crate::bucket::{Bucket, S3Address, S3Settings, Upload, is_s3};
use curfew_backup::{Backup, BackupError, BackupHeader, NewBackupFile};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// Reads and writes backups. The functions block.
/// Clones share their connections.
#[derive(Clone, Default)]
pub struct BackupFiles {
    s3: S3Settings,
    buckets: Arc<Mutex<BTreeMap<String, Bucket>>>,
}

/// A backup that is being written. It becomes visible only when it is complete.
pub enum NewBackup {
    /// A file.
    File(NewBackupFile),
    /// An object.
    Object(Box<Upload>),
}

impl BackupFiles {
    /// `s3` says how to reach S3-compatible storage. The first request reads the credentials.
    #[must_use]
    pub fn new(s3: S3Settings) -> Self {
        Self {
            s3,
            buckets: Arc::default(),
        }
    }

    /// Writes a small file or object at once, and creates its folder. An existing one is replaced.
    pub(crate) fn put(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
        if is_s3(path) {
            let (bucket, address) = self.object(path)?;
            return Ok(bucket.put(&address, bytes)?);
        }
        if let Some(Err(error)) = path.parent().map(fs::create_dir)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }
        let new = NewBackupFile::create(path)?;
        new.file().write_all(&bytes)?;
        new.finish()
    }

    /// Reads a file or an object from its beginning.
    pub(crate) fn read(&self, path: &Path) -> Result<Box<dyn Read + Send>, BackupError> {
        let begin = || -> io::Result<Box<dyn Read + Send>> {
            if !is_s3(path) {
                return Ok(Box::new(BufReader::new(fs::File::open(path)?)));
            }
            let (bucket, address) = self.object(path)?;
            Ok(Box::new(BufReader::new(bucket.read(&address)?)))
        };
        begin().map_err(BackupError::Io)
    }

    /// Whether a path names a place with backups, and not one backup.
    #[must_use]
    pub fn is_place(&self, path: &Path) -> bool {
        if !is_s3(path) {
            return path.is_dir();
        }
        !matches!(self.size(path), Ok(Some(_))) && self.list(path).is_ok_and(|it| !it.is_empty())
    }

    /// Begins to write a backup.
    ///
    /// # Errors
    /// It cannot be created there.
    pub fn create(&self, path: &Path) -> io::Result<NewBackup> {
        if !is_s3(path) {
            return NewBackupFile::create(path).map(NewBackup::File);
        }
        let (bucket, address) = self.object(path)?;
        Ok(NewBackup::Object(Box::new(bucket.write(&address)?)))
    }

    /// Reads a backup to its end, and checks that it is complete; see [`Backup::open`].
    ///
    /// # Errors
    /// As [`Backup::open`].
    pub fn open(&self, path: &Path, each: impl FnMut(u64, u64)) -> Result<Backup, BackupError> {
        if !is_s3(path) {
            return Backup::open(path, each);
        }
        let (bucket, address) = self.object(path).map_err(BackupError::Io)?;
        let begin =
            move || Ok(Box::new(BufReader::new(bucket.read(&address)?)) as Box<dyn Read + Send>);
        Backup::from_source(begin, each)
    }

    /// What a backup says about itself. Reads only its beginning.
    ///
    /// # Errors
    /// As [`Backup::open`].
    pub fn header(&self, path: &Path) -> Result<BackupHeader, BackupError> {
        BackupHeader::read_from(self.read(path)?)
    }

    /// How many bytes a backup has. `None` if it does not exist.
    ///
    /// # Errors
    /// The file system or the provider returns an error.
    pub fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        if is_s3(path) {
            let (bucket, address) = self.object(path)?;
            return Ok(bucket.size(&address)?);
        }
        match fs::metadata(path) {
            Ok(found) => Ok(Some(found.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The names in a directory, each with the time when it was written, Unix seconds.
    ///
    /// # Errors
    /// As [`BackupFiles::size`].
    pub fn list(&self, directory: &Path) -> io::Result<Vec<(String, u64)>> {
        if is_s3(directory) {
            let address = directory.to_str().unwrap_or_default().parse()?;
            let found = self.bucket(&address)?.list(&address)?;
            return Ok(found
                .into_iter()
                .map(|object| (object.name, object.written))
                .collect());
        }
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let written = match entry.metadata() {
                // Another node has just renamed or deleted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => u64::try_from(found?.mtime()).unwrap_or(0),
            };
            found.extend(entry.file_name().into_string().map(|name| (name, written)));
        }
        Ok(found)
    }

    /// Deletes a backup. One that does not exist counts as deleted.
    ///
    /// # Errors
    /// As [`BackupFiles::size`].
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
        let (bucket, address) = self.object(path)?;
        Ok(bucket.delete(&address)?)
    }

    fn object(&self, path: &Path) -> io::Result<(Bucket, S3Address)> {
        let address = S3Address::of_object(path)?;
        Ok((self.bucket(&address)?, address))
    }

    fn bucket(&self, address: &S3Address) -> io::Result<Bucket> {
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bucket) = buckets.get(&address.bucket) {
            return Ok(bucket.clone());
        }
        let bucket = Bucket::open(address, &self.s3)?;
        buckets.insert(address.bucket.clone(), bucket.clone());
        Ok(bucket)
    }
}

impl NewBackup {
    /// Makes the backup durable, and gives it its name. An existing one is replaced.
    ///
    /// # Errors
    /// The file system or the provider returns an error. Then there is no new backup.
    pub fn finish(self) -> io::Result<()> {
        match self {
            Self::File(file) => file.finish(),
            Self::Object(upload) => Ok(upload.finish()?),
        }
    }
}

impl Write for NewBackup {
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
