//! The context of one service call. Other modules in this crate implement its operations.

use super::arrival::Arrival;
use super::audit::AuditContext;
use super::caller::Caller;
use super::service::Service;
use curfew_model::domain::{Idempotency, Timestamp};
use curfew_state::State;
use std::sync::{Arc, RwLockReadGuard};

/// The per-request context that an entry point passes to the service.
#[derive(Clone, Copy)]
pub struct ServiceCall<'a> {
    pub service: &'a Arc<Service>,
    pub caller: &'a Caller,
    pub arrival: &'a Arrival,
    /// The idempotency key, if the caller sent one.
    pub idempotency: Option<&'a Idempotency>,
    pub audit: &'a AuditContext,
}

impl<'a> ServiceCall<'a> {
    /// Locks this node's state for reading. Do not hold the guard across an `await`.
    pub fn state(self) -> RwLockReadGuard<'a, State> {
        self.service.cluster.view().read()
    }

    /// Returns the cluster time.
    pub fn now(self) -> Timestamp {
        self.service.cluster.now()
    }
}
