//! Derives a pattern from a key by keeping known words and replacing everything else with `*`.
//!
//! Apart from `*`, a pattern contains only letters, digits, and separators, so it needs no
//! escaping.

use std::collections::{BTreeMap, BTreeSet};

use super::mask;
use super::vocabulary::{WordCategory, categorize};
use crate::field_names::find_word;

const SEPARATORS: &[u8] = b":.-_/{}";

/// Words and segments beyond these limits are masked.
const WORDS_MAX: usize = 8;
const SEGMENTS_MAX: usize = 8;

/// Maximum number of words in an application's key prefix.
const PREFIX_WORDS_MAX: usize = 3;

/// Better Auth's rate limit keys have the form `<address>|<route>`.
pub(super) const ROUTE_COUNTER: &str = "*|/*";

/// Application-specific words in key prefixes, which are safe to show.
pub(super) struct PrefixWords<'k>(BTreeSet<&'k [u8]>);

#[derive(Default)]
struct WordUsage<'k> {
    keys: usize,
    user: Option<&'k str>,
    has_several_users: bool,
}

impl<'k> PrefixWords<'k> {
    /// Finds common key prefix words. A word qualifies if it is in the prefix of at least 90% of
    /// the keys, or at least 10% if those keys belong to several users.
    pub(super) fn learn(keys: impl Iterator<Item = (&'k [u8], Option<&'k str>)>) -> Self {
        let mut usages = BTreeMap::<_, WordUsage>::new();
        let mut total = 0;
        let mut user_words = BTreeSet::new();
        for (key, user) in keys {
            total += 1;
            user_words.extend(user.into_iter().flat_map(|user| words(user.as_bytes())));
            for word in leading_unknown_words(key) {
                let usage = usages.entry(word).or_default();
                usage.keys += 1;
                usage.has_several_users |= usage.user.zip(user).is_some_and(|(a, b)| a != b);
                usage.user = usage.user.or(user);
            }
        }
        usages.retain(|word, usage| {
            let min_tenths = if usage.has_several_users { 1 } else { 9 };
            usage.keys >= 2 && usage.keys * 10 >= total * min_tenths && !user_words.contains(word)
        });
        Self(usages.into_keys().collect())
    }

    pub(super) fn pattern(&self, key: &[u8]) -> String {
        if key.windows(2).any(|window| window == b"|/") {
            return ROUTE_COUNTER.to_owned();
        }
        if let Some(suffix) = lock_suffix(key) {
            return format!("*{}", String::from_utf8_lossy(suffix));
        }
        let mut pattern = String::new();
        let mut segments = key
            .splitn(SEGMENTS_MAX + 1, |byte| *byte == b':')
            .enumerate()
            .peekable();
        while let Some((index, segment)) = segments.next() {
            let known_len = match segments.peek() {
                // Django's cache version and the generic name `admin` are safe to show.
                Some(_) if matches!((&*pattern, segment), (":", b"1") | ("", b"admin")) => {
                    segment.len()
                }
                // A single letter may indicate the key type, as in mod_auth_openidc.
                Some(_) if index == 0 && matches!(segment, [b'a'..=b'z']) => 1,
                _ if index == SEGMENTS_MAX => 0,
                _ => self.known_prefix_len(segment),
            };
            let is_fully_known = known_len == segment.len();
            // After a masked segment, show only fully known segments, because a token may start
            // with a word.
            if pattern.ends_with("*:") && (known_len == 0 || !is_fully_known) {
                pattern.pop();
            } else {
                pattern += &String::from_utf8_lossy(&segment[..known_len]);
                pattern += &mask_rest(&segment[known_len..]);
            }
            pattern += if segments.peek().is_some() { ":" } else { "" };
        }
        if pattern.is_empty() {
            "*".to_owned()
        } else {
            pattern
        }
    }

