//! Every subscriber receives every revocation.

mod ack_forwarding;
mod high_volume;
mod stalled_subscriber;
