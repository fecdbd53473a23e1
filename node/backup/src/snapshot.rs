//! Takes the snapshot for a full backup, and records the backup's completion.

use crate::format::{BackupHeader, BackupKeySource};
use curfew_consensus::raft::Cluster;
use curfew_model::domain::{Position, Timestamp};
use curfew_platform::random;
use curfew_telemetry::names;
use std::io::Read;
use std::time::Duration;

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Takes a snapshot for a backup. Returns a reader, the header, and whether a quorum confirmed that
/// no acknowledged write is missing. Without a quorum, the header is dated at the last write.
pub async fn begin_backup(
    cluster: &Cluster,
    key_source: BackupKeySource,
) -> Result<(impl Read + Send + use<>, BackupHeader, bool), String> {
    // Continue without a quorum, because that is when a backup is needed most.
    let is_current = cluster.barrier().await.is_ok();
    let snapshot = cluster.ensure_snapshot(SNAPSHOT_TIMEOUT).await;
    let snapshot = snapshot.map_err(|error| error.to_string())?;
    // An inconsistency may have been detected while the snapshot was being built.
    cluster.data_problem().map_or(Ok(()), Err)?;
    let header = BackupHeader {
        history: None,
        after: None,
        config_fingerprint: None,
        cluster: cluster
            .cluster_id()
            .ok_or("this node has not joined a cluster yet")?,
        index: snapshot.meta().last.map_or(0, |last| last.index),
        at: if is_current {
            cluster.now()
        } else {
            cluster.view().read().last_applied_at()
        },
        release: env!("CARGO_PKG_VERSION").to_owned(),
        content_bytes: snapshot.len(),
        key_source,
        salt: random::bytes(),
    };
    Ok((snapshot.reader(), header, is_current))
}

/// Logs a completed backup, and records it as successful if it is up to date.
pub fn record_backup(cluster: &Cluster, requested_by: &str, position: Position, is_current: bool) {
    if is_current {
        record_success(cluster, requested_by, position);
    } else {
        tracing::warn!(
            by = requested_by,
            %position,
            "a backup was made of a node that reaches no majority, so it may lack later writes"
        );
    }
}

/// Records a stored backup that includes every previously acknowledged write. Returns the current
/// time.
pub fn record_success(cluster: &Cluster, requested_by: &str, position: Position) -> Timestamp {
    let now = Timestamp(cluster.clock().wall_ms());
    cluster.update_backup_status(|backups| backups.last_at = Some(now));
    metrics::gauge!(names::BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS)
        .set(u32::try_from(now.0 / 1_000).unwrap_or(u32::MAX));
    tracing::info!(by = requested_by, %position, "a backup was made");
    now
}
