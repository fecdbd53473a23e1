//! Classifies the non-dictionary values that Python caches store.

use crate::field_names::find_word;

/// The minimum size of a nonce, an encrypted login, and a signature.
const ENCRYPTED_MIN_BYTES: usize = 64;

/// Caches store integers as plain digits so that Redis can increment them.
pub(super) fn is_number(key: &[u8], value: &[u8]) -> bool {
    let is_number = (1..=20).contains(&value.len()) && value.iter().all(u8::is_ascii_digit);
    is_number && find_word(key, "cache").is_some()
}

/// Whether a value may be a login in an unsupported format.
pub(super) fn may_be_login(key: &[u8], text: &[u8]) -> bool {
    let is_prose = || str::from_utf8(text).is_ok_and(|text| text.contains([' ', '<', '"']));
    let may_be_encrypted = text.len() >= ENCRYPTED_MIN_BYTES && !is_prose();
    may_be_encrypted || find_word(key, "sess").is_some()
}
