//! Appends to and reads revocation exports, checking that no line is missing or altered.

use super::export::{ExistingApiKey, ExportHead, ExportPart, ExportedPolicy, VERSION};
use curfew_model::as_text::AsText;
use curfew_model::domain::{AuditHash, Position, Timestamp};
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
    ///
    /// # Errors
    /// Fails if the file is not an export, is corrupt, or is locked by another process.
    pub fn open(path: &Path) -> Result<Option<Self>, ExportError> {
        let file = match File::options().read(true).write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => locked(opened?)?,
        };
        if file.metadata()?.len() == 0 {
            return Ok(None);
        }
        let mut lines = ExportLines::begin(BufReader::new(&file))?;
        let (mut api_keys, mut policy) = (None, None);
        while let Some(part) = lines.next_part()? {
            (api_keys, policy) = (part.api_keys.or(api_keys), Some(part.policy));
        }
        let ExportLines {
            bytes,
            hash,
            position,
            until,
            ..
        } = lines;
        file.set_len(bytes)?;
        (&file).seek(SeekFrom::Start(bytes))?;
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
        let file = locked(
            File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(path)?,
        )?;
        let mut new = Self {
            file,
            hash: AuditHash::default(),
            position: after,
            until: None,
            api_keys: None,
            policy: None,
        };
        new.write(&ExportHead {
            curfew_revocations: VERSION,
            cluster: AsText(after.cluster),
            after: AsText(after),
        })?;
        Ok(new)
    }

    /// Returns true if `part` does more than advance the position and timestamp.
    #[must_use]
    pub fn is_news(&self, part: &ExportPart) -> bool {
        !part.revocations.is_empty()
            || part.early_ends.iter().any(|it| !it.is_empty())
            || !part.sessions.is_empty()
            || part.api_keys != self.api_keys
            || Some(part.policy) != self.policy
    }

    /// Appends `part` and syncs the file.
    pub fn append(&mut self, mut part: ExportPart) -> io::Result<()> {
        let (position, until, policy) = (part.position.0, part.until.0, part.policy);
        let api_keys = part.api_keys.take();
        if api_keys != self.api_keys {
            part.api_keys.clone_from(&api_keys);
        }
        self.write(&part)?;
        (self.position, self.until, self.api_keys, self.policy) =
            (position, Some(until), api_keys, Some(policy));
        Ok(())
    }

    fn write(&mut self, object: &impl serde::Serialize) -> io::Result<()> {
        let (line, hash) = line_of(self.hash, object);
        self.file.write_all(line.as_bytes())?;
        self.file.sync_data()?;
        self.hash = hash;
        Ok(())
    }
}

fn locked(file: File) -> io::Result<File> {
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
const HASH_MEMBER: &str = ",\"hash\":\"";

/// An error from reading an export. Messages are worded to follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(
        "is not an export of revocations: name a file that `curfew revocations export` has written"
    )]
    Foreign,
    /// The export was written by a newer release.
    #[error(
        "has the export format {0}, but this release reads format 1: use the release that wrote it, or a later one"
    )]
    Newer(u32),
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
pub struct ExportLines<R> {
    from: R,
    line: u64,
    /// Total size of the complete lines read so far.
    pub(crate) bytes: u64,
    pub(crate) hash: AuditHash,
    /// The export contains everything after this position.
    pub start: Position,
    /// The last log position covered by the lines read so far.
    pub position: Position,
    /// The timestamp for `position`.
    pub until: Option<Timestamp>,
}

impl<R: BufRead> ExportLines<R> {
    /// Creates a reader and parses the header line.
    pub fn begin(from: R) -> Result<Self, ExportError> {
        let start = Position {
            cluster: curfew_model::domain::ClusterId(0),
            index: 0,
        };
        let mut lines = Self {
            from,
            line: 0,
            bytes: 0,
            hash: AuditHash::default(),
            start,
            position: start,
            until: None,
        };
        let (head, is_linked): (ExportHead, bool) = match lines.object() {
            Ok(Some(read)) => read,
            Err(ExportError::Io(error)) => return Err(error.into()),
            _ => return Err(ExportError::Foreign),
        };
        if head.curfew_revocations != VERSION {
            return Err(ExportError::Newer(head.curfew_revocations));
        }
        let AsText(after) = head.after;
        if !is_linked || head.cluster.0 != after.cluster {
            return Err(ExportError::Damaged(1));
        }
        (lines.start, lines.position) = (after, after);
        Ok(lines)
    }

    /// Reads the next part, or returns `None` at the end of the export.
    ///
    /// # Errors
    /// Fails if a line is missing or was altered.
    pub fn next_part(&mut self) -> Result<Option<ExportPart>, ExportError> {
        let Some((part, is_linked)) = self.object::<ExportPart>()? else {
            return Ok(None);
        };
        let (AsText(after), AsText(position), AsText(until)) =
            (part.after, part.position, part.until);
        if after != self.position {
            return Err(ExportError::Gap(self.line));
        }
        if !is_linked || position.cluster != after.cluster || position.index < after.index {
            return Err(ExportError::Damaged(self.line));
        }
        (self.position, self.until) = (position, Some(until));
        Ok(Some(part))
    }

    /// Parses the next line and returns its value and whether its hash is valid. Returns `None` at
    /// the end of the input or at an incomplete last line.
    fn object<T: DeserializeOwned>(&mut self) -> Result<Option<(T, bool)>, ExportError> {
        let mut bytes = Vec::new();
        io::Read::take(&mut self.from, LINE_MAX_BYTES).read_until(b'\n', &mut bytes)?;
        if bytes.last() != Some(&b'\n') && bytes.len() as u64 != LINE_MAX_BYTES {
            return Ok(None);
        }
        self.line += 1;
        let damaged = || ExportError::Damaged(self.line);
        let line = std::str::from_utf8(&bytes).map_err(|_| damaged())?;
        let (text, hash) = line.rsplit_once(HASH_MEMBER).ok_or_else(damaged)?;
        let value = serde_json::from_str(line).map_err(|_| damaged())?;
        let right = hash_of_line(self.hash, text);
        self.hash = right;
        self.bytes += bytes.len() as u64;
        Ok(Some((value, hash.trim_end() == format!("{right}\"}}"))))
    }
}

fn hash_of_line(before: AuditHash, text: &str) -> AuditHash {
    AuditHash::from_text(&format!("{before}{text}"))
}

/// Serializes `object` as a line chained to `previous_hash`. Returns the line and its hash.
pub(crate) fn line_of(before: AuditHash, object: &impl serde::Serialize) -> (String, AuditHash) {
    let json = serde_json::to_string(object).expect("strings and numbers always serialize");
    let text = json.strip_suffix('}').expect("it is an object");
    let hash = hash_of_line(before, text);
    (format!("{text}{HASH_MEMBER}{hash}\"}}\n"), hash)
}
