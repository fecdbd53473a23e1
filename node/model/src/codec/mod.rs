//! The only module that uses bincode. A record consists of a header byte followed by the value.
//! Persisted encodings must not change, and tests compare them with golden files.
//!
//! The header byte specifies the format level that the reader must support. `level` contains the
//! serde adapters for adding fields to a record.

mod byte_array;
mod level;

pub use byte_array::ByteArray;
pub use level::LevelNumber;
pub use level::{
    LAST_UNRECORDED_LEVEL, NEWEST_LEVEL, OLDEST_LEVEL, OLDEST_SERVED_LEVEL, Since, require_level,
};
pub(crate) use level::{SinceOr, TextSince};

use bincode::config::{Configuration, LittleEndian, Varint};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;

/// The header byte for levels up to [`LAST_UNRECORDED_LEVEL`]. At higher levels, the header byte is
/// the level itself.
pub const VERSION: u8 = 2;
const FIRST_RECORDED_LEVEL: u32 = LAST_UNRECORDED_LEVEL + 1;

/// The largest encode buffer that a thread retains for reuse. It is big enough for a large session.
const RETAINED_BUFFER_MAX_BYTES: usize = 128 * 1024;

thread_local! {
    /// A scratch buffer. Records are encoded here and then copied, so each needs only one
    /// allocation of the exact size.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The memory limit for decoding a single value.
pub(crate) const DECODE_MAX_BYTES: usize = 16 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("the record is empty")]
    Empty,
    /// The record was written by a newer release, or is corrupt.
    #[error(
        "the record has format level {0}, and this release reads levels up to {NEWEST_LEVEL}; run the release that wrote it, or a later one"
    )]
    Level(u32),
    /// The record is corrupt or has a different type.
    #[error("the record cannot be decoded: {0}")]
    Malformed(String),
    #[error("the record has {0} unexpected trailing bytes")]
    Trailing(usize),
}

type Config = Configuration<LittleEndian, Varint, bincode::config::Limit<DECODE_MAX_BYTES>>;

fn config() -> Config {
    bincode::config::standard().with_limit::<DECODE_MAX_BYTES>()
}

/// Encodes a value at the lowest format level that can represent it, so that a value that uses no
/// new fields has the same bytes in every release.
///
/// # Panics
/// If the value's `Serialize` implementation fails, which doesn't happen for any persisted type.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    with_encoded(value, None, |bytes, _| bytes.to_vec())
}

/// Encodes a value like [`encode`], and calls `f` with the bytes and the format level that they
/// require. A correct `level_hint` avoids encoding the value more than once.
///
/// # Panics
/// See [`encode`].
pub fn with_encoded<T: Serialize + ?Sized, R>(
    value: &T,
    level_hint: Option<u32>,
    f: impl FnOnce(&[u8], u32) -> R,
) -> R {
    let mut bytes = BUFFER.take();
    let level = level_hint
        .filter(|hint| encode_at_level(*hint, value, &mut bytes) == *hint)
        .unwrap_or_else(|| encode_at_lowest_level(value, &mut bytes));
    let result = f(&bytes, level);
    if bytes.capacity() <= RETAINED_BUFFER_MAX_BYTES {
        BUFFER.set(bytes);
    }
    result
}

fn encode_at_lowest_level<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) -> u32 {
    let mut level = OLDEST_LEVEL;
    loop {
        // Raising the level can expose nested fields that require an even higher level.
        let required = encode_at_level(level, value, bytes);
        if required < FIRST_RECORDED_LEVEL || required <= level {
            return required;
        }
        level = required;
    }
}

/// Reads the format level from a record's header. Returns `None` for older formats (up to
/// [`LAST_UNRECORDED_LEVEL`]), whose headers don't contain a level.
pub fn header_level(record: &[u8]) -> Option<u32> {
    let header = u32::from(*record.first()?);
    (header >= FIRST_RECORDED_LEVEL).then_some(header)
}

/// Returns the lowest format level that can represent the value.
pub fn required_level<T: Serialize + ?Sized>(value: &T) -> u32 {
    encode_at_level(NEWEST_LEVEL, value, &mut Vec::new())
}

/// Overwrites `bytes` with the record encoded at `level`. Returns the level that the value
/// requires.
fn encode_at_level<T: Serialize + ?Sized>(level: u32, value: &T, bytes: &mut Vec<u8>) -> u32 {
    let header = if level < FIRST_RECORDED_LEVEL {
        VERSION
    } else {
        u8::try_from(level).expect("format level fits in a byte")
    };
    bytes.clear();
    bytes.push(header);
    let (_, required) = level::run_at_level(level, || {
        bincode::serde::encode_into_std_write(value, bytes, config())
            .expect("persisted types always serialize")
    });
    required
}

/// Decodes a record. Trailing bytes are an error.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (header, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
    let level = match u32::from(*header) {
        _ if *header == VERSION => OLDEST_LEVEL,
        level @ FIRST_RECORDED_LEVEL..=NEWEST_LEVEL => level,
        unknown => return Err(DecodeError::Level(unknown)),
    };
    let (decoded, _) =
        level::run_at_level(level, || bincode::serde::decode_from_slice(body, config()));
    let (value, consumed) = decoded.map_err(|error| DecodeError::Malformed(error.to_string()))?;
    if consumed == body.len() {
        Ok(value)
    } else {
        Err(DecodeError::Trailing(body.len() - consumed))
    }
}

/// Decodes only the leading fields of a record, as a tuple that borrows from the bytes. Returns
/// `None` if the record does not start with such fields.
pub fn decode_prefix<'a, T: bincode::BorrowDecode<'a, ()>>(record: &'a [u8]) -> Option<T> {
    let decoded = bincode::borrow_decode_from_slice(record.get(1..)?, bincode::config::standard());
    decoded.ok().map(|(prefix, _)| prefix)
}
