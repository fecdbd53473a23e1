//! Keys, credentials, and values encrypted with the cluster secret.

mod api_keys;
mod encrypted;
mod invitations;
mod keys;
mod rewrap;
pub(crate) mod stolen;
