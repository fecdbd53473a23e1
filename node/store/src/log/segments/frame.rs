//! The frame format. Each sync appends one frame to a segment.
//!
//! `[crc32c u32][length u32][first index u64][committed flag u8][committed position (16)][run]`,
//! all big-endian. The run is `length` bytes long and uses the layout in log/layout.rs, in which
//! each entry has its own CRC. The first CRC covers the rest of the header, the store ID, the
//! segment number, and the frame's offset, so a frame is valid only where it was written.
//!
//! A frame replaces all earlier entries starting at its first index. A frame without entries just
//! truncates the log at that index.

use super::super::super::codec::{
    CHECKSUM_BYTES, FieldReader, verify_checksum, write_with_checksum,
};
use super::super::super::entry::LogPos;
use curfew_model::domain::StoreUuid;

pub(super) const HEADER_BYTES: usize = CHECKSUM_BYTES + 4 + 8 + 1 + LogPos::LEN;

#[derive(Clone, Copy)]
pub(super) struct FrameLocation {
    pub(super) store_id: StoreUuid,
    pub(super) segment: u64,
    pub(super) offset: u64,
}

impl FrameLocation {
    fn checksum_key(self) -> [u8; 32] {
        let mut key = [0; 32];
        key[..16].copy_from_slice(&self.store_id.0);
        key[16..24].copy_from_slice(&self.segment.to_be_bytes());
        key[24..].copy_from_slice(&self.offset.to_be_bytes());
        key
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FrameHeader {
    pub(super) run_bytes: u32,
    pub(super) first_index: u64,
    /// The last committed position that was saved.
    pub(super) committed: Option<LogPos>,
}

impl FrameHeader {
    pub(super) fn encode(self, location: FrameLocation) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        let fields: [&[u8]; 4] = [
            &self.run_bytes.to_be_bytes(),
            &self.first_index.to_be_bytes(),
            &[u8::from(self.committed.is_some())],
            &self.committed.unwrap_or_default().to_bytes(),
        ];
        write_with_checksum(&mut bytes, &location.checksum_key(), &fields);
        bytes
    }

    /// Decodes the header at the start of `bytes`, or returns `None` if it is invalid for
    /// `location`.
    pub(super) fn decode(bytes: &[u8], location: FrameLocation) -> Option<Self> {
        let mut reader = FieldReader(verify_checksum(
            &location.checksum_key(),
            bytes.get(..HEADER_BYTES)?,
        )?);
        let run_bytes = reader.u32()?;
        let first_index = reader.u64()?;
        let has_committed = reader.flag()?;
        let committed = LogPos::read_from(&mut reader)?;
        Some(Self {
            run_bytes,
            first_index,
            committed: has_committed.then_some(committed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::super::codec::hex;
    use super::*;
    use proptest::prelude::*;

    const LOCATION: FrameLocation = FrameLocation {
        store_id: StoreUuid([7; 16]),
        segment: 3,
        offset: 4_096,
    };

    #[test]
    fn header_encoding_is_stable() {
        let header = FrameHeader {
            run_bytes: 22,
            first_index: 4711,
            committed: Some(LogPos { term: 3, index: 99 }),
        };
        assert_eq!(
            hex(&header.encode(LOCATION)),
            "09261af50000001600000000000012670100000000000000030000000000000063"
        );
    }

    proptest! {
        #[test]
        fn decode_rejects_moved_or_corrupt_header(run_bytes: u32, first_index: u64, index: Option<u64>, bit: prop::sample::Index) {
            let header = FrameHeader { run_bytes, first_index, committed: index.map(|index| LogPos { term: 2, index }) };
            let mut bytes = header.encode(LOCATION);
            prop_assert_eq!(FrameHeader::decode(&bytes, LOCATION), Some(header));
            for wrong_location in [
                FrameLocation { store_id: StoreUuid([8; 16]), ..LOCATION },
                FrameLocation { segment: 4, ..LOCATION },
                FrameLocation { offset: 0, ..LOCATION },
            ] {
                prop_assert_eq!(FrameHeader::decode(&bytes, wrong_location), None);
            }
            let bit = bit.index(HEADER_BYTES * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(FrameHeader::decode(&bytes, LOCATION), None);
        }

        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let _ = FrameHeader::decode(&bytes, LOCATION);
        }
    }
}
