//! Gitea and Forgejo, which use gorilla's format and store the user ID in `uid`.

use crate::Writer;
use crate::fields::{Fields, ROOT, Value};

/// A field that is unique to Gitea, although some login methods omit it.
const MARKER: &str = "userHasTwoFactorAuth";

/// How many hex digits end a session key: 16 for the ID, plus any at the end of the key prefix.
const ID_DIGITS: std::ops::Range<usize> = 16..24;

/// Whether this is a Gitea or Forgejo login. Forgejo writes only `uid`, so check the key too.
pub(super) fn is_login(fields: &Fields) -> bool {
    let key = fields.scan().key.iter().rev();
    let digits = key.take_while(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    matches!(fields.get(ROOT, "uid"), Some(Value::Integer(1..)))
        && (fields.has(ROOT, MARKER) || ID_DIGITS.contains(&digits.count()))
}

/// Returns `Unknown` if Gogs may be the writer. It resembles old Gitea, but keeps its key at login.
pub(super) fn classify_writer(fields: &Fields) -> Writer {
    let has = |name| fields.has(ROOT, name);
    if has("uname") && has("_old_uid") && !has(MARKER) {
        Writer::Unknown
    } else {
        Writer::NewKeyAtLogin
    }
}
