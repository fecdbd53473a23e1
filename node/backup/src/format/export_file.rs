//! Appends to and reads revocation exports, checking that no line is missing or altered.

use super::export::{ExistingApiKey, ExportHeader, ExportPart, ExportedPolicy, FORMAT_VERSION};
use curfew_model::domain::{AuditHash, Position, Timestamp};
use curfew_model::serde_string::AsText;
use serde::de::DeserializeOwned;
use std::fs::{File, TryLockError};
use std::io::{self, BufRead, BufReader, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// A revocation export that is open for appending. The file is readable only by its owner.
pub struct ExportFile {
    file: File,
    hash: AuditHash,
    /// The last log position that the file covers.
    pub position: Position,
    /// The timestamp for `position`, or `None` if nothing has been appended yet.
    pub until: Option<Timestamp>,
    api_keys: Option<Vec<ExistingApiKey>>,
    policy: Option<ExportedPolicy>,
}

impl ExportFile {
    /// Opens and verifies an existing export, truncating an incomplete last line. Returns `None` if
    /// the file is missing or empty.
    pub fn open(path: &Path) -> Result<Option<Self>, ExportError> {
        let file = match File::options().read(true).write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => lock_file(result?)?,
        };
        if file.metadata()?.len() == 0 {
            return Ok(None);
        }
        let mut reader = ExportReader::new(BufReader::new(&file))?;
        let mut api_keys = None;
        let mut policy = None;
        while let Some(part) = reader.next_part()? {
            api_keys = part.api_keys.or(api_keys);
            policy = Some(part.policy);
        }
        let ExportReader {
            bytes_read,
            hash,
            position,
            until,
            ..
        } = reader;
        file.set_len(bytes_read)?;
        (&file).seek(SeekFrom::Start(bytes_read))?;
        Ok(Some(Self {
            file,
            hash,
            position,
            until,
            api_keys,
            policy,
        }))
    }

    /// Creates an export that starts after the given log position.
    pub fn create(path: &Path, after: Position) -> io::Result<Self> {
        let file = lock_file(
            File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(path)?,
        )?;
        let mut export = Self {
            file,
            hash: AuditHash::default(),
            position: after,
            until: None,
            api_keys: None,
            policy: None,
        };
        export.write_line(&ExportHeader {
            curfew_revocations: FORMAT_VERSION,
            cluster: AsText(after.cluster),
            after: AsText(after),
        })?;
        Ok(export)
    }

    /// Returns true if `part` does more than advance the position and timestamp.
    pub fn has_changes(&self, part: &ExportPart) -> bool {
        !part.revocations.is_empty()
            || part
                .early_ends
                .iter()
                .any(|early_ends| !early_ends.is_empty())
            || !part.sessions.is_empty()
            || part.api_keys != self.api_keys
            || Some(part.policy) != self.policy
    }

    /// Appends `part` and syncs the file.
    pub fn append(&mut self, mut part: ExportPart) -> io::Result<()> {
        let position = part.position.0;
        let until = part.until.0;
        let policy = part.policy;
        let api_keys = part.api_keys.take();
        if api_keys != self.api_keys {
            part.api_keys.clone_from(&api_keys);
        }
        self.write_line(&part)?;
        self.position = position;
        self.until = Some(until);
        self.api_keys = api_keys;
        self.policy = Some(policy);
        Ok(())
    }

    fn write_line(&mut self, object: &impl serde::Serialize) -> io::Result<()> {
        let (line, hash) = encode_line(self.hash, object);
        self.file.write_all(line.as_bytes())?;
        self.file.sync_data()?;
        self.hash = hash;
        Ok(())
    }
}

fn lock_file(file: File) -> io::Result<File> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(io::Error::new(
            io::ErrorKind::WouldBlock,
            "another process writes this export now",
        )),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Maximum line length. Nodes never send a larger [`ExportPart`].
pub(crate) const LINE_MAX_BYTES: u64 = 64 << 20;
const HASH_FIELD_PREFIX: &str = ",\"hash\":\"";

