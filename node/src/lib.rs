//! The commands of the `curfew` binary, including the demo. ARCHITECTURE.md describes the other
//! crates.

#![forbid(unsafe_code)]

pub mod cli;
pub mod demo;
