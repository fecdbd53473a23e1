//! The keys and credentials of the cluster.

pub(crate) mod api_key;
pub(crate) mod ca;
pub(crate) mod invitation;
pub(crate) mod keyring;
pub(crate) mod sealed_secret;
