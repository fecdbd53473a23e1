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
    pub(crate) fn end(&self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

/// Encodes `[crc32c of key and body][body]`. Including the key detects records that are stored
/// under the wrong key.
pub(crate) fn seal(key: &[u8], body: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(SEAL_BYTES + body.len());
    seal_to(&mut sealed, key, &[body]);
    sealed
}

pub(crate) const SEAL_BYTES: usize = 4;

/// Like [`add_checksum`], but appends to `record` and takes the body as a list of slices.
pub(crate) fn seal_to(sealed: &mut Vec<u8>, key: &[u8], body: &[&[u8]]) {
    let crc = body.iter().fold(crc32c::crc32c(key), |crc, piece| {
        crc32c::crc32c_append(crc, piece)
    });
    sealed.extend_from_slice(&crc.to_be_bytes());
    body.iter()
        .for_each(|piece| sealed.extend_from_slice(piece));
}

/// Returns the record's body, or `None` if its checksum doesn't match.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let mut fields = FieldReader(sealed);
    let crc = fields.u32()?;
    (crc == seal_crc(key, fields.0)).then_some(fields.0)
}

fn seal_crc(key: &[u8], body: &[u8]) -> u32 {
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
pub(crate) const PART_BYTES: usize = 6 * 1024;

/// Splits a record into its first chunk and its continuation chunks, which are numbered from 1.
pub(crate) fn split(record: &[u8]) -> (&[u8], impl Iterator<Item = (u32, &[u8])>) {
    let (head, rest) = record.split_at(record.len().min(PART_BYTES));
    (head, (1..).zip(rest.chunks(PART_BYTES)))
}

pub(crate) fn continuations(len: usize) -> u32 {
    let parts = len.div_ceil(PART_BYTES).saturating_sub(1);
    u32::try_from(parts).unwrap_or(u32::MAX)
}

pub(crate) fn continuation_key(mut key: Vec<u8>, part: u32) -> Vec<u8> {
    key.extend_from_slice(&part.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn flipped_bit_is_detected(key: Vec<u8>, body: Vec<u8>, bit: prop::sample::Index) {
            let mut sealed = seal(&key, &body);
            prop_assert_eq!(unseal(&key, &sealed), Some(&body[..]));
            let bit = bit.index(sealed.len() * 8);
            sealed[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(unseal(&key, &sealed), None);
        }

        #[test]
        fn record_under_another_key_is_detected(key in prop::array::uniform8(any::<u8>()), body: Vec<u8>, bit in 0..64_usize) {
            let mut other = key;
            other[bit / 8] ^= 1 << (bit % 8);
            let sealed = seal(&key, &body);
            prop_assert_eq!(unseal(&other, &sealed), None);
        }
    }

    #[test]
    fn short_pieces_make_up_the_record() {
        for len in [
            0,
            1,
            PART_BYTES - 1,
            PART_BYTES,
            PART_BYTES + 1,
            3 * PART_BYTES,
            3 * PART_BYTES + 5,
        ] {
            let record: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let (head, rest) = split(&record);
            let rest: Vec<_> = rest.collect();
            assert_eq!(rest.len(), continuations(len) as usize);
            assert!(
                rest.iter()
                    .map(|(part, _)| *part)
                    .eq(1..=continuations(len))
            );
            let whole: Vec<u8> = head
                .iter()
                .chain(rest.iter().flat_map(|(_, piece)| *piece))
                .copied()
                .collect();
            assert_eq!(whole, record);
        }
    }
}
