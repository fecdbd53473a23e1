//! Enum-valued policy settings, shared by the configuration file and the API.

use curfew_model::domain::{Alg, JwtTyp, LimitMode, RefreshByExpiredJwt};
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;

/// Defines a string-serialized enum with conversions to and from a domain enum.
macro_rules! string_enum {
    ($(#[$meta:meta])* $names:ident for $type:ty { $( $(#[$variant_meta:meta])* $name:ident = $text:literal is $value:path; )+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        pub enum $names { $( $(#[$variant_meta])* #[serde(rename = $text)] $name ),+ }

        impl From<$names> for $type {
            fn from(name: $names) -> Self {
                match name { $( $names::$name => $value ),+ }
            }
        }

        impl From<$type> for $names {
            fn from(value: $type) -> Self {
                match value { $( $value => Self::$name ),+ }
            }
        }
    };
}

string_enum! {
    /// What happens when a user reaches the limit on active sessions.
    LimitName for LimitMode {
        /// The oldest session is evicted.
        EvictOldest = "evict_oldest" is LimitMode::EvictOldest;
        /// The new session is rejected.
        Reject = "refuse" is LimitMode::Reject;
    }
}

string_enum! {
    /// A signature algorithm, identified by its JOSE name.
    AlgName for Alg {
        /// ECDSA with P-256.
        Es256 = "ES256" is Alg::Es256;
        /// RSA.
        Rs256 = "RS256" is Alg::Rs256;
        /// Ed25519.
        EdDsa = "EdDSA" is Alg::EdDsa;
    }
}

string_enum! {
    /// The `typ` value in the JWT header.
    TypName for JwtTyp {
        /// An access token (RFC 9068).
        AccessToken = "at+jwt" is JwtTyp::AccessToken;
        /// A plain JWT, for libraries that accept no other type.
        Plain = "JWT" is JwtTyp::Plain;
    }
}

/// Whether an expired JWT may be exchanged for a fresh one: `"off"`, `"on"`, `"within"` or
/// `{"within_seconds": N}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Exchange {
    /// A named rule.
    Named(ExchangeName),
    /// For a number of seconds after the JWT has expired.
    Within {
        /// The number of seconds.
        within_seconds: u64,
    },
}

/// The named rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ExchangeName {
    /// Never.
    Off,
    /// As long as the session is active.
    On,
    /// After the JWT expires, for the length of the session's idle timeout, or for one hour if the
    /// session has no idle timeout.
    Within,
}

impl From<Exchange> for RefreshByExpiredJwt {
    fn from(exchange: Exchange) -> Self {
        match exchange {
            Exchange::Named(ExchangeName::Off) => Self::Off,
            Exchange::Named(ExchangeName::On) => Self::On,
            Exchange::Named(ExchangeName::Within) => Self::Within(None),
            Exchange::Within { within_seconds } => {
                Self::Within(Some(within_seconds.saturating_mul(1000)))
            }
        }
    }
}

impl From<RefreshByExpiredJwt> for Exchange {
    fn from(rule: RefreshByExpiredJwt) -> Self {
        match rule {
            RefreshByExpiredJwt::Off => Self::Named(ExchangeName::Off),
            RefreshByExpiredJwt::On => Self::Named(ExchangeName::On),
            RefreshByExpiredJwt::Within(None) => Self::Named(ExchangeName::Within),
            RefreshByExpiredJwt::Within(Some(ms)) => Self::Within {
                within_seconds: ms / 1000,
            },
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WithinSeconds {
    within_seconds: u64,
}

impl<'de> Deserialize<'de> for Exchange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ExchangeVisitor;
        impl<'de> Visitor<'de> for ExchangeVisitor {
            type Value = Exchange;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("off, on, within or {\"within_seconds\": N}")
            }

            fn visit_str<E: Error>(self, name: &str) -> Result<Exchange, E> {
                ExchangeName::deserialize(name.into_deserializer()).map(Exchange::Named)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Exchange, A::Error> {
                let WithinSeconds { within_seconds } =
                    Deserialize::deserialize(MapAccessDeserializer::new(map))?;
                Ok(Exchange::Within { within_seconds })
            }
        }
        deserializer.deserialize_any(ExchangeVisitor)
    }
}
