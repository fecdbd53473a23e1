//! The envelope that some stores wrap around a session: an object with the session in one field and
//! timestamps in the others. An object with any other field is itself a session, and its content
//! may be user input.

use crate::fields::{Fields, ROOT, Value};
use crate::formats::Format;

pub(super) const ADONIS: &str = "message";
pub(super) const KEYV: &str = "value";

struct Envelope {
    /// The field that contains the session.
    session: &'static str,
    formats: &'static [Format],
    /// A required field and a predicate for its value.
    mark: (&'static str, fn(Value) -> bool),
    others: &'static [&'static str],
}

const NODE: &[Format] = &[Format::Json];
const PYTHON: &[Format] = &[Format::Json, Format::Msgpack, Format::Pickle];

const ENVELOPES: &[Envelope] = &[
    Envelope {
        session: ADONIS,
        formats: NODE,
        mark: ("purpose", |it| matches!(it, Value::Text(_))),
        others: &["expiryDate"],
    },
    // Keyv and cache-manager. `expires` is null if the entry never expires.
    Envelope {
        session: KEYV,
        formats: NODE,
        mark: ("expires", |it| it.is_time() || it == Value::Null),
        others: &[],
    },
    // hapi's cache, where yar stores sessions.
    Envelope {
        session: "item",
        formats: NODE,
        mark: ("stored", |it| it.is_time()),
        others: &["ttl"],
    },
    // aiohttp-session.
    Envelope {
        session: "session",
        formats: PYTHON,
        mark: ("created", |it| it.is_time()),
        others: &[],
    },
    // pyramid-session-redis.
    Envelope {
        session: "m",
        formats: PYTHON,
        mark: ("c", |it| it.is_time()),
        others: &["t", "v", "x"],
    },
];

/// Descends into the envelope's session field and returns its name, or `None` without an envelope.
pub(super) fn open(format: Format, fields: &mut Fields) -> Option<&'static str> {
    let envelope = ENVELOPES.iter().find(|envelope| {
        let (mark, is_right) = envelope.mark;
        let others = envelope.others.iter().filter(|it| fields.has(ROOT, it));
        envelope.formats.contains(&format)
            && fields.get(ROOT, mark).is_some_and(is_right)
            && fields.root_count() == 2 + others.count()
    })?;
    fields.enter(envelope.session)?;
    Some(envelope.session)
}
