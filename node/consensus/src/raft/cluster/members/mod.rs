//! Cluster membership: how a cluster forms, and how nodes join, move, and leave.

pub(crate) mod admission;
pub(crate) mod announce;
pub(crate) mod bootstrap;
pub(crate) mod changes;
mod handover;
pub(crate) mod membership;
mod planner;
pub(crate) mod rejoin;
pub(crate) mod repair;
mod replaced_members;
mod seeds;
