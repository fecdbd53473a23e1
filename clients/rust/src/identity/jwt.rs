//! A JWT and its decoded claims.

use curfew_verifier::jwt::{Claims, Expect, Jws};
use serde::Deserialize;
use std::sync::Arc;

pub(crate) struct Jwt {
    pub(crate) encoded: String,
    pub(crate) claims: Claims,
}

impl Jwt {
    pub(crate) fn new(encoded: &str, claims: Claims) -> Arc<Self> {
        Arc::new(Self {
            encoded: encoded.to_owned(),
            claims,
        })
    }

    /// Returns `None` unless this is a Curfew JWT for `audience`. The signature, issuer, and
    /// timestamps are not checked, so the claims can be trusted only if the JWT came from a node.
    pub(crate) fn decode_unverified(encoded: &str, audience: Option<&str>) -> Option<Arc<Self>> {
        #[derive(Deserialize)]
        struct Origin {
            iss: String,
        }

        let jws = Jws::parse_jwt(encoded).ok()?;
        let origin: Origin = serde_json::from_slice(jws.payload()).ok()?;
        let expected = Expect {
            issuer: &origin.iss,
            audience,
            leeway_seconds: 0,
            now_ms: u64::MAX,
            max_ttl_seconds: u64::MAX,
            allow_expired: true,
        };
        let claims = expected.check(jws.payload(), jws.kid().clone()).ok()?;
        Some(Self::new(encoded, claims))
    }
}
