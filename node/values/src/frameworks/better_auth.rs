//! Better Auth, which stores a session together with its user.

use super::user_id::user_id;
use crate::fields::Fields;

/// Returns the user ID if `session.userId` and `user.id` agree.
pub(super) fn user(fields: &Fields) -> Option<String> {
    fields.begins_with(fields.top(), "session").then_some(())?;
    let part = |name, id| {
        let part = fields.group(fields.top(), name)?;
        user_id(fields.get(part, id)?)
    };
    part("session", "userId").filter(|user| part("user", "id").as_ref() == Some(user))
}
