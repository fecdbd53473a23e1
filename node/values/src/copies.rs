//! Frameworks that can keep a second copy of a session in their database, which they read if its key
//! is missing.

use crate::formats::Format;

/// Better Auth takes any JSON that counts as false for the absence of a session.
pub(crate) const BETTER_AUTH_EMPTY_SESSION: [u8; 3] = *b"0  ";

/// Returns an empty session in this format if the key belongs to Django's `cached_db` engine.
pub(crate) fn django_empty_session(key: &[u8], format: Format) -> Option<[u8; 3]> {
    const PREFIX: &[u8] = b"django.contrib.sessions.cached_db";
    let has_copy = key.windows(PREFIX.len()).any(|window| window == PREFIX);
    has_copy.then_some(match format {
        Format::Json => *b"{ }",
        Format::Msgpack => *b"\xde\0\0",
        _ => *b"(d.",
    })
}
