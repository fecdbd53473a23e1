//! Checks the claims of a JWT.
//!
//! A claim of the wrong type is rejected, never treated as missing. This module does not check
//! signatures.

use super::claims::{AllClaims, CLAIMS_DEPTH_MAX, INTEGER_MAX};
use super::raw_claims::{Claim, RawClaims};
use super::{Audience, Claims, JsonError, Jws, JwtError, Text};
use std::borrow::Cow;

/// The requirements that a JWT's claims must meet.
#[derive(Clone, Copy, Debug)]
pub struct Expect<'a> {
    /// The value that `iss` must match exactly.
    pub issuer: &'a str,
    /// A value that `aud` must contain exactly. `None` accepts any audience.
    pub audience: Option<&'a str>,
    /// The clock skew tolerated for `exp`, `iat`, and `nbf`, in seconds.
    pub leeway_seconds: u64,
    /// The current time, in milliseconds since the epoch.
    pub now_ms: u64,
    /// The maximum lifetime of any JWT that this cluster has issued.
    pub max_ttl_seconds: u64,
    /// Accepts an expired JWT, so that it can be exchanged for a new one. See
    /// [`has_expired`](Expect::has_expired). All other checks stay the same.
    pub allow_expired: bool,
}

impl Expect<'_> {
    /// Checks the types and the values of the claims.
    pub fn check(&self, payload: &[u8], kid: impl Into<Text>) -> Result<Claims, JwtError> {
        self.check_buffer(payload.to_vec(), payload.len(), kid.into())
    }

    /// Like [`check`](Self::check), but also stores the encoded JWT in the claims.
    pub(crate) fn check_and_retain_jwt(&self, jws: Jws<'_>) -> Result<Claims, JwtError> {
        let kid = jws.kid().clone();
        let (buffer, payload_len) = jws.into_buffer();
        self.check_buffer(buffer, payload_len, kid)
    }

    fn check_buffer(
        &self,
        buffer: Vec<u8>,
        payload_len: usize,
        kid: Text,
    ) -> Result<Claims, JwtError> {
        let all = AllClaims::from_decoded(buffer, payload_len)
            .ok_or(JwtError::Claims(JsonError::Malformed))?;
        let raw = RawClaims::parse(all.payload(), CLAIMS_DEPTH_MAX).map_err(JwtError::Claims)?;
        if string_claim(&raw.iss, "iss")? != self.issuer {
            return Err(JwtError::Issuer);
        }
        let audience: Audience = audience_claim(&raw.aud)?
            .iter()
            .map(|name| all.slice_or_copy(name))
            .collect();
        if self
            .audience
            .is_some_and(|expected| !audience.iter().any(|name| *name == expected))
        {
            return Err(JwtError::Audience);
        }
        if raw.cnf != Claim::Absent {
            return Err(JwtError::Bound);
        }
        let client_id = string_claim(&raw.client_id, "client_id")?;
        let claims = Claims {
            session_id: string_claim(&raw.sid, "sid")?
                .parse()
                .map_err(|_| JwtError::Claim("sid"))?,
            rev: integer_claim(&raw.rev, "rev")?,
            user_id: all.slice_or_copy(string_claim(&raw.sub, "sub")?),
            jwt_id: all.slice_or_copy(string_claim(&raw.jti, "jti")?),
            kid,
            issued_at: integer_claim(&raw.iat, "iat")?,
            not_before: if raw.nbf == Claim::Absent {
                None
            } else {
                Some(integer_claim(&raw.nbf, "nbf")?)
            },
            expires_at: integer_claim(&raw.exp, "exp")?,
            audience,
            all: all.with_client_id(client_id),
        };
        self.check_times(&claims)?;
        Ok(claims)
    }

    /// Checks a JWT's timestamps. This is the only check whose result changes over time.
    ///
    /// # Errors
    /// [`JwtError::Life`], [`JwtError::IssuedInFuture`], [`JwtError::NotYet`],
    /// [`JwtError::Expired`].
    pub fn check_times(&self, claims: &Claims) -> Result<(), JwtError> {
        // All values are at most 2^53 seconds, so their milliseconds fit into 64 bits.
        let is_in_future = |seconds: u64| {
            seconds.saturating_mul(1000) > self.now_ms.saturating_add(self.leeway_ms())
        };
        let iat = claims.issued_at;
        let exp = claims.expires_at;
        if exp <= iat || exp - iat > self.max_ttl_seconds {
            return Err(JwtError::Life);
        }
        if is_in_future(iat) {
            return Err(JwtError::IssuedInFuture);
        }
        if claims.not_before.is_some_and(is_in_future) {
            return Err(JwtError::NotYet);
        }
        if self.has_expired(claims) && !self.allow_expired {
            Err(JwtError::Expired)
        } else {
            Ok(())
        }
    }

    /// Whether `exp` has passed, allowing for the leeway. As RFC 7519 section 4.1.4 requires, a JWT
    /// is rejected on or after that time.
    pub fn has_expired(&self, claims: &Claims) -> bool {
        self.now_ms
            >= claims
                .expires_at
                .saturating_mul(1000)
                .saturating_add(self.leeway_ms())
    }

    fn leeway_ms(&self) -> u64 {
        self.leeway_seconds.saturating_mul(1000)
    }
}

/// Reads a claim that must be a non-empty string.
fn string_claim<'a>(claim: &'a Claim<'_>, name: &'static str) -> Result<&'a str, JwtError> {
    match claim {
        Claim::String(text) if !text.is_empty() => Ok(text),
        _ => Err(JwtError::Claim(name)),
    }
}

/// Reads a claim that must be an integer, without a fraction or an exponent.
fn integer_claim(claim: &Claim<'_>, name: &'static str) -> Result<u64, JwtError> {
    match claim {
        Claim::Integer(integer) if *integer <= INTEGER_MAX => Ok(*integer),
        _ => Err(JwtError::Claim(name)),
    }
}

/// Reads `aud`, which must be a string or a non-empty array of strings.
fn audience_claim<'a, 'p>(claim: &'a Claim<'p>) -> Result<&'a [Cow<'p, str>], JwtError> {
    let names = match claim {
        Claim::String(name) => std::slice::from_ref(name),
        Claim::StringArray(names) => names.as_slice(),
        _ => &[],
    };
    if names.is_empty() || names.iter().any(|name| name.is_empty()) {
        Err(JwtError::Claim("aud"))
    } else {
        Ok(names)
    }
}
