//! Better Auth, which stores a session together with its user.

use super::user_id::parse_user_id;
use crate::fields::Fields;

/// Returns the user ID if `session.userId` and `user.id` agree.
pub(super) fn find_user(fields: &Fields) -> Option<String> {
    fields
        .is_first_field(fields.top(), "session")
        .then_some(())?;
    let read_id = |name, id| {
        let group = fields.group(fields.top(), name)?;
        parse_user_id(fields.get(group, id)?)
    };
    read_id("session", "userId").filter(|user| read_id("user", "id").as_ref() == Some(user))
}
