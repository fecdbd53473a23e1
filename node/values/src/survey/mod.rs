//! Counts the field names and key patterns across many sessions, and proposes settings. The result
//! contains no session data.

mod candidates;
mod mask;
mod pattern;
mod plain;
mod scope;
mod shapes;
mod users;
mod usual;
mod walk;
mod words;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use scope::Scope;
pub use shapes::KeyShape;
use shapes::{Sampled, Shape};

use crate::formats::Format;
use crate::names::is_framework_name;
use crate::scan::Scan;
use crate::{check_path, decode, inspect, text_at};

const SHOWN_SHAPES_MAX: usize = 50;
const COUNTED_PATHS_MAX: usize = 10_000;
const KEPT_MAX_BYTES: usize = 4 << 20;
const SHOWN_PATHS_MAX: usize = 200;
const PROPOSED_PATHS_MAX: usize = 4;

/// Returns the valid paths that may contain an ID token, excluding form data.
#[must_use]
pub fn id_token_paths(value: &[u8]) -> Vec<String> {
    let sightings = decode(value, &Scan::all_fields(), walk::walk).flatten();
    let paths = sightings.into_iter().flat_map(|it| it.paths);
    let tokens = paths.filter(|(_, it)| it.may_be_id_token);
    let texts = tokens.map(|(path, _)| path.join("."));
    let valid =
        texts.filter(|path| check_path(path).is_ok() && !path.split('.').any(|name| name == "*"));
    valid.take(PROPOSED_PATHS_MAX).collect()
}

/// Collects field names from one application's sessions.
#[derive(Default)]
pub struct Survey {
    /// The first key-value pairs, used to test the proposed user paths.
    kept: Vec<(Vec<u8>, Vec<u8>)>,
    kept_bytes: usize,
    sampled: Vec<Sampled>,
    unreadable: u64,
    /// Counts for every path and all of its prefixes.
    paths: BTreeMap<Vec<String>, FieldCounts>,
    has_more_fields: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Surveyed {
    /// The total number of values, including unreadable ones.
    pub sessions: u64,
    /// The number of values whose fields could not be read.
    pub unreadable: u64,
    /// At most 200 fields, the most frequent first.
    pub fields: Vec<SurveyedField>,
    /// Whether fields were omitted, because of a limit or because their names may be data.
    pub has_more_fields: bool,
    /// The proposed user paths. Empty if the framework's built-in rule already finds the users. If
    /// other key patterns exist, a path includes the session key prefix: `sess:*=userId`.
    pub user_fields: Vec<String>,
    /// The proposed path of the browser's user agent.
    pub browser_field: Option<String>,
    /// The proposed path of the browser's IP address.
    pub address_field: Option<String>,
    /// The 50 most frequent key patterns, in descending order.
    pub shapes: Vec<KeyShape>,
    pub has_more_shapes: bool,
    /// The proposed patterns for non-session keys. They are safe only together with the exceptions.
    pub plain_patterns: Vec<String>,
    /// Patterns for session keys that also match one of `plain_patterns`.
    pub plain_exceptions: Vec<String>,
}

/// A leaf field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyedField {
    /// A valid path. Names that may be data are masked with `*`.
    pub path: String,
    /// The number of sessions with this field. May be an overestimate if the path contains `*`.
    pub sessions: u64,
}

/// Session counts for one field.
#[derive(Default)]
struct FieldCounts {
    present: u64,
    leaf: u64,
    declared: u64,
    browser: u64,
    address: u64,
}

impl Survey {
    /// Adds a key and its value to the survey.
    pub fn add(&mut self, key: &[u8], value: &[u8], has_lifetime: bool) {
        self.kept_bytes += key.len() + value.len();
        if self.kept_bytes <= KEPT_MAX_BYTES {
            self.kept.push((key.to_vec(), value.to_vec()));
        }
        let mut scan = Scan::all_fields();
        scan.key = key;
        let seen = decode(value, &scan, walk::walk).flatten();
        let candidates = seen.as_ref().map(|seen| candidates::find(key, value, seen));
        let candidates = candidates.unwrap_or_default();
        let best = candidates.iter().find(|field| field.may_be_login());
        let inspected = inspect(key, value, &[]);
        self.sampled.push(Sampled {
            key: key.to_vec(),
            has_lifetime,
            value_bytes: value.len(),
            writer: inspected.writer,
            reading: inspected.reading,
            has_login: inspected.user.is_some(),
            is_of_openidc: candidates
                .iter()
                .any(|field| field.path == usual::OPENIDC_USER),
            is_cache_entry: seen
                .as_ref()
                .is_some_and(|seen| seen.format == Format::CacheEntry),
            user: inspected.user.or(best.map(|field| field.id.clone())),
            candidates,
        });
        match seen {
            Some(seen) => self.count_fields(seen),
            None => self.unreadable += 1,
        }
    }

