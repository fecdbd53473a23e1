//! Store tests that need root or user namespaces.

#![cfg(test)]

mod full_disk;
mod owner;
#[path = "../../src/tests/support.rs"]
mod support;
#[path = "../../src/testing.rs"]
#[expect(dead_code, reason = "the unit tests use the rest")]
mod testing;
