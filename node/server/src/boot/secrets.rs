//! Loads, or generates and stores, the cluster secret, the root API key, and the node key.

use super::BootError;
use crate::config::{
    CLUSTER_SECRET_FILE, Config, NodeSecrets, ROOT_KEY_FILE, Secret, create_secret_file,
    read_saved_secret, replace_secret_file, restrict_permissions,
};
use curfew_consensus::raft::{NodeKey, RootKey};
use curfew_crypto::secret::{self, ClusterSecret, SecretRing};
use curfew_crypto::tokens;
use curfew_model::domain::SecretHash;
use curfew_platform::random;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};

/// Loads the configured secrets. A node that has no cluster yet generates a cluster secret if none
/// is configured.
///
/// `node_secrets` must be read before anything is written to the data directory.
pub(super) fn load_or_generate(
    config: &Config,
    node_secrets: NodeSecrets,
    data_dir: &Path,
    has_cluster: bool,
) -> Result<(SecretRing, LocalRootKey), BootError> {
    node_secrets
        .warnings
        .iter()
        .for_each(|warning| tracing::warn!("{warning}"));
    if let Some(problem) = node_secrets.root_key_problem {
        if !has_cluster && (config.cluster.join.is_empty() || !config.cluster.peers.is_empty()) {
            return Err(BootError::Secret(problem.to_string()));
        }
        tracing::warn!("{problem}");
    }
    for name in [CLUSTER_SECRET_FILE, ROOT_KEY_FILE] {
        let path = data_dir.join(name);
        restrict_permissions(&path).map_err(|error| {
            BootError::Secret(format!(
                "cannot restrict access to {}: {error}",
                path.display()
            ))
        })?;
    }
    let mut cluster_secrets = node_secrets.cluster;
    if cluster_secrets.is_empty() {
        let path = data_dir.join(CLUSTER_SECRET_FILE);
        if has_cluster {
            let reason = "is missing, and no other secret can decrypt the signing keys: restore the file, or set CURFEW_CLUSTER_SECRET to its contents";
            return Err(BootError::Secret(format!(
                "the cluster secret file, {}, {reason}",
                path.display()
            )));
        }
        let new_secret = Secret::new(secret::generate());
        create_secret_file(&path, &new_secret).map_err(|error| {
            BootError::Secret(format!("{} cannot be written: {error}", path.display()))
        })?;
        tracing::info!(path = %path.display(), "the node generated a cluster secret");
        cluster_secrets.push(new_secret);
    }
    let ring = build_ring(&cluster_secrets)?;
    let file = config
        .cluster
        .root_key_file
        .clone()
        .unwrap_or_else(|| data_dir.join(ROOT_KEY_FILE));
    let from_environment = std::env::var_os("CURFEW_ROOT_KEY").is_some();
    Ok((
        ring,
        LocalRootKey {
            file,
            from_environment,
            key: Mutex::new(node_secrets.root_key),
            generated_key: Mutex::new(None),
        },
    ))
}

/// Returns the configured cluster secrets, if any, without writing to disk.
pub(super) fn configured_ring(node_secrets: &NodeSecrets) -> Result<Option<SecretRing>, BootError> {
    (!node_secrets.cluster.is_empty())
        .then(|| build_ring(&node_secrets.cluster))
        .transpose()
}

fn build_ring(cluster_secrets: &[Secret]) -> Result<SecretRing, BootError> {
    let secret_error = |error: &dyn std::fmt::Display| {
        BootError::Secret(format!("the cluster secret cannot be used: {error}"))
    };
    let secrets = cluster_secrets
        .iter()
        .map(|text| ClusterSecret::from_bytes(text.reveal().as_bytes()))
        .collect::<Result<Vec<_>, _>>();
    SecretRing::new(secrets.map_err(|error| secret_error(&error))?)
        .map_err(|error| secret_error(&error))
}

/// This node's copy of the root API key, if it has one. Only the node that forms the cluster
/// generates it.
pub(super) struct LocalRootKey {
    file: PathBuf,
    from_environment: bool,
    key: Mutex<Option<Secret>>,
    generated_key: Mutex<Option<Secret>>,
}

impl LocalRootKey {
    /// Returns the key's hash, if the key was configured or previously generated.
    pub(super) fn hash_if_known(&self) -> Option<SecretHash> {
        self.key
            .lock()
            .as_ref()
            .map(|key| tokens::hash_api_key(key.reveal()))
    }

    pub(super) fn for_joining(&self) -> Option<RootKey> {
        let key = self.key.lock();
        key.as_ref().map(|key| RootKey(key.reveal().to_owned()))
    }

    /// Returns the key's hash, first generating and saving a key if there is none.
    pub(super) fn hash_or_generate(&self) -> Result<SecretHash, String> {
        let mut current_key = self.key.lock();
        if current_key.is_none() {
            let key = Secret::new(tokens::encode_api_key(random::token_bytes()));
            create_secret_file(&self.file, &key)
                .map_err(|error| format!("{} cannot be written: {error}", self.file.display()))?;
            *self.generated_key.lock() = Some(key.clone());
            *current_key = Some(key);
        }
        current_key
            .as_ref()
            .map(|key| tokens::hash_api_key(key.reveal()))
            .ok_or_else(|| "there is no root API key".to_owned())
    }

