//! Tests that replace process-wide state, and therefore cannot share a binary with the unit tests:
//! the global allocator, and the default crypto provider of `jsonwebtoken`.

mod allocations;
mod crypto_provider;
#[path = "../support/mod.rs"]
mod support;
