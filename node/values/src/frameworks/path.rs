//! Resolves the configured paths.

use std::collections::BTreeSet;

use super::lookup::Lookup;
use super::php::{SYMFONY_PREFIX, is_token, read_token};
use crate::fields::{Fields, GroupId, Value};
use crate::formats::inner::{self, InnerError};
use crate::paths::split_condition;

/// Reads the value at the end of a path.
type ReadLeaf = fn(&Fields, Value) -> Lookup;

/// Returns the first match, trying every path in one root before moving to the next.
pub(super) fn find(fields: &Fields, starts: &[GroupId], read: ReadLeaf) -> Lookup {
    Lookup::first(starts.iter().flat_map(|&start| {
        let scan = fields.scan();
        scan.paths.iter().enumerate().map(move |(at, path)| {
            let follow = |path, read| {
                let mut walk = PathWalk::new(fields, read, 0);
                walk.is_guess = at + scan.guessed_paths >= scan.paths.len();
                walk.in_group(start, path)
            };
            let (path, condition) = split_condition(path);
            match condition.map(|condition| follow(condition, Lookup::flag as ReadLeaf)) {
                None | Some(Lookup::Found(_)) => follow(path, read),
                Some(unmet) => unmet,
            }
        })
    }))
}

struct PathWalk<'f> {
    fields: &'f Fields<'f, 'f>,
    read: ReadLeaf,
    /// The number of enclosing serialized fields.
    layer: usize,
    /// Guessed paths never descend into strings, which may be user input.
    is_guess: bool,
    /// Many fields can share a group or a string. Each is visited once per remaining path suffix.
    visited: BTreeSet<(FoundIdentity, Option<usize>)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FoundIdentity {
    Group(GroupId),
    Text(*const u8, usize),
}

impl<'f> PathWalk<'f> {
    fn new(fields: &'f Fields<'f, 'f>, read: ReadLeaf, layer: usize) -> Self {
        Self {
            fields,
            read,
            layer,
            is_guess: false,
            visited: BTreeSet::new(),
        }
    }

    /// A dot may be a separator or part of a name. Shorter names are tried first.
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
            _ if !self.is_new(value, rest) => Lookup::Absent,
            (Value::SpringAttribute(_), _) => self.in_serialized(value, rest),
            (_, None) => (self.read)(self.fields, value),
            (Value::Text(token), Some(rest)) if is_firewall && is_token(token) => {
                self.in_token(token, rest)
            }
            _ if value.stored_bytes().is_some() && !self.is_guess => {
                self.in_serialized(value, rest)
            }
            (_, Some(rest)) => Lookup::inside(Some(value), |group| self.in_group(group, rest)),
        }
    }

    fn in_serialized(&self, field: Value, rest: Option<&str>) -> Lookup {
        let found = inner::read(field, self.fields.scan(), |root, fields| {
            if self.layer >= inner::LAYERS_MAX {
                return Lookup::Unreadable;
            }
            let mut walk = PathWalk::new(fields, self.read, self.layer + 1);
            match walk.in_value(root, rest, false) {
                Lookup::Absent if fields.is_incomplete() => Lookup::Unreadable,
                lookup => lookup,
            }
        });
        match found {
            Ok(lookup) => lookup,
            Err(InnerError::NotSerialized) => Lookup::inside(Some(field), |_| Lookup::Absent),
            Err(InnerError::Unreadable) => Lookup::Unreadable,
        }
    }

    /// Resolves the path in the user object of a Symfony security token.
    fn in_token(&self, token: &[u8], path: &str) -> Lookup {
        let Some((fields, user)) = read_token(token, self.fields.scan()) else {
            return Lookup::Unreadable;
        };
        let mut walk = PathWalk::new(&fields, self.read, self.layer + 1);
        match Lookup::inside(Some(user), |user| walk.in_group(user, path)) {
            Lookup::Absent if fields.is_incomplete() => Lookup::Unreadable,
            lookup => lookup,
        }
    }

    fn is_new(&mut self, value: Value, rest: Option<&str>) -> bool {
        let identity = match (value, value.stored_bytes()) {
            (Value::Group(group), _) => FoundIdentity::Group(group),
            (_, Some(text)) => FoundIdentity::Text(text.as_ptr(), text.len()),
            _ => return true,
        };
        self.visited.insert((identity, rest.map(str::len)))
    }
}
