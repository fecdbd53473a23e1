//! Values other than dictionaries, as Python caches store them.

use super::{Format, json};
use crate::fields::{Fields, Value};
use crate::names::find_word;
use crate::scan::Scan;

/// A shorter string has no room for a nonce, an encrypted login, and a signature.
const ENCRYPTED_MIN_BYTES: usize = 64;

/// Caches store integers as plain digits so that Redis can increment them.
pub(super) fn is_number(key: &[u8], value: &[u8]) -> bool {
    let is_number = (1..=20).contains(&value.len()) && value.iter().all(u8::is_ascii_digit);
    is_number && find_word(key, "cache").is_some()
}

/// Returns `None` if the value may be a login in a form that has no parser.
pub(super) fn read<'a, 'n>(
    root: Value<'a>,
    scan: &'n Scan<'n>,
) -> Option<(Format, Fields<'a, 'n>)> {
    let text = root.stored_bytes().unwrap_or_default();
    if text.starts_with(b"{\"") || text == b"{}" {
        return Some((Format::PickledText, json::read(text, scan)?));
    }
    let is_prose = || str::from_utf8(text).is_ok_and(|text| text.contains([' ', '<', '"']));
    let may_be_encrypted = text.len() >= ENCRYPTED_MIN_BYTES && !is_prose();
    let may_be_login = may_be_encrypted || find_word(scan.key, "sess").is_some();
    (!may_be_login).then(|| (Format::CacheEntry, Fields::new(scan)))
}
