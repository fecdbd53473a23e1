//! Keys, credentials, and what the cluster secret encrypts.

mod api_keys;
mod encrypted;
mod invitations;
mod keys;
mod rewrap;
pub(crate) mod stolen;
