//! Classifies the non-dictionary values that Python caches store.

/// The minimum size of a nonce, an encrypted login, and a signature.
const ENCRYPTED_MIN_BYTES: usize = 64;

/// Whether a value may be a login in an unsupported format.
pub(super) fn may_be_login(text: &[u8]) -> bool {
    match str::from_utf8(text) {
        Ok(text) => text.len() >= ENCRYPTED_MIN_BYTES && !text.contains([' ', '<', '"']),
        Err(_) => true,
    }
}