/// An error from reading an export. Messages are worded to follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(
        "is not an export of revocations: name a file that `curfew revocations export` has written"
    )]
    NotAnExport,
    /// The export was written by a newer release.
    #[error(
        "has the export format {0}, but this release reads format 1: use the release that wrote it, or a later one"
    )]
    UnsupportedVersion(u32),
    /// A line was altered.
    #[error("is damaged in line {0}: use another copy")]
    Damaged(u64),
    /// A line does not continue from the position where the previous line ends.
    #[error(
        "lacks revocations: line {0} does not continue where the line before it ends. Use another copy"
    )]
    Gap(u64),
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// Reads an export line by line. An incomplete last line is ignored, because a crash may have
/// interrupted the write.
pub struct ExportReader<R> {
    source: R,
    line_number: u64,
    /// Total size of the complete lines read so far.
    pub(crate) bytes_read: u64,
    pub(crate) hash: AuditHash,
    /// The export contains everything after this position.
    pub start: Position,
    /// The last log position covered by the lines read so far.
    pub position: Position,
    /// The timestamp for `position`.
    pub until: Option<Timestamp>,
}

impl<R: BufRead> ExportReader<R> {
    /// Creates a reader and parses the header line.
    pub fn new(source: R) -> Result<Self, ExportError> {
        let start = Position {
            cluster: curfew_model::domain::ClusterId(0),
            index: 0,
        };
        let mut reader = Self {
            source,
            line_number: 0,
            bytes_read: 0,
            hash: AuditHash::default(),
            start,
            position: start,
            until: None,
        };
        let (header, is_hash_valid): (ExportHeader, bool) = match reader.read_object() {
            Ok(Some(parsed)) => parsed,
            Err(ExportError::Io(error)) => return Err(error.into()),
            _ => return Err(ExportError::NotAnExport),
        };
        if header.curfew_revocations != FORMAT_VERSION {
            return Err(ExportError::UnsupportedVersion(header.curfew_revocations));
        }
        let AsText(after) = header.after;
        if !is_hash_valid || header.cluster.0 != after.cluster {
            return Err(ExportError::Damaged(1));
        }
        reader.start = after;
        reader.position = after;
        Ok(reader)
    }

    /// Reads the next part, or returns `None` at the end of the export.
    pub fn next_part(&mut self) -> Result<Option<ExportPart>, ExportError> {
        let Some((part, is_hash_valid)) = self.read_object::<ExportPart>()? else {
            return Ok(None);
        };
        let AsText(after) = part.after;
        let AsText(position) = part.position;
        let AsText(until) = part.until;
        if after != self.position {
            return Err(ExportError::Gap(self.line_number));
        }
        if !is_hash_valid || position.cluster != after.cluster || position.index < after.index {
            return Err(ExportError::Damaged(self.line_number));
        }
        self.position = position;
        self.until = Some(until);
        Ok(Some(part))
    }

    /// Parses the next line and returns its value and whether its hash is valid. Returns `None` at
    /// the end of the input or at an incomplete last line.
    fn read_object<T: DeserializeOwned>(&mut self) -> Result<Option<(T, bool)>, ExportError> {
        let mut bytes = Vec::new();
        io::Read::take(&mut self.source, LINE_MAX_BYTES).read_until(b'\n', &mut bytes)?;
        if bytes.last() != Some(&b'\n') && bytes.len() as u64 != LINE_MAX_BYTES {
            return Ok(None);
        }
        self.line_number += 1;
        let damaged = || ExportError::Damaged(self.line_number);
        let line = std::str::from_utf8(&bytes).map_err(|_| damaged())?;
        let (text, hash) = line.rsplit_once(HASH_FIELD_PREFIX).ok_or_else(damaged)?;
        let value = serde_json::from_str(line).map_err(|_| damaged())?;
        let expected_hash = hash_line(self.hash, text);
        self.hash = expected_hash;
        self.bytes_read += bytes.len() as u64;
        Ok(Some((
            value,
            hash.trim_end() == format!("{expected_hash}\"}}"),
        )))
    }
}

fn hash_line(previous_hash: AuditHash, text: &str) -> AuditHash {
    AuditHash::from_text(&format!("{previous_hash}{text}"))
}

/// Serializes `object` as a line chained to `previous_hash`. Returns the line and its hash.
pub(crate) fn encode_line(
    previous_hash: AuditHash,
    object: &impl serde::Serialize,
) -> (String, AuditHash) {
    let json = serde_json::to_string(object).expect("strings and numbers always serialize");
    let text = json.strip_suffix('}').expect("the value is a JSON object");
    let hash = hash_line(previous_hash, text);
    (format!("{text}{HASH_FIELD_PREFIX}{hash}\"}}\n"), hash)
}
