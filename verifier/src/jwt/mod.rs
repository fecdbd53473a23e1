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
pub use claims::{AllClaims, Claims};
pub use error::{JWT_MAX_BYTES, JwsError, JwtError};
pub use json::JsonError;
pub(crate) use jws::is_kid;
pub(crate) use read::check_object;
pub use text::{Audience, Text};
pub use verifying_key::JwkError;

#[doc(hidden)]
pub use claims::{CLAIMS_DEPTH_MAX, INTEGER_MAX};
#[doc(hidden)]
pub use expect::Expect;
#[doc(hidden)]
pub use json::object;
#[doc(hidden)]
pub use jws::{Header, Jws, KID_MAX_BYTES};
#[doc(hidden)]
pub use verifying_key::VerifyingKey;
