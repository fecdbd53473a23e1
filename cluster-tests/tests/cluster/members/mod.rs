//! Nodes form a cluster, join, move, stop and are upgraded.

mod drain;
mod first_start;
mod join_by_invitation;
mod renumbered_machines;
mod rolling_upgrade;
mod three_machines;
