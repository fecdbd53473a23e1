//! Watches the backup destination for other clusters' files, and for the marker showing that a
//! restore has replaced this cluster. An unreadable destination never stops a node.

use super::blocking::run_blocking;
use super::history::read_tips;
use crate::bucket::is_s3;
use crate::destination::inventory::Destination;
use curfew_consensus::raft::Cluster;
use curfew_model::domain::{ClusterId, Timestamp};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_state::Lineage;
use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

const MARKER_INTERVAL: Duration = Duration::from_secs(4);
const HEADS_INTERVAL: Duration = Duration::from_secs(10);
/// How often to read the header of every backup in a bucket, unless the set of archives changes.
const BUCKET_INVENTORY_INTERVAL: Duration = Duration::from_secs(600);
/// How many foreign clusters a node reports.
const FOREIGN_CLUSTERS_MAX: usize = 16;

/// How far each other cluster has archived, and its ancestors. Omits undecryptable archives.
type Heads = BTreeMap<ClusterId, (Timestamp, Lineage)>;

#[derive(Clone)]
pub(super) struct Watcher {
    pub(super) cluster: Cluster,
    pub(super) destination: Destination,
}

impl Watcher {
    pub(super) fn new(cluster: Cluster, destination: Destination) -> Self {
        Self {
            cluster,
            destination,
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self, local_cluster: ClusterId) {
        tokio::join!(
            self.watch_marker(),
            self.retry_rollback_check(local_cluster),
            self.watch_other_clusters(local_cluster)
        );
    }

    /// Ignores errors, because the recurring tasks repeat these checks and report them.
    pub(super) async fn check_at_startup(self) {
        if let Some(id) = self.cluster.cluster_id() {
            self.cluster
                .with_readiness(|readiness| readiness.is_rollback_unchecked = true);
            let _ = tokio::join!(self.clone().check_marker(), self.check_rollback(id));
            // The node may have become ready to serve while the archive was being read. A read
            // barrier makes it check for a rollback now.
            if self.cluster.freshness().fresh {
                let _ = self.cluster.barrier().await;
            }
        }
    }

    /// Returns whether the archive could be read.
    async fn check_rollback(&self, local_cluster: ClusterId) -> bool {
        // A missing directory would look like an empty archive.
        let path = self.destination.path.clone();
        let exists = is_s3(&path) || run_blocking(move || fs::metadata(path)).await.is_ok();
        let archive = self.destination.archive(local_cluster);
        let is_checked = exists && read_tips(&self.cluster, archive).await.is_ok();
        self.cluster
            .with_readiness(|readiness| readiness.is_rollback_unchecked &= !is_checked);
        is_checked
    }

    async fn retry_rollback_check(&self, local_cluster: ClusterId) {
        if self.cluster.contradiction().is_none()
            && self
                .cluster
                .with_readiness(|readiness| readiness.is_rollback_unchecked)
        {
            tracing::warn!(
                "a rollback of the disks cannot be ruled out until this node can read the backup destination; it keeps serving, so a rolled-back cluster would accept revoked sessions"
            );
            while !self.check_rollback(local_cluster).await {
                wait::sleep(MARKER_INTERVAL).await;
            }
            tracing::info!(
                "this node can now read the backup destination, and will stop serving if it shows a rollback"
            );
        }
    }

    /// Stops this node from serving if an authenticated marker shows that its cluster was replaced.
    async fn check_marker(self) -> Result<(), String> {
        let Some(local_cluster) = self.cluster.cluster_id() else {
            return Ok(());
        };
        let archive = self.destination.archive(local_cluster);
        if let Some(successor) =
            run_blocking(move || archive.replaced_by().map_err(io::Error::other)).await?
        {
            self.cluster.fence(successor);
        }
        Ok(())
    }

    async fn watch_marker(&self) {
        let mut has_failed = false;
        while self.cluster.contradiction().is_none() {
            let result = self.clone().check_marker().await;
            self.report(
                result,
                &mut has_failed,
                "the fence marker cannot be checked, so this node keeps serving",
            );
            wait::sleep(MARKER_INTERVAL).await;
        }
    }

    async fn watch_other_clusters(&self, local_cluster: ClusterId) {
        let mut heads = Heads::new();
        let mut has_failed = false;
        let mut next_inventory = Deadline::after(Duration::ZERO);
        while self.cluster.contradiction().is_none() {
            let check = async {
                let previous = std::mem::replace(&mut heads, self.read_heads(local_cluster).await?);
                self.report_running_related_clusters(local_cluster, &previous, &heads);
                if next_inventory.has_passed() || !previous.keys().eq(heads.keys()) {
                    self.report_foreign_backups().await?;
                    if is_s3(&self.destination.path) {
                        next_inventory = Deadline::after(BUCKET_INVENTORY_INTERVAL);
                    }
                }
                Ok(())
            };
            self.report(
                check.await,
                &mut has_failed,
                "the backup destination cannot be checked for other clusters",
            );
            wait::sleep(HEADS_INTERVAL).await;
        }
    }

    async fn read_heads(&self, local_cluster: ClusterId) -> Result<Heads, String> {
        let destination = self.destination.clone();
        run_blocking(move || {
            let others = destination
                .archived_clusters()?
                .into_iter()
                .filter(|id| *id != local_cluster);
            let read = |id| {
                let (header, head) = destination.archive(id).head().ok()??;
                Some((id, (header.at, head.lineage)))
            };
            Ok(others.filter_map(read).collect())
        })
        .await
    }

    /// Reports clusters that share history with this one and are still archiving. Archiving
    /// progress requires a quorum, so such a cluster is running and accepts the same sessions.
    fn report_running_related_clusters(
        &self,
        local_cluster: ClusterId,
        previous: &Heads,
        current: &Heads,
    ) {
        let local_lineage = self.cluster.view().read().lineage();
        for (id, (until, lineage)) in current {
            let has_advanced = previous
                .get(id)
                .is_some_and(|(previous_until, _)| previous_until < until);
            if has_advanced && local_lineage.fork_point(lineage).is_some() {
                self.cluster
                    .record_other_cluster(*id, lineage.includes(local_cluster));
            }
        }
    }

    async fn report_foreign_backups(&self) -> Result<(), String> {
        let destination = self.destination.clone();
        let inventory =
            run_blocking(move || destination.inventory().map_err(io::Error::other)).await?;
        let lineage = self.cluster.view().read().lineage();
        let foreign = inventory
            .clusters
            .iter()
            .filter(|other| !lineage.may_descend_from(other.id, other.index));
        let ids: Vec<_> = foreign
            .map(|other| other.id)
            .take(FOREIGN_CLUSTERS_MAX)
            .collect();
        let known_ids = self.cluster.with_readiness(|readiness| {
            std::mem::replace(&mut readiness.foreign_backups, ids.clone())
        });
        for cluster in ids.iter().filter(|id| !known_ids.contains(id)) {
            tracing::warn!(
                %cluster,
                destination = %self.destination.path.display(),
                "THE BACKUP DESTINATION CONTAINS ANOTHER CLUSTER'S BACKUPS. If this node started with an empty disk after data loss, stop it and run `curfew restore`"
            );
        }
        Ok(())
    }

    fn report(&self, result: Result<(), String>, has_failed: &mut bool, message: &str) {
        if let Err(reason) = &result {
            self.destination.files.reconnect();
            if !*has_failed {
                tracing::warn!(reason, "{message}");
            }
        }
        *has_failed = result.is_err();
    }
}
