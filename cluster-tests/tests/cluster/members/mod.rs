//! Nodes form a cluster, join, move, stop and are upgraded.

mod first_start;
mod preferred_leader;
mod renumbered_machines;
mod three_machines;
