//! Keys, credentials, and values encrypted with the cluster secret.

mod api_keys;
pub(crate) mod compromise;
mod encrypted_values;
mod invitations;
mod rewrap;
mod signing_keys;
