//! The parts of a node that the service uses.

use crate::actors::Actors;
use crate::error::{Kind, Problem, problems};
use arc_swap::ArcSwapOption;
use curfew_base::clock::Clock;
use curfew_base::secret::SecretRing;
use curfew_base::tokens::SigningKeys;
use curfew_consensus::raft::Cluster;
use curfew_core::domain::{SecretHash, check_user_id};
use curfew_values::Inspected;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The keys that this node signs and verifies with. Empty until the cluster has formed; replaced
/// whenever the keyring changes.
pub type SigningKeySource = Arc<ArcSwapOption<SigningKeys>>;

/// The session service of a node.
pub(crate) struct Service {
    pub(crate) cluster: Cluster,
    pub(crate) actors: Actors,
    pub(crate) keys: SigningKeySource,
    pub(crate) clock: Clock,
    pub(crate) secrets: Arc<SecretRing>,
    /// The hash of the root key in this node's settings. It is valid until the cluster has formed.
    pub(crate) own_root: Option<SecretHash>,
    /// The names of the fields in which applications keep the id of the user.
    pub(crate) user_fields: Arc<[String]>,
    /// Limits the calls with an unknown API key that wait for a barrier.
    pub(crate) unknown_keys: Semaphore,
}

impl Service {
    /// Finds the user in the value of a stored session.
    pub(super) fn inspect(&self, value: &[u8]) -> Inspected {
        let mut found = curfew_values::inspect(value, &self.user_fields);
        found.user.take_if(|user| check_user_id(user).is_err());
        found
    }

    /// Refuses while this node may be further behind than `max_staleness` (G3).
    ///
    /// # Errors
    /// [`Kind::NodeStale`].
    pub(crate) fn must_be_fresh(&self) -> Result<(), Problem> {
        let freshness = self.cluster.freshness();
        if freshness.fresh {
            return Ok(());
        }
        if self.cluster.long_outage().is_some() {
            return Err(problems::clock_unconfirmed());
        }
        let detail = format!(
            "this node cannot prove that its state is at most {} ms old; ask another node",
            freshness.max_staleness_ms
        );
        Err(Problem::new(Kind::NodeStale, detail))
    }
}
