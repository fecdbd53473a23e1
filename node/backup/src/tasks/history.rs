//! Compares the cluster's history with the archive's latest state.

use super::blocking::run_blocking;
use crate::archive::{Archive, ArchiveError, Tip};
use curfew_consensus::raft::Cluster;
use curfew_model::command::Command;
use curfew_platform::random;
use std::io;
use std::time::Duration;

/// How long a confirmation can delay an upload.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Commits `ConfirmArchive`, and waits until this node has applied it.
pub(super) async fn confirm_archive(cluster: &Cluster) {
    if let Ok(write) = cluster
        .propose(random::command_id(), Command::ConfirmArchive)
        .await
    {
        let _ = cluster.wait_for_applied(write.index, CONFIRM_TIMEOUT).await;
    }
}

/// Makes the node stop if it still lacks archived changes after the next read barrier, which
/// indicates a rollback. Ignores unauthenticated `tips`, because they could be forged.
pub(super) fn require_tips(cluster: &Cluster, tips: &[Tip]) {
    for tip in tips
        .iter()
        .filter(|tip| tip.is_authentic && !contains(cluster, tip))
    {
        cluster.require_history(tip.point);
    }
}

/// Reads the positions where the archive ends, and passes them to [`require_tips`].
pub(super) async fn read_tips(cluster: &Cluster, archive: Archive) -> Result<Vec<Tip>, String> {
    let cluster = cluster.clone();
    let read = move || {
        // `head` comes first, because listing a large archive takes a while.
        require_tips(&cluster, archive.head_tip()?.as_slice());
        archive.tips().inspect(|tips| require_tips(&cluster, tips))
    };
    run_blocking(move || read().map_err(io::Error::other)).await
}

/// Fails if this node's state may have been rolled back, as its backup would evict a good one.
pub(super) async fn check_may_back_up(cluster: &Cluster, archive: Archive) -> Result<(), String> {
    let tips = read_tips(cluster, archive).await?;
    let has_quorum = cluster.barrier().await.is_ok();
    let is_current = tips.iter().all(|tip| contains(cluster, tip));
    match (has_quorum, is_current) {
        (true, true) => Ok(()),
        (true, false) => Err(ArchiveError::AheadOfCluster.to_string()),
        (false, true) if cluster.was_state_confirmed() => Ok(()),
        (false, _) => Err("this node needs a quorum to confirm its state".to_owned()),
    }
}

fn contains(cluster: &Cluster, tip: &Tip) -> bool {
    cluster.view().read().history_contains(tip.point)
}
