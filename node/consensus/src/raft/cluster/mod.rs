//! The cluster API that the rest of the node uses, through the [`Cluster`](handle::Cluster) handle.

pub(crate) mod backup;
mod batching;
pub(crate) mod client_endpoints;
pub(crate) mod clock_recovery;
pub(crate) mod confirm;
pub(crate) mod core;
mod election_timer;
mod feed_heartbeats;
pub(crate) mod handle;
mod health;
pub(crate) mod leadership;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod membership_error;
pub(crate) mod monitor;
mod outage;
mod pings;
pub(crate) mod reads;
mod redis_endpoints;
pub(crate) mod requests;
pub(crate) mod rewrap;
pub(crate) mod start;
pub(crate) mod status;
#[cfg(test)]
mod tests;
pub(crate) mod verifiers;
pub(crate) mod writes;
