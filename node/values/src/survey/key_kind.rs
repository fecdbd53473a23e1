//! What the name of a single key says about its value.

use super::vocabulary::{WordCategory, categorize};

/// No session ID is shorter.
const ID_MIN_BYTES: usize = 16;
const DATA_WORDS: [&str; 5] = ["basket", "cache", "cached", "cart", "report"];
const TOKEN_WORDS: [&str; 4] = ["reset", "token", "tokens", "verify"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum KeyKind {
    Session,
    OneTimeToken,
    /// A record, a cache entry, a lock, or a counter.
    Data,
    Unknown,
}

impl KeyKind {
    /// The last meaningful word before the ID decides, as `session` does in `user:session:ID`.
    pub(crate) fn classify(key: &[u8]) -> Self {
        let key = String::from_utf8_lossy(key).to_ascii_lowercase();
        let (prefix, last) = key.rsplit_once(':').unwrap_or(("", &key));
        // Without an ID, a name such as `github:token` is the application's own setting.
        let has_id = key.contains(|c: char| c.is_ascii_digit() || c == '@')
            || (last.rsplit(|c: char| !c.is_ascii_alphabetic()).next()).and_then(Self::from_word)
                != Some(Self::OneTimeToken);
        // Most fields of a record are permanent, including `user:7:github_token`.
        if has_id && last.ends_with("token") && (last.contains("reset") || last.contains("verif")) {
            return Self::OneTimeToken;
        }
        (prefix.rsplit(':').find_map(Self::from_segment))
            .or_else(|| has_id.then(|| Self::from_segment(last))?)
            .unwrap_or(Self::Unknown)
    }

    fn from_segment(segment: &str) -> Option<Self> {
        if segment.contains('@') {
            return None;
        }
        // Whatever follows the first digit belongs to an ID.
        let name = segment.split(|c: char| c.is_ascii_digit()).next()?;
        let words = name.rsplit(|c: char| !c.is_ascii_alphabetic());
        // Session libraries build on caches, as in `sessions.cache` and `cache_session`.
        let has_session = words
            .clone()
            .any(|word| Self::from_word(word) == Some(Self::Session));
        let mut words = words.filter(|word| !(has_session && word.starts_with("cache")));
        words.find_map(Self::from_word)
    }

    fn from_word(word: &str) -> Option<Self> {
        if word.starts_with("sess") || word.ends_with("session") || word.ends_with("sessid") {
            return Some(Self::Session);
        }
        if DATA_WORDS.contains(&word) {
            return Some(Self::Data);
        }
        match categorize(word.as_bytes())? {
            WordCategory::OneTime => Some(Self::OneTimeToken),
            _ if TOKEN_WORDS.contains(&word) => Some(Self::OneTimeToken),
            WordCategory::Lock | WordCategory::Counter | WordCategory::Record => Some(Self::Data),
            _ => None,
        }
    }
}

/// Whether the key may contain a session ID. A key that contains the user's ID is a record or a
/// cache entry.
pub(super) fn may_contain_session_id(key: &[u8], user: &str) -> bool {
    let key = String::from_utf8_lossy(key);
    let last = key.rsplit(':').next().unwrap_or_default();
    let is_users = last.strip_suffix(user).is_some_and(|rest| {
        user.len() >= ID_MIN_BYTES || !rest.ends_with(|c: char| c.is_ascii_alphanumeric())
    });
    last.len() >= ID_MIN_BYTES && (user.is_empty() || !is_users)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_meaningful_word_decides() {
        use KeyKind::*;
        for (key, kind) in [
            ("sess:user-rl-3f", Session),
            ("PHPREDIS_SESSION:q7m2", Session),
            ("wiki:MWSession:4llco3", Session),
            ("flask_cache_session5d0c7e21-a9b3", Session),
            ("user:session:5d0c7e21", Session),
            ("user:session:by-user-id:7", Data),
            ("user:token:ada@example.org:5d0c", OneTimeToken),
            ("app:verification:5d0c", OneTimeToken),
            ("user:email:session@example.org", Data),
            ("user:7:sessions", Data),
            ("user:account:github:7", Data),
            ("settings", Data),
            (":1:cart:5d0c7e21", Data),
            ("user:7:reset_token", OneTimeToken),
            ("user:7:verificationToken", OneTimeToken),
            ("user:7:github_token", Data),
            ("user:7:otp_secret", Data),
            ("user:7:last_reset", Data),
            ("reset-abcdef", OneTimeToken),
            ("github:token", Unknown),
            ("slack_access_token", Unknown),
            ("assessment:12", Unknown),
            ("ticket:12", Unknown),
            ("d8c61eda7ed1522f", Unknown),
        ] {
            assert_eq!(KeyKind::classify(key.as_bytes()), kind, "{key}");
        }
    }
}
