//! Lists the fields in one value.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{common_fields, mask};
use crate::fields::{Fields, GroupId, Value};
use crate::formats::{Format, java, nested};
use crate::frameworks;

const DEPTH_MAX: usize = 6;
const FIELDS_PER_GROUP_MAX: usize = 500;
const FIELDS_PER_VALUE_MAX: usize = 2000;

#[derive(Default)]
pub(super) struct FieldInfo {
    pub(super) is_leaf: bool,
    /// Whether the field is a declared PHP class property. Its name then comes from source code, so
    /// it is safe to show in reports.
    pub(super) is_declared: bool,
    pub(super) is_truthy: bool,
    pub(super) user_rank: Option<common_fields::UserRank>,
    /// The value, if the field may be a user ID.
    pub(super) id: Option<String>,
    pub(super) is_browser: bool,
    pub(super) is_address: bool,
    pub(super) may_be_id_token: bool,
}

/// The fields found in one session.
pub(super) struct FieldInventory {
    pub(super) paths: BTreeMap<Vec<String>, FieldInfo>,
    /// Whether a limit caused fields to be omitted.
    pub(super) has_more: bool,
    pub(super) format: Format,
    remaining_fields: usize,
}

pub(super) fn collect_fields(format: Format, mut fields: Fields) -> Option<FieldInventory> {
    if fields.is_incomplete() && fields.root_count() == 0 {
        return None;
    }
    let data = frameworks::application_data(format, &mut fields);
    let mut inventory = FieldInventory {
        paths: BTreeMap::new(),
        has_more: false,
        format,
        remaining_fields: FIELDS_PER_VALUE_MAX,
    };
    inventory.add_layer(&fields, data, Vec::new(), fields.scan().wrappers.get());
    Some(inventory)
}

impl FieldInventory {
    /// Records the fields under `start` breadth-first, then those serialized inside strings. The
    /// number of fields is limited, and this order keeps a large nested map from using it up first.
    fn add_layer(&mut self, fields: &Fields, start: GroupId, path: Vec<String>, layer: usize) {
        self.has_more |= fields.is_incomplete();
        let mut groups = VecDeque::from([(path, start)]);
        let mut texts = Vec::new();
        let mut seen = BTreeSet::new();
        while let Some((parent, group)) = groups.pop_front() {
            let mut is_declared = false;
            for (index, (name, value)) in fields.matching(group, "", "").enumerate() {
                if self.remaining_fields == 0 || index == FIELDS_PER_GROUP_MAX {
                    self.has_more = true;
                    break;
                }
                self.remaining_fields -= 1;
                // Private PHP properties (`\0Class\0id`) sort first, and appear again as `id`.
                is_declared |= name.starts_with('\0');
                if name.starts_with('\0') || name == java::CLASS_FIELD {
                    continue;
                }
                // SimpleSAMLphp stores a login under the name of its authentication source.
                let is_source = parent == ["authData"]
                    && matches!(value, Value::Group(source) if fields.has(source, "Attributes"));
                let masked = mask::mask(if is_source { "*" } else { name });
                let path = [&parent[..], &[masked]].concat();
                self.paths.entry(path.clone()).or_default().is_declared |= is_declared;
                let can_continue = path.len() < DEPTH_MAX;
                // Parse each shared string only once. Skip Symfony tokens, whose paths are resolved
                // differently.
                let mut is_new_text = || {
                    !frameworks::is_firewall(name)
                        && value
                            .raw_bytes()
                            .is_some_and(|bytes| seen.insert(bytes.as_ptr()))
                };
                match value {
                    Value::Group(inner) if can_continue && has_named_fields(fields, inner) => {
                        groups.push_back((path, inner));
                    }
                    _ if can_continue && layer < nested::LAYERS_MAX && is_new_text() => {
                        texts.push((path, value));
                    }
                    _ => self.add_leaf(fields, &path, value),
                }
            }
        }
        for (path, text) in texts {
            let result = nested::read(text, fields.scan(), |root, inner| match root {
                Value::Group(group) if has_named_fields(inner, group) => {
                    self.add_layer(inner, group, path.clone(), layer + 1);
                }
                root => self.add_leaf(inner, &path, root),
            });
            if result.is_err() {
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
        if let Some(field) = self.paths.get_mut(path) {
            let rank = common_fields::user_rank(path);
            let id = (rank.is_some() || path == [common_fields::OPENIDC_USER])
                .then(|| frameworks::parse_user_id(value))
                .flatten();
            *field = FieldInfo {
                is_leaf: true,
                is_declared: field.is_declared,
                is_truthy: fields.is_truthy(value),
                user_rank: rank.filter(|_| id.is_some()),
                id,
                is_browser: common_fields::is_browser(path, value),
                is_address: common_fields::is_address(path, value),
                may_be_id_token: common_fields::may_be_id_token(path, value),
            };
        }
    }
}

fn has_named_fields(fields: &Fields, group: GroupId) -> bool {
    let mut names = fields.matching(group, "", "");
    !fields.has(group, "0") && names.any(|(name, _)| name != java::CLASS_FIELD)
}
