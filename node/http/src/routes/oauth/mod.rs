//! The routes for clients that know only the issuer of a JWT: its metadata, its public keys,
//! introspection and revocation. They follow the standards of OAuth and JWK.

pub(crate) mod endpoints;
pub(crate) mod jwks;