    /// Summarizes the fields and key patterns, and proposes settings.
    pub fn finish(mut self) -> Surveyed {
        let sampled = std::mem::take(&mut self.sampled);
        let shapes = Shape::of_all(&sampled);
        let shown = shapes.len().min(SHOWN_SHAPES_MAX);
        let plain = plain::propose(&shapes, shown);
        let scope = Scope::new(&shapes, &plain.is_plain);
        let users = users::propose(scope.sessions());
        let users = users
            .iter()
            .flat_map(|it| scope.restrict(it, PROPOSED_PATHS_MAX));
        let mut fields = self.shown_fields();
        let field_count = fields.len();
        fields.retain(|field| check_path(&field.path).is_ok());
        fields.truncate(SHOWN_PATHS_MAX);
        let has_more_fields = self.has_more_fields || fields.len() < field_count;
        Surveyed {
            sessions: sampled.len() as u64,
            unreadable: self.unreadable,
            fields,
            has_more_fields,
            user_fields: users
                .take(PROPOSED_PATHS_MAX)
                .filter(|path| !self.finds_visitor(path))
                .collect(),
            browser_field: self.most_frequent(|it| it.browser),
            address_field: self.most_frequent(|it| it.address),
            shapes: shapes[..shown].iter().map(Shape::counts).collect(),
            has_more_shapes: shapes.len() > shown,
            plain_patterns: plain.patterns,
            plain_exceptions: plain.exceptions,
        }
    }

    /// Whether the path selects an anonymous placeholder ID, as a wildcard may do unintentionally.
    fn finds_visitor(&self, path: &String) -> bool {
        let mut ids = self
            .kept
            .iter()
            .filter_map(|(key, value)| text_at(key, value, std::slice::from_ref(path)));
        ids.any(|id| candidates::is_placeholder(&id))
    }

    fn count_fields(&mut self, sightings: walk::Sightings) {
        self.has_more_fields |= sightings.has_more;
        // The name `a.b` and the nested names `a` and `b` have the same path, which counts only once.
        let mut leaves = BTreeSet::new();
        for (path, sighting) in sightings.paths {
            if self.paths.len() >= COUNTED_PATHS_MAX && !self.paths.contains_key(&path) {
                self.has_more_fields = true;
                continue;
            }
            let is_new_leaf = sighting.is_leaf && leaves.insert(path.join("."));
            let counts = self.paths.entry(path).or_default();
            counts.present += 1;
            counts.declared += u64::from(sighting.is_declared);
            counts.leaf += u64::from(is_new_leaf);
            counts.browser += u64::from(sighting.is_browser);
            counts.address += u64::from(sighting.is_address);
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

    /// Replaces rare nested names with `*`. Names that vary between sessions may be data, such as
    /// usernames used as map keys.
    fn shown(&self, path: &[String]) -> String {
        if usual::user_rank(path).is_some() {
            return path.join(".");
        }
        let names = path.iter().enumerate().map(|(depth, name)| {
            let (own, parent) = (self.present(&path[..=depth]), self.present(&path[..depth]));
            let is_common = own >= 2 && own * 10 >= parent;
            let is_known = is_framework_name(name.as_bytes()) || usual::is_usual(name);
            let is_declared =
                (self.paths.get(&path[..=depth])).is_some_and(|field| field.declared == own);
            if depth == 0 || is_declared || is_common || is_known {
                name
            } else {
                "*"
            }
        });
        names.collect::<Vec<&str>>().join(".")
    }

    /// Considers only the paths that are valid settings and have no masked names.
    fn most_frequent(&self, count: fn(&FieldCounts) -> u64) -> Option<String> {
        let paths = self.paths.iter().filter(|(_, counts)| count(counts) > 0);
        let paths =
            paths.map(|(path, counts)| (Reverse(count(counts)), path.len(), self.shown(path)));
        let valid = paths.filter(|(.., path)| !path.contains('*') && check_path(path).is_ok());
        valid.min().map(|(.., path)| path)
    }
}
