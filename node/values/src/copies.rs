//! Frameworks that keep a second copy of a session: in their database, or under its previous key.

use crate::formats::Format;
use crate::scan::Scan;
use crate::{decode, extract_text};

/// Whether the framework falls back to its own database when this key is missing.
#[must_use]
pub fn has_database_fallback(key: &[u8]) -> bool {
    const PREFIX: &[u8] = b"django.contrib.sessions.cached_db";
    key.windows(PREFIX.len()).any(|window| window == PREFIX)
}

/// Returns an empty session in the same format as `value`, which keeps the framework from reading
/// its database. Returns `None` if the framework has no such fallback.
#[must_use]
pub fn empty_session(key: &[u8], value: &[u8]) -> Option<[u8; 3]> {
    has_database_fallback(key).then_some(())?;
    decode(value, &Scan::new(key, &[]), |format, _| match format {
        Format::Json => *b"{ }",
        Format::Msgpack => *b"\xde\0\0",
        _ => *b"(d.",
    })
}

/// Whether `new` is evidently the session `old` under a new ID. The request may have added fields.
/// It may also have changed some if CodeIgniter has stamped both values with the time of the move.
#[must_use]
pub fn is_copy(old: &[u8], new: &[u8]) -> bool {
    let path = ["__ci_last_regenerate".to_owned()];
    let stamp = |value| extract_text(b"", value, &path);
    new.starts_with(old) || stamp(old).is_some_and(|old| Some(old) == stamp(new))
}
