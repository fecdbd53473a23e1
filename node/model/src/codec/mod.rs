//! The only module that uses bincode. A record consists of a header byte followed by the value.
//! Persisted encodings must not change, and tests compare them with golden files.
//!
//! The header byte specifies the format level that the reader must support. `level` contains the
//! serde adapters for adding fields to a record.

mod byte_array;
mod level;

pub(crate) use byte_array::ByteArray;
pub use level::LevelNumber;
pub use level::{
    APPLICATIONS_LEVEL, ATOMIC_UPDATES_LEVEL, DIGEST_VOTE_LEVEL, DIRECT_USE_LEVEL,
    FAST_DIGEST_LEVEL, FORMAT_4_LEVEL, LAST_UNRECORDED_LEVEL, LINEAGE_LEVEL, NEWEST_LEVEL,
    OLDEST_LEVEL, PLAIN_KEYS_LEVEL, PROGRESS_LEVEL, QUARANTINE_LEVEL, RECEIPTS_LEVEL,
    ROTATION_LEVEL, SEQUENCE_IDS_LEVEL, Since, WATCHED_LOGOUTS_LEVEL, needs,
};
pub(crate) use level::{SinceOr, TextSince};

use bincode::config::{Configuration, LittleEndian, Varint};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;

/// The first byte of each record that levels up to [`LAST_UNRECORDED_LEVEL`] can read. Later, a record
/// begins with its level.
pub const VERSION: u8 = 2;
const FIRST_NAMED_LEVEL: u32 = LAST_UNRECORDED_LEVEL + 1;

/// How much of its buffer a thread keeps for the next record: enough for a large session.
const BUFFER_KEPT_BYTES: usize = 128 * 1024;

thread_local! {
    /// A record is encoded here and then copied, so it needs one allocation, of its exact size.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The most bytes that decoding one value may claim.
pub(crate) const DECODE_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Why a record could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The record has no bytes.
    #[error("the record is empty")]
    Empty,
    /// A newer release wrote the record, or it is damaged.
    #[error(
        "the record has format level {0}, and this release reads levels up to {NEWEST_LEVEL}; run the release that wrote it, or a later one"
    )]
    Level(u32),
    /// The record is damaged, or holds another type.
    #[error("the record cannot be decoded: {0}")]
    Malformed(String),
    /// The value ends before the record does.
    #[error("the record has {0} unexpected trailing bytes")]
    Trailing(usize),
}

type Config = Configuration<LittleEndian, Varint, bincode::config::Limit<DECODE_MAX_BYTES>>;

fn config() -> Config {
    bincode::config::standard().with_limit::<DECODE_MAX_BYTES>()
}

/// Encodes a value at the lowest level that can hold it. So a value without new members has the
/// same bytes in every release.
///
/// # Panics
/// If the `Serialize` implementation of the value fails. No type that is encoded here does that.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    with_encoded(value, None, |bytes, _| bytes.to_vec())
}

/// Lends the bytes of [`encode`] to `take`, with the lowest format level whose releases can read them. If
/// that level is `likely`, the value is encoded only once.
///
/// # Panics
/// As [`encode`].
pub fn with_encoded<T: Serialize + ?Sized, R>(
    value: &T,
    likely: Option<u32>,
    take: impl FnOnce(&[u8], u32) -> R,
) -> R {
    let mut bytes = BUFFER.take();
    let level = likely
        .filter(|likely| encode_at(*likely, value, &mut bytes) == *likely)
        .unwrap_or_else(|| encode_at_lowest(value, &mut bytes));
    let taken = take(&bytes, level);
    if bytes.capacity() <= BUFFER_KEPT_BYTES {
        BUFFER.set(bytes);
    }
    taken
}

fn encode_at_lowest<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) -> u32 {
    let mut at = OLDEST_LEVEL;
    loop {
        // A member that needs a level may be inside one that only this level shows.
        let needed = encode_at(at, value, bytes);
        if needed < FIRST_NAMED_LEVEL || needed <= at {
            return needed;
        }
        at = needed;
    }
}

/// The format level that an encoded record names. `None`: every release since
/// [`LAST_UNRECORDED_LEVEL`] reads the record.
#[must_use]
pub fn named_level(record: &[u8]) -> Option<u32> {
    let first = u32::from(*record.first()?);
    (first >= FIRST_NAMED_LEVEL).then_some(first)
}

/// The lowest format level whose releases can read this value.
pub fn level_of<T: Serialize + ?Sized>(value: &T) -> u32 {
    encode_at(NEWEST_LEVEL, value, &mut Vec::new())
}

/// Replaces `bytes` by the record. Returns the level that the value needs.
fn encode_at<T: Serialize + ?Sized>(at: u32, value: &T, bytes: &mut Vec<u8>) -> u32 {
    let first = if at < FIRST_NAMED_LEVEL {
        VERSION
    } else {
        u8::try_from(at).expect("levels are small numbers")
    };
    bytes.clear();
    bytes.push(first);
    let (_, needed) = level::run_at_level(at, || {
        bincode::serde::encode_into_std_write(value, bytes, config())
            .expect("types of the log serialise without failure")
    });
    needed
}

/// Decodes a value. The bytes must hold nothing else.
///
/// # Errors
/// See [`DecodeError`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (first, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
    let level = match u32::from(*first) {
        _ if *first == VERSION => OLDEST_LEVEL,
        level @ FIRST_NAMED_LEVEL..=NEWEST_LEVEL => level,
        unknown => return Err(DecodeError::Level(unknown)),
    };
    let (decoded, _) =
        level::run_at_level(level, || bincode::serde::decode_from_slice(body, config()));
    let (value, read) = decoded.map_err(|error| DecodeError::Malformed(error.to_string()))?;
    if read == body.len() {
        Ok(value)
    } else {
        Err(DecodeError::Trailing(body.len() - read))
    }
}

/// Decodes only the leading fields of a record, as a tuple that borrows from the bytes. Returns
/// `None` if the record does not start with such fields.
pub fn decode_head<'a, T: bincode::BorrowDecode<'a, ()>>(record: &'a [u8]) -> Option<T> {
    let decoded = bincode::borrow_decode_from_slice(record.get(1..)?, bincode::config::standard());
    decoded.ok().map(|(head, _)| head)
}
