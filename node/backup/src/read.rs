//! Reads a backup. Its chunks can be checked for integrity without a key, and then decrypted to get
//! the snapshot.

use super::key::ChunkPlace;
use super::{
    BackupError, BackupHeader, BackupKey, CHUNK_BYTES, HASH_BYTES, Protection, SEALED_BYTES_MAX,
};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA256};
use curfew_crypto::secret::SecretRing;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write};
use std::path::Path;

/// Opens a reader positioned at the start of the backup.
type OpenBackup = Box<dyn FnMut() -> io::Result<Box<dyn Read + Send>>>;

/// A backup whose checksum has been verified.
pub struct Backup {
    source: OpenBackup,
    header: BackupHeader,
}

impl Backup {
    /// Opens a backup file and verifies its checksum, which requires no key. `on_progress` receives
    /// the number of chunks read so far and the total.
    pub fn open(path: &Path, each: impl FnMut(u64, u64)) -> Result<Self, BackupError> {
        let mut file = File::open(path).map_err(BackupError::Io)?;
        let begin = move || {
            file.rewind()?;
            Ok(Box::new(BufReader::new(file.try_clone()?)) as Box<dyn Read + Send>)
        };
        Self::from_source(begin, each)
    }

    /// Like [`Backup::open`], for a backup that is not a local file. `open_reader` is called a
    /// second time to read the content.
    pub fn from_source(
        mut begin: impl FnMut() -> io::Result<Box<dyn Read + Send>> + 'static,
        each: impl FnMut(u64, u64),
    ) -> Result<Self, BackupError> {
        let header = copy(begin().map_err(BackupError::Io)?, io::sink(), each)?;
        Ok(Self {
            source: Box::new(begin),
            header,
        })
    }

    #[must_use]
    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Returns a reader for the decrypted snapshot.
    ///
    /// # Errors
    /// Fails if the key is wrong or the file has changed since it was opened.
    pub fn content(mut self, key: BackupKey) -> Result<Content<Box<dyn Read + Send>>, BackupError> {
        Content::begin(
            EncryptedChunks::begin((self.source)().map_err(BackupError::Io)?)?,
            key,
        )
    }
}

/// Decrypts and decompresses a backup as it is read. It reports EOF only after the entire backup
/// has been authenticated.
pub struct Content<R> {
    chunks: EncryptedChunks<R>,
    key: BackupKey,
    /// The next encrypted chunk. The reader stays one chunk ahead, because a chunk's nonce depends
    /// on whether it is the last.
    next: Option<Vec<u8>>,
    number: u64,
    opened: io::Cursor<Vec<u8>>,
}

impl<R: Read> Content<R> {
    /// Opens a backup encrypted with a cluster secret, without verifying its checksum first.
    ///
    /// # Errors
    /// Fails if the header or the first chunk cannot be read or decrypted.
    pub fn decrypt(from: R, ring: Option<&SecretRing>) -> Result<Self, BackupError> {
        let chunks = EncryptedChunks::begin(from)?;
        let key = BackupKey::derive(&chunks.header, ring, None)?;
        Self::begin(chunks, key)
    }

    /// Returns the authenticated header.
    pub fn header(&self) -> &BackupHeader {
        &self.chunks.header
    }

    pub(crate) fn begin(
        mut chunks: EncryptedChunks<R>,
        key: BackupKey,
    ) -> Result<Self, BackupError> {
        let next = Some(chunks.next()?.ok_or(BackupError::Damaged)?);
        let mut content = Self {
            chunks,
            key,
            next,
            number: 0,
            opened: io::Cursor::default(),
        };
        // Decrypt the first chunk now, so that a wrong passphrase is reported as a distinct error.
        match content.open_next() {
            Err(BackupError::Damaged)
                if matches!(
                    content.chunks.header.protection,
                    Protection::Passphrase { .. }
                ) =>
            {
                Err(BackupError::WrongPassphrase)
            }
            opened => opened.map(|()| content),
        }
    }

