//! Masks names that look like data: addresses, IDs, tokens, and user input.

use super::common_fields;
use crate::field_names::SPRING_ATTRIBUTE_PREFIX;

const NAME_MAX_BYTES: usize = 40;
const WORD_MAX_BYTES: usize = 24;

/// Replaces all or part of a name with `*` if it looks like data.
pub(super) fn mask(name: &str) -> String {
    match name.strip_prefix(SPRING_ATTRIBUTE_PREFIX) {
        Some(attribute) => format!("{SPRING_ATTRIBUTE_PREFIX}{}", mask_word(attribute)),
        None => mask_word(name),
    }
}

fn mask_word(name: &str) -> String {
    // The acronyms in `authUserID` and `phpCAS` would count as too many capitals.
    let stem = name.trim_end_matches("ID").trim_end_matches("CAS");
    if is_identifier(name)
        || name.len() <= NAME_MAX_BYTES && is_identifier(stem)
        || common_fields::is_login_flag(name)
    {
        return name.to_owned();
    }
    let is_hash =
        |text: &str| text.len() >= 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match name.rsplit_once('_') {
        Some((prefix, suffix)) if is_hash(suffix) && is_identifier(prefix) => format!("{prefix}_*"),
        _ => "*".to_owned(),
    }
}

/// Whether the name looks like a source code identifier.
pub(super) fn is_identifier(name: &str) -> bool {
    // Other dotted names may be hostnames, file names, or usernames.
    let has_safe_dots = name.starts_with("_security.")
        || name.starts_with("warden.")
        || (name.rsplit_once('.')).is_none_or(|(_, last)| common_fields::is_common_name(last));
    name.len() <= NAME_MAX_BYTES
        && name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().filter(u8::is_ascii_digit).count() <= 2
        && has_safe_dots
        && name.split(['_', '-', '.']).all(is_word)
}

/// Rejects random strings, which have embedded digits or more capitals than camel case.
fn is_word(word: &str) -> bool {
    let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
    let capitals = letters.bytes().filter(u8::is_ascii_uppercase).count();
    word.len() <= WORD_MAX_BYTES
        && letters.bytes().all(|byte| byte.is_ascii_alphabetic())
        && (capitals == letters.len() || capitals <= 2 + letters.len() / 12)
}
