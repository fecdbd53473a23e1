//! Guesses the user of a session that has no built-in login, from the names of its fields.

use super::key_groups::SHORT_MAX_BYTES;
use super::key_kind::{KeyKind, may_contain_session_id};
use super::{candidates, inventory};
use crate::scan::Scan;
use crate::{Inspection, ParseStatus, decode, looks_encrypted};

/// A user ID that is good enough to revoke a session, but not to authenticate anyone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guess {
    pub user: String,
    /// Whether a field such as `loggedIn` confirms the login.
    pub has_flag: bool,
    /// Whether the format or the key shows that the value is a session, and not a cache entry.
    pub is_session: bool,
}

/// Returns the most likely user of a value in which [`inspect`](crate::inspect) found none.
///
/// Accounts and cache entries have user IDs too. So unless the value has a recognized session
/// format, it needs a TTL and a key that can be a session's.
pub fn guess_user(
    (key, value): (&[u8], &[u8]),
    inspection: &Inspection,
    has_ttl: bool,
) -> Option<Guess> {
    let kind = match inspection.is_session_format {
        _ if inspection.status != ParseStatus::Parsed || value.is_empty() => return None,
        true => KeyKind::Session,
        false if has_ttl => KeyKind::classify(key),
        false => return None,
    };
    if kind == KeyKind::Data {
        return None;
    }
    let inventory = decode(value, &Scan::user_fields(key), inventory::collect_fields)??;
    let mut candidates = candidates::find(key, &inventory).into_iter();
    let best = candidates.find(candidates::UserCandidate::may_be_login)?;
    let may_be_session =
        kind == KeyKind::Session || best.path != "id" && may_contain_session_id(key, &best.id);
    let is_logged_in = best.flag.as_ref().is_none_or(|(_, is_set)| *is_set);
    (may_be_session && is_logged_in && !looks_encrypted(&best.id)).then_some(Guess {
        user: best.id,
        has_flag: best.flag.is_some(),
        is_session: kind == KeyKind::Session,
    })
}

/// Whether an unreadable value is long enough to be an encrypted session, and has such a key. If
/// other logins are readable, the key must be named like a session.
pub fn may_be_encrypted_session(key: &[u8], value: &[u8], has_other_logins: bool) -> bool {
    value.len() > SHORT_MAX_BYTES
        && match KeyKind::classify(key) {
            KeyKind::Session => true,
            KeyKind::Unknown => !has_other_logins && may_contain_session_id(key, ""),
            KeyKind::OneTimeToken | KeyKind::Data => false,
        }
}

/// Whether the key is named like a session or a one-time token.
pub fn is_credential_key(key: &[u8]) -> bool {
    matches!(
        KeyKind::classify(key),
        KeyKind::Session | KeyKind::OneTimeToken
    )
}
