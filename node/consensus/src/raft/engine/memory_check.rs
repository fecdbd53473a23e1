//! Warns while a node loads more data than it can hold, because it may be killed before it finishes.

use curfew_platform::memory;
use curfew_state::required_node_memory;

/// Logs at most one error.
pub(super) struct MemoryCheck(Option<u64>);

impl MemoryCheck {
    pub(super) fn new() -> Self {
        Self(memory::limit())
    }

    /// Checks the estimated memory of the data loaded so far.
    pub(super) fn check(&mut self, state_bytes: u64) {
        let is_short = |limit: &mut u64| required_node_memory(state_bytes, *limit).is_some();
        if let Some(memory_limit_bytes) = self.0.take_if(is_short) {
            tracing::error!(
                memory_limit_bytes,
                "this node has more data than its memory can safely hold, so it may be killed; give it more memory"
            );
        }
    }
}
