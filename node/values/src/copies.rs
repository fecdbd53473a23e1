//! Frameworks that keep a second copy of a session in their database.

use crate::decode;
use crate::formats::Format;
use crate::scan::Scan;

/// Whether the framework falls back to its own database when this key is missing.
pub fn has_database_fallback(key: &[u8]) -> bool {
    const PREFIX: &[u8] = b"django.contrib.sessions.cached_db";
    key.windows(PREFIX.len()).any(|window| window == PREFIX)
}

/// Returns an empty session in the same format as `value`, which keeps the framework from reading
/// its database. Returns `None` if the framework has no such fallback.
pub fn empty_session(key: &[u8], value: &[u8]) -> Option<[u8; 3]> {
    has_database_fallback(key).then_some(())?;
    decode(value, &Scan::new(key, &[]), |format, _| match format {
        Format::Json => *b"{ }",
        Format::Msgpack => *b"\xde\0\0",
        _ => *b"(d.",
    })
}