    /// Takes the key if this process generated it. Later calls return `None`.
    pub(super) fn take_generated_key(&self) -> Option<Secret> {
        self.generated_key.lock().take()
    }

    /// Returns a shell expression that evaluates to the key.
    pub(super) fn shell_expression(&self) -> String {
        if self.from_environment {
            "$CURFEW_ROOT_KEY".to_owned()
        } else {
            format!(
                "$(cat '{}')",
                self.file.display().to_string().replace('\'', r"'\''")
            )
        }
    }

    /// Describes where an operator can find the key.
    pub(super) fn location(&self) -> String {
        if self.from_environment {
            "environment variable CURFEW_ROOT_KEY".to_owned()
        } else {
            self.file.display().to_string()
        }
    }
}

const NODE_KEY_FILE: &str = "node.key";

/// Loads the node key from the data directory, generating it on first start.
pub(super) fn load_node_key(data_dir: &Path) -> Result<NodeKey, BootError> {
    let path = data_dir.join(NODE_KEY_FILE);
    let key_error = |reason: &dyn std::fmt::Display| {
        BootError::Secret(format!(
            "the key of this node, {}, {reason}",
            path.display()
        ))
    };
    restrict_permissions(&path).map_err(|error| {
        BootError::Secret(format!(
            "cannot restrict access to {}: {error}",
            path.display()
        ))
    })?;
    if let Some(text) =
        read_saved_secret(&path).map_err(|error| key_error(&format!("cannot be read: {error}")))?
    {
        let reason = "is damaged: restore a copy. Without a copy, remove this node from the cluster, move its data directory aside, and add it again";
        return NodeKey::from_base64(text.reveal()).ok_or_else(|| key_error(&reason));
    }
    let key = NodeKey::generate();
    replace_secret_file(&path, &Secret::new(key.to_base64()))
        .map_err(|error| key_error(&format!("cannot be written: {error}")))?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn start(secret: &str, root_key: &str, has_cluster: bool) -> Result<SecretRing, String> {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = dir.path().to_owned();
        for (name, text) in [(CLUSTER_SECRET_FILE, secret), (ROOT_KEY_FILE, root_key)] {
            replace_secret_file(&dir.path().join(name), &Secret::new(text.to_owned())).unwrap();
        }
        let result = load_or_generate(&config, config.secrets().unwrap(), dir.path(), has_cluster);
        result
            .map(|(ring, _)| ring)
            .map_err(|error| error.to_string())
    }

    fn single_secret_ring(secret: &str) -> SecretRing {
        SecretRing::new(vec![ClusterSecret::from_bytes(secret.as_bytes()).unwrap()]).unwrap()
    }

    /// Early releases used the file's entire contents as the secret.
    #[test]
    fn upgraded_node_accepts_raw_and_normalized_secrets() {
        for text in [
            format!("\u{feff}{SECRET}"),
            format!("\"{SECRET}\""),
            format!("CURFEW_CLUSTER_SECRET={SECRET}"),
        ] {
            let legacy = single_secret_ring(&text);
            let normalized = single_secret_ring(SECRET);
            let upgraded = start(&text, SECRET, true).unwrap();
            assert_eq!(
                upgraded
                    .unwrap("kid", &legacy.wrap("kid", b"private", [1; 12]))
                    .unwrap(),
                b"private"
            );
            assert!(
                upgraded.peer_key(&legacy.ids()).is_some(),
                "must accept a peer running an earlier release"
            );
            assert!(
                upgraded.peer_key(&normalized.ids()).is_some(),
                "must accept a peer with the normalized secret"
            );
            assert_eq!(
                upgraded.first_id(),
                normalized.first_id(),
                "must rewrap with the normalized secret"
            );
        }
    }

    #[test]
    fn quoted_root_key_is_rejected_for_new_cluster() {
        let quoted = format!("'{SECRET}'");
        let message = start(SECRET, &quoted, false).unwrap_err();
        assert!(
            message.contains("quotes")
                && message.contains(ROOT_KEY_FILE)
                && !message.contains(SECRET),
            "{message}"
        );
        start(SECRET, &quoted, true).unwrap();
    }

    #[test]
    fn node_key_persists_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let key = load_node_key(dir.path()).unwrap();
        assert_eq!(
            load_node_key(dir.path()).unwrap().to_base64(),
            key.to_base64()
        );
        let path = dir.path().join(NODE_KEY_FILE);
        assert_eq!(
            std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        std::fs::write(&path, "").unwrap();
        assert!(
            load_node_key(dir.path())
                .unwrap_err()
                .to_string()
                .contains("is damaged")
        );
    }
}
