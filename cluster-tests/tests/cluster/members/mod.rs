//! Tests for cluster formation, membership changes, and leader placement.

mod address_change;
mod bootstrap;
mod copies;
mod outdated_peer;
mod peer_encryption;
mod preferred_leader;
mod self_repair;
