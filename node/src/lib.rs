//! The commands of the program `curfew`, and its demo. ARCHITECTURE.md lists the other crates.

#![forbid(unsafe_code)]

pub mod cli;
pub mod demo;
