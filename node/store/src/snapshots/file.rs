//! The snapshot file format. Files are immutable and are verified before use.
//!
//! ```text
//! "CURFSNAP"  version u16  header length u32  crc32c u32 of version, length and header  header (row.rs, SnapshotMeta)
//! per row:    key length u16  value length u32  crc32c u32 of lengths, key and value  key  value
//! trailer:    row count u64  crc32c u32 of the header and all rows
//! ```

use super::super::codec::FieldReader;
use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::row::{
    MEMBERSHIP_BYTES_MAX, ROW_KEY_BYTES_MAX, ROW_VALUE_BYTES_MAX, SnapshotMeta, check_sizes,
};
use crate::codec::IGNORES_CHECKSUMS;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"CURFSNAP";
const VERSION: u16 = 1;
const PREFIX_LEN: usize = 18;
const ROW_PREFIX_LEN: usize = 10;
const TRAILER_LEN: usize = 12;
/// Enough for the largest membership plus the fixed-size fields.
const HEADER_BYTES_MAX: usize = MEMBERSHIP_BYTES_MAX + 1024;
/// The maximum size that `read_chunk` returns.
const CHUNK_BYTES_MAX: usize = 16 << 20;
const BUFFER_BYTES: usize = 256 << 10;
const SYNC_INTERVAL_BYTES: usize = 1024 * 1024;

/// An open snapshot file, which remains readable even if it is renamed or deleted.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    meta: SnapshotMeta,
    len: u64,
    file: Arc<File>,
}

impl SnapshotFile {
    /// Opens a file and checks its header and its row count. `verify` checks the whole file.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let to_error = |error| StoreError::io("open the snapshot", path, error);
        let file = Arc::new(File::open(path).map_err(to_error)?);
        let len = file.metadata().map_err(to_error)?.len();
        let (meta, _) = read_header(&mut OffsetReader {
            file: Arc::clone(&file),
            offset: 0,
        })
        .map_err(|error| read_error(path, error))?;
        let snapshot = Self {
            path: path.to_owned(),
            meta,
            len,
            file,
        };
        let trailer = snapshot.read_chunk(len.saturating_sub(TRAILER_LEN as u64), TRAILER_LEN)?;
        if FieldReader(&trailer).u64() == Some(snapshot.meta.row_count) {
            Ok(snapshot)
        } else {
            Err(StoreError::damaged(path, "the snapshot is truncated"))
        }
    }

    /// Reads the whole file and checks every checksum. Blocking.
    pub fn verify(&self) -> Result<(), StoreError> {
        self.rows().try_for_each(|row| row.map(|_| ()))
    }

    /// Detects damage to a file that this node has written or verified. The trailer's checksum
    /// covers every row, so this doesn't need to parse the rows, and is much faster. Blocking.
    pub fn verify_checksum(&self) -> Result<(), StoreError> {
        let check = || {
            let mut reader = boxed_reader(self.reader());
            let (meta, crc) = read_header(&mut reader)?;
            let framing = (encode_header(&meta).len() + TRAILER_LEN) as u64;
            let mut rows = (&mut reader).take(self.len.saturating_sub(framing));
            let mut checksum = crc32c::Crc32cWriter::new_with_seed(io::sink(), crc);
            io::copy(&mut rows, &mut checksum)?;
            read_trailer(&mut reader, meta.row_count, checksum.crc32c())
        };
        check().map_err(|error| read_error(&self.path, error))
    }

    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns whether the file is much larger than needed for `rows_bytes` of rows.
    pub fn is_oversized(&self, rows_bytes: u64) -> bool {
        self.len > rows_bytes + rows_bytes / 2 + (32 << 20)
    }

    /// Reads up to `max` bytes at `offset`, capped at 16 MiB. A short read indicates the end of the
    /// file. Blocking.
    pub fn read_chunk(&self, offset: u64, max: usize) -> Result<Vec<u8>, StoreError> {
        let remaining = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = vec![0; remaining.min(max).min(CHUNK_BYTES_MAX)];
        self.file
            .read_exact_at(&mut chunk, offset)
            .map_err(|error| read_error(&self.path, error))?;
        Ok(chunk)
    }

    /// Iterates over the rows in key order, verifying each one. An invalid trailer yields an error
    /// after the last row. Blocking.
    pub fn rows(&self) -> SnapshotRows {
        SnapshotRows {
            path: self.path.clone(),
            reader: boxed_reader(self.reader()),
            state: ReadState::Header,
        }
    }

    /// Returns a reader over the file's raw bytes.
    pub fn reader(&self) -> impl Read + Send + use<> {
        OffsetReader {
            file: Arc::clone(&self.file),
            offset: 0,
        }
    }

    /// Returns whether this snapshot includes all entries up to `purged`.
    pub(super) fn covers(&self, purged: Option<LogPos>) -> bool {
        self.meta.last.map(|last| last.index) >= purged.map(|purged| purged.index)
    }

    pub(super) fn with_path(self, path: PathBuf) -> Self {
        Self { path, ..self }
    }
}

