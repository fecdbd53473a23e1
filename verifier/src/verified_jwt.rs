//! An accepted JWT.

use crate::jwt::Claims;
use crate::seen::CachedJwt;
use std::fmt;
use std::sync::Arc;

/// A JWT that the verifier accepted. Clones share the claims.
#[derive(Clone)]
pub struct Verified(pub(crate) Arc<CachedJwt>);

impl Verified {
    /// The claims of the JWT.
    pub fn claims(&self) -> &Claims {
        &self.0.claims
    }
}

impl PartialEq for Verified {
    fn eq(&self, other: &Self) -> bool {
        self.claims() == other.claims()
    }
}

impl Eq for Verified {}

impl fmt::Debug for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Verified").field(self.claims()).finish()
    }
}
