//! IDs and hashes. Each kind has its own type, so that they cannot be mixed up.

use crate::codec::ByteArray;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Identifies a node within its cluster. The operator chooses the ID, and it is never reused.
pub type NodeId = u64;

/// An index into the replicated log.
pub type LogIndex = u64;

/// Why a string is not a valid ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidId(pub &'static str);

/// Implements `Display`, `Debug`, and `FromStr` for an ID that is formatted as a prefix followed by
/// base64url.
macro_rules! public_id {
    ($id:ident, $prefix:expr, $error:literal) => {
        impl std::fmt::Display for $id {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str($prefix)?;
                $crate::domain::basic::ids::write_base64(&self.0, f)
            }
        }

        impl std::fmt::Debug for $id {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }

        impl std::str::FromStr for $id {
            type Err = $crate::domain::InvalidId;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let bytes = text
                    .strip_prefix($prefix)
                    .and_then($crate::domain::basic::ids::decode_exact);
                bytes.map(Self).ok_or($crate::domain::InvalidId($error))
            }
        }
    };
}
pub(crate) use public_id;

pub(crate) fn write_base64(bytes: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
}

pub const SESSION_ID_PREFIX: &str = "ses_";
/// The prefix of every session token. Secret scanners look for it.
pub const SESSION_TOKEN_PREFIX: &str = "cft_";

/// The public identifier of a session: 128 random bits, unrelated to its token.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(#[serde(with = "ByteArray")] pub [u8; 16]);

public_id!(
    SessionId,
    SESSION_ID_PREFIX,
    "a session ID must be ses_ followed by 22 base64url characters"
);

/// The SHA-256 of a session token. The token itself is never stored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(#[serde(with = "ByteArray")] pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(..)")
    }
}

/// The hash of an application and one of its browser IDs. The ID itself is never stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrowserHash(#[serde(with = "ByteArray")] pub [u8; 16]);

impl fmt::Debug for BrowserHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BrowserHash(..)")
    }
}

/// The SHA-256 hash of an API key secret or invitation secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretHash(pub [u8; 32]);

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(..)")
    }
}

/// A random 128-bit command ID. A command that is retried with the same ID is applied only once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct CommandId(#[serde(with = "ByteArray")] pub [u8; 16]);

/// A random ID for a data directory. Unlike the node ID, it changes when a node's disk is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct StoreUuid(pub [u8; 16]);

impl fmt::Display for StoreUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            if matches!(index, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for StoreUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for StoreUuid {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let error = InvalidId("a store UUID must be 32 hexadecimal digits in groups of 8-4-4-4-12");
        let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b'-').collect();
        if digits.len() != 32 || !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(error);
        }
        let mut bytes = [0; 16];
        for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
            let pair = std::str::from_utf8(pair).map_err(|_| error.clone())?;
            *byte = u8::from_str_radix(pair, 16).map_err(|_| error.clone())?;
        }
        let uuid = Self(bytes);
        if uuid.to_string() == text.to_ascii_lowercase() {
            Ok(uuid)
        } else {
            Err(error)
        }
    }
}

/// The SHA-256 of a node's public key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeKeyHash(pub [u8; 32]);

impl fmt::Debug for NodeKeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, ..] = self.0;
        write!(f, "{a:02x}{b:02x}{c:02x}{d:02x}")
    }
}

/// A random, nonzero ID that is chosen when a cluster forms. It is displayed as eight hexadecimal
/// digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterId(pub u32);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClusterId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let error =
            InvalidId("a cluster ID must be eight lowercase hexadecimal digits, not all zero");
        parse_hex_u32(text)
            .filter(|id| *id != 0)
            .map(Self)
            .ok_or(error)
    }
}

/// A position in the replicated log of one cluster, such as `7f3ac210.4711`. Clients treat it as
/// opaque.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Position {
    pub cluster: ClusterId,
    pub index: LogIndex,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cluster, self.index)
    }
}

impl FromStr for Position {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let error = InvalidId(
            "a position must be a cluster ID, a dot, and a decimal log index, as in 7f3ac210.4711",
        );
        let (cluster, index) = text.split_once('.').ok_or_else(|| error.clone())?;
        let is_canonical =
            index == "0" || (!index.starts_with('0') && index.bytes().all(|b| b.is_ascii_digit()));
        if !is_canonical {
            return Err(error);
        }
        // No cluster has the ID zero, but treat such a position as belonging to another cluster
        // rather than as malformed.
        let cluster = parse_hex_u32(cluster)
            .map(ClusterId)
            .ok_or_else(|| error.clone())?;
        Ok(Self {
            cluster,
            index: index.parse().map_err(|_| error)?,
        })
    }
}

/// Parses exactly eight lowercase hexadecimal digits.
fn parse_hex_u32(text: &str) -> Option<u32> {
    let well_formed = text.len() == 8
        && text
            .bytes()
            .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
    if well_formed {
        u32::from_str_radix(text, 16).ok()
    } else {
        None
    }
}

/// Decodes unpadded base64url into exactly `N` bytes. Returns `None` for any other input, including
/// input with nonzero trailing bits.
pub fn decode_exact<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (URL_SAFE_NO_PAD.decode_slice(text, &mut bytes) == Ok(N)).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ids_round_trip_through_strings(session: [u8; 16], store: [u8; 16], cluster in 1u32.., index: u64) {
            prop_assert_eq!(SessionId(session).to_string().parse(), Ok(SessionId(session)));
            prop_assert_eq!(StoreUuid(store).to_string().parse(), Ok(StoreUuid(store)));
            let position = Position { cluster: ClusterId(cluster), index };
            prop_assert_eq!(position.to_string().parse(), Ok(position));
        }

        #[test]
        fn parsing_never_panics(text in ".*") {
            let _ = text.parse::<SessionId>();
            let _ = text.parse::<StoreUuid>();
            let _ = text.parse::<Position>();
        }
    }

    #[test]
    fn rejects_non_canonical_ids() {
        for invalid in [
            "",
            "7f3ac210",
            "7f3ac210.",
            "7f3ac210.01",
            "7F3AC210.1",
            "7f3ac210.+1",
            "7f3ac210.1 ",
        ] {
            assert!(
                invalid.parse::<Position>().is_err(),
                "{invalid:?} was accepted as a position"
            );
        }
        assert!(
            "00000000".parse::<ClusterId>().is_err(),
            "zero is not a valid cluster ID"
        );
        assert_eq!(
            "00000000.1".parse(),
            Ok(Position {
                cluster: ClusterId(0),
                index: 1
            }),
            "a position of another cluster"
        );
        // The last character of 16 bytes in base64url has four unused bits, which must be zero.
        assert!("ses_AAAAAAAAAAAAAAAAAAAAAB".parse::<SessionId>().is_err());
    }
}
