//! What the id of a user can be, as in the rest of Curfew.

use crate::fields::Value;
use crate::work;

const MAX_BYTES: usize = 255;

/// The id of a user, if the value can be one.
pub(super) fn user_id(value: Value) -> Option<String> {
    let id = String::from_utf8(value.text()?.into_owned()).ok()?;
    work::count(id.len());
    let fits = (1..=MAX_BYTES).contains(&id.len()) && !id.chars().any(char::is_control);
    fits.then_some(id)
}
