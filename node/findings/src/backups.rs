//! Findings about the backups of all reachable members.

use super::check::{Check, Finding};
use super::formatting::{CONFIGURE_BACKUP_HINT, SEE_STATUS};
use curfew_consensus::raft::{BackupStatus, MemberStatus};
use curfew_model::domain::Timestamp;
use std::collections::BTreeSet;

/// The maximum age of a backup, in milliseconds. Matches the `CurfewBackupMissing` alert.
const AGE_MAX_MS: u64 = 25 * 3_600_000;
/// The allowed backup age per second of the schedule interval, including a 5% margin.
const AGE_MS_PER_INTERVAL_SECOND: u64 = 1_050;
/// The maximum lag of the archive, in milliseconds. Its head normally advances every 4 seconds.
const LAG_MAX_MS: u64 = 15_000;
const CREATE_BACKUP_HINT: &str =
    "Check the backup destination. To create a backup now, run `curfew backup --out FILE`.";

pub(super) struct BackupChecker<'a> {
    pub(super) members: &'a [MemberStatus],
    pub(super) now: Timestamp,
}

impl BackupChecker<'_> {
    /// Reports failed or overdue backups and archive problems.
    pub(super) fn check_health(&self, has_details: bool) -> Vec<Finding> {
        let failed = self.members.iter().filter_map(|member| {
            let id = member.node_id;
            let backups = member.backups.as_ref()?;
            let at = backups.failed_at.filter(|at| Some(*at) > backups.last_at)?;
            let reason = backups.failure.as_ref().filter(|_| has_details);
            let title = format!("The backup on node {id} failed at {at}");
            let finding = Check::BackupFailed
                .finding(
                    title,
                    "Logins continue to work. The node will retry the backup.",
                )
                .with_summary("Backup failed")
                .step(reason.map_or(SEE_STATUS.to_owned(), |reason| {
                    format!("Node {id} reports: {reason}.")
                }));
            Some(add_rollback_warning(finding, member).step(CREATE_BACKUP_HINT))
        });
        let is_late = |at: &Timestamp| self.interval_seconds().is_some() && self.is_outdated(*at);
        let late = self.latest_backup_at().filter(is_late).map(|at| {
            Check::BackupLate
                .finding(
                    format!("No backup has been created since {at}"),
                    "Logins continue to work.",
                )
                .with_summary("Backup is overdue")
                .step(CREATE_BACKUP_HINT)
        });
        let archives = self
            .members
            .iter()
            .flat_map(|member| self.check_archive(member, has_details));
        failed.chain(late).chain(archives).collect()
    }

    /// Reports backups from other clusters in any member's destination.
    pub(super) fn check_foreign_backups(&self) -> Option<Finding> {
        let reports = self
            .members
            .iter()
            .filter_map(|member| member.health.as_ref()?.production_readiness.as_ref());
        let ids: BTreeSet<_> = reports.flat_map(|report| &report.foreign_backups).collect();
        let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
        (!ids.is_empty()).then(|| {
            Check::BackupOfOtherCluster
                .finding(
                    format!("The backup destination contains another cluster's backups: {}", ids.join(", ")),
                    "A restore would not know which cluster to use. If this cluster is unexpectedly empty, your data may be in those backups.",
                )
                .with_summary("Another cluster's backups")
                .step("Compare the clusters with `curfew backup list DESTINATION`.")
                .step("If you need the other cluster's data, stop this cluster and run `curfew restore DESTINATION --cluster ID --replace`.")
                .step("Otherwise, move the other cluster's backups aside, or give each cluster a separate destination.")
        })
    }

    /// Ignores lag on a stale member, because another finding reports the cause.
    fn check_archive(&self, member: &MemberStatus, has_details: bool) -> Vec<Finding> {
        let Some(archive) = member
            .health
            .as_ref()
            .and_then(|health| health.production_readiness.as_ref()?.archive.as_ref())
        else {
            return Vec::new();
        };
        let id = member.node_id;
        let reason = match &archive.failure {
            Some(_) if !has_details => SEE_STATUS.to_owned(),
            Some(reason) => format!("Node {id} reports: {reason}."),
            None => {
                "The backup destination is slow or unresponsive, or a large upload is in progress."
                    .to_owned()
            }
        };
        let problem = if member.fresh == Some(true)
            && self.now.ms_since(archive.complete_until) > LAG_MAX_MS
        {
            let title = format!(
                "The archive of node {id} is missing the changes since {}",
                archive.complete_until
            );
            let effect = "Logins continue to work, but a restore would lose later logins and undo later logouts.";
            Some(
                Check::BackupLags
                    .finding(title, effect)
                    .with_summary("Backup is lagging"),
            )
        } else {
            archive.failure.as_ref().map(|_| {
                let title = format!("Node {id} could not update the archive");
                Check::BackupFailed
                    .finding(title, "Logins continue to work.")
                    .with_summary("Backup failed")
            })
        };
        let problem = problem.map(|finding| {
            add_rollback_warning(finding, member).step(format!(
                "{reason} Once the backup destination works, the node catches up automatically."
            ))
        });
        let gap = archive.has_gap.then(|| {
            Check::BackupGap
                .finding(
                    format!("The archive of node {id} has missing or damaged files"),
                    "Logins continue to work, but a restore could not preserve sessions.",
                )
                .with_summary("Backup has a gap")
                .step("Wait for the node to repair the archive automatically. If that fails, check the node's log for the reason.")
        });
        problem.into_iter().chain(gap).collect()
    }

    /// Reports whether the cluster has a recent or scheduled backup.
    pub(super) fn check_readiness(&self) -> Option<Finding> {
        if let Some(at) = self.latest_backup_at().filter(|at| !self.is_outdated(*at)) {
            return Some(
                Check::BackupMade.finding(format!("The latest backup was created at {at}"), ""),
            );
        }
        self.interval_seconds().is_none().then(|| {
            let title =
                "No reachable node has a backup schedule or has created a backup in the last day";
            let effect =
                "If all disks are lost, the API keys, applications, and policy are lost too.";
            Check::BackupMissing
                .finding(title, effect)
                .step(CONFIGURE_BACKUP_HINT)
        })
    }

    fn statuses(&self) -> impl Iterator<Item = &BackupStatus> {
        self.members
            .iter()
            .filter_map(|status| status.backups.as_ref())
    }

    fn latest_backup_at(&self) -> Option<Timestamp> {
        self.statuses().filter_map(|status| status.last_at).max()
    }

    fn interval_seconds(&self) -> Option<u64> {
        self.statuses()
            .filter_map(|status| status.every_seconds)
            .min()
    }

    fn is_outdated(&self, at: Timestamp) -> bool {
        let scheduled_ms = self
            .interval_seconds()
            .unwrap_or(0)
            .saturating_mul(AGE_MS_PER_INTERVAL_SECOND);
        self.now.ms_since(at) > AGE_MAX_MS.max(scheduled_ms)
    }
}

/// Extends a finding about a destination that `member` has not read since it started.
fn add_rollback_warning(mut finding: Finding, member: &MemberStatus) -> Finding {
    let health = member.health.as_ref();
    let readiness = health.and_then(|health| health.production_readiness.as_ref());
    if readiness.is_some_and(|readiness| readiness.is_rollback_unchecked) {
        finding.effect.push_str(
            " The node hasn't read the backup destination since it started, so a rollback of the \
             disks cannot be ruled out. A rolled-back cluster accepts revoked sessions.",
        );
    }
    finding
}