/// Writes and syncs a snapshot, filling in the header's row count.
pub(super) fn write(
    file: File,
    path: &Path,
    mut meta: SnapshotMeta,
    rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>,
) -> Result<(), StoreError> {
    let to_error = |error| StoreError::io("write the snapshot", path, error);
    if meta.membership.len() > MEMBERSHIP_BYTES_MAX {
        return Err(StoreError::Rejected("a membership is larger than 32 KiB"));
    }
    meta.row_count = 0;
    let mut out = BufWriter::with_capacity(
        BUFFER_BYTES,
        SyncingWriter {
            file,
            unsynced_bytes: 0,
        },
    );
    out.write_all(&encode_header(&meta)).map_err(to_error)?;
    let mut crc = 0;
    let mut len = 0;
    for (key, value) in rows {
        check_sizes(&key, &value)?;
        let prefix = encode_row_prefix(&key, &value);
        for field in [&prefix[..], &key, &value] {
            out.write_all(field).map_err(to_error)?;
            crc = crc32c::crc32c_append(crc, field);
            len += field.len();
        }
        meta.row_count += 1;
    }
    let crc = crc32c::crc32c_combine(crc32c::crc32c(&meta.encode()), crc, len);
    let trailer = [&meta.row_count.to_be_bytes()[..], &crc.to_be_bytes()].concat();
    out.write_all(&trailer).map_err(to_error)?;
    // Rewrite the header in place with the final row count, which doesn't change its length.
    out.seek(SeekFrom::Start(0)).map_err(to_error)?;
    out.write_all(&encode_header(&meta)).map_err(to_error)?;
    let out = out
        .into_inner()
        .map_err(|error| to_error(error.into_error()))?;
    out.file.sync_all().map_err(to_error)
}

/// A writer that syncs periodically. One large sync at the end would stall the log, because both
/// share the file system's journal.
struct SyncingWriter {
    file: File,
    unsynced_bytes: usize,
}

impl Write for SyncingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Seek for SyncingWriter {
    fn seek(&mut self, pos: SeekFrom) -> io::Result<u64> {
        self.file.seek(pos)
    }
}

fn encode_header(meta: &SnapshotMeta) -> Vec<u8> {
    let body = meta.encode();
    let len = u32::try_from(body.len()).expect("membership size was validated");
    let version_and_len = [&VERSION.to_be_bytes()[..], &len.to_be_bytes()].concat();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&version_and_len), &body);
    [&MAGIC[..], &version_and_len, &crc.to_be_bytes(), &body].concat()
}

fn encode_row_prefix(key: &[u8], value: &[u8]) -> [u8; ROW_PREFIX_LEN] {
    let key_len = u16::try_from(key.len()).expect("key size was validated");
    let value_len = u32::try_from(value.len()).expect("value size was validated");
    let mut prefix = [0; ROW_PREFIX_LEN];
    prefix[..2].copy_from_slice(&key_len.to_be_bytes());
    prefix[2..6].copy_from_slice(&value_len.to_be_bytes());
    let crc = [key, value]
        .into_iter()
        .fold(crc32c::crc32c(&prefix[..6]), crc32c::crc32c_append);
    prefix[6..].copy_from_slice(&crc.to_be_bytes());
    prefix
}

/// Starts reading a snapshot that is not a standalone file, such as the one in a backup. `path` is
/// used in error messages. Blocking.
pub fn read_snapshot(
    source: impl Read + Send + 'static,
    path: &Path,
) -> Result<(SnapshotMeta, SnapshotRows), StoreError> {
    let mut reader = boxed_reader(source);
    let (meta, crc) = read_header(&mut reader).map_err(|error| read_error(path, error))?;
    let state = ReadState::Rows {
        remaining: meta.row_count,
        total: meta.row_count,
        crc,
    };
    Ok((
        meta,
        SnapshotRows {
            path: path.to_owned(),
            reader,
            state,
        },
    ))
}

