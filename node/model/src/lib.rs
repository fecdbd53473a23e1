//! The terms of Curfew, the commands of the replicated log, and their encoding.
//!
//! Nothing here reads a clock, a file or a random number, so every node that applies the same log
//! has the same state. `node/tests/tidy.rs` checks that.

#![forbid(unsafe_code)]

pub mod codec;
pub mod command;
pub mod domain;
