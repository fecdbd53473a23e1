//! The load generators and their results.

pub(crate) mod bursts;
pub(crate) mod loadgen;
pub(crate) mod wrk;
