//! Parses messages from a node. Unknown fields are ignored, but an unreadable revocation is always
//! an error and is never skipped.

use super::position::Position;
use crate::freshness::Beat;
use crate::jwt::INTEGER_MAX;
use crate::memory::{Change, Revocation, Scope};
use jiff::civil::DateTime;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::time::Duration;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The fields of a heartbeat, which also appear in `hello`, the list, and acknowledgement
/// responses.
#[derive(Deserialize, Debug)]
pub(super) struct FreshnessFields {
    #[serde(deserialize_with = "integer")]
    pub(super) index: u64,
    fresh: bool,
    #[serde(deserialize_with = "integer")]
    staleness_ms: u64,
    #[serde(deserialize_with = "integer")]
    max_staleness_ms: u64,
    boot: String,
    #[serde(deserialize_with = "integer")]
    t_ms: u64,
    /// Cluster time, in milliseconds since the epoch.
    #[serde(rename = "now", deserialize_with = "timestamp")]
    pub(super) now_ms: u64,
}

impl FreshnessFields {
    pub(super) fn boot_id(&self) -> &str {
        &self.boot
    }

    pub(super) fn t_ms(&self) -> u64 {
        self.t_ms
    }

    pub(super) fn into_heartbeat(self) -> Beat {
        let Self {
            fresh,
            staleness_ms,
            max_staleness_ms,
            boot,
            t_ms,
            ..
        } = self;
        Beat {
            boot,
            t_ms,
            staleness_ms,
            max_staleness_ms,
            fresh,
        }
    }
}

/// Defines a message that includes the heartbeat fields.
///
/// `#[serde(flatten)]` would have the same effect, but it buffers every unknown field first, which
/// takes twenty times the space.
macro_rules! with_freshness {
    ($name:ident { $($(#[$attr:meta])* $field:ident: $type:ty,)* }) => {
        #[derive(Debug)]
        pub(super) struct $name {
            $(pub(super) $field: $type,)*
            pub(super) freshness_fields: FreshnessFields,
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                #[derive(Deserialize)]
                struct Flattened {
                    $($(#[$attr])* $field: $type,)*
                    #[serde(deserialize_with = "integer")]
                    index: u64,
                    fresh: bool,
                    #[serde(deserialize_with = "integer")]
                    staleness_ms: u64,
                    #[serde(deserialize_with = "integer")]
                    max_staleness_ms: u64,
                    boot: String,
                    #[serde(deserialize_with = "integer")]
                    t_ms: u64,
                    #[serde(rename = "now", deserialize_with = "timestamp")]
                    now_ms: u64,
                }
                let Flattened { $($field,)* index, fresh, staleness_ms, max_staleness_ms, boot, t_ms, now_ms } = Flattened::deserialize(deserializer)?;
                Ok(Self { $($field,)* freshness_fields: FreshnessFields { index, fresh, staleness_ms, max_staleness_ms, boot, t_ms, now_ms } })
            }
        }
    };
}

with_freshness!(Hello {
    subscriber: String,
    cluster: String,
    nonce: Option<String>,
    #[serde(deserialize_with = "integer")]
    heartbeat_ms: u64,
});

/// The revocations of one log entry.
#[derive(Deserialize, Debug)]
pub(super) struct Entry {
    #[serde(deserialize_with = "integer")]
    pub(super) index: u64,
    pub(super) revocations: Vec<FeedItem>,
}

with_freshness!(ListResponse {
    revocations: Vec<FeedItem>,
    #[serde(deserialize_with = "position")]
    position: Position,
    nonce: Option<String>,
    next_cursor: Option<String>,
});

with_freshness!(AckResponse { nonce: Option<String>, });

#[derive(Deserialize, Debug)]
pub(super) struct Resync {
    #[serde(deserialize_with = "position")]
    pub(super) position: Position,
}

#[derive(Deserialize, Debug)]
pub(super) struct Confirm {
    #[serde(deserialize_with = "integer")]
    pub(super) index: u64,
}

/// A revocation or session change, with its timestamp.
#[derive(Debug)]
pub(super) struct FeedItem {
    pub(super) at_ms: u64,
    pub(super) kind: RevocationOrChange,
}

#[derive(Debug)]
pub(super) enum RevocationOrChange {
    Revocation(Revocation),
    Change(Change),
}

/// The JSON representation of a revocation.
#[derive(Deserialize)]
struct RawRevocation {
    /// Required only for the `change` scope.
    #[serde(default, deserialize_with = "optional_integer")]
    index: Option<u64>,
    scope: String,
    session_id: Option<String>,
    user_id: Option<String>,
    application: Option<String>,
    #[serde(default, deserialize_with = "optional_integer")]
    rev_below: Option<u64>,
    except_session_id: Option<String>,
    kid: Option<String>,
    reason: Option<String>,
    #[serde(deserialize_with = "timestamp")]
    at: u64,
    #[serde(deserialize_with = "timestamp")]
    until: u64,
}

/// Deserializes a [`RawRevocation`] from an object only. The derived implementation would also
/// accept an array.
struct RevocationVisitor;

impl<'de> Visitor<'de> for RevocationVisitor {
    type Value = RawRevocation;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a revocation")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawRevocation, A::Error> {
        RawRevocation::deserialize(MapAccessDeserializer::new(map))
    }
}

impl<'de> Deserialize<'de> for FeedItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = deserializer.deserialize_map(RevocationVisitor)?;
        let at_ms = raw.at;
        let reason = raw.reason.clone();
        let keep_ms = raw
            .until
            .checked_sub(raw.at)
            .ok_or_else(|| D::Error::custom("a revocation ends before it was made"))?;
        let invalid_field =
            |field| D::Error::custom(format!("a revocation without a usable {field}"));
        let kind = if raw.scope == "change" {
            RevocationOrChange::Change(Change {
                session_id: parse_session_id(raw.session_id.as_deref())
                    .ok_or("session_id")
                    .map_err(invalid_field)?,
                index: raw.index.ok_or("index").map_err(invalid_field)?,
                keep_ms,
            })
        } else {
            RevocationOrChange::Revocation(Revocation {
                scope: raw.into_scope().map_err(invalid_field)?,
                reason,
                keep_ms,
            })
        };
        Ok(Self { at_ms, kind })
    }
}

impl RawRevocation {
    /// Parses the scope. The error is the name of the missing or invalid field.
    fn into_scope(self) -> Result<Scope, &'static str> {
        match self.scope.as_str() {
            "session" => parse_session_id(self.session_id.as_deref())
                .map(Scope::Session)
                .ok_or("session_id"),
            "user" => Ok(Scope::User {
                user_id: self.user_id.ok_or("user_id")?,
                rev_below: self.rev_below.ok_or("rev_below")?,
                except: match self.except_session_id {
                    None => None,
                    text => Some(parse_session_id(text.as_deref()).ok_or("except_session_id")?),
                },
            }),
            "application" => Ok(Scope::Application {
                application: self.application.ok_or("application")?,
                rev_below: self.rev_below.ok_or("rev_below")?,
            }),
            "all" => Ok(Scope::All {
                rev_below: self.rev_below.ok_or("rev_below")?,
            }),
            "key" => Ok(Scope::Key {
                kid: self.kid.ok_or("kid")?,
            }),
            _ => Err("scope"),
        }
    }
}

