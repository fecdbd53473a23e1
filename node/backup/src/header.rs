//! The backup header: metadata that can be read without the key. It is a JSON object so that later
//! releases can add fields.

use super::BackupError;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::secret::hex;
use curfew_model::domain::{ClusterId, LogIndex, Position, Timestamp, decode_exact};
use serde::{Deserialize, Serialize};
use std::io::Read;

const MAGIC: &[u8; 8] = b"CURFBKUP";
const VERSION: u16 = 1;
/// The magic, the version and the length of the object.
const PREFIX_BYTES: usize = 14;
/// The longest object, bytes.
const OBJECT_BYTES_MAX: usize = 4 << 10;
/// The most rounds of PBKDF2 that a reader accepts. A changed header must not keep a machine busy
/// for hours.
const ROUNDS_MAX: u32 = 10_000_000;

/// The facts about a backup that can be read without its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupHeader {
    /// The cluster whose state it holds.
    pub cluster: ClusterId,
    /// The index of the last log entry that it contains.
    pub index: LogIndex,
    /// The file covers the log entries after this index, up to `index`. `None` in a full backup.
    pub after: Option<LogIndex>,
    /// The cluster time at which a full backup was created. In other files, every write that was
    /// acknowledged before this time is at or below `index`.
    pub at: Timestamp,
    /// Only in a scheduled backup: names the CA, the cluster secret and the format level of its time. It
    /// is only compared.
    pub made_with: Option<String>,
    /// The release that made it.
    pub release: String,
    /// The length of the snapshot in it, bytes.
    pub content_bytes: u64,
    /// What the key of the backup is derived from.
    pub protection: Protection,
    /// Random bytes that give each backup a unique key.
    pub salt: [u8; 32],
}

/// What the key of a backup is derived from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protection {
    /// The cluster secret with this id.
    ClusterSecret([u8; 8]),
    /// A passphrase.
    Passphrase {
        /// How many rounds PBKDF2 takes.
        rounds: u32,
    },
}

/// The JSON object. Exactly one of `secret_id` and `passphrase_rounds` is there.
#[derive(Serialize, Deserialize)]
struct Object {
    cluster: String,
    index: LogIndex,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<LogIndex>,
    at_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    made_with: Option<String>,
    release: String,
    content_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    passphrase_rounds: Option<u32>,
    salt: String,
}

impl BackupHeader {
    /// The position of the last log entry that the backup contains.
    #[must_use]
    pub fn position(&self) -> Position {
        Position {
            cluster: self.cluster,
            index: self.index,
        }
    }

    /// The bytes before the first chunk.
    ///
    /// # Panics
    /// When the name of the release has more than a thousand characters.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (secret_id, passphrase_rounds) = match self.protection {
            Protection::ClusterSecret(id) => (Some(hex(&id)), None),
            Protection::Passphrase { rounds } => (None, Some(rounds)),
        };
        let object = Object {
            cluster: self.cluster.to_string(),
            index: self.index,
            after: self.after,
            at_ms: self.at.0,
            made_with: self.made_with.clone(),
            release: self.release.clone(),
            content_bytes: self.content_bytes,
            secret_id,
            passphrase_rounds,
            salt: URL_SAFE_NO_PAD.encode(self.salt),
        };
        let object = serde_json::to_vec(&object).expect("strings and numbers always serialize");
        assert!(
            object.len() <= OBJECT_BYTES_MAX,
            "the header of a backup is too long"
        );
        let length = u32::try_from(object.len()).expect("it has at most 4 KiB");
        [
            &MAGIC[..],
            &VERSION.to_be_bytes(),
            &length.to_be_bytes(),
            &object,
        ]
        .concat()
    }

    /// Reads the header from the start of a backup without verifying the rest.
    ///
    /// # Errors
    /// The input is not a backup, or its header cannot be read.
    pub fn read_from(mut backup: impl Read) -> Result<Self, BackupError> {
        Self::read(&mut backup).map(|(header, _)| header)
    }

    /// Reads the header from the start of a backup. Also returns its bytes.
    pub(crate) fn read(from: &mut impl Read) -> Result<(Self, Vec<u8>), BackupError> {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES);
        from.take(PREFIX_BYTES as u64).read_to_end(&mut bytes)?;
        let Some((version, length)) = prefix(&bytes) else {
            let is_start =
                !bytes.is_empty() && (MAGIC.starts_with(&bytes) || bytes.starts_with(MAGIC));
            return Err(if is_start {
                BackupError::Cut
            } else {
                BackupError::Foreign
            });
        };
        if version != VERSION {
            return Err(BackupError::Newer(version));
        }
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= OBJECT_BYTES_MAX)
            .ok_or(BackupError::Damaged)?;
        bytes.resize(PREFIX_BYTES + length, 0);
        from.read_exact(&mut bytes[PREFIX_BYTES..])?;
        let header = serde_json::from_slice(&bytes[PREFIX_BYTES..])
            .ok()
            .and_then(Object::read)
            .ok_or(BackupError::Damaged)?;
        Ok((header, bytes))
    }
}

/// The version, and the length of the object.
fn prefix(bytes: &[u8]) -> Option<(u16, u32)> {
    let (version, length) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    Some((
        u16::from_be_bytes(*version),
        u32::from_be_bytes(length.try_into().ok()?),
    ))
}

impl Object {
    fn read(self) -> Option<BackupHeader> {
        let protection = match (self.secret_id, self.passphrase_rounds) {
            (Some(id), None) => Protection::ClusterSecret(unhex(&id)?),
            (None, Some(rounds)) if (1..=ROUNDS_MAX).contains(&rounds) => {
                Protection::Passphrase { rounds }
            }
            _ => return None,
        };
        Some(BackupHeader {
            cluster: self.cluster.parse().ok()?,
            index: self.index,
            after: self.after,
            at: Timestamp(self.at_ms),
            made_with: self.made_with,
            release: self.release,
            content_bytes: self.content_bytes,
            protection,
            salt: decode_exact(&self.salt)?,
        })
    }
}

/// Reads what [`hex`] has written.
fn unhex(text: &str) -> Option<[u8; 8]> {
    let id = u64::from_str_radix(text, 16).ok()?.to_be_bytes();
    (hex(&id) == text).then_some(id)
}
