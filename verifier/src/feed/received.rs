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
    #[serde(rename = "now", deserialize_with = "moment")]
    pub(super) now_ms: u64,
}

impl FreshnessFields {
    pub(super) fn boot(&self) -> &str {
        &self.boot
    }

    pub(super) fn t_ms(&self) -> u64 {
        self.t_ms
    }

    pub(super) fn beat(self) -> Beat {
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
    ($name:ident { $($(#[$of_member:meta])* $member:ident: $type:ty,)* }) => {
        #[derive(Debug)]
        pub(super) struct $name {
            $(pub(super) $member: $type,)*
            pub(super) freshness_fields: FreshnessFields,
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                #[derive(Deserialize)]
                struct Flat {
                    $($(#[$of_member])* $member: $type,)*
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
                    #[serde(rename = "now", deserialize_with = "moment")]
                    now_ms: u64,
                }
                let Flat { $($member,)* index, fresh, staleness_ms, max_staleness_ms, boot, t_ms, now_ms } = Flat::deserialize(from)?;
                Ok(Self { $($member,)* freshness_fields: FreshnessFields { index, fresh, staleness_ms, max_staleness_ms, boot, t_ms, now_ms } })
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
    pub(super) revocations: Vec<Listed>,
}

with_freshness!(List {
    revocations: Vec<Listed>,
    #[serde(deserialize_with = "position")]
    position: Position,
    nonce: Option<String>,
    next_cursor: Option<String>,
});

with_freshness!(Acked { nonce: Option<String>, });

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
pub(super) struct Listed {
    pub(super) at_ms: u64,
    pub(super) what: RevocationOrChange,
}

#[derive(Debug)]
pub(super) enum RevocationOrChange {
    Revocation(Revocation),
    Change(Change),
}

/// The JSON representation of a revocation.
#[derive(Deserialize)]
struct Flat {
    /// Required only for the `change` scope.
    #[serde(default, deserialize_with = "optional_integer")]
    index: Option<u64>,
    scope: String,
    session_id: Option<String>,
    user_id: Option<String>,
    #[serde(default, deserialize_with = "optional_integer")]
    rev_below: Option<u64>,
    except_session_id: Option<String>,
    kid: Option<String>,
    reason: Option<String>,
    #[serde(deserialize_with = "moment")]
    at: u64,
    #[serde(deserialize_with = "moment")]
    until: u64,
}

/// Deserializes a [`RawRevocation`] from an object only. The derived implementation would also
/// accept an array.
struct FlatObject;

impl<'de> Visitor<'de> for FlatObject {
    type Value = Flat;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a revocation")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Flat, A::Error> {
        Flat::deserialize(MapAccessDeserializer::new(map))
    }
}

impl<'de> Deserialize<'de> for Listed {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let flat = from.deserialize_map(FlatObject)?;
        let (at_ms, reason) = (flat.at, flat.reason.clone());
        let keep_ms = flat
            .until
            .checked_sub(flat.at)
            .ok_or_else(|| D::Error::custom("a revocation ends before it was made"))?;
        let unusable = |what| D::Error::custom(format!("a revocation without a usable {what}"));
        let what = if flat.scope == "change" {
            RevocationOrChange::Change(Change {
                session_id: session(flat.session_id.as_deref())
                    .ok_or("session_id")
                    .map_err(unusable)?,
                index: flat.index.ok_or("index").map_err(unusable)?,
                keep_ms,
            })
        } else {
            RevocationOrChange::Revocation(Revocation {
                scope: flat.scope().map_err(unusable)?,
                reason,
                keep_ms,
            })
        };
        Ok(Self { at_ms, what })
    }
}

impl Flat {
    /// Parses the scope. The error is the name of the missing or invalid field.
    fn scope(self) -> Result<Scope, &'static str> {
        match self.scope.as_str() {
            "session" => session(self.session_id.as_deref())
                .map(Scope::Session)
                .ok_or("session_id"),
            "user" => Ok(Scope::User {
                user_id: self.user_id.ok_or("user_id")?,
                rev_below: self.rev_below.ok_or("rev_below")?,
                except: match self.except_session_id {
                    None => None,
                    text => Some(session(text.as_deref()).ok_or("except_session_id")?),
                },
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

fn session(text: Option<&str>) -> Option<crate::SessionId> {
    text?.parse().ok()
}

fn integer<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    optional_integer(from)?.ok_or_else(|| D::Error::custom("null in place of an integer"))
}

fn optional_integer<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    match Option::deserialize(from)? {
        Some(integer) if integer > INTEGER_MAX => Err(D::Error::custom("an integer above 2^53")),
        integer => Ok(integer),
    }
}

fn moment<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    unix_ms(&String::deserialize(from)?)
        .ok_or_else(|| D::Error::custom("not a time such as 2026-01-01T10:00:00.000Z"))
}

/// Parses a UTC timestamp. The format is checked first, because `jiff` also accepts leap seconds
/// and other ISO 8601 forms.
fn unix_ms(text: &str) -> Option<u64> {
    const LONGEST: &[u8] = b"0000-00-00T00:00:00.000000000";
    let text = text.strip_suffix('Z')?;
    let fits = |(byte, form): (u8, &u8)| byte == *form || (*form == b'0' && byte.is_ascii_digit());
    let has_form = matches!(text.len(), 19 | 21..=29) && text.bytes().zip(LONGEST).all(fits);
    if !has_form || &text[17..19] == "60" {
        return None;
    }
    let since = text.parse::<DateTime>().ok()?.duration_since(EPOCH);
    u64::try_from(Duration::try_from(since).ok()?.as_millis()).ok()
}

fn position<'de, D: Deserializer<'de>>(from: D) -> Result<Position, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}
