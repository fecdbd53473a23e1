//! The cryptography of a node: the cluster secret, session tokens and API keys, signing keys and
//! JWTs, and the cluster's certificate authority.

#![forbid(unsafe_code)]

pub mod ca;
pub mod secret;
pub mod tokens;
