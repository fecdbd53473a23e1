//! Connects openraft to this node's log and state.

pub(crate) mod consistency;
pub(crate) mod dispute;
pub(crate) mod dropped_entries;
pub(crate) mod failed_entry;
pub(crate) mod level_gate;
pub(crate) mod log_storage;
pub(crate) mod member_history;
mod memory_check;
mod old_formats;
pub(crate) mod pending_writes;
pub(crate) mod recovery;
pub(crate) mod state_machine;
#[cfg(test)]
pub(crate) mod storage_tests;
pub(crate) mod types;

pub(crate) type Raft = openraft::Raft<types::TypeConfig, state_machine::StateMachine>;
