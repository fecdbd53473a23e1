//! The routes for the keys of the cluster itself: its CA, its signing keys and its secret.

pub(crate) mod ca;
pub(crate) mod keyring;
pub(crate) mod secrets;
pub(crate) mod stolen;
