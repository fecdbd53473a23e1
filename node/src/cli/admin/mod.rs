//! The commands that manage a running cluster.

pub(crate) mod api_keys;
pub(crate) mod application_fields;
pub(crate) mod applications;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod ca;
pub(crate) mod cluster;
mod declaration_file;
mod output;
pub(crate) mod policy;
pub(crate) mod providers;
mod replace_secret;
mod save_secrets;
mod saved_policy;
pub(crate) mod secret;
pub(crate) mod signing_keys;
pub(crate) mod webhooks;