fn parse_session_id(text: Option<&str>) -> Option<crate::SessionId> {
    text?.parse().ok()
}

fn integer<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    optional_integer(deserializer)?.ok_or_else(|| D::Error::custom("null in place of an integer"))
}

fn optional_integer<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match Option::deserialize(deserializer)? {
        Some(integer) if integer > INTEGER_MAX => Err(D::Error::custom("an integer above 2^53")),
        integer => Ok(integer),
    }
}

fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    parse_unix_ms(&String::deserialize(deserializer)?)
        .ok_or_else(|| D::Error::custom("not a time such as 2026-01-01T10:00:00.000Z"))
}

/// Parses a UTC timestamp. The format is checked first, because `jiff` also accepts leap seconds
/// and other ISO 8601 forms.
fn parse_unix_ms(text: &str) -> Option<u64> {
    const TEMPLATE: &[u8] = b"0000-00-00T00:00:00.000000000";
    let text = text.strip_suffix('Z')?;
    let matches_template = |(byte, expected): (u8, &u8)| {
        byte == *expected || (*expected == b'0' && byte.is_ascii_digit())
    };
    let is_well_formed =
        matches!(text.len(), 19 | 21..=29) && text.bytes().zip(TEMPLATE).all(matches_template);
    if !is_well_formed || &text[17..19] == "60" {
        return None;
    }
    let since_epoch = text.parse::<DateTime>().ok()?.duration_since(EPOCH);
    u64::try_from(Duration::try_from(since_epoch).ok()?.as_millis()).ok()
}

fn position<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Position, D::Error> {
    String::deserialize(deserializer)?
        .parse()
        .map_err(D::Error::custom)
}
