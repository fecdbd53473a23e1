//! Groups the surveyed keys by pattern, and determines which patterns match sessions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::candidates::UserCandidate;
use super::pattern::{self, OwnWords};
use super::words::Meaning;
use crate::{Reading, Writer};

/// A longer value is not a lock or an ID. If it is unreadable, it may be an encrypted session.
const SHORT_MAX_BYTES: usize = 100;

/// Keys that differ only in their data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyShape {
    /// A Redis glob. Each `*` stands for data, or for words that can be data.
    pub pattern: String,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys that the application stored without a lifetime.
    pub without_lifetime: u64,
    /// The number of values in which the framework's login finds a user.
    pub with_user: u64,
}

/// What a survey remembers of one key.
pub(super) struct Sampled {
    pub(super) key: Vec<u8>,
    pub(super) has_lifetime: bool,
    pub(super) value_bytes: usize,
    pub(super) writer: Writer,
    pub(super) reading: Reading,
    /// Whether the framework's login has a user.
    pub(super) has_login: bool,
    /// Whether it is a login of mod_auth_openidc.
    pub(super) is_of_openidc: bool,
    /// The user of the framework's login, or else of the best field.
    pub(super) user: Option<String>,
    /// The fields that look like a user, the best first.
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
    /// The most frequent shape comes first.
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

    /// Splits the shape by the words that its pattern hides.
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

    /// The word that says what the keys are: `session` in `user:session:id:*`.
    pub(super) fn subject(&self) -> Option<Meaning> {
        self.meanings
            .iter()
            .copied()
            .rfind(|it| *it != Meaning::Filler)
    }

    /// Whether the keys are named as sessions, or a framework wrote a session under one. PHP's
    /// formats do not tell that: caches have them too.
    pub(super) fn has_sessions(&self) -> bool {
        let is_session = |it: &Sampled| {
            it.has_login || matches!(it.writer, Writer::NewKeyIfEmpty | Writer::NewKeyAtLogin)
        };
        self.subject() == Some(Meaning::Session) || self.any(is_session)
    }
}
