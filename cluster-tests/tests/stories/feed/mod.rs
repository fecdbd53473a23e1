//! Each subscriber gets each revocation.

mod ack_on_any_node;
mod feed_over_a_snapshot;
mod stalled_subscriber;
mod very_many_revocations;
