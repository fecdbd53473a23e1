//! Roundcube, which stores the serialized PHP session along with a timestamp and an IP address.

use super::lookup::Lookup;
use crate::fields::{Fields, ROOT, Value};
use crate::formats::nested;

/// Requires exactly Roundcube's three fields. In any other session, `vars` may be user input.
pub(super) fn is_session(fields: &Fields) -> bool {
    let changed = fields.get(ROOT, "changed");
    matches!(changed, Some(Value::Text(digits)) if Value::from_digits(digits).is_timestamp())
        && fields.is_first_field(ROOT, "changed")
        && fields.has(ROOT, "ip")
        && fields.has(ROOT, "vars")
        && fields.root_count() == 3
}

pub(super) fn find_user(fields: &Fields) -> Lookup {
    let Some(vars) = fields
        .get(ROOT, "vars")
        .filter(|vars| !fields.is_blank(*vars))
    else {
        return Lookup::Absent;
    };
    let user = nested::read(vars, fields.scan(), |_, session| {
        Lookup::id_at(session, ROOT, "user_id")
    });
    user.unwrap_or(Lookup::Unreadable)
}
