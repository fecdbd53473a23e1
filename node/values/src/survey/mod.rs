//! Counts the names of the fields in many sessions, and proposes paths. No value is kept.

mod mask;
mod usual;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use crate::fields::{Fields, GroupId, Value};
use crate::formats::Format;
use crate::names::is_framework_name;
use crate::scan::Scan;
use crate::{check_path, decode, frameworks, inspect};

const DEPTH_MAX: usize = 6;
const FIELDS_PER_GROUP_MAX: usize = 500;
const FIELDS_PER_VALUE_MAX: usize = 2000;
const COUNTED_PATHS_MAX: usize = 10_000;
const SHOWN_PATHS_MAX: usize = 200;
const PROPOSED_PATHS_MAX: usize = 4;

/// Collects the names of the fields in the sessions of one application.
#[derive(Default)]
pub struct Survey {
    sessions: u64,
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
    /// The proposed paths of the user. Empty also if the framework's login finds these users.
    pub user_fields: Vec<String>,
    /// The proposed path of the browser's user agent.
    pub browser_field: Option<String>,
    /// The proposed path of the browser's IP address.
    pub address_field: Option<String>,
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

/// What one session has at a path.
#[derive(Default)]
struct Sighting {
    is_leaf: bool,
    is_user: bool,
    is_browser: bool,
    is_address: bool,
}

/// The paths of one session, and whether a bound left some out.
type Sightings = (BTreeMap<Vec<String>, Sighting>, bool);

impl Survey {
    /// Counts the fields of one session.
    pub fn add(&mut self, value: &[u8]) {
        self.sessions += 1;
        let Some((sightings, has_more)) = decode(value, &Scan::all_fields(), walk).flatten() else {
            self.unreadable += 1;
            return;
        };
        self.has_more_fields |= has_more;
        let is_missed =
            sightings.values().any(|it| it.is_user) && inspect(b"", value, &[]).user.is_none();
        let users = sightings.iter().filter(|(_, it)| it.is_user && is_missed);
        let best = (users
            .map(|(path, _)| path)
            .min_by_key(|it| usual::user_rank(it)))
        .cloned();
        for (path, sighting) in sightings {
            let is_best = best.as_ref() == Some(&path);
            if self.paths.len() >= COUNTED_PATHS_MAX && !self.paths.contains_key(&path) {
                self.has_more_fields = true;
                continue;
            }
            let counts = self.paths.entry(path).or_default();
            counts.present += 1;
            counts.leaf += u64::from(sighting.is_leaf);
            counts.user += u64::from(sighting.is_user);
            counts.missed_user += u64::from(sighting.is_user && is_missed);
            counts.best_user += u64::from(is_best);
            counts.browser += u64::from(sighting.is_browser);
            counts.address += u64::from(sighting.is_address);
        }
    }

    /// Lists the fields, and proposes paths.
    pub fn finish(self) -> Surveyed {
        let mut merged = BTreeMap::<String, u64>::new();
        for (path, counts) in self.paths.iter().filter(|(_, it)| it.leaf > 0) {
            let sessions = merged.entry(self.shown(path)).or_default();
            *sessions = (*sessions + counts.leaf).min(self.present(&path[..1]));
        }
        let mut fields: Vec<_> = (merged.into_iter())
            .map(|(path, sessions)| SurveyedField { path, sessions })
            .collect();
        fields.sort_by_key(|it| Reverse(it.sessions));
        let has_more_fields = self.has_more_fields || fields.len() > SHOWN_PATHS_MAX;
        fields.truncate(SHOWN_PATHS_MAX);
        Surveyed {
            sessions: self.sessions,
            unreadable: self.unreadable,
            fields,
            has_more_fields,
            user_fields: self.propose_users(),
            browser_field: self.most_frequent(|it| it.browser),
            address_field: self.most_frequent(|it| it.address),
        }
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

/// Visits the fields level by level, so that a large map does not hide the outer fields.
fn walk(format: Format, mut fields: Fields) -> Option<Sightings> {
    if fields.is_incomplete() && fields.root_count() == 0 {
        return None;
    }
    let data = frameworks::application_data(format, &mut fields);
    let mut groups = VecDeque::from([(Vec::new(), data)]);
    let (mut sightings, mut has_more): Sightings = (BTreeMap::new(), fields.is_incomplete());
    let mut fields_left = FIELDS_PER_VALUE_MAX;
    while let Some((parent, group)) = groups.pop_front() {
        for (number, (name, value)) in fields.between(group, "", "").enumerate() {
            if fields_left == 0 {
                return Some((sightings, true));
            }
            if number == FIELDS_PER_GROUP_MAX {
                has_more = true;
                break;
            }
            fields_left -= 1;
            // A private field of PHP is also kept under its short name.
            if name.starts_with('\0') {
                continue;
            }
            let path = [&parent[..], &[mask::mask(name)]].concat();
            let sighting = sightings.entry(path.clone()).or_default();
            match value {
                Value::Group(inner) if path.len() < DEPTH_MAX && has_names(&fields, inner) => {
                    groups.push_back((path, inner));
                }
                _ => *sighting = sight_leaf(&path, value),
            }
        }
    }
    Some((sightings, has_more))
}

/// Whether a group has fields, and is no list.
fn has_names(fields: &Fields, group: GroupId) -> bool {
    !fields.has(group, "0") && fields.between(group, "", "").next().is_some()
}

fn sight_leaf(path: &[String], value: Value) -> Sighting {
    Sighting {
        is_leaf: true,
        // Some applications give each visitor the id 0.
        is_user: usual::user_rank(path).is_some()
            && frameworks::user_id(value).is_some_and(|id| id != "0"),
        is_browser: usual::is_browser(path, value),
        is_address: usual::is_address(path, value),
    }
}
