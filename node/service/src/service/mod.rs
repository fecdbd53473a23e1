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
use curfew_model::domain::{LogIndex, NodeTiming, NonSessionPatterns, SecretHash, Session};
use curfew_platform::clock::{BootTime, Clock};
use parking_lot::Mutex;
use std::collections::BTreeMap;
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
    pub rejections: RejectionCounts,
    pub fairness: Arc<Fairness>,
    pub stored_values: Arc<dyn StoredValues>,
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

/// Interprets stored values for the service. The `stored` crate implements it.
pub trait StoredValues: Send + Sync {
    /// Whether `value` identifies a different user or different tags from the session's.
    fn has_other_login(
        &self,
        service: &Service,
        session: &Session,
        value: &[u8],
    ) -> Result<bool, Problem>;

    /// Counts the keys that `patterns` would convert. This call blocks.
    fn count_conversions(
        &self,
        service: &Service,
        application: &str,
        patterns: &NonSessionPatterns,
    ) -> Result<ConversionCounts, Problem>;
}

/// The effect of a pattern change on the existing keys.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ConversionCounts {
    /// Sessions that become non-session keys.
    pub to_non_session: u64,
    /// The subset of `to_non_session` that has a user.
    pub logins_to_non_session: u64,
    /// Non-session keys that become sessions.
    pub to_sessions: u64,
    /// The total size of non-session values after conversion.
    pub non_session_bytes: u64,
}
