//! The context and limits shared by all actors on a node.

use super::audit::AuditQueue;
use super::proposer::Proposer;
use super::seen::Counters;
use super::signed::SignedJwts;
use super::slots::Slots;
use super::uses::Uses;
use arc_swap::ArcSwapOption;
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::SigningKeys;
use curfew_model::command::DisabledTasks;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The limits of the actors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActorSettings {
    /// The number of threads for session actors.
    pub workers: usize,
    /// The most session actors at once, on all threads together. At the limit, a thread stops its
    /// actor that has been idle longest. If none is idle, the operation runs without an actor.
    pub live_max: usize,
    /// A session actor stops when it has not been used for this long.
    pub dormant_after: Duration,
    /// The most messages that may wait in one mailbox.
    pub mailbox_max: usize,
    /// The periodic tasks that this node does not run.
    pub disabled_tasks: DisabledTasks,
}

/// What all actors share.
pub(super) struct ActorContext {
    pub(super) proposer: Arc<dyn Proposer>,
    pub(super) keys: Arc<ArcSwapOption<SigningKeys>>,
    /// Encrypts the private keys that this node makes.
    pub(super) ring: Arc<SecretRing>,
    pub(super) settings: ActorSettings,
    /// Whether a timer drives the rounds of the registries and the maintenance actor. Tests trigger
    /// the rounds manually.
    pub(super) rounds: bool,
    pub(super) slots: Slots,
    pub(super) counters: Arc<Counters>,
    pub(super) signed: SignedJwts,
    /// The API keys that were used on this node.
    pub(super) uses: Uses,
    /// The calls that are to be written to the audit log.
    pub(super) audit: AuditQueue,
    /// Counts the revocations of many sessions. After each, every registry looks for actors whose
    /// sessions have ended.
    pub(super) sweeps: AtomicU64,
    /// Wakes the tasks that wait for a revocation.
    pub(super) revoked: tokio::sync::Notify,
}
