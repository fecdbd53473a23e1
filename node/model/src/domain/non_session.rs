//! Non-session keys, which hold an application's other data, such as locks, counters, and accounts.
//! They have no user and are not affected by revocations.

use super::basic::pattern::matches_pattern;
use super::{Blob, ImportOrigin, Timestamp, TokenHash};
use aws_lc_rs::digest::{Context, SHA512_256};
use serde::{Deserialize, Serialize};

/// The default limit on the total size of an application's non-session values.
pub const NON_SESSION_QUOTA_DEFAULT_BYTES: u64 = 64 << 20;

/// The patterns that define an application's non-session keys.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct NonSessionPatterns {
    /// A key that matches any of these patterns is a non-session key.
    pub patterns: Vec<String>,
    /// A key that matches an exception is still a session, unless it also matches a more specific
    /// pattern. For example, the pattern `a:b:c:*` overrides the exception `a:b:*`.
    pub exceptions: Vec<String>,
}

impl NonSessionPatterns {
    /// Returns whether an exception makes `key` a session, whatever its value is.
    pub fn has_exception_for(&self, key: &[u8]) -> bool {
        (self.exceptions.iter()).any(|exception| matches_pattern(exception.as_bytes(), key))
    }

    /// Returns whether `key` is a non-session key.
    pub fn contains(&self, key: &[u8]) -> bool {
        let matches = |pattern: &String, text: &[u8]| matches_pattern(pattern.as_bytes(), text);
        let is_narrower = |pattern: &String, exception: &String| {
            pattern != exception && matches(exception, pattern.as_bytes())
        };
        let mut patterns = self.patterns.iter().filter(|pattern| matches(pattern, key));
        patterns.any(|pattern| {
            (self.exceptions.iter())
                .all(|exception| is_narrower(pattern, exception) || !matches(exception, key))
        })
    }
}

/// The value and metadata of a non-session key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NonSessionContent {
    pub value: Blob,
    pub expires_at: Option<Timestamp>,
    /// Set if the value was imported and has not been modified since.
    pub origin: Option<ImportOrigin>,
}

/// Derives a cluster-wide identifier for a non-session key from its application and key hash.
/// Session tokens use a different hash function, so the result cannot collide with a session.
pub fn non_session_slot(application: &str, token: &TokenHash) -> TokenHash {
    let mut hash = Context::new(&SHA512_256);
    hash.update(&token.0);
    hash.update(application.as_bytes());
    let slot = hash.finish().as_ref().try_into();
    TokenHash(slot.expect("the hash has 32 bytes"))
}

/// Parses an integer. Like Redis, this rejects a plus sign and leading zeros.
pub fn parse_strict_integer(text: &[u8]) -> Option<i64> {
    let is_canonical = matches!(text, b"0" | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    is_canonical.then(|| str::from_utf8(text).ok()?.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exception_wins_unless_the_pattern_is_narrower() {
        let keys = NonSessionPatterns {
            patterns: [
                "user:*",
                "user:session:index:*",
                "a-very-long-prefix:*",
                "same:*",
            ]
            .map(String::from)
            .into(),
            exceptions: ["user:session:*", "*:sess:*", "same:*"]
                .map(String::from)
                .into(),
        };
        let non_sessions = ["user:7", "user:session:index:7", "a-very-long-prefix:1"];
        assert!(non_sessions.iter().all(|key| keys.contains(key.as_bytes())));
        let sessions = [
            "user:session:7",
            "a-very-long-prefix:sess:1",
            "same:1",
            "other",
        ];
        assert!(!sessions.iter().any(|key| keys.contains(key.as_bytes())));
    }
}