type BoxedReader = BufReader<Box<dyn Read + Send>>;

fn boxed_reader(source: impl Read + Send + 'static) -> BoxedReader {
    BufReader::with_capacity(BUFFER_BYTES, Box::new(source))
}

/// An iterator over a snapshot's rows.
pub struct SnapshotRows {
    path: PathBuf,
    reader: BoxedReader,
    state: ReadState,
}

enum ReadState {
    Header,
    Rows {
        remaining: u64,
        total: u64,
        crc: u32,
    },
    Done,
}

impl Iterator for SnapshotRows {
    type Item = Result<(Vec<u8>, Vec<u8>), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self
            .advance()
            .map_err(|error| read_error(&self.path, error))
            .transpose();
        if !matches!(next, Some(Ok(_))) {
            self.state = ReadState::Done;
        }
        next
    }
}

impl SnapshotRows {
    fn advance(&mut self) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        if matches!(self.state, ReadState::Header) {
            let (meta, crc) = read_header(&mut self.reader)?;
            self.state = ReadState::Rows {
                remaining: meta.row_count,
                total: meta.row_count,
                crc,
            };
        }
        match &mut self.state {
            ReadState::Rows {
                remaining: 0,
                total,
                crc,
            } => read_trailer(&mut self.reader, *total, *crc).map(|()| None),
            ReadState::Rows { remaining, crc, .. } => {
                *remaining -= 1;
                read_row(&mut self.reader, crc).map(Some)
            }
            ReadState::Header | ReadState::Done => Ok(None),
        }
    }
}

fn read_header(reader: &mut impl Read) -> io::Result<(SnapshotMeta, u32)> {
    let mut prefix = [0; PREFIX_LEN];
    reader.read_exact(&mut prefix)?;
    let mut fields = FieldReader(&prefix);
    let magic = fields.array::<8>();
    let version = fields.u16();
    let len = fields.u32();
    let crc = fields.u32();
    if magic.as_ref() != Some(MAGIC) {
        return Err(invalid_data("it is not a curfew snapshot"));
    }
    if version != Some(VERSION) {
        return Err(invalid_data("another release wrote it, or it is damaged"));
    }
    let len = len
        .and_then(|len| usize::try_from(len).ok())
        .filter(|len| *len <= HEADER_BYTES_MAX)
        .ok_or_else(|| invalid_data("its header is too long"))?;
    let mut body = vec![0; len];
    reader.read_exact(&mut body)?;
    if crc != Some(crc32c::crc32c_append(crc32c::crc32c(&prefix[8..14]), &body))
        && !IGNORES_CHECKSUMS
    {
        return Err(invalid_data("its header has a wrong checksum"));
    }
    let meta = SnapshotMeta::decode(&body)
        .ok_or_else(|| invalid_data("its header has an invalid layout"))?;
    Ok((meta, crc32c::crc32c(&body)))
}

fn read_row(reader: &mut impl Read, crc: &mut u32) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let mut prefix = [0; ROW_PREFIX_LEN];
    reader.read_exact(&mut prefix)?;
    let mut fields = FieldReader(&prefix);
    let lens = fields
        .u16()
        .map(usize::from)
        .zip(fields.u32().and_then(|len| usize::try_from(len).ok()));
    let (key_len, value_len) = lens
        .filter(|(key, value)| *key <= ROW_KEY_BYTES_MAX && *value <= ROW_VALUE_BYTES_MAX)
        .ok_or_else(|| invalid_data("a row is too long"))?;
    let mut key = vec![0; key_len];
    let mut value = vec![0; value_len];
    reader.read_exact(&mut key)?;
    reader.read_exact(&mut value)?;
    if prefix != encode_row_prefix(&key, &value) && !IGNORES_CHECKSUMS {
        return Err(invalid_data("a row has a wrong checksum"));
    }
    *crc = [&prefix[..], &key, &value]
        .into_iter()
        .fold(*crc, crc32c::crc32c_append);
    Ok((key, value))
}

