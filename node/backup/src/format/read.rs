//! Verifies and decrypts backups. Verifying the checksum requires no key.

use super::key::ChunkPosition;
use super::{
    BackupError, BackupHeader, BackupKey, BackupKeySource, CHUNK_BYTES, ENCRYPTED_CHUNK_MAX_BYTES,
    HASH_BYTES,
};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA256};
use curfew_crypto::secret::SecretRing;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write};
use std::path::Path;

/// Opens a reader positioned at the start of the backup.
type ReaderFactory = Box<dyn FnMut() -> io::Result<Box<dyn Read + Send>>>;

/// A backup whose checksum has been verified.
pub struct Backup {
    source: ReaderFactory,
    header: BackupHeader,
}

impl Backup {
    /// Opens a backup file and verifies its checksum, which requires no key. `on_progress` receives
    /// the number of chunks read so far and the total.
    pub fn open(path: &Path, on_progress: impl FnMut(u64, u64)) -> Result<Self, BackupError> {
        let mut file = File::open(path).map_err(BackupError::Io)?;
        let open_reader = move || {
            file.rewind()?;
            Ok(Box::new(BufReader::new(file.try_clone()?)) as Box<dyn Read + Send>)
        };
        Self::from_source(open_reader, on_progress)
    }

    /// Like [`Backup::open`], for a backup that is not a local file. `open_reader` is called a
    /// second time to read the content.
    pub fn from_source(
        mut open_reader: impl FnMut() -> io::Result<Box<dyn Read + Send>> + 'static,
        on_progress: impl FnMut(u64, u64),
    ) -> Result<Self, BackupError> {
        let header = copy(
            open_reader().map_err(BackupError::Io)?,
            io::sink(),
            on_progress,
        )?;
        Ok(Self {
            source: Box::new(open_reader),
            header,
        })
    }

    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Returns a reader for the decrypted snapshot.
    pub fn into_reader(
        mut self,
        key: BackupKey,
    ) -> Result<BackupReader<Box<dyn Read + Send>>, BackupError> {
        BackupReader::new(
            ChunkReader::new((self.source)().map_err(BackupError::Io)?)?,
            key,
        )
    }
}

/// Decrypts and decompresses a backup as it is read. It reports EOF only after the entire backup
/// has been authenticated.
pub struct BackupReader<R> {
    chunks: ChunkReader<R>,
    key: BackupKey,
    /// The next encrypted chunk. The reader stays one chunk ahead, because a chunk's nonce depends
    /// on whether it is the last.
    next_chunk: Option<Vec<u8>>,
    chunk_index: u64,
    plaintext: io::Cursor<Vec<u8>>,
}

impl<R: Read> BackupReader<R> {
    /// Opens a backup encrypted with a cluster secret, without verifying its checksum first.
    pub fn decrypt(reader: R, ring: Option<&SecretRing>) -> Result<Self, BackupError> {
        let chunks = ChunkReader::new(reader)?;
        let key = BackupKey::derive(&chunks.header, ring, None)?;
        Self::new(chunks, key)
    }

    /// Returns the authenticated header.
    pub fn header(&self) -> &BackupHeader {
        &self.chunks.header
    }

    pub(crate) fn new(mut chunks: ChunkReader<R>, key: BackupKey) -> Result<Self, BackupError> {
        let next_chunk = Some(chunks.next_chunk()?.ok_or(BackupError::Damaged)?);
        let mut reader = Self {
            chunks,
            key,
            next_chunk,
            chunk_index: 0,
            plaintext: io::Cursor::default(),
        };
        // Decrypt the first chunk now, so that a wrong passphrase is reported as a distinct error.
        match reader.decrypt_next_chunk() {
            Err(BackupError::Damaged)
                if matches!(
                    reader.chunks.header.key_source,
                    BackupKeySource::Passphrase { .. }
                ) =>
            {
                Err(BackupError::WrongPassphrase)
            }
            result => result.map(|()| reader),
        }
    }

