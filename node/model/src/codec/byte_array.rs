//! Fast encoding for byte arrays, such as IDs and hashes.
//!
//! Serde passes an array to bincode one byte at a time, which is the most expensive part of
//! decoding a session. The only wider values that bincode copies verbatim are floats, so this
//! adapter passes each group of eight bytes as an `f64`. The encoded bytes are the same. Because no
//! arithmetic is involved, every bit pattern is preserved, including those of NaNs.

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple as _;
use serde::{Deserializer, Serializer};
use std::fmt;

/// Use as `#[serde(with = "ByteArray")]`. Text formats such as JSON still get individual bytes.
pub struct ByteArray<const N: usize> {
    /// The number of leading eight-byte words.
    words: usize,
}

impl<const N: usize> ByteArray<N> {
    fn new(is_human_readable: bool) -> Self {
        Self {
            words: if is_human_readable { 0 } else { N / 8 },
        }
    }

    fn element_count(&self) -> usize {
        self.words + (N - 8 * self.words)
    }

    pub fn serialize<S: Serializer>(bytes: &[u8; N], serializer: S) -> Result<S::Ok, S::Error> {
        let layout = Self::new(serializer.is_human_readable());
        let (words, rest) = bytes.split_at(8 * layout.words);
        let mut tuple = serializer.serialize_tuple(layout.element_count())?;
        for word in words.as_chunks().0 {
            tuple.serialize_element(&f64::from_le_bytes(*word))?;
        }
        for byte in rest {
            tuple.serialize_element(byte)?;
        }
        tuple.end()
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; N], D::Error> {
        let layout = Self::new(deserializer.is_human_readable());
        deserializer.deserialize_tuple(layout.element_count(), layout)
    }
}

impl<'de, const N: usize> Visitor<'de> for ByteArray<N> {
    type Value = [u8; N];

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{N} bytes")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<[u8; N], A::Error> {
        let too_short = || A::Error::custom("the byte array is too short");
        let mut bytes = [0; N];
        let (words, rest) = bytes.split_at_mut(8 * self.words);
        for word in words.as_chunks_mut().0 {
            *word = f64::to_le_bytes(elements.next_element()?.ok_or_else(too_short)?);
        }
        for byte in rest {
            *byte = elements.next_element()?.ok_or_else(too_short)?;
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Id(#[serde(with = "ByteArray")] [u8; 20]);

    proptest! {
        #[test]
        fn encoding_matches_plain_array(mut bytes: [u8; 20]) {
            // The first word is a signaling NaN, which floating-point arithmetic would alter.
            bytes[6..8].copy_from_slice(&[0xf1, 0x7f]);
            let record = encode(&bytes);
            prop_assert_eq!(&encode(&Id(bytes)), &record);
            prop_assert_eq!(decode::<Id>(&record)?.0, bytes);
            prop_assert!((0..record.len()).all(|len| decode::<Id>(&record[..len]).is_err()));
            let json = serde_json::to_string(&bytes)?;
            prop_assert_eq!(&serde_json::to_string(&Id(bytes))?, &json);
            prop_assert_eq!(serde_json::from_str::<Id>(&json)?.0, bytes);
        }
    }
}
