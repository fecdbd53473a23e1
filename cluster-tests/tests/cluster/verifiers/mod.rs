//! Services verify JWTs against real nodes.

mod buffering_proxy;
mod examples;
pub(crate) mod sidecar;
mod verifier_library;
