//! Every subscriber receives every revocation.

mod ack_on_any_node;
mod stalled_subscriber;
mod very_many_revocations;
