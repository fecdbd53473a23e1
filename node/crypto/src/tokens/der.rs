//! A minimal DER (X.690) reader and writer. Only minimal length encodings are supported.
//!
//! It is used only to parse RSA public keys and to encode a `SubjectPublicKeyInfo`.

pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const SEQUENCE: u8 = 0x30;

/// Reads consecutive DER values from a byte slice.
pub(super) struct DerReader<'a>(&'a [u8]);

impl<'a> DerReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Reads the contents of the next value. Returns `None` if its tag does not match or its length
    /// is not minimally encoded.
    pub(super) fn read_value(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (&actual_tag, rest) = self.0.split_first()?;
        let (length, rest) = parse_length(rest)?;
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        (actual_tag == tag).then_some(content)
    }

    /// Reads a minimally encoded positive INTEGER and strips its leading zero. Returns `None` for
    /// any other value.
    pub(super) fn read_positive_integer(&mut self) -> Option<&'a [u8]> {
        match self.read_value(INTEGER)? {
            [0, rest @ ..] if rest.first().is_some_and(|first| *first >= 0x80) => Some(rest),
            bytes @ [1..=0x7f, ..] => Some(bytes),
            _ => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Parses a length and returns it along with the remaining bytes.
fn parse_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    if first < 0x80 {
        return Some((usize::from(first), rest));
    }
    // Two length bytes cover up to 64 KiB, which is enough for any key.
    let (digits, rest) = rest
        .split_at_checked(usize::from(first & 0x7f))
        .filter(|(digits, _)| (1..=2).contains(&digits.len()))?;
    let length = digits
        .iter()
        .fold(0, |length, digit| (length << 8) | usize::from(*digit));
    let is_minimal = digits[0] != 0 && length >= 0x80;
    is_minimal.then_some((length, rest))
}

/// Encodes a value whose content is the concatenation of `parts`.
///
/// # Panics
/// Panics if the content exceeds 65,535 bytes.
pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u16::try_from(content.len()).expect("a key is shorter than 64 KiB");
    let mut encoded = vec![tag];
    match length.to_be_bytes() {
        [0, low @ ..=0x7f] => encoded.push(low),
        [0, low] => encoded.extend([0x81, low]),
        [high, low] => encoded.extend([0x82, high, low]),
    }
    encoded.extend(content);
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn accepts_only_minimal_length_encoding() {
        // 0x04 is the OCTET STRING tag.
        let read = |bytes: &[u8]| DerReader::new(bytes).read_value(0x04).map(<[u8]>::to_vec);
        assert_eq!(read(&[4, 1, 9]), Some(vec![9]));
        let long = [&[4, 0x81, 0x80][..], &[7; 128]].concat();
        assert_eq!(read(&long), Some(vec![7; 128]));
        for invalid in [
            &[][..],
            &[4],
            &[4, 2, 9],
            &[4, 0x81, 1, 9],
            &[4, 0x82, 0, 1, 9],
            &[4, 0x80, 9],
            &[4, 0x83, 0, 0, 1, 9],
            &[4, 0xff],
            &[5, 1, 9],
        ] {
            assert_eq!(read(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn accepts_only_minimal_positive_integers() {
        let read = |bytes: &[u8]| {
            DerReader::new(&encode(INTEGER, &[bytes]))
                .read_positive_integer()
                .map(<[u8]>::to_vec)
        };
        assert_eq!(read(&[1, 0, 1]), Some(vec![1, 0, 1]));
        assert_eq!(read(&[0, 0x80]), Some(vec![0x80]));
        for invalid in [&[][..], &[0], &[0, 1], &[0x80], &[0, 0, 0x80]] {
            assert_eq!(read(invalid), None, "{invalid:?}");
        }
    }

    proptest! {
        #[test]
        fn values_round_trip_and_random_input_never_panics(content in prop::collection::vec(any::<u8>(), 0..600), noise: Vec<u8>) {
            let encoded = encode(SEQUENCE, &[&content]);
            let mut reader = DerReader::new(&encoded);
            prop_assert_eq!(reader.read_value(SEQUENCE), Some(&content[..]));
            prop_assert!(reader.is_empty());
            let _ = DerReader::new(&noise).read_positive_integer();
        }
    }
}
