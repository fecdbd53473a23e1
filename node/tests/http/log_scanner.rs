//! Captures this process's logs, including `debug` lines, and checks that they contain no secret
//! that a node issued or a client sent.

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::collections::HashMap;
use std::io;
use std::sync::Once;
use test_support::http::HttpResponse;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;

/// Shorter strings are not treated as secrets, because they occur in every log.
const SECRET_MIN_BYTES: usize = 16;
/// The number of leading bytes by which secrets are indexed.
const PREFIX_LEN: usize = 12;

/// Consecutive scans overlap by this much, in case a secret spans the boundary.
const SECRET_MAX_BYTES: usize = 2_048;

struct SecretMatcher {
    /// A bitmap of the secrets' three-byte prefixes, which quickly rules out most positions.
    prefix_bitmap: Vec<u64>,
    by_prefix: HashMap<[u8; PREFIX_LEN], Vec<String>>,
}

impl SecretMatcher {
    fn new() -> Self {
        Self {
            prefix_bitmap: vec![0; (1 << 24) / 64],
            by_prefix: HashMap::new(),
        }
    }

    fn add(&mut self, secret: &str) {
        let prefix = secret
            .as_bytes()
            .first_chunk()
            .copied()
            .filter(|_| (SECRET_MIN_BYTES..=SECRET_MAX_BYTES).contains(&secret.len()));
        let Some(prefix) = prefix else { return };
        let (word, bit) = bitmap_position(&prefix);
        self.prefix_bitmap[word] |= bit;
        let bucket = self.by_prefix.entry(prefix).or_default();
        if !bucket.iter().any(|existing| existing == secret) {
            bucket.push(secret.to_owned());
        }
    }

    /// Returns the first secret in `text` and its offset.
    fn find_in(&self, text: &[u8]) -> Option<(&str, usize)> {
        for (offset, window) in text.windows(PREFIX_LEN).enumerate() {
            let (word, bit) = bitmap_position(window);
            if self.prefix_bitmap[word] & bit != 0
                && let Some(secret) = self.by_prefix.get(window).and_then(|bucket| {
                    bucket
                        .iter()
                        .find(|secret| text[offset..].starts_with(secret.as_bytes()))
                })
            {
                return Some((secret, offset));
            }
        }
        None
    }
}

fn bitmap_position(prefix: &[u8]) -> (usize, u64) {
    let index = usize::from(prefix[0]) << 16 | usize::from(prefix[1]) << 8 | usize::from(prefix[2]);
    (index / 64, 1 << (index % 64))
}

/// The captured log output of all nodes in this process.
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// The registered secrets, and the offset up to which `LOG` has been scanned.
static SCAN_STATE: Mutex<Option<(SecretMatcher, usize)>> = Mutex::new(None);

fn lock_log() -> MutexGuard<'static, Vec<u8>> {
    LOG.lock()
}

/// A writer that appends to `LOG`.
struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        lock_log().extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for LogWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self
    }
}

#[track_caller]
fn assert_no_secrets(matcher: &SecretMatcher, text: &[u8]) {
    if let Some((secret, offset)) = matcher.find_in(text) {
        let line_start = text[..offset]
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);
        let line = String::from_utf8_lossy(&text[line_start..offset]);
        panic!(
            "a secret of {} characters that begins with {:?} was logged after: {line}",
            secret.len(),
            &secret[..6]
        );
    }
}

/// Starts capturing this process's logs. Later calls have no effect.
pub(crate) fn init() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // openraft is very verbose at `debug` and never sees secrets, so `info` is enough.
        let levels = Targets::new()
            .with_default(LevelFilter::DEBUG)
            .with_target("openraft", LevelFilter::INFO);
        let layer = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_writer(LogWriter)
            .with_filter(levels);
        tracing_subscriber::registry()
            .with(layer)
            .try_init()
            .expect("the only subscriber of this process");
    });
}

/// Returns the log's current length. Secrets issued later can't appear before this offset.
pub(crate) fn current_offset() -> usize {
    lock_log().len()
}

pub(crate) fn lines_containing(text: &str) -> Vec<String> {
    String::from_utf8_lossy(&lock_log())
        .lines()
        .filter(|line| line.contains(text))
        .map(str::to_owned)
        .collect()
}

/// Registers secrets issued after `log_offset`, and asserts that no registered secret has been
/// logged.
#[track_caller]
pub(crate) fn register_secrets<'a>(secrets: impl IntoIterator<Item = &'a str>, log_offset: usize) {
    let secrets: Vec<&str> = secrets.into_iter().collect();
    if !secrets.is_empty() {
        let mut new_secrets = SecretMatcher::new();
        secrets.iter().for_each(|secret| new_secrets.add(secret));
        let tail = lock_log()[log_offset..].to_vec();
        assert_no_secrets(&new_secrets, &tail);
    }
    let mut state = SCAN_STATE.lock();
    let (matcher, scanned_len) = state.get_or_insert_with(|| (SecretMatcher::new(), 0));
    secrets.iter().for_each(|secret| matcher.add(secret));
    let from = scanned_len.saturating_sub(SECRET_MAX_BYTES);
    let tail = lock_log()[from..].to_vec();
    assert_no_secrets(matcher, &tail);
    *scanned_len = from + tail.len();
}

/// Registers the credentials in a request and the secrets in its response.
#[track_caller]
pub(crate) fn register_http_secrets(
    headers: &[(&str, &str)],
    response: &HttpResponse,
    log_offset: usize,
) {
    let secret_headers = headers.iter().filter(|(name, _)| {
        ["authorization", "idempotency-key"]
            .iter()
            .any(|header| name.eq_ignore_ascii_case(header))
    });
    let credentials = secret_headers.map(|(_, value)| {
        value
            .split_once(' ')
            .map_or(*value, |(_, credential)| credential)
    });
    let mut issued_secrets = Vec::new();
    collect_secrets(&response.body, &mut issued_secrets);
    register_secrets(credentials.chain(issued_secrets), log_offset);
}

/// Collects tokens, API keys, session data, and JWT payloads and signatures.
fn collect_secrets<'a>(json: &'a Value, secrets: &mut Vec<&'a str>) {
    match json {
        Value::Object(fields) => {
            for (name, value) in fields {
                match (name.as_str(), value.as_str()) {
                    ("session_token" | "refresh_token" | "key" | "data", Some(secret)) => {
                        secrets.push(secret)
                    }
                    ("session_jwt", Some(jwt)) => secrets.extend(jwt.split('.').skip(1)),
                    _ => collect_secrets(value, secrets),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_secrets(item, secrets)),
        _ => {}
    }
}

#[test]
fn scanner_detects_a_logged_secret() {
    let mut matcher = SecretMatcher::new();
    for secret in [
        "cfk_abcdefghijklmnopqrst",
        "cfk_abcdefghijklmnopquvw",
        "short",
    ] {
        matcher.add(secret);
    }
    for (text, expected) in [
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
        assert_eq!(matcher.find_in(text.as_bytes()), expected, "{text}");
    }
    let planted = "a-text-that-no-other-story-holds";
    init();
    let log_offset = current_offset();
    tracing::debug!(planted, "planted");
    let mut matcher = SecretMatcher::new();
    matcher.add(planted);
    let log = lock_log();
    assert!(
        matcher.find_in(&log[..log_offset]).is_none(),
        "the secret was not logged earlier"
    );
    assert!(
        matcher.find_in(&log[log_offset..]).is_some(),
        "debug lines are captured"
    );
}