fn read_trailer(reader: &mut impl Read, count: u64, crc: u32) -> io::Result<()> {
    let mut trailer = [0; TRAILER_LEN];
    reader.read_exact(&mut trailer)?;
    let mut fields = FieldReader(&trailer);
    if fields.u64() != Some(count) || fields.u32() != Some(crc) && !IGNORES_CHECKSUMS {
        return Err(invalid_data("its trailer does not match its rows"));
    }
    if reader.read(&mut [0])? > 0 {
        return Err(invalid_data("it has bytes after its trailer"));
    }
    Ok(())
}

fn invalid_data(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

fn read_error(path: &Path, error: io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::InvalidData => StoreError::damaged(path, error.to_string()),
        io::ErrorKind::UnexpectedEof => StoreError::damaged(path, "the snapshot is truncated"),
        _ => StoreError::io("read the snapshot", path, error),
    }
}

/// Reads a shared file at an independent offset.
struct OffsetReader {
    file: Arc<File>,
    offset: u64,
}

impl Read for OffsetReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let bytes_read = self.file.read_at(buf, self.offset)?;
        self.offset += bytes_read as u64;
        Ok(bytes_read)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::codec::hex;
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;

    fn meta() -> SnapshotMeta {
        let last = Some(LogPos { term: 2, index: 77 });
        SnapshotMeta {
            last,
            membership: Bytes::from_static(b"members"),
            membership_pos: last,
            row_count: 0,
        }
    }

    fn write_temp_snapshot(rows: &[(Vec<u8>, Vec<u8>)]) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        write(
            File::create(&path).unwrap(),
            &path,
            meta(),
            rows.iter().cloned(),
        )
        .unwrap();
        (dir, path)
    }

    fn verify(path: &Path) -> Result<(), StoreError> {
        let file = SnapshotFile::open(path)?;
        let result = file.verify();
        assert_eq!(file.verify_checksum().is_ok(), result.is_ok());
        result
    }

    #[test]
    fn snapshot_encoding_is_stable() {
        let (_dir, path) = write_temp_snapshot(&[(b"s1".to_vec(), b"one".to_vec())]);
        assert_eq!(
            hex(&std::fs::read(path).unwrap()),
            "43555246534e4150000100000031b4006e33010000000000000002000000000000004d010000000000000002000000000000004d00000000000000016d656d626572730002000000034f31ecda73316f6e65000000000000000171baab46"
        );
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let (_dir, path) = write_temp_snapshot(&[
            (b"s1".to_vec(), b"one".to_vec()),
            (b"s2".to_vec(), Vec::new()),
        ]);
        let original = std::fs::read(&path).unwrap();
        verify(&path).unwrap();
        for bit in 0..original.len() * 8 {
            let mut corrupted = original.clone();
            corrupted[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, &corrupted).unwrap();
            assert!(
                verify(&path).is_err(),
                "the flipped bit {bit} went unnoticed"
            );
        }
        for len in 0..original.len() {
            std::fs::write(&path, &original[..len]).unwrap();
            assert!(verify(&path).is_err(), "truncation at {len} went unnoticed");
        }
        std::fs::write(&path, [&original[..], b"x"].concat()).unwrap();
        assert!(verify(&path).is_err(), "an appended byte went unnoticed");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn rows_and_chunks_round_trip(
            rows in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..40), prop::collection::vec(any::<u8>(), 0..300)), 0..20),
            max in 1..100_usize,
        ) {
            let (_dir, path) = write_temp_snapshot(&rows);
            let file = SnapshotFile::open(&path).unwrap();
            prop_assert_eq!(file.meta(), &SnapshotMeta { row_count: rows.len() as u64, ..meta() });
            let actual: Result<Vec<_>, _> = file.rows().collect();
            prop_assert_eq!(actual.unwrap(), rows);
            let mut bytes = Vec::new();
            while (bytes.len() as u64) < file.len() {
                bytes.extend(file.read_chunk(bytes.len() as u64, max).unwrap());
            }
            prop_assert!(file.read_chunk(file.len() + 5, max).unwrap().is_empty());
            prop_assert_eq!(bytes, std::fs::read(&path).unwrap());
        }

        #[test]
        fn reading_never_panics(tail: Vec<u8>) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("s");
            std::fs::write(&path, [&MAGIC[..], &VERSION.to_be_bytes(), &tail].concat()).unwrap();
            prop_assert!(verify(&path).is_err());
        }
    }
}
