//! Counts the field names and key patterns across many sessions, and proposes settings. The result
//! contains no session data.

mod mask;
mod pattern;
mod plain;
mod scope;
mod shapes;
mod usual;
mod walk;
mod words;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use scope::Scope;
pub use shapes::KeyShape;
use shapes::{Sampled, Shape};

use crate::names::is_framework_name;
use crate::scan::Scan;
use crate::{check_path, decode, inspect, text_at};

const SHOWN_SHAPES_MAX: usize = 50;
const COUNTED_PATHS_MAX: usize = 10_000;
const SHOWN_PATHS_MAX: usize = 200;
const PROPOSED_PATHS_MAX: usize = 4;

/// The paths in a value that may hold an ID token. Each is a valid setting, and is not inside a form.
#[must_use]
pub fn id_token_paths(value: &[u8]) -> Vec<String> {
    let sightings = decode(value, &Scan::all_fields(), walk::walk).flatten();
    let paths = sightings.into_iter().flat_map(|it| it.paths);
    let tokens = paths.filter(|(_, it)| it.may_be_id_token);
    let texts = tokens.map(|(path, _)| path.join("."));
    let valid = texts.filter(|it| check_path(it).is_ok());
    valid.take(PROPOSED_PATHS_MAX).collect()
}

/// Collects the names of the fields in the sessions of one application.
#[derive(Default)]
pub struct Survey {
    sampled: Vec<Sampled>,
    unreadable: u64,
    /// Each path is here with all of its beginnings.
    paths: BTreeMap<Vec<String>, FieldCounts>,
    has_more_fields: bool,
}

/// The result of a [`Survey`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Surveyed {
    /// The number of all values, also of the unreadable ones.
    pub sessions: u64,
    /// The number of values whose fields could not be read.
    pub unreadable: u64,
    /// At most 200 fields, the most frequent first.
    pub fields: Vec<SurveyedField>,
    /// Whether a bound left fields out.
    pub has_more_fields: bool,
    /// The proposed user paths. This is also empty if the framework's built-in rule already finds
    /// these users. If keys with other patterns exist, a path includes the session key prefix:
    /// `sess:*=userId`.
    pub user_fields: Vec<String>,
    /// The proposed path of the browser's user agent.
    pub browser_field: Option<String>,
    /// The proposed path of the browser's IP address.
    pub address_field: Option<String>,
    /// At most 50 shapes of keys, the most frequent first.
    pub shapes: Vec<KeyShape>,
    /// Whether that bound left shapes out.
    pub has_more_shapes: bool,
    /// The proposed patterns for non-session keys. They are safe only together with the exceptions.
    pub plain_patterns: Vec<String>,
    /// The patterns of keys that stay sessions, although a plain pattern matches them.
    pub plain_exceptions: Vec<String>,
}

/// A field that has no named fields of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyedField {
    /// A name that can be data is `*`, or a safe beginning and `*`.
    pub path: String,
    /// The number of sessions with this field. With a `*` in the path, it can be too high.
    pub sessions: u64,
}

/// Numbers of sessions.
#[derive(Default)]
struct FieldCounts {
    present: u64,
    leaf: u64,
    user: u64,
    /// The field has an id, and the framework's login has none.
    missed_user: u64,
    /// The framework's login has no id, and this field is the best one that has.
    best_user: u64,
    browser: u64,
    address: u64,
}

impl Survey {
    /// Counts one key, and the fields of its value.
    pub fn add(&mut self, key: &[u8], value: &[u8], has_lifetime: bool) {
        let mut users = self.count_fields(key, value);
        users.sort_by_cached_key(|(path, _)| usual::user_rank(path));
        let (user_paths, ids): (Vec<_>, Vec<_>) = users.into_iter().unzip();
        let inspected = inspect(key, value, &[]);
        self.sampled.push(Sampled {
            key: key.to_vec(),
            has_lifetime,
            value_bytes: value.len(),
            writer: inspected.writer,
            reading: inspected.reading,
            has_login: inspected.user.is_some(),
            is_of_openidc: user_paths.iter().any(|it| *it == [usual::OPENIDC_USER]),
            user: inspected.user.or(ids.into_iter().next()),
            user_paths,
        });
    }

    /// Lists the fields and the shapes, and proposes settings.
    pub fn finish(mut self) -> Surveyed {
        let sampled = std::mem::take(&mut self.sampled);
        let shapes = Shape::of_all(&sampled);
        let shown = shapes.len().min(SHOWN_SHAPES_MAX);
        let plain = plain::propose(&shapes, shown);
        let scope = Scope::new(&shapes, &plain.is_plain);
        scope.sessions().for_each(|it| self.count_users(it));
        let users = self.propose_users();
        let users = users
            .iter()
            .flat_map(|it| scope.restrict(it, PROPOSED_PATHS_MAX));
        let mut fields = self.shown_fields();
        let has_more_fields = self.has_more_fields || fields.len() > SHOWN_PATHS_MAX;
        fields.truncate(SHOWN_PATHS_MAX);
        Surveyed {
            sessions: sampled.len() as u64,
            unreadable: self.unreadable,
            fields,
            has_more_fields,
            user_fields: users.take(PROPOSED_PATHS_MAX).collect(),
            browser_field: self.most_frequent(|it| it.browser),
            address_field: self.most_frequent(|it| it.address),
            shapes: shapes[..shown].iter().map(Shape::counts).collect(),
            has_more_shapes: shapes.len() > shown,
            plain_patterns: plain.patterns,
            plain_exceptions: plain.exceptions,
        }
    }

