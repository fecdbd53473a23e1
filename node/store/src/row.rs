//! The encoding of table rows and their metadata. Keys and values are opaque to the store.
//!
//! A row is stored under `r` + key as `[crc32c u32][value]`, and the CRC also covers the key. A
//! large row continues under `x` + key + chunk u32 (see codec.rs).

use super::codec::{FieldReader, add_checksum, verify_checksum};
use super::entry::LogPos;
use super::error::StoreError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) const ROW_KEY_BYTES_MAX: usize = 256;
pub(crate) const ROW_VALUE_BYTES_MAX: usize = 16 << 20;
pub const MEMBERSHIP_BYTES_MAX: usize = 32 << 10;

pub(crate) fn check_sizes(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    if key.len() > ROW_KEY_BYTES_MAX {
        return Err(StoreError::Rejected(
            "the key of a row is longer than 256 bytes",
        ));
    }
    if value.len() > ROW_VALUE_BYTES_MAX {
        return Err(StoreError::Rejected("a row is larger than 16 MiB"));
    }
    Ok(())
}

/// Returns a row's size in a snapshot, including its length fields and checksum.
pub(crate) fn stored_size(key: &[u8], value_len: usize) -> u64 {
    (10 + key.len() + value_len) as u64
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot contains.
    pub last: Option<LogPos>,
    /// The last membership that the snapshot contains.
    pub membership: Bytes,
    pub membership_pos: Option<LogPos>,
    /// Set by the store when it writes the snapshot.
    pub row_count: u64,
}

impl SnapshotMeta {
    /// Encodes `[last][membership position][row count u64][membership]`. Each position is a flag
    /// byte followed by 16 bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(42 + self.membership.len());
        write_pos(&mut bytes, self.last);
        write_pos(&mut bytes, self.membership_pos);
        bytes.extend_from_slice(&self.row_count.to_be_bytes());
        bytes.extend_from_slice(&self.membership);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(bytes);
        let last = read_pos(&mut reader)?;
        let membership_pos = read_pos(&mut reader)?;
        let row_count = reader.u64()?;
        Some(Self {
            last,
            membership: Bytes::copy_from_slice(reader.0),
            membership_pos,
            row_count,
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

pub(crate) fn encode_membership(pos: Option<LogPos>, membership: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(17 + membership.len());
    write_pos(&mut bytes, pos);
    bytes.extend_from_slice(membership);
    bytes
}

pub(crate) fn decode_membership(bytes: &[u8]) -> Option<(Option<LogPos>, Bytes)> {
    let mut reader = FieldReader(bytes);
    let pos = read_pos(&mut reader)?;
    Some((pos, Bytes::copy_from_slice(reader.0)))
}

pub(crate) fn encode_row(key: &[u8], value: &[u8]) -> Vec<u8> {
    add_checksum(key, value)
}

pub(crate) fn decode_row<'a>(key: &[u8], record: &'a [u8]) -> Option<&'a [u8]> {
    verify_checksum(key, record)
}

pub(crate) fn write_pos(bytes: &mut Vec<u8>, pos: Option<LogPos>) {
    bytes.push(u8::from(pos.is_some()));
    bytes.extend_from_slice(&pos.unwrap_or_default().to_bytes());
}

/// Reads an optional position. An absent position must be encoded as zeros.
#[allow(clippy::option_option)]
pub(crate) fn read_pos(reader: &mut FieldReader<'_>) -> Option<Option<LogPos>> {
    match (reader.flag()?, LogPos::read_from(reader)?) {
        (true, pos) => Some(Some(pos)),
        (false, pos) => (pos == LogPos::default()).then_some(None),
    }
}

#[cfg(test)]
mod tests {
    use super::super::codec::hex;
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
        fn decode_rejects_flipped_bit(key: Vec<u8>, value: Vec<u8>, bit: prop::sample::Index) {
            let mut record = encode_row(&key, &value);
            prop_assert_eq!(decode_row(&key, &record), Some(&value[..]));
            let bit = bit.index(record.len() * 8);
            record[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decode_row(&key, &record), None);
        }

        #[test]
        fn snapshot_metadata_round_trips(index: Option<u64>, membership_index: Option<u64>, membership: Vec<u8>, row_count: u64) {
            let pos = |index| LogPos { term: 9, index };
            let meta = SnapshotMeta { last: index.map(pos), membership: membership.into(), membership_pos: membership_index.map(pos), row_count };
            prop_assert_eq!(SnapshotMeta::decode(&meta.encode()), Some(meta.clone()));
            let membership = encode_membership(meta.membership_pos, &meta.membership);
            prop_assert_eq!(decode_membership(&membership), Some((meta.membership_pos, meta.membership)));
        }

        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let _ = SnapshotMeta::decode(&bytes);
            let _ = decode_membership(&bytes);
            let _ = decode_row(b"key", &bytes);
        }
    }
}
