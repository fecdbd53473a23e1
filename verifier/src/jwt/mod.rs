//! Checks one JWT by the strict rules of RFC 7515, 7519, 8725 and 9068. The nodes and every service
//! use this same code.
//!
//! Only this module and `keys` use `jsonwebtoken`. The caller passes in the keys, the time and the
//! expectations: this module reads no clock and no network, and does not know whether a session is
//! active. Its rules are in verifier/docs/feed-protocol.md. They are stricter than those of that library,
//! which accepts an unknown `crit`, any `typ`, an array as `iss` and more.

mod claims;
mod error;
mod expect;
mod json;
mod jws;
mod read;
mod text;
mod verifying_key;

#[cfg(test)]
mod wycheproof;

pub(crate) use claims::last_change;
pub use claims::{AllClaims, CLAIMS_DEPTH_MAX, Claims, INTEGER_MAX};
pub use error::{JWT_MAX_BYTES, JwsError, JwtError};
pub use expect::Expect;
pub use json::{JsonError, object};
pub(crate) use jws::is_kid;
pub use jws::{Header, Jws, KID_MAX_BYTES};
pub(crate) use read::check_object;
pub use text::{Audience, Text};
pub use verifying_key::{JwkError, VerifyingKey};
