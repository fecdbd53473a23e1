//! Groups the surveyed keys by pattern, and determines which patterns match sessions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::candidates::UserCandidate;
use super::pattern::{self, PrefixWords};
use super::vocabulary::WordCategory;
use crate::{ParseStatus, Writer};

/// A longer value is not a lock or an ID. If it is unreadable, it may be an encrypted session.
pub(super) const SHORT_MAX_BYTES: usize = 100;

/// Counts for the keys that share a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPatternStats {
    /// A Redis glob in which `*` masks anything that may be data.
    pub pattern: String,
    pub keys: u64,
    /// The number of keys stored without a TTL.
    pub without_lifetime: u64,
    /// The number of values with a built-in framework login.
    pub with_user: u64,
}

pub(super) struct KeySample {
    pub(super) key: Vec<u8>,
    pub(super) has_ttl: bool,
    pub(super) value_bytes: usize,
    pub(super) writer: Writer,
    pub(super) status: ParseStatus,
    /// Whether the value has a built-in framework login.
    pub(super) has_login: bool,
    /// Whether the value is a mod_auth_openidc login.
    pub(super) is_openidc_login: bool,
    /// The user from the built-in login, or otherwise from the best candidate.
    pub(super) user: Option<String>,
    /// Possible user fields, best first.
    pub(super) candidates: Vec<UserCandidate>,
    pub(super) is_cache_entry: bool,
}

impl KeySample {
    pub(super) fn is_short(&self) -> bool {
        self.value_bytes <= SHORT_MAX_BYTES
    }

    pub(super) fn can_be_session(&self) -> bool {
        let is_opaque = self.status != ParseStatus::Parsed && !self.is_short();
        self.has_login || self.writer != Writer::Unknown || is_opaque
    }
}

pub(super) struct KeyGroup<'s> {
    pub(super) pattern: String,
    pub(super) categories: Vec<WordCategory>,
    pub(super) keys: Vec<&'s KeySample>,
}

impl<'s> KeyGroup<'s> {
    /// Returns the largest group first.
    pub(super) fn group_by_pattern(samples: &'s [KeySample]) -> Vec<Self> {
        let words = PrefixWords::learn(
            samples
                .iter()
                .map(|sample| (&sample.key[..], sample.user.as_deref())),
        );
        let mut by_pattern = BTreeMap::<_, Vec<_>>::new();
        for sample in samples {
            by_pattern
                .entry(words.pattern(&sample.key))
                .or_default()
                .push(sample);
        }
        let groups = by_pattern.into_iter().map(|(pattern, keys)| Self {
            categories: pattern::word_categories(&pattern),
            pattern,
            keys,
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort_by_key(|group| Reverse(group.keys.len()));
        groups
    }

    /// Splits the group by the first masked word in each key.
    pub(super) fn subgroups(&self) -> impl Iterator<Item = Self> {
        let mut by_word = BTreeMap::<_, Vec<_>>::new();
        for &sample in &self.keys {
            let word = pattern::first_masked_word(&sample.key, &self.pattern);
            by_word.entry(word).or_default().push(sample);
        }
        by_word.into_values().map(|keys| Self {
            pattern: self.pattern.clone(),
            categories: self.categories.clone(),
            keys,
        })
    }

    pub(super) fn stats(&self) -> KeyPatternStats {
        let count = |predicate: fn(&KeySample) -> bool| {
            self.keys.iter().filter(|sample| predicate(sample)).count() as u64
        };
        KeyPatternStats {
            pattern: self.pattern.clone(),
            keys: count(|_| true),
            without_lifetime: count(|sample| !sample.has_ttl),
            with_user: count(|sample| sample.has_login),
        }
    }

    pub(super) fn any(&self, predicate: impl Fn(&KeySample) -> bool) -> bool {
        self.keys.iter().any(|sample| predicate(sample))
    }

    /// Returns the category of the last significant word, such as `session` in `user:session:id:*`.
    pub(super) fn main_category(&self) -> Option<WordCategory> {
        self.categories
            .iter()
            .copied()
            .rfind(|category| *category != WordCategory::Filler)
    }

    /// Whether the key names or the values indicate sessions. A PHP format alone is not evidence,
    /// because caches use it too.
    pub(super) fn has_sessions(&self) -> bool {
        let is_session = |sample: &KeySample| {
            sample.has_login
                || matches!(sample.writer, Writer::NewKeyIfEmpty | Writer::NewKeyAtLogin)
        };
        self.main_category() == Some(WordCategory::Session) || self.any(is_session)
    }
}
