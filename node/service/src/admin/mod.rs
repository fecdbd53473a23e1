//! The operations of the admin API that don't change the [configuration](crate::configuration).

mod applications;
mod members;
pub mod secrets;
mod signing_keys;
