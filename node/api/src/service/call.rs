//! One call of the service. The other files of this module add its operations.

use super::arrival::Arrival;
use super::audit::AuditNote;
use super::caller::Caller;
use super::node::Service;
use curfew_core::domain::{Idempotency, Moment};
use curfew_core::state::State;
use std::sync::{Arc, RwLockReadGuard};

/// What a protocol knows about a call, besides its operation.
#[derive(Clone, Copy)]
pub(crate) struct ServiceCall<'a> {
    pub(crate) service: &'a Arc<Service>,
    pub(crate) caller: &'a Caller,
    pub(crate) arrival: &'a Arrival,
    /// Identifies a write that the caller may send again.
    pub(crate) idempotency: Option<&'a Idempotency>,
    pub(crate) audit: &'a AuditNote,
}

impl<'a> ServiceCall<'a> {
    /// The state of this node. Do not hold the guard across an `await`.
    pub(crate) fn state(self) -> RwLockReadGuard<'a, State> {
        self.service.cluster.view().read()
    }

    /// Cluster time.
    pub(crate) fn now(self) -> Moment {
        self.service.cluster.now()
    }
}
