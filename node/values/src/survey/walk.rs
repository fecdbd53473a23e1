//! Lists the fields in one value.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{mask, usual};
use crate::fields::{Fields, GroupId, Value};
use crate::formats::{Format, inner, java};
use crate::frameworks;

const DEPTH_MAX: usize = 6;
const FIELDS_PER_GROUP_MAX: usize = 500;
const FIELDS_PER_VALUE_MAX: usize = 2000;

#[derive(Default)]
pub(super) struct Sighting {
    pub(super) is_leaf: bool,
    /// Whether the name is a declared PHP property, and therefore not data.
    pub(super) is_declared: bool,
    pub(super) is_truthy: bool,
    pub(super) user_rank: Option<usual::UserRank>,
    pub(super) is_browser: bool,
    pub(super) is_address: bool,
    pub(super) may_be_id_token: bool,
}

/// The fields found in one session.
pub(super) struct Sightings {
    pub(super) paths: BTreeMap<Vec<String>, Sighting>,
    /// Whether a limit caused fields to be omitted.
    pub(super) has_more: bool,
    pub(super) format: Format,
    fields_left: usize,
}

pub(super) fn walk(format: Format, mut fields: Fields) -> Option<Sightings> {
    if fields.is_incomplete() && fields.root_count() == 0 {
        return None;
    }
    let data = frameworks::application_data(format, &mut fields);
    let mut sightings = Sightings {
        paths: BTreeMap::new(),
        has_more: false,
        format,
        fields_left: FIELDS_PER_VALUE_MAX,
    };
    sightings.add_layer(&fields, data, Vec::new(), 0);
    Some(sightings)
}

impl Sightings {
    /// Visits the fields level by level, and serialized fields last, so that a large map does not
    /// hide the outer fields.
    fn add_layer(&mut self, fields: &Fields, start: GroupId, path: Vec<String>, layer: usize) {
        self.has_more |= fields.is_incomplete();
        let mut groups = VecDeque::from([(path, start)]);
        let (mut texts, mut seen) = (Vec::new(), BTreeSet::new());
        while let Some((parent, group)) = groups.pop_front() {
            let mut is_declared = false;
            for (number, (name, value)) in fields.between(group, "", "").enumerate() {
                if self.fields_left == 0 || number == FIELDS_PER_GROUP_MAX {
                    self.has_more = true;
                    break;
                }
                self.fields_left -= 1;
                // Private PHP properties sort first, and are also kept under their short names.
                is_declared |= name.starts_with('\0');
                if name.starts_with('\0') || name == java::CLASS {
                    continue;
                }
                // SimpleSAMLphp stores a login under the name of its authentication source.
                let is_source = parent == ["authData"]
                    && matches!(value, Value::Group(source) if fields.has(source, "Attributes"));
                let shown = mask::mask(if is_source { "*" } else { name });
                let path = [&parent[..], &[shown]].concat();
                self.paths.entry(path.clone()).or_default().is_declared |= is_declared;
                let can_continue = path.len() < DEPTH_MAX;
                // Parse each shared string only once. Skip Symfony tokens, whose paths are resolved
                // differently.
                let mut is_new_text = || {
                    !frameworks::is_firewall(name)
                        && value
                            .stored_bytes()
                            .is_some_and(|it| seen.insert(it.as_ptr()))
                };
                match value {
                    Value::Group(inner) if can_continue && has_names(fields, inner) => {
                        groups.push_back((path, inner));
                    }
                    _ if can_continue && layer < inner::LAYERS_MAX && is_new_text() => {
                        texts.push((path, value));
                    }
                    _ => self.add_leaf(fields, &path, value),
                }
            }
        }
        for (path, text) in texts {
            let read = inner::read(text, fields.scan(), |root, inner| match root {
                Value::Group(group) if has_names(inner, group) => {
                    self.add_layer(inner, group, path.clone(), layer + 1);
                }
                root => self.add_leaf(inner, &path, root),
            });
            if read.is_err() {
                self.add_leaf(fields, &path, text);
            }
        }
    }

    fn add_leaf(&mut self, fields: &Fields, path: &[String], value: Value) {
        // SAML and LDAP attributes are lists, even if they have a single item.
        if let Value::Group(list) = value
            && path.len() < DEPTH_MAX
            && let Some(item) = fields.get(list, "0").filter(|_| !fields.has(list, "1"))
            && !matches!(item, Value::Group(_))
        {
            let path = [path, &["0".to_owned()]].concat();
            self.paths.entry(path.clone()).or_default();
            return self.add_leaf(fields, &path, item);
        }
        if let Some(sighting) = self.paths.get_mut(path) {
            *sighting = Sighting {
                is_leaf: true,
                is_declared: sighting.is_declared,
                is_truthy: fields.is_truthy(value),
                user_rank: usual::user_rank(path).filter(|_| frameworks::user_id(value).is_some()),
                is_browser: usual::is_browser(path, value),
                is_address: usual::is_address(path, value),
                may_be_id_token: usual::may_be_id_token(path, value),
            };
        }
    }
}

fn has_names(fields: &Fields, group: GroupId) -> bool {
    let mut names = fields.between(group, "", "");
    !fields.has(group, "0") && names.any(|(name, _)| name != java::CLASS)
}
