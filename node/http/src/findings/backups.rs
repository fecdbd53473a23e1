//! Findings about the backups of all reachable members.

use super::check::{Check, Finding};
use super::words::{SEE_STATUS, SET_BACKUP};
use curfew_consensus::raft::{BackupStatus, MemberStatus};
use curfew_model::domain::Timestamp;

/// The maximum age of a backup, in milliseconds. Matches the `CurfewBackupMissing` alert.
const AGE_MAX_MS: u64 = 25 * 3_600_000;
/// A backup on a longer schedule may be 5 % late: the milliseconds for each second of the schedule.
const TIMEOUT_MS: u64 = 1_050;
/// The maximum lag of the revocation log, in milliseconds. A node writes a log file every 4
/// seconds.
const LAG_MAX_MS: u64 = 15_000;
const MAKE_ONE: &str =
    "Check the backup destination. To create a backup now, run `curfew backup --out FILE`.";

pub(super) struct Backups<'a> {
    pub(super) members: &'a [MemberStatus],
    pub(super) now: Timestamp,
}

impl Backups<'_> {
    /// The scheduled backups that were not made.
    pub(super) fn troubles(&self, has_details: bool) -> Vec<Finding> {
        let failed = self.members.iter().filter_map(|member| {
            let (id, backups) = (member.node_id, member.backups.as_ref()?);
            let at = backups.failed_at.filter(|at| Some(*at) > backups.last_at)?;
            let why = backups.failure.as_ref().filter(|_| has_details);
            let title = format!("The backup on node {id} failed at {at}");
            let finding = Check::BackupFailed
                .found(
                    title,
                    "Logins continue to work. The node will retry the backup.",
                )
                .in_short("Backup failed")
                .step(why.map_or(SEE_STATUS.to_owned(), |why| {
                    format!("Node {id} reports: {why}.")
                }));
            Some(finding.step(MAKE_ONE))
        });
        let is_late = |at: &Timestamp| self.every_seconds().is_some() && self.is_old(*at);
        let late = self.newest().filter(is_late).map(|at| {
            Check::BackupLate
                .found(
                    format!("No backup has been created since {at}"),
                    "Logins continue to work.",
                )
                .in_short("Backup is overdue")
                .step(MAKE_ONE)
        });
        let parts = self.members.iter();
        let parts = parts.flat_map(|member| self.parts(member, has_details));
        failed.chain(late).chain(parts).collect()
    }

    /// The parts of a member that is not fresh must lag, and another finding names the cause.
    fn parts(&self, member: &MemberStatus, has_details: bool) -> Vec<Finding> {
        let provision = member.health.as_ref().and_then(|it| it.provision.as_ref());
        let Some(parts) = provision.and_then(|it| it.parts.as_ref()) else {
            return Vec::new();
        };
        let id = member.node_id;
        let lags = member.fresh == Some(true) && self.now.ms_since(parts.until) > LAG_MAX_MS;
        let lag = lags.then(|| {
            let title = format!(
                "The backup of node {id} is missing the logouts since {}",
                parts.until
            );
            let why = match &parts.failure {
                Some(_) if !has_details => SEE_STATUS.to_owned(),
                Some(why) => format!("Node {id} reports: {why}."),
                None => "The node's backup directory or bucket is slow or unresponsive.".to_owned(),
            };
            Check::BackupLags
                .found(
                    title,
                    "Logins continue to work, but a restore would undo later logouts.",
                )
                .in_short("Backup is lagging")
                .step(format!(
                    "{why} Fix the backup destination, and the node will catch up automatically."
                ))
        });
        let gap = parts.has_gap.then(|| {
            let title =
                format!("Some logouts since the latest backup are missing from the backup destination of node {id}");
            Check::BackupGap
                .found(
                    title,
                    "Logins continue to work, but a restore could not preserve sessions.",
                )
                .in_short("Backup has a gap")
                .step("Wait for the node to create a new backup automatically. If that fails, check the node's log for the reason.")
        });
        lag.into_iter().chain(gap).collect()
    }

    /// Whether the cluster has backups at all.
    pub(super) fn provision(&self) -> Option<Finding> {
        if let Some(at) = self.newest().filter(|at| !self.is_old(*at)) {
            return Some(
                Check::BackupMade.found(format!("The latest backup was created at {at}"), ""),
            );
        }
        self.every_seconds().is_none().then(|| {
            let title =
                "No reachable node has a backup schedule or has created a backup in the last day";
            let effect =
                "If all disks are lost, the API keys, applications, and policy are lost too.";
            Check::BackupMissing.found(title, effect).step(SET_BACKUP)
        })
    }

    fn all(&self) -> impl Iterator<Item = &BackupStatus> {
        self.members.iter().filter_map(|it| it.backups.as_ref())
    }

    fn newest(&self) -> Option<Timestamp> {
        self.all().filter_map(|it| it.last_at).max()
    }

    fn every_seconds(&self) -> Option<u64> {
        self.all().filter_map(|it| it.every_seconds).min()
    }

    fn is_old(&self, at: Timestamp) -> bool {
        let scheduled_ms = self.every_seconds().unwrap_or(0).saturating_mul(TIMEOUT_MS);
        self.now.ms_since(at) > AGE_MAX_MS.max(scheduled_ms)
    }
}
