//! The commands of the `curfew` binary. ARCHITECTURE.md describes the other
//! crates.

#![forbid(unsafe_code)]

pub mod cli;
