//! Validates user IDs by the same rules as the rest of Curfew.

use crate::fields::Value;
use crate::work_counter;

const MAX_BYTES: usize = 255;

pub(crate) fn parse_user_id(value: Value) -> Option<String> {
    // Reject huge strings before unescaping, because some formats can repeat one for just two
    // bytes. An escape sequence is at most ten bytes, so no valid ID is rejected.
    if value
        .raw_bytes()
        .is_some_and(|bytes| bytes.len() > 10 * MAX_BYTES)
    {
        return None;
    }
    printable_text(value).filter(|id| id.len() <= MAX_BYTES)
}

/// Returns the value's text if it is nonempty UTF-8 without control characters.
pub(super) fn printable_text(value: Value) -> Option<String> {
    let text = String::from_utf8(value.text()?.into_owned()).ok()?;
    work_counter::count(text.len());
    (!text.is_empty() && !text.chars().any(char::is_control)).then_some(text)
}
