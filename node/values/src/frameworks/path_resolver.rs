//! Resolves the configured paths.

use std::collections::BTreeSet;

use super::lookup::Lookup;
use super::php::{SYMFONY_PREFIX, is_token, read_token};
use crate::fields::{Fields, GroupId, Value};
use crate::formats::nested::{self, NestedError};
use crate::paths::split_condition;

/// Reads the value at the end of a path.
type ReadLeaf = fn(&Fields, Value) -> Lookup;

/// Returns the first match, trying every path in one root before moving to the next.
pub(super) fn find(fields: &Fields, roots: &[GroupId], read: ReadLeaf) -> Lookup {
    Lookup::first(roots.iter().flat_map(|&root| {
        let scan = fields.scan();
        scan.paths.iter().enumerate().map(move |(index, path)| {
            let resolve = |path, read| {
                let mut resolver = PathResolver::new(fields, read, scan.wrappers.get());
                resolver.is_guess = index + scan.guessed_paths >= scan.paths.len();
                resolver.find_in_group(root, path)
            };
            let (path, condition) = split_condition(path);
            match condition.map(|condition| resolve(condition, Lookup::flag as ReadLeaf)) {
                None | Some(Lookup::Found(_)) => resolve(path, read),
                Some(lookup) => lookup,
            }
        })
    }))
}

struct PathResolver<'f> {
    fields: &'f Fields<'f, 'f>,
    read: ReadLeaf,
    /// The number of enclosing serialized fields.
    layer: usize,
    /// Guessed paths never descend into strings, which may be user input.
    is_guess: bool,
    /// Many fields can share a group or a string. Each is visited once per remaining path suffix.
    visited: BTreeSet<(ValueIdentity, Option<usize>)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ValueIdentity {
    Group(GroupId),
    Text(*const u8, usize),
}

impl<'f> PathResolver<'f> {
    fn new(fields: &'f Fields<'f, 'f>, read: ReadLeaf, layer: usize) -> Self {
        Self {
            fields,
            read,
            layer,
            is_guess: false,
            visited: BTreeSet::new(),
        }
    }

    /// Looks up `path`. Field names may contain dots, so every split is tried, shortest name first.
    fn find_in_group(&mut self, group: GroupId, path: &str) -> Lookup {
        let dots = path.match_indices('.');
        let splits = dots.map(|(index, _)| (&path[..index], Some(&path[index + 1..])));
        Lookup::first(splits.chain([(path, None)]).map(|(name, rest)| {
            let fields = self.fields;
            let exact = fields.get(group, name).map(|value| (name, "", value));
            let matching = name.strip_suffix('*').into_iter().flat_map(|prefix| {
                let matching = fields.matching(group, prefix, "");
                matching.map(move |(suffix, value)| (prefix, suffix, value))
            });
            Lookup::first(
                exact
                    .into_iter()
                    .chain(matching)
                    .map(|(prefix, suffix, value)| {
                        let name = prefix.bytes().chain(suffix.bytes());
                        let is_firewall =
                            name.take(SYMFONY_PREFIX.len()).eq(SYMFONY_PREFIX.bytes());
                        self.find_in_value(value, rest, is_firewall)
                    }),
            )
        }))
    }

    fn find_in_value(&mut self, value: Value, rest: Option<&str>, is_firewall: bool) -> Lookup {
        match (value, rest) {
            _ if !self.mark_visited(value, rest) => Lookup::Absent,
            (Value::SpringAttribute(_), _) => self.find_in_serialized(value, rest),
            (_, None) => (self.read)(self.fields, value),
            (Value::Text(token), Some(rest)) if is_firewall && is_token(token) => {
                self.find_in_token(token, rest)
            }
            _ if value.raw_bytes().is_some() && !self.is_guess => {
                self.find_in_serialized(value, rest)
            }
            (_, Some(rest)) => {
                Lookup::descend(Some(value), |group| self.find_in_group(group, rest))
            }
        }
    }

    fn find_in_serialized(&self, field: Value, rest: Option<&str>) -> Lookup {
        let result = nested::read(field, self.fields.scan(), |root, fields| {
            if self.layer >= nested::LAYERS_MAX {
                return Lookup::Unreadable;
            }
            let mut resolver = PathResolver::new(fields, self.read, self.layer + 1);
            match resolver.find_in_value(root, rest, false) {
                Lookup::Absent if fields.is_incomplete() => Lookup::Unreadable,
                lookup => lookup,
            }
        });
        match result {
            Ok(lookup) => lookup,
            Err(NestedError::NotSerialized) => Lookup::descend(Some(field), |_| Lookup::Absent),
            Err(NestedError::Unreadable) => Lookup::Unreadable,
        }
    }

    /// Resolves the path in the user object of a Symfony security token.
    fn find_in_token(&self, token: &[u8], path: &str) -> Lookup {
        let Some((fields, user)) = read_token(token, self.fields.scan()) else {
            return Lookup::Unreadable;
        };
        let mut resolver = PathResolver::new(&fields, self.read, self.layer + 1);
        match Lookup::descend(Some(user), |user| resolver.find_in_group(user, path)) {
            Lookup::Absent if fields.is_incomplete() => Lookup::Unreadable,
            lookup => lookup,
        }
    }

    fn mark_visited(&mut self, value: Value, rest: Option<&str>) -> bool {
        let identity = match (value, value.raw_bytes()) {
            (Value::Group(group), _) => ValueIdentity::Group(group),
            (_, Some(text)) => ValueIdentity::Text(text.as_ptr(), text.len()),
            _ => return true,
        };
        self.visited.insert((identity, rest.map(str::len)))
    }
}