    fn open_next(&mut self) -> Result<(), BackupError> {
        let Some(mut chunk) = self.next.take() else {
            return Ok(());
        };
        self.next = self.chunks.next()?;
        let place = ChunkPlace {
            number: self.number,
            is_last: self.next.is_none(),
        };
        let compressed = self
            .key
            .open(place, &self.chunks.head, &mut chunk)
            .ok_or(BackupError::Damaged)?;
        let content = decompress_to_vec_with_limit(compressed, CHUNK_BYTES)
            .map_err(|_| BackupError::Damaged)?;
        self.opened = io::Cursor::new(content);
        self.number += 1;
        Ok(())
    }
}

impl<R: Read> Read for Content<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.opened.read(buf)?;
            if read > 0 || buf.is_empty() || self.next.is_none() {
                return Ok(read);
            }
            self.open_next().map_err(as_io)?;
        }
    }
}

/// Reads a backup's chunks without decrypting them.
pub(crate) struct EncryptedChunks<R> {
    from: R,
    pub(crate) header: BackupHeader,
    pub(crate) head: Vec<u8>,
    hash: Context,
}

impl<R: Read> EncryptedChunks<R> {
    pub(crate) fn begin(mut from: R) -> Result<Self, BackupError> {
        let (header, head) = BackupHeader::read(&mut from)?;
        let mut hash = Context::new(&SHA256);
        hash.update(&head);
        Ok(Self {
            from,
            header,
            head,
            hash,
        })
    }

    /// Reads the next chunk. After the last one, verifies the checksum and returns `None`. Trailing
    /// data is an error.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let length = self.take::<4>()?;
        self.hash.update(&length);
        let length = usize::try_from(u32::from_be_bytes(length))
            .ok()
            .filter(|length| *length <= SEALED_BYTES_MAX)
            .ok_or(BackupError::Damaged)?;
        if length == 0 {
            return self.end().map(|()| None);
        }
        let mut chunk = vec![0; length];
        self.from.read_exact(&mut chunk)?;
        self.hash.update(&chunk);
        Ok(Some(chunk))
    }

    fn end(&mut self) -> Result<(), BackupError> {
        let reported = self.take::<HASH_BYTES>()?;
        let is_right =
            verify_slices_are_equal(&reported, self.hash.clone().finish().as_ref()).is_ok();
        let is_over = self.from.read(&mut [0])? == 0;
        if is_right && is_over {
            Ok(())
        } else {
            Err(BackupError::Damaged)
        }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], BackupError> {
        let mut bytes = [0; N];
        self.from.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

/// Copies a backup and verifies its checksum, which requires no key. `on_progress` receives the
/// number of chunks copied so far and the total according to the header.
///
/// # Errors
/// Fails if the backup is corrupt or the copy cannot be written. The caller must then delete the
/// partial copy.
pub fn copy(
    from: impl Read,
    mut to: impl Write,
    mut each: impl FnMut(u64, u64),
) -> Result<BackupHeader, BackupError> {
    let mut chunks = EncryptedChunks::begin(from)?;
    let all = chunks
        .header
        .content_bytes
        .div_ceil(super::CHUNK_BYTES as u64);
    let mut put = |bytes: &[u8]| to.write_all(bytes).map_err(BackupError::Write);
    put(&chunks.head)?;
    let mut count = 0;
    while let Some(chunk) = chunks.next()? {
        put(&u32::try_from(chunk.len())
            .map_err(|_| BackupError::Damaged)?
            .to_be_bytes())?;
        put(&chunk)?;
        count += 1;
        each(count, all);
    }
    put(&[0; 4])?;
    put(chunks.hash.finish().as_ref())?;
    to.flush().map_err(BackupError::Write)?;
    Ok(chunks.header)
}

pub(crate) fn as_io(error: BackupError) -> io::Error {
    match error {
        BackupError::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}
