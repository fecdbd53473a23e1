//! Decodes hand-edited text files, tolerating byte-order marks, UTF-16, and quotes or `NAME=`
//! around a value.
//!
//! This module does no I/O. Text that needs no cleanup is returned unchanged.

use encoding_rs::UTF_8;

/// A decoding error. It gives a line number but never quotes the file, which may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The file starts as UTF-16, but is not valid UTF-16.
    #[error("is saved as UTF-16, and line {0} is damaged: save it as UTF-8")]
    InvalidUtf16(usize),
    /// A legacy encoding, or not a text file.
    #[error("is not UTF-8 from line {0} on, perhaps Windows-1252 or Latin-1: save it as UTF-8")]
    InvalidUtf8(usize),
    /// NUL bytes, which a crash or a full disk can also leave behind.
    #[error(
        "has NUL bytes in line {0}: it is damaged, or it is UTF-32 or UTF-16 without a byte-order mark: save it as UTF-8"
    )]
    Nul(usize),
}

/// Decodes UTF-8, or UTF-16 that starts with a byte-order mark, and removes the mark.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let line_of = |c: char| text.find(c).map(|offset| line_number(&text, offset));
    let malformed_line = line_of(char::REPLACEMENT_CHARACTER).filter(|_| is_malformed);
    match (line_of('\0'), malformed_line) {
        (Some(line), _) => Err(DecodeError::Nul(line)),
        (None, Some(line)) if encoding == UTF_8 => Err(DecodeError::InvalidUtf8(line)),
        (None, Some(line)) => Err(DecodeError::InvalidUtf16(line)),
        (None, None) => Ok(text.into_owned()),
    }
}

/// Returns the 1-based line number of a byte offset.
pub fn line_number(text: &str, offset: usize) -> usize {
    1 + text
        .bytes()
        .take(offset)
        .filter(|byte| *byte == b'\n')
        .count()
}

/// A value and descriptions of the text stripped from it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CleanedValue {
    pub value: String,
    pub(crate) removed: Vec<&'static str>,
}

/// Strips common copy-and-paste artifacts: whitespace, `export NAME=`, surrounding quotes, and
/// invisible characters.
pub fn clean_value(text: &str) -> CleanedValue {
    let visible: String = text.chars().filter(|c| !is_invisible(*c)).collect();
    let mut removed = Vec::new();
    if visible.len() < text.len() {
        removed.push("invisible characters");
    }
    let mut value = visible.trim();
    loop {
        if let Some(rest) = strip_assignment(value) {
            value = rest;
            removed.push("the name of a variable");
        } else if let Some(rest) = strip_quotes(value) {
            value = rest;
            removed.push("quotes");
        } else {
            return CleanedValue {
                value: value.to_owned(),
                removed,
            };
        }
    }
}

/// Shorter than any cluster secret, so that a padded base32 secret is never mistaken for `NAME=`.
const NAME_MAX_BYTES: usize = 30;

/// Strips a leading `NAME=` or `export NAME=`. The name must be uppercase.
fn strip_assignment(text: &str) -> Option<&str> {
    let (name, value) = text
        .strip_prefix("export ")
        .unwrap_or(text)
        .split_once('=')?;
    let name = name.trim();
    let is_name = (3..=NAME_MAX_BYTES).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
    let value = value.trim();
    (is_name && !value.is_empty() && !value.starts_with('=')).then_some(value)
}

/// Returns the text between two quotes, plain or typographic, unless it contains another quote.
fn strip_quotes(text: &str) -> Option<&str> {
    let inner = text.strip_prefix(is_quote)?.strip_suffix(is_quote)?;
    let is_pair =
        !text.starts_with(['"', '\'', '`']) || text.chars().next() == text.chars().next_back();
    (is_pair && !inner.contains(is_quote)).then(|| inner.trim())
}

fn is_quote(c: char) -> bool {
    matches!(
        c,
        '"' | '\'' | '`' | '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2039}' | '\u{203a}'
    )
}

/// Characters that editors do not show: byte-order marks, zero-width spaces and joiners, direction
/// marks, soft hyphens.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn utf16_bytes(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn common_encodings_decode_to_same_text() {
        let text = "[node]\r\nid = 2 # Gr\u{fc}\u{df}e \u{1f600}\r\n";
        let with_bom = |bom: &[u8], bytes: Vec<u8>| [bom, &bytes].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            with_bom(b"\xef\xbb\xbf", text.as_bytes().to_vec()),
            with_bom(b"\xff\xfe", utf16_bytes(text, u16::to_le_bytes)),
            with_bom(b"\xfe\xff", utf16_bytes(text, u16::to_be_bytes)),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn decode_error_includes_line_number() {
        for (bytes, expected) in [
            (&b"a\nb\nGr\xfc\xdfe"[..], DecodeError::InvalidUtf8(3)),
            (b"a\nb\0\0\0", DecodeError::Nul(2)),
            (b"\xff\xfea\0\n\0b", DecodeError::InvalidUtf16(2)),
            (b"\xff\xfea\0\x00\xd8a\0", DecodeError::InvalidUtf16(1)),
            (b"\xff\xfe\0\0a\0\0\0", DecodeError::Nul(1)),
            (b"i\0d\0", DecodeError::Nul(1)),
            (b"\0i\0d", DecodeError::Nul(1)),
        ] {
            assert_eq!(decode(bytes), Err(expected), "{bytes:?}");
        }
    }

    #[test]
    fn surrounding_characters_are_removed_from_a_value() {
        for text in [
            "value",
            " value\r\n\n",
            "\"value\"",
            "'value'",
            "\u{201c}value\u{201d}",
            "\u{201e}value\u{201c}\n",
            "\u{feff}value",
            "val\u{200b}ue\u{a0}",
            "CURFEW_API_KEY=value",
            "CURFEW_API_KEY = 'value'",
            "export CURFEW_API_KEY=\"value\"\n",
            "\"CURFEW_API_KEY=value\"",
        ] {
            assert_eq!(clean_value(text).value, "value", "{text:?}");
        }
        assert_eq!(
            clean_value("export A_KEY=\"value\"").removed,
            ["the name of a variable", "quotes"]
        );
    }

    #[test]
    fn cleaning_preserves_padding_and_unpaired_quotes() {
        for text in [
            "", "YWJj=", "YWJj==", "ABC=", "ABCD==", "a=b", "\"value", "value'", "\"value'",
            "it's", "'a' 'b'", "\"", "AB=c", "a,b", "a b",
        ] {
            assert_eq!(
                clean_value(text),
                CleanedValue {
                    value: text.to_owned(),
                    removed: vec![]
                },
                "{text:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            if let Ok(text) = decode(&bytes) {
                clean_value(&text);
            }
        }

        #[test]
        fn clean_text_is_unchanged(text in "[\\n -~\u{e4}\u{20ac}]{0,80}", value in "[A-Za-z0-9+/_-]{1,80}={0,2}") {
            prop_assert_eq!(decode(text.as_bytes()), Ok(text));
            prop_assert_eq!(clean_value(&value), CleanedValue { value, removed: vec![] });
        }
    }
}
