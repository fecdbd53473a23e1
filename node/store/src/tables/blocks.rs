//! Packs small rows into blocks that share one key, because sled spends about 10
//! µs per key regardless of value size.
//!
//! A block's key is `b` + its last row's key. Its value is a checksum followed by
//! `[key length u16][value length u16][key][value]` for each row, in key order. Blocks never
//! overlap. All keys in a block start with the same byte.

use super::super::codec::{
    CHECKSUM_BYTES, CHUNK_BYTES, FieldReader, add_checksum, verify_checksum,
};
use super::super::database::{Database, StoredBytes};
use super::super::error::StoreError;
use super::super::row::ROW_KEY_BYTES_MAX;
use super::bulk_loader::BulkLoader;

pub(super) const BLOCK_KEY_RANGE: (&[u8], &[u8]) = (b"b", b"c");
/// A block is flushed once it reaches this size.
const BLOCK_BYTES: usize = 3 * 1024;
/// Larger values are stored separately, because packing them saves little.
pub(super) const VALUE_BYTES_MAX: usize = 1_024;

/// The key and the value of a row.
pub(super) type RowBytes<'a> = (&'a [u8], &'a [u8]);

#[derive(Default)]
pub(super) struct BlockBuilder {
    body: Vec<u8>,
    last_key: Vec<u8>,
}

impl BlockBuilder {
    /// Adds a small row, starting a new block if necessary.
    pub(super) fn add(
        &mut self,
        loader: &mut BulkLoader<'_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        const {
            assert!(
                CHECKSUM_BYTES + BLOCK_BYTES + 4 + ROW_KEY_BYTES_MAX + VALUE_BYTES_MAX
                    <= CHUNK_BYTES
            )
        };
        if self.body.len() >= BLOCK_BYTES || self.last_key.first() != key.first() {
            self.flush(loader)?;
        }
        for len in [key.len(), value.len()] {
            let len = u16::try_from(len).expect("length fits in a u16");
            self.body.extend_from_slice(&len.to_be_bytes());
        }
        self.body.extend_from_slice(key);
        self.body.extend_from_slice(value);
        key.clone_into(&mut self.last_key);
        Ok(())
    }

    /// Writes the block unless it is empty.
    pub(super) fn flush(&mut self, loader: &mut BulkLoader<'_>) -> Result<(), StoreError> {
        if self.body.is_empty() {
            return Ok(());
        }
        let key = [BLOCK_KEY_RANGE.0, &self.last_key].concat();
        let record = add_checksum(&key, &self.body);
        self.body.clear();
        loader.put(key, record)
    }
}

pub(super) struct Block {
    key: StoredBytes,
    record: StoredBytes,
}

impl Block {
    /// Iterates over all blocks in key order.
    pub(super) fn read_all(db: &Database) -> impl Iterator<Item = Result<Self, StoreError>> {
        let pairs = db.range(BLOCK_KEY_RANGE.0, BLOCK_KEY_RANGE.1);
        pairs.map(|pair| pair.map(|(key, record)| Self { key, record }))
    }

    /// Verifies the checksum and returns the rows in key order.
    pub(super) fn rows(&self, db: &Database) -> Result<Vec<RowBytes<'_>>, StoreError> {
        verify_checksum(&self.key, &self.record)
            .and_then(decode)
            .ok_or_else(|| {
                let key = curfew_crypto::secret::hex(&self.key[1..]);
                db.corruption_error(format!("the rows up to {key} have a wrong checksum"))
            })
    }
}

fn decode(body: &[u8]) -> Option<Vec<RowBytes<'_>>> {
    let mut reader = FieldReader(body);
    let mut rows = Vec::new();
    while reader.expect_end().is_none() {
        let key_len = reader.u16()?;
        let value_len = reader.u16()?;
        rows.push((
            reader.bytes(key_len.into())?,
            reader.bytes(value_len.into())?,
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
