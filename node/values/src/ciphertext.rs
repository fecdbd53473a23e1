//! Recognizes user IDs that may be encrypted. Such an ID changes at every login, so it can't be used
//! to find a user's sessions.

/// An initialization vector and one cipher block, in Base64. Random IDs, such as those of Better
/// Auth, Firebase, and Entra, are shorter.
const BASE64_MIN_BYTES: usize = 44;
/// The same data in hexadecimal.
const HEX_MIN_BYTES: usize = 64;

/// Whether an ID is long, encoded binary data. A UUID, an email address, or a URL is not.
pub fn looks_encrypted(id: &str) -> bool {
    let is_hex = |c: char| c.is_ascii_hexdigit() || c == ':';
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=-_".contains(c);
    let is_mixed = |word: &str| {
        let count = |class: fn(&u8) -> bool| word.bytes().filter(class).count();
        count(u8::is_ascii_lowercase).min(count(u8::is_ascii_uppercase)) * 6 >= word.len()
    };
    let is_encoded = |word: &str| word.len() >= BASE64_MIN_BYTES && is_mixed(word);
    id.len() >= HEX_MIN_BYTES && id.chars().all(is_hex)
        || !id.contains(['@', ' '])
            && !id.contains("://")
            && id.split(|c| !is_base64(c)).any(is_encoded)
}
