//! What the rest of the node uses of the cluster. [`Cluster`](handle::Cluster) is the handle.

pub(crate) mod admission;
pub(crate) mod announce;
pub(crate) mod backup;
mod barriers;
pub(crate) mod changes;
pub(crate) mod client_endpoints;
pub(crate) mod clock_recovery;
pub(crate) mod confirm;
pub(crate) mod confirm_report;
pub(crate) mod core;
#[cfg(test)]
mod dial_tests;
pub(crate) mod disk_pace;
pub(crate) mod followers;
pub(crate) mod former_self;
pub(crate) mod forming;
mod gather;
pub(crate) mod handle;
pub(crate) mod leadership;
mod long_outage;
pub(crate) mod membership;
pub(crate) mod membership_error;
pub(crate) mod monitor;
pub(crate) mod pair_read;
mod pings;
mod placement;
pub(crate) mod purge;
pub(crate) mod read_index;
pub(crate) mod reads;
mod redis_endpoints;
pub(crate) mod rejoin;
pub(crate) mod requests;
pub(crate) mod rewrap;
pub(crate) mod start;
pub(crate) mod status;
#[cfg(test)]
mod tests;
mod timers;
pub(crate) mod tolerance;
pub(crate) mod upkeep;
pub(crate) mod write_queues;
pub(crate) mod writes;
