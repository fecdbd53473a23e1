//! Follows the configured paths.

use std::collections::BTreeSet;

use super::lookup::Lookup;
use super::passport;
use super::php::{SYMFONY_PREFIX, is_token, read_token};
use crate::fields::{Fields, GroupId, Value};

/// Reads the value at the end of a path.
type ReadLeaf = fn(&Fields, Value) -> Lookup;

/// What the first path finds. All paths are tried in one group before the next group.
pub(super) fn find(fields: &Fields, starts: &[GroupId], read: ReadLeaf) -> Lookup {
    Lookup::first(starts.iter().flat_map(|&start| {
        let paths = fields.scan().paths.iter();
        paths.map(move |path| {
            (PathWalk::new(fields, read).in_group(start, path))
                .or_else(|| in_passport_text(fields, start, path, read).unwrap_or(Lookup::Absent))
        })
    }))
}

/// A path continues in the JSON text that Passport has as its user. Any other text may be typed.
fn in_passport_text(fields: &Fields, start: GroupId, path: &str, read: ReadLeaf) -> Option<Lookup> {
    let rest = path.strip_prefix("passport.")?;
    let (user, rest) = match fields.get(start, "passport")? {
        Value::Group(it) => (fields.get(it, "user")?, rest.strip_prefix("user.")?),
        of_fastify => (of_fastify, rest),
    };
    passport::in_text(fields, user, |inner| {
        PathWalk::new(inner, read).in_group(inner.top(), rest)
    })
}

struct PathWalk<'f> {
    fields: &'f Fields<'f, 'f>,
    read: ReadLeaf,
    /// Many fields can share a group or a text. Each is visited once for each rest of the path.
    visited: BTreeSet<(FoundIdentity, Option<usize>)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FoundIdentity {
    Group(GroupId),
    Text(*const u8, usize),
}

impl<'f> PathWalk<'f> {
    fn new(fields: &'f Fields<'f, 'f>, read: ReadLeaf) -> Self {
        Self {
            fields,
            read,
            visited: BTreeSet::new(),
        }
    }

    /// A dot separates two names, or belongs to a name. Shorter names are tried first.
    fn in_group(&mut self, group: GroupId, path: &str) -> Lookup {
        let dots = path.match_indices('.');
        let splits = dots.map(|(at, _)| (&path[..at], Some(&path[at + 1..])));
        Lookup::first(splits.chain([(path, None)]).map(|(name, rest)| {
            let fields = self.fields;
            let exact = fields.get(group, name).map(|value| (name, "", value));
            let matching = name.strip_suffix('*').into_iter().flat_map(|prefix| {
                let matching = fields.between(group, prefix, "");
                matching.map(move |(end, value)| (prefix, end, value))
            });
            Lookup::first(
                exact
                    .into_iter()
                    .chain(matching)
                    .map(|(start, end, value)| {
                        let name = start.bytes().chain(end.bytes());
                        let is_firewall =
                            name.take(SYMFONY_PREFIX.len()).eq(SYMFONY_PREFIX.bytes());
                        self.in_value(value, rest, is_firewall)
                    }),
            )
        }))
    }

    fn in_value(&mut self, value: Value, rest: Option<&str>, is_firewall: bool) -> Lookup {
        match (value, rest) {
            (Value::Text(text), Some(_)) if !is_firewall || !is_token(text) => Lookup::Absent,
            _ if !self.is_new(value, rest) => Lookup::Absent,
            (_, None) => (self.read)(self.fields, value),
            (Value::Text(token), Some(rest)) => self.in_token(token, rest),
            (_, Some(rest)) => Lookup::inside(Some(value), |group| self.in_group(group, rest)),
        }
    }

    /// The path continues in the user object of a Symfony login.
    fn in_token(&self, token: &[u8], path: &str) -> Lookup {
        let Some((fields, user)) = read_token(token, self.fields.scan()) else {
            return Lookup::Unreadable;
        };
        let mut walk = PathWalk::new(&fields, self.read);
        match Lookup::inside(Some(user), |user| walk.in_group(user, path)) {
            Lookup::Absent if fields.is_incomplete() => Lookup::Unreadable,
            lookup => lookup,
        }
    }

    fn is_new(&mut self, value: Value, rest: Option<&str>) -> bool {
        let identity = match value {
            Value::Group(group) => FoundIdentity::Group(group),
            Value::Text(it) | Value::EscapedPickle(it) => {
                FoundIdentity::Text(it.as_ptr(), it.len())
            }
            _ => return true,
        };
        self.visited.insert((identity, rest.map(str::len)))
    }
}
