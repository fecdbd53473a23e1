//! Warden, the authentication library for Rack, and Devise, which builds on it in Rails.

use super::guard::choose_login;
use super::lookup::Lookup;
use crate::fields::{Fields, Value};

pub(super) fn find_user(fields: &Fields) -> Lookup {
    let logins = fields.matching(fields.top(), "warden.user.", ".key");
    choose_login(logins, &["user", "default"], |login| {
        Lookup::id(fields, user_key(fields, login).unwrap_or(login))
    })
}

/// Devise stores `[[4711], "<password hash prefix>"]`. Plain Warden stores an application-defined
/// value.
fn user_key<'a>(fields: &Fields<'a, '_>, login: Value<'a>) -> Option<Value<'a>> {
    let Value::Group(login) = login else {
        return None;
    };
    let key = fields.group(login, "0")?;
    // A composite key is not a user ID.
    fields.get(key, "0").filter(|_| !fields.has(key, "1"))
}
