//! The operations of the admin API. Entry points parse a request and describe the result, and these
//! operations build and propose the commands.

pub mod api_keys;
pub mod applications;
pub mod draft;
mod integrations;
mod members;
mod policy;
pub mod secrets;
mod signing_keys;

pub use integrations::{SecretHashes, hash_webhook_secret};
