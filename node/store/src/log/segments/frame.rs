//! The frame format. Each sync appends one frame to a segment.
//!
//! `[crc32c u32][length u32][first index u64][committed flag u8][committed position (16)][run]`,
//! all big-endian. The run is `length` bytes long and uses the layout in log/layout.rs, in which
//! each entry has its own CRC. The first CRC covers the rest of the header, the store ID, the
//! segment number, and the frame's offset, so a frame is valid only where it was written.
//!
//! A frame replaces all earlier entries starting at its first index. A frame without entries just
//! truncates the log at that index.

use super::super::super::entry::LogPos;
use super::super::super::fields::{FieldReader, SEAL_BYTES, seal_to, unseal};
use curfew_model::domain::StoreUuid;

pub(super) const HEADER_BYTES: usize = SEAL_BYTES + 4 + 8 + 1 + LogPos::LEN;

#[derive(Clone, Copy)]
pub(super) struct FramePlace {
    pub(super) store: StoreUuid,
    pub(super) segment: u64,
    pub(super) offset: u64,
}

impl FramePlace {
    fn key(self) -> [u8; 32] {
        let mut key = [0; 32];
        key[..16].copy_from_slice(&self.store.0);
        key[16..24].copy_from_slice(&self.segment.to_be_bytes());
        key[24..].copy_from_slice(&self.offset.to_be_bytes());
        key
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FrameHeader {
    pub(super) run_bytes: u32,
    pub(super) first: u64,
    /// The last committed position that was saved.
    pub(super) committed: Option<LogPos>,
}

impl FrameHeader {
    pub(super) fn encode(self, place: FramePlace) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        let fields: [&[u8]; 4] = [
            &self.run_bytes.to_be_bytes(),
            &self.first.to_be_bytes(),
            &[u8::from(self.committed.is_some())],
            &self.committed.unwrap_or_default().to_bytes(),
        ];
        seal_to(&mut bytes, &place.key(), &fields);
        bytes
    }

    /// Decodes the header at the start of `bytes`, or returns `None` if it is invalid for
    /// `location`.
    pub(super) fn decode(bytes: &[u8], place: FramePlace) -> Option<Self> {
        let mut fields = FieldReader(unseal(&place.key(), bytes.get(..HEADER_BYTES)?)?);
        let (run_bytes, first) = (fields.u32()?, fields.u64()?);
        let (is_committed, committed) = (fields.flag()?, LogPos::take(&mut fields)?);
        Some(Self {
            run_bytes,
            first,
            committed: is_committed.then_some(committed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::super::fields::hex;
    use super::*;
    use proptest::prelude::*;

    const PLACE: FramePlace = FramePlace {
        store: StoreUuid([7; 16]),
        segment: 3,
        offset: 4_096,
    };

    #[test]
    fn header_encoding_is_stable() {
        let header = FrameHeader {
            run_bytes: 22,
            first: 4711,
            committed: Some(LogPos { term: 3, index: 99 }),
        };
        assert_eq!(
            hex(&header.encode(PLACE)),
            "09261af50000001600000000000012670100000000000000030000000000000063"
        );
    }

    proptest! {
        #[test]
        fn header_is_valid_only_as_and_where_written(run_bytes: u32, first: u64, index: Option<u64>, bit: prop::sample::Index) {
            let header = FrameHeader { run_bytes, first, committed: index.map(|index| LogPos { term: 2, index }) };
            let mut bytes = header.encode(PLACE);
            prop_assert_eq!(FrameHeader::decode(&bytes, PLACE), Some(header));
            for elsewhere in [
                FramePlace { store: StoreUuid([8; 16]), ..PLACE },
                FramePlace { segment: 4, ..PLACE },
                FramePlace { offset: 0, ..PLACE },
            ] {
                prop_assert_eq!(FrameHeader::decode(&bytes, elsewhere), None);
            }
            let bit = bit.index(HEADER_BYTES * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(FrameHeader::decode(&bytes, PLACE), None);
        }

        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let _ = FrameHeader::decode(&bytes, PLACE);
        }
    }
}
