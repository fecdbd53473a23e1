//! The node components that the service depends on.

use super::provider_keys::ProviderKeys;
use crate::actors::Actors;
use crate::error::{Kind, Problem, problems};
use crate::outbound::Outbound;
use crate::refusals::RefusalCounts;
use arc_swap::ArcSwapOption;
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::SigningKeys;
use curfew_model::domain::{LogIndex, SecretHash, TokenHash};
use curfew_platform::clock::{BootTime, Clock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{RwLock, Semaphore};

/// The keys that this node signs and verifies with. Empty until the cluster has formed; replaced
/// whenever the keyring changes.
pub type SigningKeySource = Arc<ArcSwapOption<SigningKeys>>;

/// The session service of a node.
pub struct Service {
    pub cluster: Cluster,
    pub actors: Actors,
    pub keys: SigningKeySource,
    pub clock: Clock,
    pub secrets: Arc<SecretRing>,
    /// The hash of the root key in this node's settings. It is valid until the cluster has formed.
    pub own_root: Option<SecretHash>,
    /// Where the values of an application without fields of its own have the user.
    pub user_fields: Arc<[String]>,
    /// Limits the calls with an unknown API key that wait for a barrier.
    pub unknown_keys: Semaphore,
    /// The applications whose lifetimes the log has reported as cut, with the setting that cuts them.
    pub reported_cuts: Mutex<BTreeSet<(String, &'static str)>>,
    pub refusals: RefusalCounts,
    pub key_locks: KeyLocks,
    pub outbound: Outbound,
    pub provider_keys: ProviderKeys,
    pub provider_limits: ProviderLimits,
    pub draining: AtomicBool,
}

impl Service {
    /// Whether the node is shutting down.
    pub fn draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    pub fn drain(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// Refuses while this node may be further behind than `max_staleness` (G3).
    ///
    /// # Errors
    /// [`Kind::NodeStale`].
    pub fn must_be_fresh(&self) -> Result<(), Problem> {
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

/// Bounds what the tokens of providers cost this node.
pub struct ProviderLimits {
    /// Logouts that wait for their commit.
    pub(crate) proven: Semaphore,
    /// When the node last wrote a note (`true`) or a log line (`false`) about a provider.
    pub(crate) reported: Mutex<BTreeMap<(LogIndex, bool), BootTime>>,
    /// A minute since the boot, and how many unverified logouts of each provider the node gave up in it.
    pub(crate) given_up: Mutex<(u64, BTreeMap<String, u32>)>,
    /// Each logout that is not done holds a read lock.
    pub(crate) unfinished: RwLock<()>,
}

impl Default for ProviderLimits {
    fn default() -> Self {
        Self {
            proven: Semaphore::new(10_000),
            reported: Mutex::default(),
            given_up: Mutex::default(),
            unfinished: RwLock::default(),
        }
    }
}
