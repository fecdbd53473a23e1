//! API keys, which are stored only as hashes and compared in constant time.

use super::session_token::sha256;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::SecretHash;

/// The prefix of generated API keys, which lets secret scanners detect them.
pub const API_KEY_PREFIX: &str = "cfk_";

/// Encodes random bytes as an API key.
pub fn encode_api_key(bytes: [u8; 32]) -> String {
    format!("{API_KEY_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Returns the SHA-256 hash of an API key. For a user-supplied key, the caller must check that it
/// is at least 32 characters long.
pub fn hash_api_key(key: &str) -> SecretHash {
    SecretHash(sha256(key.as_bytes()))
}

/// Compares two API key hashes in constant time.
pub fn keys_equal(left: &SecretHash, right: &SecretHash) -> bool {
    verify_slices_are_equal(&left.0, &right.0).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_key_has_expected_format() {
        assert_eq!(encode_api_key([0; 32]), format!("cfk_{}", "A".repeat(43)));
        assert_ne!(encode_api_key([1; 32]), encode_api_key([2; 32]));
    }

    #[test]
    fn only_identical_keys_compare_equal() {
        let key = hash_api_key("0123456789abcdef0123456789abcdef");
        assert!(keys_equal(
            &key,
            &hash_api_key("0123456789abcdef0123456789abcdef")
        ));
        assert!(!keys_equal(
            &key,
            &hash_api_key("0123456789abcdef0123456789abcdeF")
        ));
        assert!(!keys_equal(&key, &hash_api_key("")));
        assert_eq!(
            hash_api_key("abc").0[..4],
            [0xba, 0x78, 0x16, 0xbf],
            "SHA-256 of abc, FIPS 180-2"
        );
    }
}
