//! The backup header: metadata that can be read without the key. It is a JSON object so that later
//! releases can add fields.

use super::BackupError;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::secret::hex;
use curfew_model::domain::{ClusterId, HistoryPoint, LogIndex, Position, Timestamp, decode_exact};
use serde::{Deserialize, Serialize};
use std::io::Read;

const MAGIC: &[u8; 8] = b"CURFBKUP";
const VERSION: u16 = 1;
/// Combined size of the magic number, version, and JSON length.
const PREFIX_BYTES: usize = 14;
const JSON_MAX_BYTES: usize = 4 << 10;
/// Limits the PBKDF2 rounds, so that a tampered header cannot make key derivation take hours.
const PBKDF2_ROUNDS_MAX: u32 = 10_000_000;

/// Backup metadata that can be read without the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupHeader {
    pub cluster: ClusterId,
    /// The index of the last log entry included in the backup.
    pub index: LogIndex,
    /// The file covers the log entries after this index, up to `index`. `None` in a full backup.
    pub after: Option<LogIndex>,
    /// For a full backup, the cluster time at which it was created. Other files cover every write
    /// acknowledged before this time.
    pub at: Timestamp,
    /// Identifies the state at `index`. Only archive files have it, starting with version 0.4.0.
    pub history: Option<HistoryPoint>,
    /// An opaque string that identifies the CA, cluster secret, and format level in use at backup
    /// time. Only scheduled backups set it.
    pub config_fingerprint: Option<String>,
    /// The Curfew release that created the backup.
    pub release: String,
    /// The uncompressed size of the snapshot.
    pub content_bytes: u64,
    pub key_source: BackupKeySource,
    /// Random bytes that give each backup a unique key.
    pub salt: [u8; 32],
}

/// The secret from which a backup's encryption key is derived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackupKeySource {
    /// The cluster secret with this ID.
    ClusterSecret([u8; 8]),
    Passphrase {
        /// The number of PBKDF2 rounds.
        rounds: u32,
    },
}

/// The serialized form of the header. Exactly one of `secret_id` and `passphrase_rounds` is set.
#[derive(Serialize, Deserialize)]
struct RawHeader {
    cluster: String,
    index: LogIndex,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<LogIndex>,
    at_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<HistoryPoint>,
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
    pub fn position(&self) -> Position {
        Position {
            cluster: self.cluster,
            index: self.index,
        }
    }

    pub fn history_point(&self) -> HistoryPoint {
        HistoryPoint {
            index: self.index,
            ..self.history.unwrap_or_default()
        }
    }

    /// Returns the time of the last included write, or an estimate if `history` is missing.
    pub fn last_write_at(&self) -> Timestamp {
        self.history_point().time.map_or(self.at, |(_, at)| at)
    }

    /// Encodes the header, including the magic number, version, and length prefix.
    ///
    /// # Panics
    /// Panics if the JSON header exceeds 4 KiB.
    pub fn encode(&self) -> Vec<u8> {
        let (secret_id, passphrase_rounds) = match self.key_source {
            BackupKeySource::ClusterSecret(id) => (Some(hex(&id)), None),
            BackupKeySource::Passphrase { rounds } => (None, Some(rounds)),
        };
        let raw = RawHeader {
            cluster: self.cluster.to_string(),
            index: self.index,
            after: self.after,
            at_ms: self.at.0,
            history: self.history,
            made_with: self.config_fingerprint.clone(),
            release: self.release.clone(),
            content_bytes: self.content_bytes,
            secret_id,
            passphrase_rounds,
            salt: URL_SAFE_NO_PAD.encode(self.salt),
        };
        let json = serde_json::to_vec(&raw).expect("strings and numbers always serialize");
        assert!(
            json.len() <= JSON_MAX_BYTES,
            "the header of a backup is too long"
        );
        let length = u32::try_from(json.len()).expect("the header is at most 4 KiB");
        [
            &MAGIC[..],
            &VERSION.to_be_bytes(),
            &length.to_be_bytes(),
            &json,
        ]
        .concat()
    }

    /// Reads the header from the start of a backup without verifying the rest.
    pub fn read_from(mut backup: impl Read) -> Result<Self, BackupError> {
        Self::read(&mut backup).map(|(header, _)| header)
    }

    /// Reads the header and returns it along with its raw bytes.
    pub(crate) fn read(reader: &mut impl Read) -> Result<(Self, Vec<u8>), BackupError> {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES);
        reader.take(PREFIX_BYTES as u64).read_to_end(&mut bytes)?;
        let Some((version, length)) = parse_prefix(&bytes) else {
            let matches_magic =
                !bytes.is_empty() && (MAGIC.starts_with(&bytes) || bytes.starts_with(MAGIC));
            return Err(if matches_magic {
                BackupError::Truncated
            } else {
                BackupError::NotABackup
            });
        };
        if version != VERSION {
            return Err(BackupError::UnsupportedVersion(version));
        }
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= JSON_MAX_BYTES)
            .ok_or(BackupError::Damaged)?;
        bytes.resize(PREFIX_BYTES + length, 0);
        reader.read_exact(&mut bytes[PREFIX_BYTES..])?;
        let header = serde_json::from_slice(&bytes[PREFIX_BYTES..])
            .ok()
            .and_then(RawHeader::into_header)
            .ok_or(BackupError::Damaged)?;
        Ok((header, bytes))
    }
}

/// Parses the format version and the JSON length.
fn parse_prefix(bytes: &[u8]) -> Option<(u16, u32)> {
    let (version, length) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    Some((
        u16::from_be_bytes(*version),
        u32::from_be_bytes(length.try_into().ok()?),
    ))
}

impl RawHeader {
    fn into_header(self) -> Option<BackupHeader> {
        let key_source = match (self.secret_id, self.passphrase_rounds) {
            (Some(id), None) => BackupKeySource::ClusterSecret(parse_secret_id(&id)?),
            (None, Some(rounds)) if (1..=PBKDF2_ROUNDS_MAX).contains(&rounds) => {
                BackupKeySource::Passphrase { rounds }
            }
            _ => return None,
        };
        Some(BackupHeader {
            cluster: self.cluster.parse().ok()?,
            index: self.index,
            after: self.after,
            at: Timestamp(self.at_ms),
            history: self.history,
            config_fingerprint: self.made_with,
            release: self.release,
            content_bytes: self.content_bytes,
            key_source,
            salt: decode_exact(&self.salt)?,
        })
    }
}

/// Parses a secret ID encoded by [`hex`].
fn parse_secret_id(text: &str) -> Option<[u8; 8]> {
    let id = u64::from_str_radix(text, 16).ok()?.to_be_bytes();
    (hex(&id) == text).then_some(id)
}
