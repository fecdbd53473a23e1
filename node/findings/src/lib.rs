//! The checks that the console, `curfew cluster status`, and `curfew doctor` report.
//!
//! `check.rs` lists all findings. The other files contain pure functions that compute findings
//! without reading a clock or contacting a node. `curfew doctor` adds findings about the machine
//! that it runs on.

#![forbid(unsafe_code)]

pub mod application;
mod backups;
mod capacity;
pub mod certificates;
pub mod check;
pub mod cluster;
pub mod expiry;
pub mod formatting;
pub mod logouts;
pub mod production;
pub mod rejections;
mod repair;
#[cfg(test)]
mod tests;
