//! Gitea and Forgejo, which use gorilla's format and store the user ID in `uid`.

use crate::Writer;
use crate::fields::{Fields, ROOT, Value};

/// A field that is unique to Gitea, although some login methods omit it.
const MARKER: &str = "userHasTwoFactorAuth";

/// A session ID has 16 hex digits, but the key prefix may also end in hex digits.
const ID_DIGITS: std::ops::Range<usize> = 16..24;

/// Forgejo writes only `uid`, so the key format is needed to distinguish it from gorilla.
pub(super) fn is_login(fields: &Fields) -> bool {
    let key = fields.scan().key.iter().rev();
    let digits = key.take_while(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    matches!(fields.get(ROOT, "uid"), Some(Value::Integer(1..)))
        && (fields.has(ROOT, MARKER) || ID_DIGITS.contains(&digits.count()))
}

/// Gogs keeps the same key at login, and its sessions look like those of older Gitea versions.
pub(super) fn classify_writer(fields: &Fields) -> Writer {
    let has = |name| fields.has(ROOT, name);
    if has("uname") && has("_old_uid") && !has(MARKER) {
        Writer::Unknown
    } else {
        Writer::NewKeyAtLogin
    }
}
