//! Blocks: new rows that are stored together under one key, since format 4.
//!
//! sled spends about 10 us and 1,000 bytes on each key, whatever its value. So a burst of new rows goes
//! into blocks. A block never changes. If one of its rows changes, that row gets a key of its own, which
//! takes precedence. If one of its rows is removed, all others get keys of their own, and the block goes.
//!
//! The key of a block is `b` + the key of its last row. Its value is sealed, and has
//! `[key length u16][value length u16][key][value]` for each row, in key order. A row goes into a block
//! only if its key is above all keys of its kind, so no two blocks overlap. The first byte of a key is its
//! kind.

use super::super::database::{Batch, Database, StoredBytes};
use super::super::error::StoreError;
use super::super::fields::{Fields, PART_BYTES, SEAL_BYTES, unseal};
use super::super::row::ROW_KEY_BYTES_MAX;

/// The first key of all blocks, and the first key after them.
pub(super) const BLOCKS: (&[u8], &[u8]) = (b"b", b"c");
/// A block with this many bytes takes no further row.
const BLOCK_BYTES: usize = 3 * 1024;
/// A longer value gains little from a block.
pub(super) const VALUE_BYTES_MAX: usize = 1_024;
/// Fewer rows get keys of their own.
pub(super) const ROWS_MIN: usize = 4;

/// The key and the value of a row.
pub(super) type RowBytes<'a> = (&'a [u8], &'a [u8]);

/// Adds new rows of one kind to the batch. They must be in key order, and have short values. Returns the
/// last rows if they are too few for a block.
pub(super) fn put<'a, 'b>(batch: &mut Batch, rows: &'a [RowBytes<'b>]) -> &'a [RowBytes<'b>] {
    const { assert!(SEAL_BYTES + BLOCK_BYTES + 4 + ROW_KEY_BYTES_MAX + VALUE_BYTES_MAX <= PART_BYTES) };
    let (mut rest, mut body) = (rows, Vec::new());
    while rest.len() >= ROWS_MIN {
        let mut last: &[u8] = &[];
        while body.len() < BLOCK_BYTES
            && let Some((key, value)) = rest.split_off_first()
        {
            for len in [key.len(), value.len()] {
                let len =
                    u16::try_from(len).expect("keys and short values have two bytes of length");
                body.extend_from_slice(&len.to_be_bytes());
            }
            body.extend_from_slice(key);
            body.extend_from_slice(value);
            last = key;
        }
        batch.seal(&block_key(last), &body);
        body.clear();
    }
    rest
}

/// A block as it is stored.
pub(super) struct Block {
    key: StoredBytes,
    record: StoredBytes,
}

impl Block {
    /// The blocks in key order, from the one on that has `key` if any has it.
    pub(super) fn all_from<'a>(
        db: &'a Database,
        key: &[u8],
    ) -> impl Iterator<Item = Result<Self, StoreError>> + use<'a> {
        let pairs = db.range(&block_key(key), BLOCKS.1);
        pairs.map(|pair| pair.map(|(key, record)| Self { key, record }))
    }

    /// The key of its last row.
    pub(super) fn last_key(&self) -> &[u8] {
        &self.key[1..]
    }

    /// Its rows, in key order. The CRC is checked.
    pub(super) fn rows(&self, db: &Database) -> Result<Vec<RowBytes<'_>>, StoreError> {
        unseal(&self.key, &self.record)
            .and_then(decode)
            .ok_or_else(|| {
                let key = curfew_base::secret::hex(self.last_key());
                db.damaged(format!("the rows up to {key} have a wrong checksum"))
            })
    }

    pub(super) fn remove(&self, batch: &mut Batch) {
        batch.remove(&self.key);
    }
}

fn decode(body: &[u8]) -> Option<Vec<RowBytes<'_>>> {
    let (mut fields, mut rows) = (Fields(body), Vec::new());
    while fields.end().is_none() {
        let (key_len, value_len) = (fields.u16()?, fields.u16()?);
        rows.push((
            fields.bytes(key_len.into())?,
            fields.bytes(value_len.into())?,
        ));
    }
    Some(rows)
}

fn block_key(last: &[u8]) -> Vec<u8> {
    [BLOCKS.0, last].concat()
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
