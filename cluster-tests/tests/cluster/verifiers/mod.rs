//! Services verify JWTs against real nodes.

mod behind_a_buffer;
mod examples;
pub(crate) mod sidecar;
mod verifier_library;
