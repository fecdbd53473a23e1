//! Standard OAuth and JWK routes for clients that are configured with only a JWT's issuer:
//! metadata, public keys, introspection, and revocation.

mod direct_clients;
pub(crate) mod endpoints;
pub(crate) mod jwks;