    /// Returns the paths that look like a user, each with its id.
    fn count_fields(&mut self, key: &[u8], value: &[u8]) -> Vec<(Vec<String>, String)> {
        let mut users = Vec::new();
        let Some(sightings) = decode(value, &Scan::all_fields(), walk::walk).flatten() else {
            self.unreadable += 1;
            return users;
        };
        let has = |path: &[&str]| sightings.paths.keys().any(|it| it == path);
        if key.starts_with(b"s:") && has(&["idc", "sub"]) {
            let path = vec![usual::OPENIDC_USER.to_owned()];
            users.extend(text_at(key, value, &path).map(|id| (path, id)));
        }
        // In the records of oidc-provider, `uid` stands for the session.
        let has_own_uid = has(&["jti"]) && has(&["kind"]);
        self.has_more_fields |= sightings.has_more;
        for (path, sighting) in sightings.paths {
            let user = sighting.user.filter(|_| !(has_own_uid && path == ["uid"]));
            users.extend(user.map(|id| (path.clone(), id)));
            if self.paths.len() >= COUNTED_PATHS_MAX && !self.paths.contains_key(&path) {
                self.has_more_fields = true;
                continue;
            }
            let counts = self.paths.entry(path).or_default();
            counts.present += 1;
            counts.leaf += u64::from(sighting.is_leaf);
            counts.browser += u64::from(sighting.is_browser);
            counts.address += u64::from(sighting.is_address);
        }
        users
    }

    fn count_users(&mut self, session: &Sampled) {
        for (place, path) in session.user_paths.iter().enumerate() {
            if let Some(counts) = self.paths.get_mut(path) {
                counts.user += 1;
                counts.missed_user += u64::from(!session.has_login);
                counts.best_user += u64::from(!session.has_login && place == 0);
            }
        }
    }

    fn shown_fields(&self) -> Vec<SurveyedField> {
        let mut merged = BTreeMap::<String, u64>::new();
        for (path, counts) in self.paths.iter().filter(|(_, it)| it.leaf > 0) {
            let sessions = merged.entry(self.shown(path)).or_default();
            *sessions = (*sessions + counts.leaf).min(self.present(&path[..1]));
        }
        let mut fields: Vec<_> = (merged.into_iter())
            .map(|(path, sessions)| SurveyedField { path, sessions })
            .collect();
        fields.sort_by_key(|it| Reverse(it.sessions));
        fields
    }

    fn present(&self, path: &[String]) -> u64 {
        self.paths.get(path).map_or(0, |it| it.present)
    }

    /// A map can have plain words as data, such as user names. Unlike the names of an object's
    /// fields, these differ between sessions. So a rare name below the top level becomes `*`.
    fn shown(&self, path: &[String]) -> String {
        if usual::user_rank(path).is_some() {
            return path.join(".");
        }
        let names = path.iter().enumerate().map(|(depth, name)| {
            let (own, parent) = (self.present(&path[..=depth]), self.present(&path[..depth]));
            let is_common = own >= 2 && own * 10 >= parent;
            let is_known = is_framework_name(name.as_bytes()) || usual::is_usual(name);
            if depth == 0 || is_common || is_known {
                name
            } else {
                "*"
            }
        });
        names.collect::<Vec<&str>>().join(".")
    }

    /// The paths with a count above 0 that can be shown whole, and that are valid settings.
    fn candidates(
        &self,
        count: fn(&FieldCounts) -> u64,
    ) -> impl Iterator<Item = (&[String], &FieldCounts)> {
        let paths = self.paths.iter().map(|(path, it)| (path.as_slice(), it));
        paths.filter(move |(path, counts)| {
            count(counts) > 0 && {
                let shown = self.shown(path);
                !shown.contains('*') && check_path(&shown).is_ok()
            }
        })
    }

    fn most_frequent(&self, count: fn(&FieldCounts) -> u64) -> Option<String> {
        let candidates = self.candidates(count);
        let (path, _) = candidates.min_by_key(|(path, it)| (Reverse(count(it)), path.len()))?;
        Some(path.join("."))
    }

    /// The usual path first, then those that other sessions have in its place.
    fn propose_users(&self) -> Vec<String> {
        let Some(first) = self.propose_user() else {
            return Vec::new();
        };
        let others = (self.candidates(|it| it.best_user))
            .filter(|(path, _)| usual::user_rank(path).is_some_and(|(is_name, _)| !is_name))
            .map(|(path, _)| path.join("."))
            .filter(|path| *path != first);
        let others: Vec<_> = others.take(PROPOSED_PATHS_MAX - 1).collect();
        [vec![first], others].concat()
    }

    fn propose_user(&self) -> Option<String> {
        let candidates = || self.candidates(|it| it.user);
        let most = candidates().map(|(_, it)| it.user).max()?;
        let (path, counts) = candidates().min_by_key(|(path, counts)| {
            let is_rare = counts.user * 2 < most;
            usual::user_rank(path).map(|(is_name, place)| (is_name, is_rare, place))
        })?;
        // A field can stay after a logout, so a few missed sessions do not justify a setting.
        (counts.missed_user * 2 >= counts.user).then(|| path.join("."))
    }
}
