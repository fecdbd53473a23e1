//! Where backups are: files, or objects in S3-compatible storage. A path that begins with `s3://`
//! names an object.

use crate::bucket::{Bucket, S3Address, S3Settings, Upload, is_s3};
use curfew_base::backup::{Backup, BackupError, BackupHeader, NewBackupFile};
use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Reads and writes backups. The functions block.
#[derive(Clone, Debug, Default)]
pub struct BackupFiles {
    /// How to reach the storage.
    pub s3: S3Settings,
}

/// A backup that is being written. It becomes visible only when it is complete.
pub enum NewBackup {
    /// A file.
    File(NewBackupFile),
    /// An object.
    Object(Box<Upload>),
}

impl BackupFiles {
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
        if !is_s3(path) {
            return BackupHeader::read_from(fs::File::open(path).map_err(BackupError::Io)?);
        }
        let (bucket, address) = self.object(path).map_err(BackupError::Io)?;
        BackupHeader::read_from(
            bucket
                .read(&address)
                .map_err(|error| BackupError::Io(error.into()))?,
        )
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
            let found = Bucket::open(&address, &self.s3)?.list(&address)?;
            return Ok(found
                .into_iter()
                .map(|object| (object.name, object.written))
                .collect());
        }
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                found.push((name, u64::try_from(entry.metadata()?.mtime()).unwrap_or(0)));
            }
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
        Ok((Bucket::open(&address, &self.s3)?, address))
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
