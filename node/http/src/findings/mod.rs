//! The checks behind the verdict of the console, of `curfew cluster status` and of `curfew doctor`.
//!
//! `check.rs` lists all findings. The other files are pure functions from facts to findings: they
//! read no clock and ask no node. `curfew doctor` adds the findings about the machine that it runs on.

mod backups;
pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod logouts;
pub(crate) mod production;
pub(crate) mod refusals;
#[cfg(test)]
mod tests;
mod words;
