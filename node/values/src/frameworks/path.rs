//! The fields in which an application itself keeps the id of the user.

use super::php::{SYMFONY_PREFIX, read_token};
use super::user_id::user_id;
use crate::fields::{Fields, GroupId, Value};

/// The id at the first path that has one.
pub(super) fn user(fields: &Fields, paths: &[String]) -> Option<String> {
    (paths.iter()).find_map(|path| user_at(fields, fields.top(), path))
}

/// A dot separates two names, or belongs to a name. The shortest name that exists is taken.
fn user_at(fields: &Fields, group: GroupId, path: &str) -> Option<String> {
    let mut splits = path.match_indices('.').map(|(at, _)| path.split_at(at));
    let inner = splits.find_map(|(name, rest)| match fields.get(group, name)? {
        Value::Group(inner) => Some(user_at(fields, inner, &rest[1..])),
        Value::Text(token) if name.starts_with(SYMFONY_PREFIX) => {
            Some(user_in_token(token, &rest[1..]))
        }
        _ => None,
    });
    inner
        .flatten()
        .or_else(|| user_id(fields.get(group, path)?))
}

/// The path continues in the user object of a Symfony login.
fn user_in_token(token: &[u8], path: &str) -> Option<String> {
    match read_token(token, &[path.to_owned()])? {
        (fields, Value::Group(user)) => user_at(&fields, user, path),
        _ => None,
    }
}
