//! Groups the surveyed keys by pattern, and determines which patterns match sessions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::candidates::UserCandidate;
use super::pattern::{self, OwnWords};
use super::words::Meaning;
use crate::{Reading, Writer};

/// A longer value is not a lock or an ID. If it is unreadable, it may be an encrypted session.
const SHORT_MAX_BYTES: usize = 100;

/// Counts for the keys that share a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyShape {
    /// A Redis glob in which `*` masks anything that may be data.
    pub pattern: String,
    pub keys: u64,
    /// The number of keys stored without a TTL.
    pub without_lifetime: u64,
    /// The number of values with a built-in framework login.
    pub with_user: u64,
}

pub(super) struct Sampled {
    pub(super) key: Vec<u8>,
    pub(super) has_lifetime: bool,
    pub(super) value_bytes: usize,
    pub(super) writer: Writer,
    pub(super) reading: Reading,
    /// Whether the value has a built-in framework login.
    pub(super) has_login: bool,
    /// Whether the value is a mod_auth_openidc login.
    pub(super) is_of_openidc: bool,
    /// The user from the built-in login, or otherwise from the best candidate.
    pub(super) user: Option<String>,
    /// Possible user fields, best first.
    pub(super) candidates: Vec<UserCandidate>,
    pub(super) is_cache_entry: bool,
}

impl Sampled {
    pub(super) fn is_short(&self) -> bool {
        self.value_bytes <= SHORT_MAX_BYTES
    }

    pub(super) fn can_be_session(&self) -> bool {
        let is_opaque = self.reading != Reading::Read && !self.is_short();
        self.has_login || self.writer != Writer::Unknown || is_opaque
    }
}

pub(super) struct Shape<'s> {
    pub(super) pattern: String,
    pub(super) meanings: Vec<Meaning>,
    pub(super) keys: Vec<&'s Sampled>,
}

impl<'s> Shape<'s> {
    /// Returns the largest group first.
    pub(super) fn of_all(sampled: &'s [Sampled]) -> Vec<Self> {
        let words = OwnWords::learn(sampled.iter().map(|it| (&it.key[..], it.user.as_deref())));
        let mut by_pattern = BTreeMap::<_, Vec<_>>::new();
        for key in sampled {
            by_pattern
                .entry(words.pattern(&key.key))
                .or_default()
                .push(key);
        }
        let shapes = by_pattern.into_iter().map(|(pattern, keys)| Self {
            meanings: pattern::meanings(&pattern),
            pattern,
            keys,
        });
        let mut shapes: Vec<_> = shapes.collect();
        shapes.sort_by_key(|it| Reverse(it.keys.len()));
        shapes
    }

    /// Splits the group by the first masked word in each key.
    pub(super) fn kinds(&self) -> impl Iterator<Item = Self> {
        let mut by_word = BTreeMap::<_, Vec<_>>::new();
        for &key in &self.keys {
            let word = pattern::hidden_word(&key.key, &self.pattern);
            by_word.entry(word).or_default().push(key);
        }
        by_word.into_values().map(|keys| Self {
            pattern: self.pattern.clone(),
            meanings: self.meanings.clone(),
            keys,
        })
    }

    pub(super) fn counts(&self) -> KeyShape {
        let count =
            |test: fn(&Sampled) -> bool| self.keys.iter().filter(|it| test(it)).count() as u64;
        KeyShape {
            pattern: self.pattern.clone(),
            keys: count(|_| true),
            without_lifetime: count(|it| !it.has_lifetime),
            with_user: count(|it| it.has_login),
        }
    }

    pub(super) fn any(&self, test: impl Fn(&Sampled) -> bool) -> bool {
        self.keys.iter().any(|it| test(it))
    }

    /// Returns the category of the last significant word, such as `session` in `user:session:id:*`.
    pub(super) fn subject(&self) -> Option<Meaning> {
        self.meanings
            .iter()
            .copied()
            .rfind(|it| *it != Meaning::Filler)
    }

    /// Whether the key names or the values indicate sessions. A PHP format alone is not evidence,
    /// because caches use it too.
    pub(super) fn has_sessions(&self) -> bool {
        let is_session = |it: &Sampled| {
            it.has_login || matches!(it.writer, Writer::NewKeyIfEmpty | Writer::NewKeyAtLogin)
        };
        self.subject() == Some(Meaning::Session) || self.any(is_session)
    }
}
