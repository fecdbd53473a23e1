//! The encoding of table rows and their metadata. Keys and values are opaque to the store.
//!
//! A row is stored under `r` + key as `[crc32c u32][value]`, and the CRC also covers the key. A
//! large row continues under `x` + key + chunk u32 (see codec.rs).

use super::entry::LogPos;
use super::error::StoreError;
use super::fields::{FieldReader, seal, unseal};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) const ROW_KEY_BYTES_MAX: usize = 256;
pub(crate) const ROW_BYTES_MAX: usize = 16 << 20;
pub const MEMBERSHIP_BYTES_MAX: usize = 32 << 10;

pub(crate) fn check_sizes(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    if key.len() > ROW_KEY_BYTES_MAX {
        return Err(StoreError::Refused(
            "the key of a row is longer than 256 bytes",
        ));
    }
    if value.len() > ROW_BYTES_MAX {
        return Err(StoreError::Refused("a row is larger than 16 MiB"));
    }
    Ok(())
}

/// Returns a row's size in a snapshot, including its length fields and checksum.
pub(crate) fn stored_bytes(key: &[u8], value_len: usize) -> u64 {
    (10 + key.len() + value_len) as u64
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot contains.
    pub last: Option<LogPos>,
    /// The last membership that the snapshot contains.
    pub membership: Bytes,
    pub membership_at: Option<LogPos>,
    /// Set by the store when it writes the snapshot.
    pub rows: u64,
}

impl SnapshotMeta {
    /// Encodes `[last][membership position][row count u64][membership]`. Each position is a flag
    /// byte followed by 16 bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(42 + self.membership.len());
        put_pos(&mut bytes, self.last);
        put_pos(&mut bytes, self.membership_at);
        bytes.extend_from_slice(&self.rows.to_be_bytes());
        bytes.extend_from_slice(&self.membership);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let (last, membership_at, rows) = (
            take_pos(&mut fields)?,
            take_pos(&mut fields)?,
            fields.u64()?,
        );
        Some(Self {
            last,
            membership: Bytes::copy_from_slice(fields.0),
            membership_at,
            rows,
        })
    }

    /// Returns the index of the last entry, or 0 if there is none.
    pub fn index(&self) -> u64 {
        self.last.map_or(0, |last| last.index)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TablesMeta {
    /// The last entry whose rows are in the tables.
    pub last_applied: Option<LogPos>,
    /// The log position of the last applied membership, and its bytes.
    pub membership: Option<(Option<LogPos>, Bytes)>,
}

pub(crate) fn encode_membership(at: Option<LogPos>, membership: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(17 + membership.len());
    put_pos(&mut bytes, at);
    bytes.extend_from_slice(membership);
    bytes
}

pub(crate) fn decode_membership(bytes: &[u8]) -> Option<(Option<LogPos>, Bytes)> {
    let mut fields = FieldReader(bytes);
    let at = take_pos(&mut fields)?;
    Some((at, Bytes::copy_from_slice(fields.0)))
}

pub(crate) fn encode_row(key: &[u8], value: &[u8]) -> Vec<u8> {
    seal(key, value)
}

pub(crate) fn decode_row<'a>(key: &[u8], record: &'a [u8]) -> Option<&'a [u8]> {
    unseal(key, record)
}

pub(crate) fn put_pos(bytes: &mut Vec<u8>, pos: Option<LogPos>) {
    bytes.push(u8::from(pos.is_some()));
    bytes.extend_from_slice(&pos.unwrap_or_default().to_bytes());
}

/// Reads an optional position. An absent position must be encoded as zeros.
#[allow(clippy::option_option)]
pub(crate) fn take_pos(fields: &mut FieldReader<'_>) -> Option<Option<LogPos>> {
    match (fields.flag()?, LogPos::take(fields)?) {
        (true, pos) => Some(Some(pos)),
        (false, pos) => (pos == LogPos::default()).then_some(None),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fields::hex;
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn row_and_membership_encodings_are_stable() {
        assert_eq!(
            hex(&encode_row(b"s\0\0\0\x07", b"session")),
            "75b6773f73657373696f6e"
        );
        assert_eq!(
            hex(&encode_membership(
                Some(LogPos { term: 1, index: 3 }),
                b"members"
            )),
            "01000000000000000100000000000000036d656d62657273"
        );
    }

    proptest! {
        #[test]
        fn row_with_a_flipped_bit_is_not_decoded(key: Vec<u8>, value: Vec<u8>, bit: prop::sample::Index) {
            let mut record = encode_row(&key, &value);
            prop_assert_eq!(decode_row(&key, &record), Some(&value[..]));
            let bit = bit.index(record.len() * 8);
            record[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decode_row(&key, &record), None);
        }

        #[test]
        fn snapshot_metadata_decodes_as_encoded(index: Option<u64>, at: Option<u64>, membership: Vec<u8>, rows: u64) {
            let pos = |index| LogPos { term: 9, index };
            let meta = SnapshotMeta { last: index.map(pos), membership: membership.into(), membership_at: at.map(pos), rows };
            prop_assert_eq!(SnapshotMeta::decode(&meta.encode()), Some(meta.clone()));
            let membership = encode_membership(meta.membership_at, &meta.membership);
            prop_assert_eq!(decode_membership(&membership), Some((meta.membership_at, meta.membership)));
        }

        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let _ = SnapshotMeta::decode(&bytes);
            let _ = decode_membership(&bytes);
            let _ = decode_row(b"key", &bytes);
        }
    }
}
