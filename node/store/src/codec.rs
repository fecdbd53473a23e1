//! Encoding helpers for stored records: big-endian fields, a leading CRC32C, and chunking of large
//! records.

/// Reads fields from the front of a record. Each method returns `None` if the record is too short.
pub(crate) struct FieldReader<'a>(pub(crate) &'a [u8]);

impl<'a> FieldReader<'a> {
    pub(crate) fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(head)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a boolean, which must be encoded as 0 or 1.
    pub(crate) fn flag(&mut self) -> Option<bool> {
        match self.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    /// Returns `None` if unread bytes remain.
    pub(crate) fn expect_end(&self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

/// Encodes `[crc32c of key and body][body]`. Including the key detects records that are stored
/// under the wrong key.
pub(crate) fn add_checksum(key: &[u8], body: &[u8]) -> Vec<u8> {
    let mut record = Vec::with_capacity(CHECKSUM_BYTES + body.len());
    write_with_checksum(&mut record, key, &[body]);
    record
}

pub(crate) const CHECKSUM_BYTES: usize = 4;

/// Like [`add_checksum`], but appends to `record` and takes the body as a list of slices.
pub(crate) fn write_with_checksum(record: &mut Vec<u8>, key: &[u8], body: &[&[u8]]) {
    let crc = body.iter().fold(crc32c::crc32c(key), |crc, chunk| {
        crc32c::crc32c_append(crc, chunk)
    });
    record.extend_from_slice(&crc.to_be_bytes());
    body.iter()
        .for_each(|chunk| record.extend_from_slice(chunk));
}

/// A fuzzer can't guess checksums, so they would hide the rest of each parser from it.
pub(crate) const IGNORES_CHECKSUMS: bool = cfg!(fuzzing);

/// Returns the record's body, or `None` if its checksum doesn't match.
pub(crate) fn verify_checksum<'a>(key: &[u8], record: &'a [u8]) -> Option<&'a [u8]> {
    let mut reader = FieldReader(record);
    let crc = reader.u32()?;
    (crc == checksum(key, reader.0) || IGNORES_CHECKSUMS).then_some(reader.0)
}

fn checksum(key: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), body)
}

#[cfg(test)]
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

// sled moves any page larger than 128 KiB into a blob file that it never syncs (0.34.7,
// `pagecache/blob_io.rs`). To avoid that, large records are split into chunks under continuation
// keys. The record's CRC detects missing chunks.

/// The maximum size of a sled value. A leaf page holds up to 17 values, so this keeps pages well
/// below 128 KiB.
pub(crate) const CHUNK_BYTES: usize = 6 * 1024;

/// Splits a record into its first chunk and its continuation chunks, which are numbered from 1.
pub(crate) fn split(record: &[u8]) -> (&[u8], impl Iterator<Item = (u32, &[u8])>) {
    let (head, rest) = record.split_at(record.len().min(CHUNK_BYTES));
    (head, (1..).zip(rest.chunks(CHUNK_BYTES)))
}

pub(crate) fn continuation_key(mut key: Vec<u8>, chunk_index: u32) -> Vec<u8> {
    key.extend_from_slice(&chunk_index.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn flipped_bit_is_detected(key: Vec<u8>, body: Vec<u8>, bit: prop::sample::Index) {
            let mut record = add_checksum(&key, &body);
            prop_assert_eq!(verify_checksum(&key, &record), Some(&body[..]));
            let bit = bit.index(record.len() * 8);
            record[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(verify_checksum(&key, &record), None);
        }

        #[test]
        fn checksum_rejects_wrong_key(key in prop::array::uniform8(any::<u8>()), body: Vec<u8>, bit in 0..64_usize) {
            let mut wrong_key = key;
            wrong_key[bit / 8] ^= 1 << (bit % 8);
            let record = add_checksum(&key, &body);
            prop_assert_eq!(verify_checksum(&wrong_key, &record), None);
        }
    }

    #[test]
    fn split_chunks_reassemble_into_original_record() {
        for len in [
            0,
            1,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
            CHUNK_BYTES + 1,
            3 * CHUNK_BYTES,
            3 * CHUNK_BYTES + 5,
        ] {
            let record: Vec<u8> = (0..len).map(|offset| (offset % 251) as u8).collect();
            let (head, rest) = split(&record);
            let rest: Vec<_> = rest.collect();
            let count = len.div_ceil(CHUNK_BYTES).saturating_sub(1);
            assert!(
                rest.iter()
                    .map(|(chunk_index, _)| *chunk_index)
                    .eq(1..=count as u32)
            );
            let reassembled: Vec<u8> = head
                .iter()
                .chain(rest.iter().flat_map(|(_, chunk)| *chunk))
                .copied()
                .collect();
            assert_eq!(reassembled, record);
        }
    }
}
