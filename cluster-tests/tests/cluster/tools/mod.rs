//! Tests operator and developer tools against a real cluster.

mod bench;
mod doctor;
pub(crate) mod findings;
mod latency_metrics;
mod release_binary;
