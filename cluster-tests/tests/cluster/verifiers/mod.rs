//! Services verify JWTs beside real nodes.

mod behind_a_buffer;
mod examples;
pub(crate) mod sidecar;
mod verifier_library;
