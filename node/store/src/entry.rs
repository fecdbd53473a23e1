//! A log entry and its position. This module does not interpret the payload.
//!
//! Entries are stored in runs (see log/layout.rs), each as
//! `[crc32c u32][term u64][tag u8][payload]`, big-endian. The CRC also covers the index.

use super::codec::{CHECKSUM_BYTES, FieldReader, verify_checksum, write_with_checksum};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum payload size of an entry.
pub(crate) const ENTRY_BYTES_MAX: usize = 16 << 20;

/// The position of an entry in the log. It omits the leader's ID, because each term has only one
/// leader.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct LogPos {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    pub index: u64,
}

impl LogPos {
    /// The encoded length in bytes.
    pub(crate) const LEN: usize = 16;

    pub(crate) fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        for (field, value) in bytes
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip([self.term, self.index])
        {
            *field = value.to_be_bytes();
        }
        bytes
    }

    pub(crate) fn read_from(reader: &mut FieldReader<'_>) -> Option<Self> {
        Some(Self {
            term: reader.u64()?,
            index: reader.u64()?,
        })
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(bytes);
        let pos = Self::read_from(&mut reader)?;
        reader.expect_end().map(|()| pos)
    }
}

impl fmt::Display for LogPos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of term {}", self.index, self.term)
    }
}

/// The vote that this node cast, or the leader that it follows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Vote {
    pub term: u64,
    /// The candidate's node ID.
    pub node: u64,
    /// Whether a majority has elected the candidate.
    pub committed: bool,
}

impl Vote {
    pub(crate) fn to_bytes(self) -> [u8; 17] {
        let mut bytes = [0; 17];
        bytes[..8].copy_from_slice(&self.term.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.node.to_be_bytes());
        bytes[16] = u8::from(self.committed);
        bytes
    }

    pub(crate) fn read_from(reader: &mut FieldReader<'_>) -> Option<Self> {
        Some(Self {
            term: reader.u64()?,
            node: reader.u64()?,
            committed: reader.flag()?,
        })
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(bytes);
        let vote = Self::read_from(&mut reader)?;
        reader.expect_end().map(|()| vote)
    }

    /// Returns whether this vote is at least as recent as `other`.
    pub(crate) fn is_at_least(&self, other: &Self) -> bool {
        (self.term, self.committed) >= (other.term, other.committed)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Payload {
    /// The empty entry that a new leader appends first.
    Blank,
    /// An encoded state machine command.
    Command(Bytes),
    /// An encoded cluster membership.
    Membership(Bytes),
}

impl Payload {
    #[expect(clippy::len_without_is_empty, reason = "only its size matters")]
    pub fn len(&self) -> usize {
        self.tag_and_bytes().1.len()
    }

    fn tag_and_bytes(&self) -> (u8, &[u8]) {
        match self {
            Self::Blank => (0, &[]),
            Self::Command(bytes) => (1, bytes),
            Self::Membership(bytes) => (2, bytes),
        }
    }

    fn from_tag_and_bytes(tag: u8, bytes: &[u8]) -> Option<Self> {
        match tag {
            0 if bytes.is_empty() => Some(Self::Blank),
            1 => Some(Self::Command(Bytes::copy_from_slice(bytes))),
            2 => Some(Self::Membership(Bytes::copy_from_slice(bytes))),
            _ => None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogEntry {
    pub pos: LogPos,
    pub payload: Payload,
}

impl LogEntry {
    /// Returns the entry's approximate memory usage in bytes.
    pub(crate) fn memory_size(&self) -> usize {
        self.payload.len() + 64
    }

    pub(crate) fn encoded_len(&self) -> usize {
        CHECKSUM_BYTES + 9 + self.payload.len()
    }

    /// Appends the entry's on-disk encoding to `bytes`.
    pub(crate) fn encode_to(&self, bytes: &mut Vec<u8>) {
        let (tag, payload) = self.payload.tag_and_bytes();
        write_with_checksum(
            bytes,
            &self.pos.index.to_be_bytes(),
            &[&self.pos.term.to_be_bytes(), &[tag], payload],
        );
    }

    /// Decodes the entry at `index`, or returns `None` if the record is corrupt or has a different
    /// index.
    pub fn decode(index: u64, record: &[u8]) -> Option<Self> {
        let mut reader = FieldReader(verify_checksum(&index.to_be_bytes(), record)?);
        let pos = LogPos {
            term: reader.u64()?,
            index,
        };
        let tag = reader.u8()?;
        Some(Self {
            pos,
            payload: Payload::from_tag_and_bytes(tag, reader.0)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::codec::hex;
    use super::*;
    use proptest::prelude::*;

    impl LogEntry {
        fn encode(&self) -> Vec<u8> {
            let mut record = Vec::new();
            self.encode_to(&mut record);
            assert_eq!(record.len(), self.encoded_len());
            record
        }
    }

    fn any_payload() -> impl Strategy<Value = Payload> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from);
        prop_oneof![
            Just(Payload::Blank),
            bytes().prop_map(Payload::Command),
            bytes().prop_map(Payload::Membership)
        ]
    }

    #[test]
    fn entry_encoding_is_stable() {
        let entry = LogEntry {
            pos: LogPos {
                term: 3,
                index: 4711,
            },
            payload: Payload::Command(Bytes::from_static(b"start")),
        };
        assert_eq!(hex(&entry.encode()), "577a81d10000000000000003017374617274");
        assert_eq!(
            hex(&Vote {
                term: 7,
                node: 3,
                committed: true
            }
            .to_bytes()),
            "0000000000000007000000000000000301"
        );
        assert_eq!(
            hex(&entry.pos.to_bytes()),
            "00000000000000030000000000001267"
        );
    }

    proptest! {
        #[test]
        fn decode_rejects_flipped_bit(term: u64, index: u64, payload in any_payload(), bit: prop::sample::Index) {
            let entry = LogEntry { pos: LogPos { term, index }, payload };
            let mut record = entry.encode();
            prop_assert_eq!(LogEntry::decode(index, &record), Some(entry));
            prop_assert_eq!(LogEntry::decode(index ^ 1, &record), None);
            let bit = bit.index(record.len() * 8);
            record[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(LogEntry::decode(index, &record), None);
        }

        #[test]
        fn decoding_never_panics(index: u64, record: Vec<u8>) {
            let _ = LogEntry::decode(index, &record);
            let _ = Vote::from_bytes(&record);
            let _ = LogPos::from_bytes(&record);
        }
    }
}