    /// Returns the length of the leading known words, including their separators.
    fn known_prefix_len(&self, segment: &[u8]) -> usize {
        if segment.contains(&b'@') {
            return 0;
        }
        let mut known_len = 0;
        let mut offset = 0;
        for piece in segment
            .split_inclusive(|byte| is_separator(*byte))
            .take(WORDS_MAX)
        {
            offset += piece.len();
            match words(piece).next() {
                Some(word) if categorize(word).is_some() || self.0.contains(word) => {
                    known_len = offset
                }
                Some(_) => break,
                None => {}
            }
        }
        known_len
    }
}

/// Masks everything but the word `session`, which may be joined directly to a prefix or an ID.
fn mask_rest(rest: &[u8]) -> String {
    const WORD: &str = "session";
    match find_word(rest, WORD).filter(|_| !rest.contains(&b'@')) {
        Some(index) => {
            let word = String::from_utf8_lossy(&rest[index..index + WORD.len()]);
            format!("{}{word}*", if index == 0 { "" } else { "*" })
        }
        None if rest.is_empty() => String::new(),
        None => "*".to_owned(),
    }
}

/// Returns the first masked segment if it looks like a word, which may indicate the key type.
pub(super) fn first_masked_word<'k>(key: &'k [u8], pattern: &str) -> &'k [u8] {
    let start = prefix(pattern).len();
    let mut segments = key[start.min(key.len())..].split(|byte| *byte == b':');
    let first = segments
        .next()
        .filter(|segment| words(segment).all(is_wordlike));
    first
        .filter(|_| segments.next().is_some())
        .unwrap_or_default()
}

/// Returns the text before the first `*`.
pub(super) fn prefix(pattern: &str) -> &str {
    pattern.split_once('*').map_or(pattern, |(start, _)| start)
}

pub(super) fn word_categories(pattern: &str) -> Vec<WordCategory> {
    let words = pattern
        .split('*')
        .flat_map(|literal| words(literal.as_bytes()));
    words
        .map(|word| categorize(word).unwrap_or(WordCategory::Other))
        .collect()
}

pub(super) fn matches(pattern: &str, key: &[u8]) -> bool {
    let mut literals = pattern.split('*').map(str::as_bytes);
    let rest = literals
        .next()
        .and_then(|literal| key.strip_prefix(literal));
    let Some(suffix) = literals.next_back() else {
        return rest.is_some_and(<[u8]>::is_empty);
    };
    let middle = rest.and_then(|rest| rest.strip_suffix(suffix));
    middle.is_some_and(|middle| {
        let mut literals = literals.filter(|literal| !literal.is_empty());
        let rest = literals.try_fold(middle, |rest, literal| {
            let index = rest
                .windows(literal.len())
                .position(|window| window == literal)?;
            Some(&rest[index + literal.len()..])
        });
        rest.is_some()
    })
}

/// Lock keys often consist of a session key and a suffix such as `.lock`.
fn lock_suffix(key: &[u8]) -> Option<&[u8]> {
    let suffix = key.last_chunk::<5>()?;
    (b":._".contains(&suffix[0]) && suffix[1..].eq_ignore_ascii_case(b"lock")).then_some(suffix)
}

fn leading_unknown_words(key: &[u8]) -> BTreeSet<&[u8]> {
    let segment = key.split_inclusive(|byte| *byte == b':').next();
    let segment = segment
        .filter(|segment| !segment.contains(&b'@'))
        .unwrap_or_default();
    let pieces = segment.split_inclusive(|byte| is_separator(*byte));
    let words = pieces
        .filter(|piece| piece.last().is_some_and(|byte| is_separator(*byte)))
        .flat_map(words);
    let unknown = words.take_while(|word| is_wordlike(word) && categorize(word).is_none());
    unknown.take(PREFIX_WORDS_MAX).collect()
}

fn is_wordlike(word: &[u8]) -> bool {
    let is_hexadecimal = word.iter().all(u8::is_ascii_hexdigit);
    word.len() >= 2 && !is_hexadecimal && str::from_utf8(word).is_ok_and(mask::is_identifier)
}

fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| is_separator(*byte))
        .filter(|word| !word.is_empty())
}

fn is_separator(byte: u8) -> bool {
    SEPARATORS.contains(&byte)
}
