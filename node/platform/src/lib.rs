//! The basis of the other parts of a node: clocks, random bytes, logs and metrics, secrets, tokens,
//! and the format of backups.
//!
//! These modules know the terms of [`curfew_core::domain`], but neither the cluster nor HTTP.

#![forbid(unsafe_code)]

pub mod as_text;
pub mod backup;
pub mod ca;
pub mod clock;
pub mod dice;
pub mod faults;
pub mod open_files;
pub mod rewrap;
pub mod secret;
pub mod telemetry;
pub mod tokens;
