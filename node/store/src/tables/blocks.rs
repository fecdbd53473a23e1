//! Packs small rows into blocks that share one key (since format 4), because sled spends about 10
//! µs per key regardless of value size.
//!
//! A block's key is `b` + its last row's key. Its value is a checksum followed by
//! `[key length u16][value length u16][key][value]` for each row, in key order. Blocks never
//! overlap. All keys in a block start with the same byte, which releases before level 22 rely on.

use super::super::database::{Database, StoredBytes};
use super::super::error::StoreError;
use super::super::fields::{FieldReader, PART_BYTES, SEAL_BYTES, seal, unseal};
use super::super::row::ROW_KEY_BYTES_MAX;
use super::filler::Filler;

pub(super) const BLOCKS: (&[u8], &[u8]) = (b"b", b"c");
/// A block is flushed once it reaches this size.
const BLOCK_BYTES: usize = 3 * 1024;
/// Larger values are stored separately, because packing them saves little.
pub(super) const VALUE_BYTES_MAX: usize = 1_024;

/// The key and the value of a row.
pub(super) type RowBytes<'a> = (&'a [u8], &'a [u8]);

#[derive(Default)]
pub(super) struct OpenBlock {
    body: Vec<u8>,
    last_key: Vec<u8>,
}

impl OpenBlock {
    /// Adds a small row, starting a new block if necessary.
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

    /// Writes the block unless it is empty.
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

pub(super) struct Block {
    key: StoredBytes,
    record: StoredBytes,
}

impl Block {
    /// Iterates over all blocks in key order.
    pub(super) fn all(db: &Database) -> impl Iterator<Item = Result<Self, StoreError>> {
        let pairs = db.range(BLOCKS.0, BLOCKS.1);
        pairs.map(|pair| pair.map(|(key, record)| Self { key, record }))
    }

    /// Verifies the checksum and returns the rows in key order.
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
