//! Opens the store, secrets, and node key in the data directory, and loads the sessions.

use super::BootError;
use super::runtimes::run_on_thread;
use super::secrets::{self, LocalRootKey};
use super::settings::store_settings;
use crate::config::{Config, NodeSecrets};
use curfew_backup::tasks::change_tracker_factory;
use curfew_consensus::raft::{self, NodeKey, RecoveredState};
use curfew_crypto::secret::SecretRing;
use curfew_platform::random;
use curfew_store::{OpenStore, Store};
use std::path::PathBuf;
use std::sync::Arc;

/// The data directory and the secrets stored in it.
pub(super) struct DataDir {
    pub(super) path: PathBuf,
    pub(super) ring: Arc<SecretRing>,
    pub(super) root_key: Arc<LocalRootKey>,
    pub(super) node_key: NodeKey,
}

impl DataDir {
    pub(super) async fn open(config: &Config) -> Result<(Self, OpenStore), BootError> {
        let (node_secrets, store) = open_store(config.clone()).await?;
        let path = std::path::absolute(&config.node.data_dir)
            .unwrap_or_else(|_| config.node.data_dir.clone());
        let (ring, root_key) = secrets::load_or_generate(
            config,
            node_secrets,
            &path,
            store.identity.cluster_id().is_some(),
        )?;
        let node_key = secrets::load_node_key(&path)?;
        Ok((
            Self {
                path,
                ring: Arc::new(ring),
                root_key: Arc::new(root_key),
                node_key,
            },
            store,
        ))
    }
}

/// Reads the secrets before anything is written, then opens the store.
async fn open_store(config: Config) -> Result<(NodeSecrets, OpenStore), BootError> {
    run_on_thread(move || {
        let node_secrets = config.secrets()?;
        let store = Store::open(&store_settings(&config), random::store_uuid())?;
        Ok((node_secrets, store))
    })
    .await
}

/// Reads the sessions into memory.
pub(super) async fn recover(
    store: OpenStore,
    config: &Config,
) -> Result<(OpenStore, RecoveredState), BootError> {
    let start_tracking =
        change_tracker_factory(config.backup.directory.is_some() && config.backup.revocations);
    run_on_thread(move || {
        let recovered = raft::recover_with_tracker(&store, start_tracking)
            .map_err(|error| BootError::Store(error.to_string()))?;
        Ok((store, recovered))
    })
    .await
}
