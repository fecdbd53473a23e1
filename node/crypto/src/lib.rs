//! Cryptography for nodes: the cluster secret, session tokens, API keys, signing keys, JWTs, and
//! the cluster's certificate authority.

#![forbid(unsafe_code)]

pub mod ca;
pub mod secret;
pub mod tokens;
