//! Routes for the cluster's own key material: its CA, signing keys, and cluster secret.

pub(crate) mod ca;
pub(crate) mod keyring;
pub(crate) mod secrets;
pub(crate) mod stolen;
