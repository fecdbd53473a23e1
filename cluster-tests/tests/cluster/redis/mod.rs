//! Applications store their sessions over the Redis protocol.

mod fields_under_a_new_leader;
mod late_writes;
mod pages_without_a_leader;
mod sentinels;
mod two_protocols_under_partitions;