    fn decrypt_next_chunk(&mut self) -> Result<(), BackupError> {
        let Some(mut chunk) = self.next_chunk.take() else {
            return Ok(());
        };
        self.next_chunk = self.chunks.next_chunk()?;
        let position = ChunkPosition {
            index: self.chunk_index,
            is_last: self.next_chunk.is_none(),
        };
        let compressed = self
            .key
            .decrypt(position, &self.chunks.header_bytes, &mut chunk)
            .ok_or(BackupError::Damaged)?;
        let content = decompress_to_vec_with_limit(compressed, CHUNK_BYTES)
            .map_err(|_| BackupError::Damaged)?;
        self.plaintext = io::Cursor::new(content);
        self.chunk_index += 1;
        Ok(())
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = self.plaintext.read(buf)?;
            if len > 0 || buf.is_empty() || self.next_chunk.is_none() {
                return Ok(len);
            }
            self.decrypt_next_chunk().map_err(into_io_error)?;
        }
    }
}

/// Reads a backup's chunks without decrypting them.
pub(crate) struct ChunkReader<R> {
    reader: R,
    pub(crate) header: BackupHeader,
    pub(crate) header_bytes: Vec<u8>,
    hash: Context,
}

impl<R: Read> ChunkReader<R> {
    pub(crate) fn new(mut reader: R) -> Result<Self, BackupError> {
        let (header, header_bytes) = BackupHeader::read(&mut reader)?;
        let mut hash = Context::new(&SHA256);
        hash.update(&header_bytes);
        Ok(Self {
            reader,
            header,
            header_bytes,
            hash,
        })
    }

    /// Reads the next chunk. After the last one, verifies the checksum and returns `None`. Trailing
    /// data is an error.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let length = self.read_array::<4>()?;
        self.hash.update(&length);
        let length = usize::try_from(u32::from_be_bytes(length))
            .ok()
            .filter(|length| *length <= ENCRYPTED_CHUNK_MAX_BYTES)
            .ok_or(BackupError::Damaged)?;
        if length == 0 {
            return self.verify_trailer().map(|()| None);
        }
        let mut chunk = vec![0; length];
        self.reader.read_exact(&mut chunk)?;
        self.hash.update(&chunk);
        Ok(Some(chunk))
    }

    fn verify_trailer(&mut self) -> Result<(), BackupError> {
        let checksum = self.read_array::<HASH_BYTES>()?;
        let is_valid =
            verify_slices_are_equal(&checksum, self.hash.clone().finish().as_ref()).is_ok();
        let is_eof = self.reader.read(&mut [0])? == 0;
        if is_valid && is_eof {
            Ok(())
        } else {
            Err(BackupError::Damaged)
        }
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], BackupError> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes)?;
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
    reader: impl Read,
    mut writer: impl Write,
    mut on_progress: impl FnMut(u64, u64),
) -> Result<BackupHeader, BackupError> {
    let mut chunks = ChunkReader::new(reader)?;
    let total = chunks
        .header
        .content_bytes
        .div_ceil(super::CHUNK_BYTES as u64);
    let mut write = |bytes: &[u8]| writer.write_all(bytes).map_err(BackupError::Write);
    write(&chunks.header_bytes)?;
    let mut count = 0;
    while let Some(chunk) = chunks.next_chunk()? {
        write(
            &u32::try_from(chunk.len())
                .map_err(|_| BackupError::Damaged)?
                .to_be_bytes(),
        )?;
        write(&chunk)?;
        count += 1;
        on_progress(count, total);
    }
    write(&[0; 4])?;
    write(chunks.hash.finish().as_ref())?;
    writer.flush().map_err(BackupError::Write)?;
    Ok(chunks.header)
}

pub(crate) fn into_io_error(error: BackupError) -> io::Error {
    match error {
        BackupError::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}
