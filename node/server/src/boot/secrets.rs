//! Loads, or generates and stores, the cluster secret, the root API key, and the node key.

use super::BootError;
use crate::config::{
    CLUSTER_SECRET_FILE, Config, NodeSecrets, ROOT_KEY_FILE, Secret, close_to_others, keep_secret,
    keep_secret_again, read_kept_secret,
};
use curfew_consensus::raft::NodeKey;
use curfew_crypto::secret::{self, ClusterSecret, SecretRing};
use curfew_crypto::tokens;
use curfew_model::domain::SecretHash;
use curfew_platform::random;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const LOG_TARGET: &str = "curfew_node::boot::secrets";

/// Loads the configured secrets. A node that has no cluster yet generates a cluster secret if none
/// is configured.
///
/// `node_secrets` must be read before anything is written to the data directory.
pub(super) fn open(
    config: &Config,
    found: NodeSecrets,
    data_dir: &Path,
    has_cluster: bool,
) -> Result<(SecretRing, OwnRootKey), BootError> {
    found
        .warnings
        .iter()
        .for_each(|warning| tracing::warn!(target: LOG_TARGET, "{warning}"));
    if let Some(doubt) = found.root_key_doubt {
        if !has_cluster && config.cluster.join.is_empty() {
            return Err(BootError::Secret(doubt.to_string()));
        }
        tracing::warn!(target: LOG_TARGET, "{doubt}");
    }
    for name in [CLUSTER_SECRET_FILE, ROOT_KEY_FILE] {
        let path = data_dir.join(name);
        close_to_others(&path).map_err(|error| {
            BootError::Secret(format!(
                "cannot restrict access to {}: {error}",
                path.display()
            ))
        })?;
    }
    let mut texts = found.cluster;
    if texts.is_empty() {
        let path = data_dir.join(CLUSTER_SECRET_FILE);
        if has_cluster {
            let why = "is missing, and no other secret can decrypt the signing keys: restore the file, or set CURFEW_CLUSTER_SECRET to its contents";
            return Err(BootError::Secret(format!(
                "the cluster secret file, {}, {why}",
                path.display()
            )));
        }
        let made = Secret::new(secret::new_text());
        keep_secret(&path, &made).map_err(|error| {
            BootError::Secret(format!("{} cannot be written: {error}", path.display()))
        })?;
        tracing::info!(target: LOG_TARGET, path = %path.display(), "the node generated a cluster secret");
        texts.push(made);
    }
    let ring = ring_of(&texts)?;
    let file = config
        .cluster
        .root_key_file
        .clone()
        .unwrap_or_else(|| data_dir.join(ROOT_KEY_FILE));
    let from_environment = std::env::var_os("CURFEW_ROOT_KEY").is_some();
    Ok((
        ring,
        OwnRootKey {
            file,
            from_environment,
            known: Mutex::new(found.root_key),
            made: Mutex::new(None),
        },
    ))
}

/// Returns the configured cluster secrets, if any, without writing to disk.
///
/// # Errors
/// Fails if a secret is too short or duplicated.
pub(super) fn given(found: &NodeSecrets) -> Result<Option<SecretRing>, BootError> {
    (!found.cluster.is_empty())
        .then(|| ring_of(&found.cluster))
        .transpose()
}

fn ring_of(texts: &[Secret]) -> Result<SecretRing, BootError> {
    let refuse = |error: &dyn std::fmt::Display| {
        BootError::Secret(format!("the cluster secret cannot be used: {error}"))
    };
    let secrets = texts
        .iter()
        .map(|text| ClusterSecret::from_bytes(text.reveal().as_bytes()))
        .collect::<Result<Vec<_>, _>>();
    SecretRing::new(secrets.map_err(|error| refuse(&error))?).map_err(|error| refuse(&error))
}

/// This node's copy of the root API key, if it has one. Only the node that forms the cluster
/// generates it.
pub(super) struct OwnRootKey {
    file: PathBuf,
    from_environment: bool,
    known: Mutex<Option<Secret>>,
    made: Mutex<Option<Secret>>,
}

impl OwnRootKey {
    /// Returns the key's hash, if the key was configured or previously generated.
    pub(super) fn hash_if_known(&self) -> Option<SecretHash> {
        self.known
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()
            .map(|key| tokens::hash_key(key.reveal()))
    }

