//! Routes for the cluster's own key material: its CA, signing keys, and cluster secret.

pub(crate) mod ca;
pub(crate) mod compromise_recovery;
pub(crate) mod keyring;
pub(crate) mod rewrap;
