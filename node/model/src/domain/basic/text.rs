//! Validates caller-supplied strings before they enter the replicated state.

/// Why a string was rejected, as a message for the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidText(pub String);

/// The longest user id, bytes.
pub(crate) const USER_ID_MAX_BYTES: usize = 255;
/// The longest reason of a revocation, bytes.
pub(crate) const REASON_MAX_BYTES: usize = 255;

/// The longest name of an API key or an application, bytes.
pub(crate) const NAME_MAX_BYTES: usize = 64;

/// Checks a user id: 1 to 255 bytes, no control characters.
///
/// # Errors
/// Says which rule is broken.
pub fn check_user_id(text: &str) -> Result<(), InvalidText> {
    check("user_id", text, USER_ID_MAX_BYTES)
}

/// Checks the reason of a revocation: 1 to 255 bytes, no control characters.
///
/// # Errors
/// Says which rule is broken.
pub fn check_reason(text: &str) -> Result<(), InvalidText> {
    check("reason", text, REASON_MAX_BYTES)
}

/// Checks a user-chosen name, such as an API key's name: 1 to 64 bytes, with no control characters.
/// `member` is the field name to use in the error.
///
/// # Errors
/// The rule that the name violates.
pub fn check_name(member: &str, text: &str) -> Result<(), InvalidText> {
    check(member, text, NAME_MAX_BYTES)
}

/// The longest issuer or audience, bytes.
pub(crate) const ISSUER_MAX_BYTES: usize = 255;

/// Checks an issuer: an http(s) URL without query and fragment (RFC 8414), of visible ASCII
/// characters.
///
/// # Errors
/// Says what is allowed.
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
