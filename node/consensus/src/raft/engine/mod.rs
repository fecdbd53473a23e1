//! Connects openraft to this node's log and state.

pub(crate) mod contradiction;
pub(crate) mod dispute;
pub(crate) mod dropped;
pub(crate) mod failed_entry;
pub(crate) mod log_storage;
pub(crate) mod member_history;
pub(crate) mod open_writes;
pub(crate) mod recovered;
pub(crate) mod state_machine;
#[cfg(test)]
pub(crate) mod suite;
pub(crate) mod types;

pub(crate) type Raft = openraft::Raft<types::Engine, state_machine::StateMachine>;
