//! Strictly parses the structure and header of a compact JWS. [`VerifyingKey`](super::VerifyingKey)
//! checks the algorithm and the signature.
//!
//! This layer is the same for every algorithm, so public test vectors exercise the production code.
//! It does not depend on the claims, the cluster's keys, or the time.

use super::error::{JWT_MAX_BYTES, JwsError};
use super::{JwtError, Text, json};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

/// The maximum length of a `kid`.
pub const KID_MAX_BYTES: usize = 64;
/// The placeholder for a missing `kid`.
static NO_KID: LazyLock<Text> = LazyLock::new(|| Text::from(""));
const HEADER_DEPTH_MAX: usize = 4;
/// Header fields that would change what the signature covers, where the key comes from, or what the
/// payload is. A token that contains any of them is rejected.
const FORBIDDEN_HEADER_FIELDS: &[&str] = &[
    "crit", "b64", "jwk", "jku", "x5u", "x5c", "zip", "enc", "cty", "p2c",
];

/// A parsed JWS header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Header {
    /// The header as received, in base64url.
    text: String,
    alg: String,
    kid: Option<Text>,
    typ: Option<String>,
}

impl Header {
    fn parse(text: &str) -> Result<Self, JwsError> {
        let fields = json::object(&decode(text)?, HEADER_DEPTH_MAX).map_err(JwsError::Header)?;
        if let Some(name) = FORBIDDEN_HEADER_FIELDS
            .iter()
            .find(|name| fields.contains_key(**name))
        {
            return Err(JwsError::Forbidden(name));
        }
        let alg = string_field(&fields, "alg")?.ok_or(JwsError::Alg)?;
        let kid = string_field(&fields, "kid")?.map(Text::from);
        Ok(Self {
            text: text.to_owned(),
            alg,
            kid,
            typ: string_field(&fields, "typ")?,
        })
    }

    /// The header as received, in base64url.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// The parts of a compact JWS. None of them can be trusted until
/// [`VerifyingKey::check`](super::VerifyingKey::check) succeeds.
pub struct Jws<'a> {
    header: Cow<'a, Header>,
    /// The signing input, `header.payload`, exactly as received.
    pub(super) message: &'a str,
    /// The decoded payload.
    payload: Vec<u8>,
    pub(super) signature: &'a str,
    text: &'a str,
}

/// Omits the signature so that logs never contain a usable token.
impl fmt::Debug for Jws<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jws")
            .field("header", &self.header)
            .finish_non_exhaustive()
    }
}

impl<'a> Jws<'a> {
    /// Parses a JWT, which must have a `kid` and a `typ` of `at+jwt` (RFC 9068 section 4) or `JWT`.
    pub fn parse_jwt(text: &'a str) -> Result<Self, JwtError> {
        Self::parse_jwt_with_cache(text, |_| None)
    }

    /// Like [`parse_jwt`](Self::parse_jwt), but can reuse a cached header. All JWTs signed by a key
    /// have the same header.
    pub fn parse_jwt_with_cache(
        text: &'a str,
        lookup_header: impl FnOnce(&str) -> Option<&'a Header>,
    ) -> Result<Self, JwtError> {
        let jws = Self::parse_with_header_cache(text, lookup_header)?;
        if !has_canonical_tail(jws.signature) {
            return Err(JwsError::Encoding.into());
        }
        if !jws.header.typ.as_deref().is_some_and(is_access_token) {
            return Err(JwtError::Typ);
        }
        if jws.header.kid.as_deref().is_some_and(is_valid_kid) {
            Ok(jws)
        } else {
            Err(JwtError::Kid)
        }
    }

    /// Parses a compact JWS.
    pub fn parse(text: &'a str) -> Result<Self, JwsError> {
        Self::parse_with_header_cache(text, |_| None)
    }

    fn parse_with_header_cache(
        text: &'a str,
        lookup_header: impl FnOnce(&str) -> Option<&'a Header>,
    ) -> Result<Self, JwsError> {
        if text.len() > JWT_MAX_BYTES {
            return Err(JwsError::TooLong);
        }
        let (message, signature) = text.rsplit_once('.').ok_or(JwsError::NotCompact)?;
        let (header, payload) = message.split_once('.').ok_or(JwsError::NotCompact)?;
        // A JWS may have an empty payload. For a JWT, claims validation rejects it.
        if header.is_empty() || signature.is_empty() || !is_base64url(signature) {
            return Err(JwsError::NotCompact);
        }
        let decode_parts = || {
            let header = match lookup_header(header) {
                Some(cached) => Cow::Borrowed(cached),
                None => Cow::Owned(Header::parse(header)?),
            };
            // Reserve space for the encoded JWT, which `into_buffer` appends.
            let mut bytes = Vec::with_capacity(payload.len() + text.len());
            URL_SAFE_NO_PAD
                .decode_vec(payload, &mut bytes)
                .map_err(|_| JwsError::Encoding)?;
            Ok(Self {
                header,
                message,
                payload: bytes,
                signature,
                text,
            })
        };
        // Successful decoding implies valid base64url, so check the characters only after a
        // failure. An invalid character takes precedence over other errors.
        decode_parts().map_err(|error| {
            if [header, payload].into_iter().all(is_base64url) {
                error
            } else {
                JwsError::NotCompact
            }
        })
    }

    /// Returns the parsed header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the key ID, which is never empty after [`parse_jwt`](Self::parse_jwt).
    pub fn kid(&self) -> &Text {
        self.header.kid.as_ref().unwrap_or(&NO_KID)
    }

    /// The header's `alg` field.
    pub fn alg(&self) -> &str {
        &self.header.alg
    }

    /// The decoded payload.
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Returns a buffer containing the payload followed by the encoded JWS, and the payload's
    /// length.
    pub(super) fn into_buffer(mut self) -> (Vec<u8>, usize) {
        let payload_len = self.payload.len();
        self.payload.extend_from_slice(self.text.as_bytes());
        (self.payload, payload_len)
    }
}

/// Avoids short-circuiting so that the loop can be vectorized.
fn is_base64url(part: &str) -> bool {
    part.bytes().fold(true, |valid, byte| {
        valid & (byte.is_ascii_alphanumeric() | (byte == b'-') | (byte == b'_'))
    })
}

/// Returns whether the unused trailing bits of a base64url string are zero.
fn has_canonical_tail(part: &str) -> bool {
    let rest = &part.as_bytes()[part.len() / 4 * 4..];
    URL_SAFE_NO_PAD.decode_slice(rest, &mut [0; 3]).is_ok()
}

/// Decodes base64url, rejecting padding and nonzero trailing bits.
fn decode(part: &str) -> Result<Vec<u8>, JwsError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| JwsError::Encoding)
}

fn string_field(
    header: &Map<String, Value>,
    name: &'static str,
) -> Result<Option<String>, JwsError> {
    match header.get(name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(_) => Err(JwsError::Member(name)),
    }
}

/// Returns whether `typ` is one that Curfew issues. Media types are case-insensitive.
fn is_access_token(typ: &str) -> bool {
    ["at+jwt", "application/at+jwt", "JWT"]
        .iter()
        .any(|allowed| typ.eq_ignore_ascii_case(allowed))
}

/// Whether a `kid` has the allowed form. Check this before any lookup (RFC 8725 section 3.10).
pub(crate) fn is_valid_kid(kid: &str) -> bool {
    (1..=KID_MAX_BYTES).contains(&kid.len()) && is_base64url(kid)
}
