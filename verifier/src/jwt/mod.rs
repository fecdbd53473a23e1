//! Validates a JWT strictly according to RFC 7515, 7519, 8725, and 9068. Nodes and verifiers share
//! this code.
//!
//! Only this module and `keys` use `jsonwebtoken`. The caller supplies the keys, the time, and the
//! expected claims: this module does not read a clock, use the network, or know whether a session
//! is active. Its rules are documented in verifier/docs/feed-protocol.md. They are stricter than
//! those of `jsonwebtoken`, which accepts any `typ`, among other things.

mod claims;
mod error;
mod json;
mod jws;
mod raw_claims;
mod text;
mod validation;
mod verifying_key;

#[cfg(test)]
mod wycheproof;

pub use claims::{AllClaims, Claims};
pub use error::{JWT_MAX_BYTES, JwsError, JwtError};
pub use json::JsonError;
pub(crate) use jws::is_valid_kid;
pub(crate) use raw_claims::check_object;
pub use text::{Audience, Text};
pub use verifying_key::JwkError;

#[doc(hidden)]
pub use claims::{CLAIMS_DEPTH_MAX, INTEGER_MAX, last_change_index};
#[doc(hidden)]
pub use json::object;
#[doc(hidden)]
pub use jws::{Header, Jws, KID_MAX_BYTES};
#[doc(hidden)]
pub use validation::Expect;
#[doc(hidden)]
pub use verifying_key::VerifyingKey;
