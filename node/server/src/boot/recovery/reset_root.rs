//! Replaces the root API key at the request of a user with write access to the data directory.
//!
//! `curfew api-keys reset-root` writes a request file, which the node processes. The file contains
//! only the key's hash, but has the same permissions as a secret file.

use crate::config::{Secret, read_request, replace_secret_file};
use curfew_consensus::raft::Cluster;
use curfew_model::command::{Command, ResetRoot};
use curfew_model::domain::SecretHash;
use curfew_platform::clock::wait;
use curfew_platform::random;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The name of the request file in the data directory.
const RESET_ROOT_FILE: &str = "reset-root";
const POLL_INTERVAL_MS: u64 = 500;

/// A root API key reset request stored in the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetRootRequest {
    path: PathBuf,
    /// The hash of the new key.
    pub key: SecretHash,
}

impl ResetRootRequest {
    /// Durably writes a request, replacing any earlier one.
    pub fn submit(data_dir: &Path, key: SecretHash) -> io::Result<Self> {
        let path = data_dir.join(RESET_ROOT_FILE);
        let hex = key
            .0
            .iter()
            .fold(String::with_capacity(64), |mut hex, byte| {
                let _ = write!(hex, "{byte:02x}");
                hex
            });
        replace_secret_file(&path, &Secret::new(hex))?;
        Ok(Self { path, key })
    }

    /// Reads the request, if there is one.
    pub fn find(data_dir: &Path) -> io::Result<Option<Self>> {
        let path = data_dir.join(RESET_ROOT_FILE);
        let Some(text) = read_request(&path)? else {
            return Ok(None);
        };
        let key = parse(text.trim())
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "its format is invalid"))?;
        Ok(Some(Self { path, key }))
    }

    /// Whether the request file still exists. The node removes it once the new key takes effect.
    pub fn is_pending(&self) -> bool {
        self.path.exists()
    }

    /// Removes the request. Call this when the cluster has acknowledged the new key.
    ///
    /// # Errors
    /// The file cannot be removed. It is not an error if it is already gone.
    pub fn complete(self) -> io::Result<()> {
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

fn parse(hex: &str) -> Option<SecretHash> {
    if hex.len() != 64 || !hex.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    let mut hash = [0; 32];
    for (byte, pair) in hash.iter_mut().zip(hex.as_bytes().as_chunks::<2>().0) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(SecretHash(hash))
}

/// Polls for requests until the node stops.
pub(crate) async fn watch(cluster: Cluster, data_dir: PathBuf) {
    let mut last_logged = String::new();
    loop {
        wait::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        if let Err(reason) = process_request(&cluster, &data_dir).await
            && reason != last_logged
        {
            tracing::warn!(
                reason = %reason,
                "the `curfew api-keys reset-root` request has not completed yet; the node will retry"
            );
            last_logged = reason;
        }
    }
}

async fn process_request(cluster: &Cluster, data_dir: &Path) -> Result<(), String> {
    let Some(request) = ResetRootRequest::find(data_dir)
        .map_err(|error| format!("the request cannot be read: {error}"))?
    else {
        return Ok(());
    };
    if cluster.view().read().cluster().is_none() {
        return Ok(());
    }
    let reset = Command::ResetRoot(ResetRoot {
        root_key: request.key,
    });
    cluster
        .propose(random::command_id(), reset)
        .await
        .map_err(|error| error.to_string())?;
    request.complete().map_err(|error| {
        format!("the root API key was reset, but the request cannot be removed: {error}")
    })?;
    tracing::info!("the root API key was reset");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_pending_until_completed() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ResetRootRequest::find(dir.path()).unwrap(), None);
        ResetRootRequest::submit(dir.path(), SecretHash([1; 32])).unwrap();
        let request =
            ResetRootRequest::submit(dir.path(), SecretHash(std::array::from_fn(|n| n as u8 * 8)))
                .unwrap();
        let found = ResetRootRequest::find(dir.path()).unwrap().unwrap();
        assert_eq!(found, request);
        assert!(request.is_pending());
        found.complete().unwrap();
        assert!(!request.is_pending());
        request.complete().unwrap();
    }

    #[test]
    fn malformed_hash_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        for malformed in ["", "00", &"g".repeat(64), &"+1".repeat(32)] {
            replace_secret_file(
                &dir.path().join(RESET_ROOT_FILE),
                &Secret::new(malformed.to_owned()),
            )
            .unwrap();
            assert_eq!(
                ResetRootRequest::find(dir.path()).unwrap_err().kind(),
                io::ErrorKind::InvalidData,
                "{malformed:?}"
            );
        }
    }
}
