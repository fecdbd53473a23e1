//! Derives a pattern from a key by keeping known words and replacing everything else with `*`.
//!
//! Apart from `*`, a pattern contains only letters, digits, and separators, so it needs no
//! escaping.

use std::collections::{BTreeMap, BTreeSet};

use super::mask;
use super::words::{Meaning, meaning};
use crate::names::find_word;

const SEPARATORS: &[u8] = b":.-_/{}";

/// Words and segments beyond these limits are masked.
const WORDS_MAX: usize = 8;
const PARTS_MAX: usize = 8;

/// Maximum number of words in an application's key prefix.
const OWN_WORDS_MAX: usize = 3;

/// Better Auth's rate limit keys have the form `<address>|<route>`.
pub(super) const ROUTE_COUNTER: &str = "*|/*";

/// Application-specific words in key prefixes, which are safe to show.
pub(super) struct OwnWords<'k>(BTreeSet<&'k [u8]>);

#[derive(Default)]
struct WordUse<'k> {
    keys: usize,
    user: Option<&'k str>,
    has_several_users: bool,
}

impl<'k> OwnWords<'k> {
    /// Collects the words that start nearly all keys, or the keys of several users.
    pub(super) fn learn(keys: impl Iterator<Item = (&'k [u8], Option<&'k str>)>) -> Self {
        let (mut uses, mut all) = (BTreeMap::<_, WordUse>::new(), 0);
        let mut names = BTreeSet::new();
        for (key, user) in keys {
            all += 1;
            names.extend(user.into_iter().flat_map(|it| words(it.as_bytes())));
            for word in unknown_start(key) {
                let count = uses.entry(word).or_default();
                count.keys += 1;
                count.has_several_users |= count.user.zip(user).is_some_and(|(a, b)| a != b);
                count.user = count.user.or(user);
            }
        }
        uses.retain(|word, count| {
            let tenths = if count.has_several_users { 1 } else { 9 };
            count.keys >= 2 && count.keys * 10 >= all * tenths && !names.contains(word)
        });
        Self(uses.into_keys().collect())
    }

    pub(super) fn pattern(&self, key: &[u8]) -> String {
        if key.windows(2).any(|it| it == b"|/") {
            return ROUTE_COUNTER.to_owned();
        }
        if let Some(end) = lock_ending(key) {
            return format!("*{}", String::from_utf8_lossy(end));
        }
        let mut pattern = String::new();
        let mut parts = key
            .splitn(PARTS_MAX + 1, |it| *it == b':')
            .enumerate()
            .peekable();
        while let Some((number, part)) = parts.next() {
            let known = match parts.peek() {
                // Django's cache version and the generic name `admin` are safe to show.
                Some(_) if matches!((&*pattern, part), (":", b"1") | ("", b"admin")) => part.len(),
                // A single letter may indicate the key type, as in mod_auth_openidc.
                Some(_) if number == 0 && matches!(part, [b'a'..=b'z']) => 1,
                _ if number == PARTS_MAX => 0,
                _ => self.known_bytes(part),
            };
            let is_whole = known == part.len();
            // After a masked segment, show only fully known segments, because a token may start
            // with a word.
            if pattern.ends_with("*:") && (known == 0 || !is_whole) {
                pattern.pop();
            } else {
                pattern += &String::from_utf8_lossy(&part[..known]);
                pattern += &mask_rest(&part[known..]);
            }
            pattern += if parts.peek().is_some() { ":" } else { "" };
        }
        if pattern.is_empty() {
            "*".to_owned()
        } else {
            pattern
        }
    }

    /// Returns the length of the leading known words, including their separators.
    fn known_bytes(&self, part: &[u8]) -> usize {
        if part.contains(&b'@') {
            return 0;
        }
        let (mut known, mut read) = (0, 0);
        for piece in part
            .split_inclusive(|byte| is_separator(*byte))
            .take(WORDS_MAX)
        {
            read += piece.len();
            match words(piece).next() {
                Some(word) if meaning(word).is_some() || self.0.contains(word) => known = read,
                Some(_) => break,
                None => {}
            }
        }
        known
    }
}

/// Masks everything but the word `session`, which may be joined directly to a prefix or an ID.
fn mask_rest(rest: &[u8]) -> String {
    const WORD: &str = "session";
    match find_word(rest, WORD).filter(|_| !rest.contains(&b'@')) {
        Some(at) => {
            let word = String::from_utf8_lossy(&rest[at..at + WORD.len()]);
            format!("{}{word}*", if at == 0 { "" } else { "*" })
        }
        None if rest.is_empty() => String::new(),
        None => "*".to_owned(),
    }
}

/// Returns the first masked segment if it looks like a word, which may indicate the key type.
pub(super) fn hidden_word<'k>(key: &'k [u8], pattern: &str) -> &'k [u8] {
    let start = prefix(pattern).len();
    let mut parts = key[start.min(key.len())..].split(|it| *it == b':');
    let first = parts.next().filter(|it| words(it).all(is_wordlike));
    first.filter(|_| parts.next().is_some()).unwrap_or_default()
}

/// Returns the text before the first `*`.
pub(super) fn prefix(pattern: &str) -> &str {
    pattern.split_once('*').map_or(pattern, |(start, _)| start)
}

pub(super) fn meanings(pattern: &str) -> Vec<Meaning> {
    let words = pattern.split('*').flat_map(|it| words(it.as_bytes()));
    words
        .map(|it| meaning(it).unwrap_or(Meaning::Other))
        .collect()
}

pub(super) fn matches(pattern: &str, key: &[u8]) -> bool {
    let mut literals = pattern.split('*').map(str::as_bytes);
    let rest = literals.next().and_then(|it| key.strip_prefix(it));
    let Some(end) = literals.next_back() else {
        return rest.is_some_and(<[u8]>::is_empty);
    };
    let middle = rest.and_then(|it| it.strip_suffix(end));
    middle.is_some_and(|middle| {
        let mut literals = literals.filter(|it| !it.is_empty());
        let rest = literals.try_fold(middle, |rest, literal| {
            let at = rest.windows(literal.len()).position(|it| it == literal)?;
            Some(&rest[at + literal.len()..])
        });
        rest.is_some()
    })
}

/// Lock keys often consist of a session key and a suffix such as `.lock`.
fn lock_ending(key: &[u8]) -> Option<&[u8]> {
    let end = key.last_chunk::<5>()?;
    (b":._".contains(&end[0]) && end[1..].eq_ignore_ascii_case(b"lock")).then_some(end)
}

fn unknown_start(key: &[u8]) -> BTreeSet<&[u8]> {
    let part = key.split_inclusive(|it| *it == b':').next();
    let part = part.filter(|it| !it.contains(&b'@')).unwrap_or_default();
    let pieces = part.split_inclusive(|byte| is_separator(*byte));
    let words = pieces
        .filter(|it| it.last().is_some_and(|byte| is_separator(*byte)))
        .flat_map(words);
    let unknown = words.take_while(|it| is_wordlike(it) && meaning(it).is_none());
    unknown.take(OWN_WORDS_MAX).collect()
}

fn is_wordlike(word: &[u8]) -> bool {
    let is_hexadecimal = word.iter().all(u8::is_ascii_hexdigit);
    word.len() >= 2 && !is_hexadecimal && str::from_utf8(word).is_ok_and(mask::is_identifier)
}

fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| is_separator(*byte))
        .filter(|it| !it.is_empty())
}

fn is_separator(byte: u8) -> bool {
    SEPARATORS.contains(&byte)
}
