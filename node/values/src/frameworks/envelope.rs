//! The envelope that some stores wrap around a session: an object with the session in one field and
//! timestamps in the others. An object with any other field is itself a session, and its content
//! may be user input.

use crate::fields::{Fields, ROOT, Value};
use crate::formats::Format;

pub(super) const ACTIX: &str = "state";
pub(super) const ADONIS: &str = "message";
pub(super) const AIOHTTP: &str = "session";
pub(super) const KEYV: &str = "value";
pub(super) const PYRAMID: &str = "m";
pub(super) const TOWER: &str = "1";

struct Envelope {
    /// The field that contains the session.
    session: &'static str,
    formats: &'static [Format],
    /// A required field and a predicate for its value.
    marker: (&'static str, fn(Value) -> bool),
    optional_fields: &'static [&'static str],
}

const NODE: &[Format] = &[Format::Json];
const PYTHON: &[Format] = &[Format::Json, Format::Msgpack, Format::Pickle];

const ENVELOPES: &[Envelope] = &[
    Envelope {
        session: ADONIS,
        formats: NODE,
        marker: ("purpose", |value| matches!(value, Value::Text(_))),
        optional_fields: &["expiryDate"],
    },
    // Keyv and cache-manager. `expires` is null if the entry never expires.
    Envelope {
        session: KEYV,
        formats: NODE,
        marker: ("expires", |value| {
            value.is_timestamp() || value == Value::Null
        }),
        optional_fields: &[],
    },
    // hapi's cache, where yar stores sessions.
    Envelope {
        session: "item",
        formats: NODE,
        marker: ("stored", |value| value.is_timestamp()),
        optional_fields: &["ttl"],
    },
    Envelope {
        session: AIOHTTP,
        formats: PYTHON,
        marker: ("created", |value| value.is_timestamp()),
        optional_fields: &[],
    },
    Envelope {
        session: PYRAMID,
        formats: PYTHON,
        marker: ("c", |value| value.is_timestamp()),
        optional_fields: &["t", "v", "x"],
    },
    // actix-session 0.12 and later.
    Envelope {
        session: ACTIX,
        formats: &[Format::Json],
        marker: ("v", |value| value == Value::Integer(1)),
        optional_fields: &[],
    },
    // tower-sessions writes a list: the binary session ID, the data, and the expiry.
    Envelope {
        session: TOWER,
        formats: &[Format::Msgpack],
        marker: ("0", |value| matches!(value, Value::Other | Value::Bytes(_))),
        optional_fields: &["2"],
    },
];

/// Descends into the envelope's session field and returns its name, or `None` without an envelope.
pub(super) fn open(format: Format, fields: &mut Fields) -> Option<&'static str> {
    let envelope = ENVELOPES.iter().find(|envelope| {
        let (marker, is_valid) = envelope.marker;
        let optional = envelope
            .optional_fields
            .iter()
            .filter(|name| fields.has(ROOT, name));
        envelope.formats.contains(&format)
            && fields.get(ROOT, marker).is_some_and(is_valid)
            && fields.root_count() == 2 + optional.count()
    })?;
    fields.enter(envelope.session)?;
    Some(envelope.session)
}
