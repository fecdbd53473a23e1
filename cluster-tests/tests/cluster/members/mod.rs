//! Tests for cluster formation, membership changes, and leader placement.

mod first_start;
mod preferred_leader;
mod renumbered_machines;
mod three_machines;
