//! What can be around a session: compression, Django's signature, and entries of Rails' cache.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::compression;
use crate::reader::{Reader, signed};

/// The beginning of a compressed entry of Rails 6.1: an object with five fields.
const RAILS_6_COMPRESSED: &[u8] = b"\x04\x08o:\x20ActiveSupport::Cache::Entry\x0a:\x0b@value\"";

/// Takes the session out of its packing. A value that has none, or is damaged, stays as it is.
pub(crate) fn unpack(value: &[u8]) -> Cow<'_, [u8]> {
    unpacked(value).unwrap_or(Cow::Borrowed(value))
}

fn unpacked(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    match value {
        [b'x', ..] => inflate(value),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => compression::zstandard(value).map(Cow::Owned),
        [b'.', signed @ ..] => inflate(&signed_content(signed)?),
        // `{"` in base64.
        [b'e', b'y', b'J', ..] => signed_content(value).map(Cow::Owned),
        [0, 0x11, entry @ ..] => rails_7_1_content(entry),
        // Rails 7.0.
        [0, entry @ ..] if entry.starts_with(&[4, 8]) => Some(Cow::Borrowed(entry)),
        [1, entry @ ..] => inflate(entry),
        _ => match value.strip_prefix(RAILS_6_COMPRESSED)? {
            // The length of the content, as one byte or with its own length before it.
            [size @ 1..=4, entry @ ..] => inflate(entry.get(usize::from(*size)..)?),
            [_, entry @ ..] => inflate(entry),
            [] => None,
        },
    }
}

fn inflate<'a>(compressed: &[u8]) -> Option<Cow<'a, [u8]>> {
    compression::zlib(compressed).map(Cow::Owned)
}

/// The content of a text that Django signed. A time and the signature follow it.
fn signed_content(value: &[u8]) -> Option<Vec<u8>> {
    let mut parts = value.split(|byte| *byte == b':');
    let content = parts.next()?;
    let is_signed = parts.next().is_some() && parts.next().is_some() && parts.next().is_none();
    is_signed.then(|| URL_SAFE_NO_PAD.decode(content).ok())?
}

/// The content of an entry since Rails 7.1, after its signature: the kind of content, the expiry,
/// and a version of the given length, or none.
fn rails_7_1_content(entry: &[u8]) -> Option<Cow<'_, [u8]>> {
    let mut reader = Reader::new(entry);
    let kind = reader.byte()?;
    reader.take(8)?;
    let version = signed(reader.little_endian(4)?, 4);
    reader.take(usize::try_from(version).unwrap_or(0))?;
    match kind {
        1 => Some(Cow::Borrowed(reader.rest())),
        0x81 => inflate(reader.rest()),
        _ => None,
    }
}
