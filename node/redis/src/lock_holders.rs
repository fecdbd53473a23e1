//! Delays a shutdown until requests have released their session locks. The node can't release the
//! lock on an active session, because the request could reconnect and overwrite a later request's changes.

use curfew_platform::clock::wait::{self, Deadline};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The connections that a stopping node waits for.
#[derive(Clone, Default)]
pub(crate) struct LockHolders(Arc<Mutex<Registry>>);

#[derive(Default)]
struct Registry {
    deadlines: BTreeMap<u64, Deadline>,
    next_id: u64,
    is_closed: bool,
}

impl LockHolders {
    /// Makes a shutdown wait until the result is dropped or the deadline passes. Returns `None`
    /// after [`Self::close`].
    pub(crate) fn register(&self, deadline: Deadline) -> Option<LockHolder> {
        let mut registry = self.registry();
        if registry.is_closed {
            return None;
        }
        let id = registry.next_id;
        registry.next_id += 1;
        registry.deadlines.insert(id, deadline);
        let holders = self.clone();
        Some(LockHolder { holders, id })
    }

    /// Returns whether any client has ever locked a session on this node.
    pub(crate) fn is_used(&self) -> bool {
        self.registry().next_id > 0
    }

    pub(crate) fn count(&self) -> usize {
        self.registry().deadlines.len()
    }

    pub(crate) fn close(&self) {
        self.registry().is_closed = true;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.registry().is_closed
    }

    /// Waits for the current holders, but not for those that register later.
    pub(crate) async fn wait_for_current(&self) {
        let ids = ..self.registry().next_id;
        let is_pending = |(_, deadline): (&u64, &Deadline)| !deadline.has_passed();
        while self.registry().deadlines.range(ids).any(is_pending) {
            wait::sleep(POLL_INTERVAL).await;
        }
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.lock()
    }
}

/// One connection's registration.
pub(crate) struct LockHolder {
    holders: LockHolders,
    id: u64,
}

impl LockHolder {
    pub(crate) fn update_deadline(&self, update: impl FnOnce(Deadline) -> Deadline) {
        if let Some(deadline) = self.holders.registry().deadlines.get_mut(&self.id) {
            *deadline = update(*deadline);
        }
    }
}

impl Drop for LockHolder {
    fn drop(&mut self) {
        self.holders.registry().deadlines.remove(&self.id);
    }
}
