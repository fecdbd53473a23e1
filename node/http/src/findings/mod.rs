//! The checks that the console, `curfew cluster status`, and `curfew doctor` report.
//!
//! `check.rs` lists all findings. The other files contain pure functions that compute findings
//! without reading a clock or contacting a node. `curfew doctor` adds findings about the machine
//! that it runs on.

pub(crate) mod application;
mod backups;
pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod logouts;
pub(crate) mod production;
pub(crate) mod refusals;
#[cfg(test)]
mod tests;
pub(crate) mod words;
