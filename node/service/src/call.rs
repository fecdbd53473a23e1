//! The context of one service call. Other modules in this crate implement its operations.

use super::arrival::Arrival;
use super::audit::AuditNote;
use super::caller::Caller;
use super::node::Service;
use curfew_model::domain::{Idempotency, Timestamp};
use curfew_state::State;
use std::sync::{Arc, RwLockReadGuard};

/// What a protocol knows about a call, besides its operation.
#[derive(Clone, Copy)]
pub struct ServiceCall<'a> {
    pub service: &'a Arc<Service>,
    pub caller: &'a Caller,
    pub arrival: &'a Arrival,
    /// Identifies a write that the caller may send again.
    pub idempotency: Option<&'a Idempotency>,
    pub audit: &'a AuditNote,
}

impl<'a> ServiceCall<'a> {
    /// The state of this node. Do not hold the guard across an `await`.
    pub fn state(self) -> RwLockReadGuard<'a, State> {
        self.service.cluster.view().read()
    }

    /// Cluster time.
    pub fn now(self) -> Timestamp {
        self.service.cluster.now()
    }
}
