//! The context and limits shared by all actors on a node.

use super::api_key_usage::ApiKeyUsage;
use super::audit::AuditQueue;
use super::jwt_counter::SignedJwtCounter;
use super::proposer::Proposer;
use super::slots::Slots;
use super::stats::Counters;
use arc_swap::ArcSwapOption;
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::SigningKeys;
use curfew_model::command::DisabledTasks;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ActorSettings {
    /// The number of threads for session actors.
    pub workers: usize,
    /// Maximum number of session actors across all threads. At the limit, a thread evicts its least
    /// recently used idle actor, or runs the operation without an actor.
    pub live_max: usize,
    /// A session actor stops when it has not been used for this long.
    pub dormant_after: Duration,
    /// Maximum number of messages per mailbox.
    pub mailbox_max: usize,
    pub disabled_tasks: DisabledTasks,
}

pub(super) struct ActorContext {
    pub(super) proposer: Arc<dyn Proposer>,
    pub(super) keys: Arc<ArcSwapOption<SigningKeys>>,
    /// Encrypts the private keys that this node generates.
    pub(super) ring: Arc<SecretRing>,
    pub(super) settings: ActorSettings,
    /// Whether a timer drives the rounds of the registries and the maintenance actor. Tests trigger
    /// the rounds manually.
    pub(super) timers_enabled: bool,
    pub(super) slots: Slots,
    pub(super) counters: Arc<Counters>,
    pub(super) signed_jwts: SignedJwtCounter,
    pub(super) api_key_usage: ApiKeyUsage,
    pub(super) audit: AuditQueue,
    /// Incremented on each bulk revocation, which makes the registries check for ended sessions.
    pub(super) sweep_generation: AtomicU64,
    /// Wakes tasks that are waiting for a revocation.
    pub(super) revocation_notify: tokio::sync::Notify,
}
