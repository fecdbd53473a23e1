//! The data model: domain types, the commands in the Raft log, and their binary encoding.
//!
//! This crate never reads a clock, a file, or a random number, so all nodes that apply the same log
//! reach the same state. The `tidy` tests enforce this.

#![forbid(unsafe_code)]

pub mod codec;
pub mod command;
pub mod command_rules;
pub mod digest;
pub mod domain;
pub mod hash;
pub mod paging;
pub mod scope;
pub mod serde_string;
