//! Cluster membership: how a cluster forms, and how nodes join, move, and leave.

pub(crate) mod admission;
pub(crate) mod announce;
pub(crate) mod changes;
mod former_self;
pub(crate) mod forming;
pub(crate) mod membership;
pub(crate) mod rejoin;
