//! Transfers log entries and snapshots from the leader to the other members.

pub(super) mod append_receiver;
pub(super) mod append_sender;
mod link;
mod send_window;
pub(super) mod snapshot_receiver;
pub(super) mod snapshot_sender;
