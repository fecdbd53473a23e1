//! The node components that the service depends on.

use super::provider_keys::ProviderKeys;
use crate::actors::Actors;
use crate::error::{Kind, Problem, problems};
use crate::fairness::Fairness;
use crate::outbound::OutboundClient;
use crate::rejections::RejectionCounts;
use arc_swap::ArcSwapOption;
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::SigningKeys;
use curfew_model::domain::{LogIndex, NodeTiming, SecretHash, TokenHash};
use curfew_platform::clock::{BootTime, Clock};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{RwLock, Semaphore};

/// This node's signing keys. Empty until the cluster has formed, and replaced whenever the keyring
/// changes.
pub type SigningKeySource = Arc<ArcSwapOption<SigningKeys>>;

/// The session service of a node.
pub struct Service {
    pub cluster: Cluster,
    pub actors: Actors,
    pub keys: SigningKeySource,
    pub clock: Clock,
    pub secrets: Arc<SecretRing>,
    /// The hash of the root key in this node's configuration, valid until the cluster has formed.
    pub configured_root_key: Option<SecretHash>,
    /// Default paths to the user ID in stored values, for applications that configure none.
    pub user_fields: Arc<[String]>,
    /// This node's timers, which limit the policy.
    pub timing: NodeTiming,
    /// Whether `cluster.voters_file` is set.
    pub has_voters_file: bool,
    /// Makes the configuration changes that have lost a race take turns.
    pub configuration_retries: tokio::sync::Mutex<()>,
    /// Limits how many calls with an unknown API key can wait for a barrier.
    pub unknown_key_permits: Semaphore,
    /// The (application, setting) pairs for which a capped lifetime has already been logged.
    pub logged_lifetime_caps: Mutex<BTreeSet<(String, &'static str)>>,
    pub rejections: RejectionCounts,
    pub fairness: Arc<Fairness>,
    pub key_locks: KeyLocks,
    /// When a client of this node last saved or deleted a login that it had read.
    pub login_closed_at: Mutex<Option<BootTime>>,
    pub outbound: OutboundClient,
    pub provider_keys: ProviderKeys,
    pub provider_limits: ProviderLimits,
    pub draining: AtomicBool,
}

impl Service {
    /// Returns whether the node is shutting down.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    pub fn drain(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// Checks that this node is at most `max_staleness` behind (G3).
    pub fn ensure_fresh(&self) -> Result<(), Problem> {
        let freshness = self.cluster.freshness();
        if freshness.fresh {
            return Ok(());
        }
        if self.cluster.outage().is_some() {
            return Err(problems::clock_unconfirmed());
        }
        let detail = format!(
            "this node cannot prove that its state is at most {} ms old; try another node",
            freshness.max_staleness_ms
        );
        Err(Problem::new(Kind::NodeStale, detail))
    }
}

/// A fixed set of locks, selected by a key's hash. They only reduce conflicts between transactions,
/// so no guarantee depends on them.
pub struct KeyLocks(Box<[tokio::sync::Mutex<()>]>);

impl KeyLocks {
    pub(crate) async fn lock(
        &self,
        TokenHash([high, low, ..]): TokenHash,
    ) -> tokio::sync::MutexGuard<'_, ()> {
        let slot = usize::from(u16::from_be_bytes([high, low]));
        self.0[slot % self.0.len()].lock().await
    }
}

impl Default for KeyLocks {
    fn default() -> Self {
        Self((0..4_096).map(|_| tokio::sync::Mutex::default()).collect())
    }
}

/// Limits the resources spent on identity provider tokens.
pub struct ProviderLimits {
    /// Limits the verified logouts waiting to be committed.
    pub(crate) commit_permits: Semaphore,
    /// When each provider's status was last recorded (`true`) or logged (`false`).
    pub(crate) last_reported: Mutex<BTreeMap<(LogIndex, bool), BootTime>>,
    /// The current minute since boot, and the number of unverified logouts abandoned per provider
    /// in that minute.
    pub(crate) abandoned_logouts: Mutex<(u64, BTreeMap<String, u32>)>,
    /// Each in-flight logout holds a read lock, so that shutdown can wait for it.
    pub(crate) in_flight_logouts: RwLock<()>,
}

impl Default for ProviderLimits {
    fn default() -> Self {
        Self {
            commit_permits: Semaphore::new(10_000),
            last_reported: Mutex::default(),
            abandoned_logouts: Mutex::default(),
            in_flight_logouts: RwLock::default(),
        }
    }
}
