//! Encodes the key-value rows in archive files. Rows are in key order, and numbers are big-endian.
//!
//! ```text
//! key length u8  key  value length u32 (all bits set for a deletion)  value
//! ```

use std::io::{self, BufRead, Read};

const DELETED: u32 = u32::MAX;

/// A key and its value, or `None` if the row was deleted.
pub(crate) type ChangedRow = (Vec<u8>, Option<Vec<u8>>);

/// Encodes rows lazily, so that an entire base is never held in memory.
pub(crate) struct RowEncoder<I> {
    rows: I,
    encoded: io::Cursor<Vec<u8>>,
}

impl<I> RowEncoder<I> {
    pub(crate) fn new(rows: I) -> Self {
        let encoded = io::Cursor::default();
        Self { rows, encoded }
    }
}

impl<V: AsRef<[u8]>, I: Iterator<Item = (Vec<u8>, Option<V>)>> Read for RowEncoder<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.encoded.fill_buf()?.is_empty()
            && let Some((key, value)) = self.rows.next()
        {
            let value = value.as_ref().map(V::as_ref);
            let length = value.map_or(Ok(DELETED), |value| u32::try_from(value.len()));
            self.encoded.set_position(0);
            let bytes = self.encoded.get_mut();
            bytes.clear();
            bytes.push(u8::try_from(key.len()).map_err(io::Error::other)?);
            bytes.extend_from_slice(&key);
            bytes.extend_from_slice(&length.map_err(io::Error::other)?.to_be_bytes());
            bytes.extend_from_slice(value.unwrap_or_default());
        }
        self.encoded.read(buffer)
    }
}

/// Decodes the next row, or returns `None` at the end.
pub(crate) fn read_row(reader: &mut impl BufRead) -> io::Result<Option<ChangedRow>> {
    let Some(&key_length) = reader.fill_buf()?.first() else {
        return Ok(None);
    };
    reader.consume(1);
    let key = read_bytes(reader, key_length.into())?;
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let value = match u32::from_be_bytes(length) {
        DELETED => None,
        length => Some(read_bytes(reader, length)?),
    };
    Ok(Some((key, value)))
}

/// Reads exactly `length` bytes. The buffer grows as data arrives, so that an invalid length cannot
/// exhaust memory.
fn read_bytes(reader: &mut impl Read, length: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length.min(1 << 16) as usize);
    if reader.take(length.into()).read_to_end(&mut bytes)? < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encode(rows: Vec<ChangedRow>) -> Vec<u8> {
        let mut bytes = Vec::new();
        RowEncoder::new(rows.into_iter())
            .read_to_end(&mut bytes)
            .unwrap();
        bytes
    }

    fn decode(mut bytes: &[u8]) -> io::Result<Vec<ChangedRow>> {
        std::iter::from_fn(|| read_row(&mut bytes).transpose()).collect()
    }

    proptest! {
        #[test]
        fn rows_round_trip(rows in prop::collection::vec(any::<ChangedRow>(), 1..5)) {
            let bytes = encode(rows.clone());
            prop_assert_eq!(decode(&bytes).unwrap(), rows);
            prop_assert!(decode(&bytes[..bytes.len() - 1]).is_err());
        }

        #[test]
        fn arbitrary_bytes_are_rejected_or_decoded_exactly(
            bytes in prop::collection::vec(prop::sample::select(&[0_u8, 0, 0, 1, 255]), 0..16),
        ) {
            prop_assert!(decode(&bytes).ok().is_none_or(|rows| encode(rows) == bytes));
        }
    }
}
