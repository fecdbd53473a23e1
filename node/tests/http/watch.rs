//! Captures this process's logs, including `debug` lines, and checks that they contain no secret
//! that a node issued or a client sent.

use serde_json::Value;
use std::collections::HashMap;
use std::io;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use test_support::http::HttpResponse;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;

/// Shorter strings are not treated as secrets, because they occur in every log.
const SECRET_MIN: usize = 16;
/// The number of leading bytes by which secrets are indexed.
const START: usize = 12;

/// Consecutive scans overlap by this much, in case a secret spans the boundary.
const SECRET_MAX: usize = 2_048;

struct LoggedSecrets {
    /// A bitmap of the secrets' three-byte prefixes, which quickly rules out most positions.
    firsts: Vec<u64>,
    by_start: HashMap<[u8; START], Vec<String>>,
}

impl LoggedSecrets {
    fn new() -> Self {
        Self {
            firsts: vec![0; (1 << 24) / 64],
            by_start: HashMap::new(),
        }
    }

    fn add(&mut self, secret: &str) {
        let start = secret
            .as_bytes()
            .first_chunk()
            .copied()
            .filter(|_| (SECRET_MIN..=SECRET_MAX).contains(&secret.len()));
        let Some(start) = start else { return };
        let (word, bit) = place(&start);
        self.firsts[word] |= bit;
        let same = self.by_start.entry(start).or_default();
        if !same.iter().any(|known| known == secret) {
            same.push(secret.to_owned());
        }
    }

    /// Returns the first secret in `text` and its offset.
    fn find_in(&self, text: &[u8]) -> Option<(&str, usize)> {
        for (at, window) in text.windows(START).enumerate() {
            let (word, bit) = place(window);
            if self.firsts[word] & bit != 0
                && let Some(secret) = self
                    .by_start
                    .get(window)
                    .and_then(|same| same.iter().find(|it| text[at..].starts_with(it.as_bytes())))
            {
                return Some((secret, at));
            }
        }
        None
    }
}

fn place(start: &[u8]) -> (usize, u64) {
    let firsts = usize::from(start[0]) << 16 | usize::from(start[1]) << 8 | usize::from(start[2]);
    (firsts / 64, 1 << (firsts % 64))
}

/// The captured log output of all nodes in this process.
static SAID: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// The registered secrets, and the offset up to which `LOG` has been scanned.
static KNOWN: Mutex<Option<(LoggedSecrets, usize)>> = Mutex::new(None);

fn said() -> MutexGuard<'static, Vec<u8>> {
    SAID.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A writer that appends to `LOG`.
struct Lines;

impl io::Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        said().extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self
    }
}

#[track_caller]
fn assert_clean(needles: &LoggedSecrets, text: &[u8]) {
    if let Some((secret, at)) = needles.find_in(text) {
        let line_begins = text[..at]
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);
        let line = String::from_utf8_lossy(&text[line_begins..at]);
        panic!(
            "a secret of {} characters that begins with {:?} stands in the log behind: {line}",
            secret.len(),
            &secret[..6]
        );
    }
}

/// Starts capturing this process's logs. Later calls have no effect.
pub(crate) fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // openraft is very verbose at `debug` and never sees secrets, so `info` is enough.
        let levels = Targets::new()
            .with_default(LevelFilter::DEBUG)
            .with_target("openraft", LevelFilter::INFO);
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_writer(Lines)
            .with_filter(levels);
        tracing_subscriber::registry()
            .with(lines)
            .try_init()
            .expect("the only subscriber of this process");
    });
}

/// Returns the log's current length. Secrets issued later can't appear before this offset.
pub(crate) fn mark() -> usize {
    said().len()
}

pub(crate) fn lines_with(text: &str) -> Vec<String> {
    String::from_utf8_lossy(&said())
        .lines()
        .filter(|line| line.contains(text))
        .map(str::to_owned)
        .collect()
}

/// Registers secrets issued after `log_offset`, and asserts that no registered secret has been
/// logged.
#[track_caller]
pub(crate) fn learn<'a>(secrets: impl IntoIterator<Item = &'a str>, mark: usize) {
    let secrets: Vec<&str> = secrets.into_iter().collect();
    if !secrets.is_empty() {
        let mut new = LoggedSecrets::new();
        secrets.iter().for_each(|secret| new.add(secret));
        let since = said()[mark..].to_vec();
        assert_clean(&new, &since);
    }
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let (needles, clean) = known.get_or_insert_with(|| (LoggedSecrets::new(), 0));
    secrets.iter().for_each(|secret| needles.add(secret));
    let from = clean.saturating_sub(SECRET_MAX);
    let since = said()[from..].to_vec();
    assert_clean(needles, &since);
    *clean = from + since.len();
}

/// Registers the credentials in a request and the secrets in its response.
#[track_caller]
pub(crate) fn learn_from(headers: &[(&str, &str)], reply: &HttpResponse, mark: usize) {
    let sent = headers.iter().filter(|(name, _)| {
        ["authorization", "idempotency-key"]
            .iter()
            .any(|secret| name.eq_ignore_ascii_case(secret))
    });
    let sent = sent.map(|(_, value)| {
        value
            .split_once(' ')
            .map_or(*value, |(_, credential)| credential)
    });
    let mut handed_out = Vec::new();
    collect(&reply.body, &mut handed_out);
    learn(sent.chain(handed_out), mark);
}

/// Collects tokens, API keys, session data, and JWT payloads and signatures.
fn collect<'a>(answer: &'a Value, secrets: &mut Vec<&'a str>) {
    match answer {
        Value::Object(members) => {
            for (name, value) in members {
                match (name.as_str(), value.as_str()) {
                    ("session_token" | "refresh_token" | "key" | "data", Some(secret)) => {
                        secrets.push(secret)
                    }
                    ("session_jwt", Some(jwt)) => secrets.extend(jwt.split('.').skip(1)),
                    _ => collect(value, secrets),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, secrets)),
        _ => {}
    }
}

#[test]
fn a_planted_secret_is_found() {
    let mut needles = LoggedSecrets::new();
    for secret in [
        "cfk_abcdefghijklmnopqrst",
        "cfk_abcdefghijklmnopquvw",
        "short",
    ] {
        needles.add(secret);
    }
    for (text, found) in [
        (
            "level=info key=cfk_abcdefghijklmnopquvw",
            Some(("cfk_abcdefghijklmnopquvw", 15)),
        ),
        (
            "cfk_abcdefghijklmnopqrst",
            Some(("cfk_abcdefghijklmnopqrst", 0)),
        ),
        ("cfk_abcdefghijklmnopq", None),
        ("short cfk_", None),
        ("", None),
    ] {
        assert_eq!(needles.find_in(text.as_bytes()), found, "{text}");
    }
    let planted = "a-text-that-no-other-story-holds";
    listen();
    let mark = mark();
    tracing::debug!(planted, "planted");
    let mut needles = LoggedSecrets::new();
    needles.add(planted);
    let said = said();
    assert!(
        needles.find_in(&said[..mark]).is_none(),
        "it was not said before"
    );
    assert!(
        needles.find_in(&said[mark..]).is_some(),
        "what is logged at debug is heard"
    );
}
