//! Opens the store, secrets, and node key in the data directory, and loads the sessions.

use super::BootError;
use super::backups::tasks::change_tracking;
use super::runtimes::aside;
use super::secrets::{self, OwnRootKey};
use super::settings::store_settings;
use crate::config::{Config, NodeSecrets};
use curfew_consensus::raft::{self, NodeKey, Recovered};
use curfew_crypto::secret::SecretRing;
use curfew_platform::random;
use curfew_store::{Opened, Store};
use std::path::PathBuf;
use std::sync::Arc;

/// The data directory and the secrets stored in it.
pub(super) struct DataDir {
    pub(super) path: PathBuf,
    pub(super) ring: Arc<SecretRing>,
    pub(super) root_key: Arc<OwnRootKey>,
    pub(super) node_key: NodeKey,
}

impl DataDir {
    pub(super) async fn open(config: &Config) -> Result<(Self, Opened), BootError> {
        let (found, opened) = open_store(config.clone()).await?;
        let path = std::path::absolute(&config.node.data_dir)
            .unwrap_or_else(|_| config.node.data_dir.clone());
        let (ring, root_key) =
            secrets::open(config, found, &path, opened.identity.cluster_id().is_some())?;
        let node_key = secrets::open_node_key(&path)?;
        Ok((
            Self {
                path,
                ring: Arc::new(ring),
                root_key: Arc::new(root_key),
                node_key,
            },
            opened,
        ))
    }
}

/// Reads the secrets before anything is written, then opens the store.
async fn open_store(config: Config) -> Result<(NodeSecrets, Opened), BootError> {
    aside(move || {
        let found = config.secrets()?;
        let opened = Store::open(&store_settings(&config), random::store_uuid())?;
        Ok((found, opened))
    })
    .await
}

/// Reads the sessions into memory.
pub(super) async fn recover(
    opened: Opened,
    config: &Config,
) -> Result<(Opened, Recovered), BootError> {
    let track = change_tracking(config);
    aside(move || {
        let recovered = raft::recover_tracking(&opened, track).map_err(BootError::Store)?;
        Ok((opened, recovered))
    })
    .await
}
