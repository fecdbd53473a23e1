//! Applications store their sessions over the Redis protocol.

mod differential;
mod failover;
mod late_writes;
mod mixed_protocols;
mod reindex_failover;
mod sentinels;
