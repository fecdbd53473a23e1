//! The claims of a JWT.

use super::{Audience, Text, json};
use crate::SessionId;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// The largest integer that all JSON parsers represent exactly (RFC 8259 section 6).
pub const INTEGER_MAX: u64 = 1 << 53;

/// The claims of a JWT that passed every check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claims {
    /// `sid`, the session.
    pub session_id: SessionId,
    /// `sub`, the user.
    pub user_id: Text,
    /// `rev`, the index of the log entry that created the session. Cutoffs are compared with it.
    pub rev: u64,
    /// The ID of the key that signed the JWT.
    pub kid: Text,
    /// `iat`, in seconds since the epoch.
    pub issued_at: u64,
    /// `nbf`, in seconds since the epoch. Curfew never sets this claim.
    pub not_before: Option<u64>,
    /// `exp`, in seconds since the epoch.
    pub expires_at: u64,
    /// `jti`, the ID of this JWT.
    pub jwt_id: Text,
    /// `aud`, the services that the JWT is for; not empty.
    pub audience: Audience,
    /// All claims in the JWT, including the session's custom claims.
    pub all: AllClaims,
}

impl Claims {
    /// Returns a claim by name, exactly as it appears in the JWT.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.all.get(name)
    }
}

/// Returns the log index of the last session change reflected in these claims, or 0 if the claim is
/// missing or invalid.
pub fn last_change_index(claims: &Map<String, Value>) -> u64 {
    let index = claims.get("curfew_change").and_then(Value::as_u64);
    index.filter(|index| *index <= INTEGER_MAX).unwrap_or(0)
}

/// All claims of a JWT, accessible as a map. The JSON has already been validated. Because most
/// services need only the fields of [`Claims`], the map is built on first use and shared by all
/// clones of a [`Verified`](crate::Verified).
#[derive(Clone, Default)]
pub struct AllClaims {
    /// The JSON payload, optionally followed by the encoded JWT.
    buffer: Arc<str>,
    payload_len: usize,
    /// Stored separately, so that a revocation lookup doesn't have to build the map.
    client_id: Option<Text>,
    map: OnceLock<Map<String, Value>>,
}

impl AllClaims {
    /// Wraps a payload of `payload_len` bytes, optionally followed by the encoded JWT. Returns
    /// `None` if the buffer is not UTF-8. The caller must validate the payload before the claims
    /// are read.
    pub(crate) fn from_decoded(buffer: Vec<u8>, payload_len: usize) -> Option<Self> {
        let buffer = String::from_utf8(buffer)
            .ok()
            .filter(|buffer| buffer.is_char_boundary(payload_len))?;
        Some(Self {
            buffer: buffer.into(),
            payload_len,
            client_id: None,
            map: OnceLock::new(),
        })
    }

    pub(crate) fn with_client_id(&self, client_id: &str) -> Self {
        Self {
            client_id: Some(self.slice_or_copy(client_id)),
            ..self.clone()
        }
    }

    /// Returns the name of the session's application.
    pub(crate) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    pub(super) fn payload(&self) -> &str {
        &self.buffer[..self.payload_len]
    }

    /// Returns the encoded JWT, which is a secret, or an empty string if it was not retained.
    pub(crate) fn jwt(&self) -> &str {
        &self.buffer[self.payload_len..]
    }

    /// Returns `text` as a shared slice of the payload, or as a copy if it had to be unescaped.
    pub(super) fn slice_or_copy(&self, text: &str) -> Text {
        let offset = text
            .as_ptr()
            .addr()
            .wrapping_sub(self.buffer.as_ptr().addr());
        if offset < self.payload_len {
            Text::slice(&self.buffer, offset..offset + text.len())
        } else {
            text.into()
        }
    }
}

impl Deref for AllClaims {
    type Target = Map<String, Value>;

    fn deref(&self) -> &Map<String, Value> {
        self.map.get_or_init(|| {
            json::object(self.payload().as_bytes(), CLAIMS_DEPTH_MAX).unwrap_or_default()
        })
    }
}

impl PartialEq for AllClaims {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for AllClaims {}

impl fmt::Debug for AllClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl Serialize for AllClaims {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

/// The maximum nesting depth of claims, including the outer object.
pub const CLAIMS_DEPTH_MAX: usize = 16;
