//! The result of looking up a field that may contain a login.

use super::user_id::parse_user_id;
use crate::fields::{Fields, GroupId, Value};

#[derive(Clone, PartialEq)]
pub(super) enum Lookup {
    Found(String),
    /// The field is missing or blank.
    Absent,
    /// The field is malformed or ambiguous.
    Unreadable,
}

impl Lookup {
    /// Interprets a value as a user ID.
    pub(super) fn id(fields: &Fields, value: Value) -> Self {
        if fields.is_blank(value) {
            return Self::Absent;
        }
        parse_user_id(value).map_or(Self::Unreadable, Self::Found)
    }

    /// Returns `Found` with an empty string if the value is truthy.
    pub(super) fn flag(fields: &Fields, value: Value) -> Self {
        if fields.is_truthy(value) {
            Self::Found(String::new())
        } else {
            Self::Absent
        }
    }

    pub(super) fn id_at(fields: &Fields, group: GroupId, name: &str) -> Self {
        (fields.get(group, name)).map_or(Self::Absent, |value| Self::id(fields, value))
    }

    /// Calls `find` if the value is a group.
    pub(super) fn descend(value: Option<Value>, find: impl FnOnce(GroupId) -> Self) -> Self {
        match value {
            Some(Value::Group(group)) => find(group),
            // A reference or a duplicate field might be a group.
            Some(Value::Other | Value::Bytes(_)) => Self::Unreadable,
            _ => Self::Absent,
        }
    }

    /// Returns the first `Found`. Otherwise, `Unreadable` takes precedence over `Absent`.
    pub(super) fn first(lookups: impl IntoIterator<Item = Self>) -> Self {
        let mut result = Self::Absent;
        for lookup in lookups {
            match lookup {
                Self::Found(_) => return lookup,
                Self::Unreadable => result = lookup,
                Self::Absent => {}
            }
        }
        result
    }

    pub(super) fn or_else(self, next: impl FnOnce() -> Self) -> Self {
        match self {
            Self::Found(_) => self,
            _ => Self::first([self, next()]),
        }
    }

    pub(super) fn into_option(self) -> Option<String> {
        match self {
            Self::Found(text) => Some(text),
            _ => None,
        }
    }
}
