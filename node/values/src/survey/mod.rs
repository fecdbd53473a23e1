//! Counts the field names and key patterns across many sessions, and proposes settings. The result
//! contains no session data.

mod candidates;
mod common_fields;
pub(crate) mod guess;
mod inventory;
mod key_groups;
mod mask;
mod non_session;
mod pattern;
mod scope;
mod user_paths;
mod vocabulary;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub use key_groups::KeyPatternStats;
use key_groups::{KeyGroup, KeySample};
use scope::Scope;

use crate::field_names::is_framework_name;
use crate::formats::Format;
use crate::scan::Scan;
use crate::{check_path, decode, extract_text, inspect};

const SHOWN_PATTERNS_MAX: usize = 50;
const COUNTED_PATHS_MAX: usize = 10_000;
const RETAINED_MAX_BYTES: usize = 4 << 20;
const SHOWN_PATHS_MAX: usize = 200;
const PROPOSED_PATHS_MAX: usize = 4;

/// Returns the valid paths that may contain an ID token, excluding form data.
pub fn id_token_paths(value: &[u8]) -> Vec<String> {
    let inventory = decode(value, &Scan::all_fields(), inventory::collect_fields).flatten();
    let paths = inventory.into_iter().flat_map(|inventory| inventory.paths);
    let tokens = paths.filter(|(_, field)| field.may_be_id_token);
    let joined = tokens.map(|(path, _)| path.join("."));
    let valid =
        joined.filter(|path| check_path(path).is_ok() && !path.split('.').any(|name| name == "*"));
    valid.take(PROPOSED_PATHS_MAX).collect()
}

