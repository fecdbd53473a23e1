//! Percent-encoding for URL components and header values.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes all but the unreserved characters (RFC 3986, section 2.3). The result is valid as a path
/// segment, a query value, or a header value.
pub fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).collect()
}

/// Decodes percent-encoding strictly. Returns `None` if the input is malformed or not UTF-8.
pub fn percent_decode(text: &str, plus_as_space: bool) -> Option<String> {
    if plus_as_space && text.contains('+') {
        return percent_decode(&text.replace('+', " "), false);
    }
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    // The library leaves a malformed escape unchanged, while a valid one shrinks by two bytes.
    let is_well_formed = decoded.len() + 2 * text.matches('%').count() == text.len();
    is_well_formed.then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn malformed_escapes_are_rejected() {
        for text in ["%", "a%4", "%zz", "%+1", "%%41", "%41%", "%ü", "%ff", "%C3"] {
            assert_eq!(percent_decode(text, false), None, "{text}");
            assert_eq!(percent_decode(text, true), None, "{text}");
        }
    }

    #[test]
    fn input_is_decoded_only_once() {
        assert_eq!(percent_decode("%2541+%2b", true).as_deref(), Some("%41 +"));
        assert_eq!(percent_decode("%2541+%2b", false).as_deref(), Some("%41++"));
    }

    proptest! {
        #[test]
        fn decoding_reverses_encoding(text in ".*", plus_as_space: bool) {
            prop_assert_eq!(percent_decode(&percent_encode(&text), plus_as_space), Some(text));
        }
    }
}
