//! Session tokens, API keys, JWTs, and the keys that sign and verify JWTs.
//!
//! This is the only module that uses `jsonwebtoken`, for signatures and JWKs. Callers pass in keys,
//! time and random bytes. Nothing here reads a clock, a disk or the network, and nothing here knows
//! whether a session is active.
//!
//! `curfew_verifier::jwt` defines the validation rules that nodes and verifiers share. This module
//! adds the node-specific checks: whether the signing key is still valid, and whether this node
//! minted the JWT.

mod api_key;
mod der;
mod foreign;
mod keys;
mod make;
mod mint;
mod private;
mod public;
mod refresh_token;
mod session_token;
mod verify;

#[cfg(test)]
mod attacks;
#[cfg(test)]
mod differential;
#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod vectors;

pub use api_key::{API_KEY_PREFIX, api_key_of, hash_key, keys_equal};
pub use curfew_verifier::jwt::{Expect, JwtError};
pub use foreign::{ForeignError, ForeignJwt, ForeignKeys};
pub use keys::{SigningKeyError, SigningKeys};
pub use make::{first_keyring, make_key};
pub use mint::{HeldJwt, MINTED_MAX_BYTES, Mint, MintError, Minted, RESERVED_CLAIMS, said_of};
pub use refresh_token::{RefreshToken, hash_of_secret};
pub use session_token::{SessionToken, hash_of_key, hash_of_presented, nobodys_id};
pub use verify::{Unproven, VerifiedJwt, VerifyError, claimed_session};