    /// Returns the key's hash, first generating and saving a key if there is none.
    pub(super) fn for_init(&self) -> Result<SecretHash, String> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.is_none() {
            let key = Secret::new(tokens::api_key_of(random::token_bytes()));
            keep_secret(&self.file, &key)
                .map_err(|error| format!("{} cannot be written: {error}", self.file.display()))?;
            *self.made.lock().unwrap_or_else(PoisonError::into_inner) = Some(key.clone());
            *known = Some(key);
        }
        known
            .as_ref()
            .map(|key| tokens::hash_key(key.reveal()))
            .ok_or_else(|| "there is no root API key".to_owned())
    }

    /// Takes the key if this process generated it. Later calls return `None`.
    pub(super) fn take_made(&self) -> Option<Secret> {
        self.made
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    /// Returns a shell expression that evaluates to the key.
    pub(super) fn shell_source(&self) -> String {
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
    pub(super) fn place(&self) -> String {
        if self.from_environment {
            "environment variable CURFEW_ROOT_KEY".to_owned()
        } else {
            self.file.display().to_string()
        }
    }
}

const NODE_KEY_FILE: &str = "node.key";

/// Loads the node key from the data directory, generating it on first start.
pub(super) fn open_node_key(data_dir: &Path) -> Result<NodeKey, BootError> {
    let path = data_dir.join(NODE_KEY_FILE);
    let refuse = |why: &dyn std::fmt::Display| {
        BootError::Secret(format!("the key of this node, {}, {why}", path.display()))
    };
    close_to_others(&path).map_err(|error| {
        BootError::Secret(format!(
            "cannot restrict access to {}: {error}",
            path.display()
        ))
    })?;
    if let Some(text) =
        read_kept_secret(&path).map_err(|error| refuse(&format!("cannot be read: {error}")))?
    {
        let damaged = "is damaged: restore a copy. Without a copy, remove this node from the cluster, move its data directory aside, and add it again";
        return NodeKey::from_text(text.reveal()).ok_or_else(|| refuse(&damaged));
    }
    let key = NodeKey::generate();
    keep_secret_again(&path, &Secret::new(key.to_text()))
        .map_err(|error| refuse(&format!("cannot be written: {error}")))?;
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
            keep_secret_again(&dir.path().join(name), &Secret::new(text.to_owned())).unwrap();
        }
        let opened = open(&config, config.secrets().unwrap(), dir.path(), has_cluster);
        opened
            .map(|(ring, _)| ring)
            .map_err(|error| error.to_string())
    }

    fn ring_of(secret: &str) -> SecretRing {
        SecretRing::new(vec![ClusterSecret::from_bytes(secret.as_bytes()).unwrap()]).unwrap()
    }

    /// Early releases used the file's entire contents as the secret.
    #[test]
    fn upgraded_node_accepts_old_and_clean_secrets() {
        for text in [
            format!("\u{feff}{SECRET}"),
            format!("\"{SECRET}\""),
            format!("CURFEW_CLUSTER_SECRET={SECRET}"),
        ] {
            let (released, bare) = (ring_of(&text), ring_of(SECRET));
            let upgraded = start(&text, SECRET, true).unwrap();
            assert_eq!(
                upgraded
                    .unwrap("kid", &released.wrap("kid", b"private", [1; 12]))
                    .unwrap(),
                b"private"
            );
            assert!(
                upgraded.peer_key(&released.ids()).is_some(),
                "a node of an earlier release"
            );
            assert!(
                upgraded.peer_key(&bare.ids()).is_some(),
                "a node whose file is clean"
            );
            assert_eq!(upgraded.first_id(), bare.first_id(), "a rewrap ends it");
        }
    }

    #[test]
    fn quoted_root_key_forms_no_new_cluster() {
        let quoted = format!("'{SECRET}'");
        let refusal = start(SECRET, &quoted, false).unwrap_err();
        assert!(
            refusal.contains("quotes")
                && refusal.contains(ROOT_KEY_FILE)
                && !refusal.contains(SECRET),
            "{refusal}"
        );
        start(SECRET, &quoted, true).unwrap();
    }

    #[test]
    fn node_keeps_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let made = open_node_key(dir.path()).unwrap();
        assert_eq!(open_node_key(dir.path()).unwrap().to_text(), made.to_text());
        let path = dir.path().join(NODE_KEY_FILE);
        assert_eq!(
            std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        std::fs::write(&path, "").unwrap();
        assert!(
            open_node_key(dir.path())
                .unwrap_err()
                .to_string()
                .contains("is damaged")
        );
    }
}
