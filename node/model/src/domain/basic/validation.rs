//! Validates caller-supplied strings before they enter the replicated state.

/// A validation error, with a message for the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidText(pub String);

pub(crate) const USER_ID_MAX_BYTES: usize = 255;
pub(crate) const REASON_MAX_BYTES: usize = 255;

/// The maximum length of an API key name or application name.
pub(crate) const NAME_MAX_BYTES: usize = 64;

/// Checks that a user ID is 1 to 255 bytes long and has no control characters.
pub fn check_user_id(text: &str) -> Result<(), InvalidText> {
    check("user_id", text, USER_ID_MAX_BYTES)
}

/// The maximum number of tags per session.
pub const TAGS_MAX: usize = 16;
const TAG_MAX_BYTES: usize = 128;

/// Checks that a tag is 1 to 128 bytes long and has no control characters.
pub fn check_tag(text: &str) -> Result<(), InvalidText> {
    check("a tag", text, TAG_MAX_BYTES)
}

/// Checks that a revocation reason is 1 to 255 bytes long and has no control characters.
pub fn check_reason(text: &str) -> Result<(), InvalidText> {
    check("reason", text, REASON_MAX_BYTES)
}

/// Checks that a user-chosen name is 1 to 64 bytes long and has no control characters. `field` is
/// used in the error message.
pub fn check_name(field: &str, text: &str) -> Result<(), InvalidText> {
    check(field, text, NAME_MAX_BYTES)
}

/// The maximum length of an issuer or audience.
pub(crate) const ISSUER_MAX_BYTES: usize = 255;

/// Checks that an issuer is an HTTP(S) URL of visible ASCII characters, with no query or fragment
/// (RFC 8414).
pub fn check_issuer(text: &str) -> Result<(), InvalidText> {
    let is_visible = text.len() <= ISSUER_MAX_BYTES && text.bytes().all(|b| b.is_ascii_graphic());
    let is_url = text
        .strip_prefix("https://")
        .or_else(|| text.strip_prefix("http://"))
        .is_some_and(|rest| !rest.is_empty());
    if is_visible && is_url && !text.contains(['?', '#']) {
        return Ok(());
    }
    Err(InvalidText(format!(
        "{text:?} is not an http(s) URL of at most {ISSUER_MAX_BYTES} bytes with no query or fragment (RFC 8414)"
    )))
}

fn check(name: &str, text: &str, max: usize) -> Result<(), InvalidText> {
    if text.is_empty() || text.len() > max {
        return Err(InvalidText(format!("{name} must be 1 to {max} bytes long")));
    }
    if text.chars().any(char::is_control) {
        return Err(InvalidText(format!(
            "{name} must not contain control characters"
        )));
    }
    Ok(())
}