/// Collects field names from one application's sessions.
#[derive(Default)]
pub struct Survey {
    /// The first key-value pairs, used to test the proposed user paths.
    retained: Vec<(Vec<u8>, Vec<u8>)>,
    retained_bytes: usize,
    samples: Vec<KeySample>,
    unreadable: u64,
    /// Counts for every path and all of its prefixes.
    paths: BTreeMap<Vec<String>, FieldCounts>,
    has_more_fields: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurveyReport {
    /// The total number of values, including unreadable ones.
    pub sessions: u64,
    /// The number of values whose fields could not be read.
    pub unreadable: u64,
    /// At most 200 fields, the most frequent first. Those with `user` in their path are omitted last.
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
    pub key_patterns: Vec<KeyPatternStats>,
    pub has_more_key_patterns: bool,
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
    pub fn add(&mut self, key: &[u8], value: &[u8], has_ttl: bool) {
        self.retained_bytes += key.len() + value.len();
        if self.retained_bytes <= RETAINED_MAX_BYTES {
            self.retained.push((key.to_vec(), value.to_vec()));
        }
        let mut scan = Scan::all_fields();
        scan.key = key;
        let inventory = decode(value, &scan, inventory::collect_fields).flatten();
        let candidates = inventory
            .as_ref()
            .map(|inventory| candidates::find(key, inventory));
        let candidates = candidates.unwrap_or_default();
        let best = candidates.iter().find(|field| field.may_be_login());
        let inspection = inspect(key, value, &[]);
        self.samples.push(KeySample {
            key: key.to_vec(),
            has_ttl,
            value_bytes: value.len(),
            writer: inspection.writer,
            status: inspection.status,
            has_login: inspection.user.is_some(),
            is_openidc_login: candidates
                .iter()
                .any(|field| field.path == common_fields::OPENIDC_USER),
            is_cache_entry: inventory
                .as_ref()
                .is_some_and(|inventory| inventory.format == Format::CacheEntry),
            user: inspection.user.or(best.map(|field| field.id.clone())),
            candidates,
        });
        match inventory {
            Some(inventory) => self.count_fields(inventory),
            None => self.unreadable += 1,
        }
    }

    /// Summarizes the fields and key patterns, and proposes settings.
    pub fn finish(mut self) -> SurveyReport {
        let samples = std::mem::take(&mut self.samples);
        let groups = KeyGroup::group_by_pattern(&samples);
        let shown_count = groups.len().min(SHOWN_PATTERNS_MAX);
        let non_session = non_session::propose(&groups, shown_count);
        let scope = Scope::new(&groups, &non_session.is_non_session);
        let users = user_paths::propose(scope.sessions());
        let users = users
            .iter()
            .flat_map(|proposal| scope.restrict(proposal, PROPOSED_PATHS_MAX));
        let mut fields = self.masked_fields();
        let field_count = fields.len();
        fields.retain(|field| check_path(&field.path).is_ok());
        // A large configuration must not crowd out the fields that the operator is looking for.
        fields.sort_by_key(|field| !field.path.to_ascii_lowercase().contains("user"));
        fields.truncate(SHOWN_PATHS_MAX);
        fields.sort_by(|a, b| (b.sessions, &a.path).cmp(&(a.sessions, &b.path)));
        let has_more_fields = self.has_more_fields || fields.len() < field_count;
        SurveyReport {
            sessions: samples.len() as u64,
            unreadable: self.unreadable,
            fields,
            has_more_fields,
            user_fields: users
                .take(PROPOSED_PATHS_MAX)
                .filter(|path| !self.matches_placeholder(path))
                .collect(),
            browser_field: self.most_frequent(|counts| counts.browser),
            address_field: self.most_frequent(|counts| counts.address),
            key_patterns: groups[..shown_count].iter().map(KeyGroup::stats).collect(),
            has_more_key_patterns: groups.len() > shown_count,
            plain_patterns: non_session.patterns,
            plain_exceptions: non_session.exceptions,
        }
    }

    /// Whether the path selects an ID like `guest` in any session, as a wildcard may by accident.
    fn matches_placeholder(&self, path: &String) -> bool {
        let mut ids = self
            .retained
            .iter()
            .filter_map(|(key, value)| extract_text(key, value, std::slice::from_ref(path)));
        ids.any(|id| candidates::is_placeholder(&id))
    }

    fn count_fields(&mut self, inventory: inventory::FieldInventory) {
        self.has_more_fields |= inventory.has_more;
        // The name `a.b` and the nested names `a` and `b` have the same path, which counts only once.
        let mut leaves = BTreeSet::new();
        for (path, field) in inventory.paths {
            if self.paths.len() >= COUNTED_PATHS_MAX && !self.paths.contains_key(&path) {
                self.has_more_fields = true;
                continue;
            }
            let is_new_leaf = field.is_leaf && leaves.insert(path.join("."));
            let counts = self.paths.entry(path).or_default();
            counts.present += 1;
            counts.declared += u64::from(field.is_declared);
            counts.leaf += u64::from(is_new_leaf);
            counts.browser += u64::from(field.is_browser);
            counts.address += u64::from(field.is_address);
        }
    }

    fn masked_fields(&self) -> Vec<SurveyedField> {
        let mut merged = BTreeMap::<String, u64>::new();
        for (path, counts) in self.paths.iter().filter(|(_, counts)| counts.leaf > 0) {
            let sessions = merged.entry(self.mask_path(path)).or_default();
            *sessions = (*sessions + counts.leaf).min(self.session_count(&path[..1]));
        }
        let mut fields: Vec<_> = (merged.into_iter())
            .map(|(path, sessions)| SurveyedField { path, sessions })
            .collect();
        fields.sort_by_key(|field| Reverse(field.sessions));
        fields
    }

    fn session_count(&self, path: &[String]) -> u64 {
        self.paths.get(path).map_or(0, |counts| counts.present)
    }

    /// Replaces rare nested names with `*`. Names that vary between sessions may be data, such as
    /// usernames used as map keys.
    fn mask_path(&self, path: &[String]) -> String {
        if common_fields::user_rank(path).is_some() {
            return path.join(".");
        }
        let names = path.iter().enumerate().map(|(depth, name)| {
            let count = self.session_count(&path[..=depth]);
            let parent_count = self.session_count(&path[..depth]);
            let is_common = count >= 2 && count * 10 >= parent_count;
            let is_known =
                is_framework_name(name.as_bytes()) || common_fields::is_common_name(name);
            let is_declared =
                (self.paths.get(&path[..=depth])).is_some_and(|field| field.declared == count);
            if depth == 0 || is_declared || is_common || is_known {
                name
            } else {
                "*"
            }
        });
        names.collect::<Vec<&str>>().join(".")
    }

    /// Returns the path with the highest `count`, ignoring invalid paths and those containing `*`.
    fn most_frequent(&self, count: fn(&FieldCounts) -> u64) -> Option<String> {
        let paths = self.paths.iter().filter(|(_, counts)| count(counts) > 0);
        let paths =
            paths.map(|(path, counts)| (Reverse(count(counts)), path.len(), self.mask_path(path)));
        let valid = paths.filter(|(.., path)| !path.contains('*') && check_path(path).is_ok());
        valid.min().map(|(.., path)| path)
    }
}
