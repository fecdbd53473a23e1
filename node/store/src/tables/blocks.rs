//! Blocks: short rows of the base that are stored together under one key, since format 4. sled spends
//! about 10 us on each key, whatever its value.
//!
//! The key of a block is `b` + the key of its last row. Its value is sealed, and has
//! `[key length u16][value length u16][key][value]` for each row, in key order. No two blocks overlap.
//! The keys of a block have the same first byte, which releases before level 22 rely on.

use super::super::database::{Database, StoredBytes};
use super::super::error::StoreError;
use super::super::fields::{FieldReader, PART_BYTES, SEAL_BYTES, seal, unseal};
use super::super::row::ROW_KEY_BYTES_MAX;
use super::filler::Filler;

/// The first key of all blocks, and the first key after them.
pub(super) const BLOCKS: (&[u8], &[u8]) = (b"b", b"c");
/// A block with this many bytes takes no further row.
const BLOCK_BYTES: usize = 3 * 1024;
/// A longer value gains little from a block.
pub(super) const VALUE_BYTES_MAX: usize = 1_024;

/// The key and the value of a row.
pub(super) type RowBytes<'a> = (&'a [u8], &'a [u8]);

/// The block that is being written.
#[derive(Default)]
pub(super) struct OpenBlock {
    body: Vec<u8>,
    last_key: Vec<u8>,
}

impl OpenBlock {
    /// Adds a row with a short value, to this block or to the next one.
    pub(super) fn add(
        &mut self,
        filler: &mut Filler<'_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        const {
            assert!(
                SEAL_BYTES + BLOCK_BYTES + 4 + ROW_KEY_BYTES_MAX + VALUE_BYTES_MAX <= PART_BYTES
            )
        };
        if self.body.len() >= BLOCK_BYTES || self.last_key.first() != key.first() {
            self.close(filler)?;
        }
        for len in [key.len(), value.len()] {
            let len = u16::try_from(len).expect("keys and short values have two bytes of length");
            self.body.extend_from_slice(&len.to_be_bytes());
        }
        self.body.extend_from_slice(key);
        self.body.extend_from_slice(value);
        key.clone_into(&mut self.last_key);
        Ok(())
    }

    /// Writes the block, if it has a row.
    pub(super) fn close(&mut self, filler: &mut Filler<'_>) -> Result<(), StoreError> {
        if self.body.is_empty() {
            return Ok(());
        }
        let key = [BLOCKS.0, &self.last_key].concat();
        let record = seal(&key, &self.body);
        self.body.clear();
        filler.put(key, record)
    }
}

/// A block as it is stored.
pub(super) struct Block {
    key: StoredBytes,
    record: StoredBytes,
}

impl Block {
    /// The blocks in key order.
    pub(super) fn all(db: &Database) -> impl Iterator<Item = Result<Self, StoreError>> {
        let pairs = db.range(BLOCKS.0, BLOCKS.1);
        pairs.map(|pair| pair.map(|(key, record)| Self { key, record }))
    }

    /// Its rows, in key order. The CRC is checked.
    pub(super) fn rows(&self, db: &Database) -> Result<Vec<RowBytes<'_>>, StoreError> {
        unseal(&self.key, &self.record)
            .and_then(decode)
            .ok_or_else(|| {
                let key = curfew_crypto::secret::hex(&self.key[1..]);
                db.damaged(format!("the rows up to {key} have a wrong checksum"))
            })
    }
}

fn decode(body: &[u8]) -> Option<Vec<RowBytes<'_>>> {
    let (mut fields, mut rows) = (FieldReader(body), Vec::new());
    while fields.end().is_none() {
        let (key_len, value_len) = (fields.u16()?, fields.u16()?);
        rows.push((
            fields.bytes(key_len.into())?,
            fields.bytes(value_len.into())?,
        ));
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn block_encoding_is_stable() {
        let rows: [RowBytes<'_>; 2] = [(b"s1", b"one"), (b"s2", b"")];
        assert_eq!(
            decode(b"\0\x02\0\x03s1one\0\x02\0\0s2"),
            Some(rows.to_vec())
        );
        assert_eq!(decode(b"\0\x02\0\x03s1on"), None);
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }
}
