//! Tests for cluster formation, membership changes, and leader placement.

mod address_change;
mod bootstrap;
mod peer_encryption;
mod preferred_leader;
