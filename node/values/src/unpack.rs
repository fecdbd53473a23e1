//! Unwraps the layers around a session: compression, Django's signature, Beaker's encoding, and
//! Rails cache entries.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

use crate::compression;
use crate::reader::{Reader, sign_extend};
use crate::scan::Scan;

/// The prefix of a compressed Rails 6.1 cache entry, which is an object with five fields.
const RAILS_6_COMPRESSED: &[u8] = b"\x04\x08o:\x20ActiveSupport::Cache::Entry\x0a:\x0b@value\"";

/// Unwraps a session. Returns the value unchanged if it isn't wrapped or is corrupt.
pub(crate) fn unpack<'a>(value: &'a [u8], scan: &Scan) -> Cow<'a, [u8]> {
    try_unpack(value, scan).unwrap_or(Cow::Borrowed(value))
}

fn try_unpack<'a>(value: &'a [u8], scan: &Scan) -> Option<Cow<'a, [u8]>> {
    match value {
        // Flask-Caching puts `!` before a pickle.
        [b'!', 0x80, 2..=5, ..] => Some(Cow::Borrowed(&value[1..])),
        [b'x', ..] => inflate(value, scan),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => compression::zstandard(value, scan).map(Cow::Owned),
        [0x1f, 0x8b, 8, rest @ ..] => compression::gzip(rest, scan).map(Cow::Owned),
        [4, 0x22, 0x4d, 0x18, rest @ ..] => compression::lz4_frame(rest, scan).map(Cow::Owned),
        [b'.', signed @ ..] => inflate(&unpack_django_signed(signed)?, scan),
        // `{"` and `{}` in base64.
        [b'e', b'y', b'I' | b'J', ..] | [b'e', b'3', b'0', b':', ..] => {
            unpack_django_signed(value).map(Cow::Owned)
        }
        [0, 0x11, entry @ ..] => unpack_rails_7_1(entry, scan),
        // Rails 7.0.
        [0, entry @ ..] if entry.starts_with(&[4, 8]) => Some(Cow::Borrowed(entry)),
        [1, entry @ ..] => inflate(entry, scan),
        _ => match value.strip_prefix(RAILS_6_COMPRESSED)? {
            // Skip the variable-width content length.
            [size @ 1..=4, entry @ ..] => inflate(entry.get(usize::from(*size)..)?, scan),
            [_, entry @ ..] => inflate(entry, scan),
            [] => None,
        },
    }
}

/// Decodes a Beaker session: a pickled Base64 string that contains a pickle or compressed JSON.
pub(crate) fn unpack_beaker(value: &[u8], scan: &Scan) -> Option<Vec<u8>> {
    let [0x80, 2..=5, pickle @ ..] = value else {
        return None;
    };
    let mut reader = Reader::new(pickle);
    // Skip the frame length.
    if reader.expect(&[0x95]).is_some() {
        reader.take(8)?;
    }
    let length = match reader.byte()? {
        0x8c => reader.read_uint_le(1)?,
        b'X' => reader.read_uint_le(4)?,
        _ => return None,
    };
    let text = reader.take(usize::try_from(length).ok()?)?;
    matches!(reader.rest(), b"\x94." | b"q\0.").then_some(())?;
    let content = STANDARD.decode(text).ok()?;
    match content[..] {
        [0x80, 2..=5, ..] => Some(content),
        [b'x', ..] => compression::zlib(&content, scan).filter(|json| json.starts_with(b"{")),
        _ => None,
    }
}

fn inflate<'a>(compressed: &[u8], scan: &Scan) -> Option<Cow<'a, [u8]>> {
    compression::zlib(compressed, scan).map(Cow::Owned)
}

/// Extracts the payload of a string that Django signed. A timestamp and the signature follow it.
fn unpack_django_signed(value: &[u8]) -> Option<Vec<u8>> {
    let mut parts = value.split(|byte| *byte == b':');
    let content = parts.next()?;
    let is_signed = parts.next().is_some() && parts.next().is_some() && parts.next().is_none();
    is_signed.then(|| URL_SAFE_NO_PAD.decode(content).ok())?
}

/// Unwraps a Rails 7.1+ cache entry. The header after the signature contains the type, the expiry,
/// and an optional length-prefixed version.
fn unpack_rails_7_1<'a>(entry: &'a [u8], scan: &Scan) -> Option<Cow<'a, [u8]>> {
    let mut reader = Reader::new(entry);
    let kind = reader.byte()?;
    reader.take(8)?;
    let version = sign_extend(reader.read_uint_le(4)?, 4);
    reader.take(usize::try_from(version).unwrap_or(0))?;
    match kind {
        1 => Some(Cow::Borrowed(reader.rest())),
        0x81 => inflate(reader.rest(), scan),
        _ => None,
    }
}
