//! Lets a copy that shares only the backup destination with its original report itself. The marker
//! is the only file that a copy writes, and a restore ignores it.

use super::blocking::run_blocking;
use crate::archive::Archive;
use curfew_consensus::raft::Cluster;
use curfew_platform::clock::wait::sleep;
use std::io;
use std::time::Duration;

/// A running cluster updates `head` within this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const MARKER_AGE_MAX_MS: u64 = 600_000;

/// Reports new markers while this node serves, and writes one if it turns out to be a copy.
pub(super) async fn run(cluster: &Cluster, archive: Archive) {
    let mut reported_at = None;
    while cluster.contradiction().is_none() {
        let archive = archive.clone();
        if let Ok(Some(at)) = run_blocking(move || Ok(archive.copied_at())).await
            && cluster.now().ms_since(at) < MARKER_AGE_MAX_MS
            && reported_at.replace(at) != Some(at)
        {
            let description = "a copy of this cluster was started with the same backup destination";
            tracing::warn!("{description}");
            cluster.record_copy(description.to_owned());
        }
        sleep(CHECK_INTERVAL).await;
    }
    if cluster.may_be_copy()
        && let Err(reason) = mark_if_original_runs(archive).await
    {
        tracing::warn!(
            reason,
            "this node could not report itself to a running original"
        );
    }
}

async fn mark_if_original_runs(archive: Archive) -> Result<(), String> {
    let read_head = || {
        let archive = archive.clone();
        run_blocking(move || archive.head().map_err(io::Error::other))
    };
    let before = read_head().await?;
    sleep(CHECK_INTERVAL).await;
    match before.zip(read_head().await?) {
        Some(((before, _), (head, _))) if before.at < head.at => {
            run_blocking(move || archive.mark_copied(&head).map_err(io::Error::other)).await
        }
        _ => Ok(()),
    }
}
