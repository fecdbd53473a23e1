//! Decodes string escapes, such as `\n` and `\u00e4`.

use crate::reader::Reader;

/// Unescapes a JSON string. Returns `None` if the result is not valid Unicode.
pub(crate) fn unescape_json(text: &str) -> Option<String> {
    let mut reader = Reader::new(text.as_bytes());
    let mut units = Vec::new();
    while !reader.is_empty() {
        let rest = &text[text.len() - reader.rest().len()..];
        let literal_len = rest.find('\\').unwrap_or(rest.len());
        units.extend(rest[..literal_len].encode_utf16());
        reader.take(literal_len)?;
        if reader.byte().is_some() {
            units.push(read_escape(&mut reader)?);
        }
    }
    String::from_utf16(&units).ok()
}

/// Decodes Python's `raw-unicode-escape`: Latin-1, with all other characters escaped.
pub(crate) fn unescape_pickle(text: &[u8]) -> Option<String> {
    let mut reader = Reader::new(text);
    let mut decoded = String::new();
    while let Some(byte) = reader.byte() {
        decoded.push(char::from_u32(match byte {
            b'\\' if reader.expect(b"u").is_some() => read_hex(&mut reader, 4)?,
            b'\\' if reader.expect(b"U").is_some() => read_hex(&mut reader, 8)?,
            _ => byte.into(),
        })?);
    }
    Some(decoded)
}

/// Reads the JSON escape after a backslash, and returns its UTF-16 code unit.
pub(crate) fn read_escape(reader: &mut Reader) -> Option<u16> {
    Some(match reader.byte()? {
        byte @ (b'"' | b'\\' | b'/') => byte.into(),
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => 0x0a,
        b'r' => 0x0d,
        b't' => 0x09,
        b'u' => read_hex(reader, 4)?.try_into().ok()?,
        _ => return None,
    })
}

fn read_hex(reader: &mut Reader, length: usize) -> Option<u32> {
    let mut digits = reader.take(length)?.iter();
    digits.try_fold(0, |number, digit| {
        Some(number << 4 | char::from(*digit).to_digit(16)?)
    })
}

/// Decodes Java's modified UTF-8, which uses three bytes per surrogate and two for NUL.
pub(crate) fn unescape_java(text: &[u8]) -> Option<String> {
    let mut reader = Reader::new(text);
    let mut units = Vec::new();
    while let Some(first) = reader.byte() {
        let (bits, continuation_bytes) = match first {
            0..=0x7f => (first, 0),
            0xc0..=0xdf => (first & 0x1f, 1),
            0xe0..=0xef => (first & 0x0f, 2),
            _ => return None,
        };
        let unit = (reader.take(continuation_bytes)?.iter())
            .try_fold(u16::from(bits), |unit, byte| {
                (byte & 0xc0 == 0x80).then_some(unit << 6 | u16::from(byte & 0x3f))
            });
        units.push(unit?);
    }
    String::from_utf16(&units).ok()
}
