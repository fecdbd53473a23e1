//! Finds the user in the session data that a web framework stores.
//!
//! A session can contain text that a visitor typed, also text that looks like a login. So nothing
//! here searches for patterns. Each format is walked by its lengths and quotes, and a field counts
//! only at its exact place. Damaged data has no user.
//!
//! The work and the memory grow with the length of the value, and with nothing else. Compressed
//! values count with their content, of at most 16 MiB and two million parts.

#![forbid(unsafe_code)]

mod compression;
mod escapes;
mod fields;
mod formats;
mod frameworks;
mod names;
mod packing;
mod reader;
#[cfg(test)]
mod tests;
mod tree;
mod work;

use fields::Fields;
use formats::Format;
use names::Names;

/// What a value says about the framework that wrote it, and about its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspected {
    /// How the writer of the value treats its key.
    pub writer: Writer,
    /// The id of the user who is logged in: 1 to 255 bytes without control characters.
    pub user: Option<String>,
}

/// How the writer of a value treats the key. This decides which late writes are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// PHP, Laravel, Symfony: one connection serves one request, and it reads the key before it
    /// writes.
    ReadsOnItsConnection,
    /// Express, Fastify, koa, Django, Flask-Session (msgpack or JSON), Rails, scs: a login gets a
    /// new key, and so does a request that finds its key empty.
    NewKeyIfEmpty,
    /// All others, also gorilla and starsessions.
    Unknown,
}

/// Finds out who is logged in according to a session's value, and which kind of framework wrote it.
///
/// `fields` names the fields in which the application itself keeps the id of the user, such as
/// `userId`, or a path of any depth such as `passport.user.id`. The first of them that has an id
/// decides. Without one, the login of the framework does.
pub fn inspect(value: &[u8], fields: &[String]) -> Inspected {
    let names = Names::new(fields);
    let judge = |(format, found): (Format, Fields)| frameworks::inspect(format, found, fields);
    let read_php = |content: Vec<u8>| formats::read_php(&content, names).map(judge);
    // The LZ4 and LZF of phpredis have no signature. LZ4 comes first: it begins with a length, which
    // a visitor can choose so that it looks like the beginning of another format.
    let found = compression::lz4(value)
        .and_then(read_php)
        .or_else(|| formats::read(&packing::unpack(value), names).map(judge))
        .or_else(|| compression::lzf(value).and_then(read_php));
    found.unwrap_or(Inspected {
        writer: Writer::Unknown,
        user: None,
    })
}
