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
mod keygen;
mod mint;
mod private_key;
mod provider_jwt;
mod public_key;
mod refresh_token;
mod session_token;
mod signing_keys;
mod verify;

#[cfg(test)]
mod attacks;
#[cfg(test)]
mod differential_tests;
#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod test_vectors;

pub use api_key::{API_KEY_PREFIX, encode_api_key, hash_api_key, keys_equal};
pub use curfew_verifier::jwt::{Expect, JwtError};
pub use keygen::{generate_signing_key, initial_keyring};
pub use mint::{
    JwtContent, MINTED_JWT_MAX_BYTES, MintError, MintParams, MintedJwt, PresentedJwt,
    RESERVED_CLAIMS, introspection_claims,
};
pub use provider_jwt::{ProviderJwt, ProviderJwtError, ProviderKeySet};
pub use refresh_token::{RefreshToken, hash_session_secret};
pub use session_token::{SessionToken, hash_browser_id, hash_presented_token, hash_session_key};
pub use signing_keys::{SigningKeyError, SigningKeys};
pub use verify::{UnverifiedJwt, VerifiedJwt, VerifyError, unverified_session_id};
