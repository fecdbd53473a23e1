//! Findings about the backups of all members that answer.

use super::check::{Check, Finding};
use super::words::{SEE_STATUS, SET_BACKUP};
use curfew_consensus::raft::{BackupStatus, MemberStatus};
use curfew_model::domain::Moment;

/// As in the alert `CurfewBackupMissing`, milliseconds.
const AGE_MAX_MS: u64 = 25 * 3_600_000;
/// A backup on a longer schedule may be 5 % late: the milliseconds for each second of the schedule.
const PATIENCE_MS: u64 = 1_050;
/// A node writes a part every 4 seconds, milliseconds.
const LAG_MAX_MS: u64 = 15_000;
const MAKE_ONE: &str =
    "Check the place where the backups go. `curfew backup --out FILE` makes one now.";

pub(super) struct Backups<'a> {
    pub(super) members: &'a [MemberStatus],
    pub(super) now: Moment,
}

impl Backups<'_> {
    /// The scheduled backups that were not made.
    pub(super) fn troubles(&self, has_details: bool) -> Vec<Finding> {
        let failed = self.members.iter().filter_map(|member| {
            let (id, backups) = (member.node_id, member.backups.as_ref()?);
            let at = backups.failed_at.filter(|at| Some(*at) > backups.last_at)?;
            let why = backups.failure.as_ref().filter(|_| has_details);
            let title = format!("The backup of node {id} failed at {at}");
            let finding = Check::BackupFailed
                .found(title, "Logins go on. The node tries again.")
                .in_short("Backup failed")
                .step(why.map_or(SEE_STATUS.to_owned(), |why| {
                    format!("Node {id} says: {why}.")
                }));
            Some(finding.step(MAKE_ONE))
        });
        let is_late = |at: &Moment| self.every_seconds().is_some() && self.is_old(*at);
        let late = self.newest().filter(is_late).map(|at| {
            Check::BackupLate
                .found(format!("There is no backup since {at}"), "Logins go on.")
                .in_short("Backup is late")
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
                "The backup of node {id} lacks the logouts since {}",
                parts.until
            );
            let why = match &parts.failure {
                Some(_) if !has_details => SEE_STATUS.to_owned(),
                Some(why) => format!("Node {id} says: {why}."),
                None => "Its backup directory or bucket answers slowly, or not at all.".to_owned(),
            };
            Check::BackupLags
                .found(
                    title,
                    "Logins go on. After a restore, later logouts would be undone.",
                )
                .in_short("Backup lags")
                .step(format!(
                    "{why} Repair that place. The node then catches up by itself."
                ))
        });
        let gap = parts.has_gap.then(|| {
            let title =
                format!("Logouts since the newest backup are missing where node {id} stores it");
            Check::BackupGap
                .found(
                    title,
                    "Logins go on. A restore could not keep the sessions.",
                )
                .in_short("Backup has a gap")
                .step("Wait: the node makes a new backup by itself. Its log says why that fails.")
        });
        lag.into_iter().chain(gap).collect()
    }

    /// Whether the cluster has backups at all.
    pub(super) fn provision(&self) -> Option<Finding> {
        if let Some(at) = self.newest().filter(|at| !self.is_old(*at)) {
            return Some(Check::BackupMade.found(format!("The last backup is from {at}"), ""));
        }
        self.every_seconds().is_none().then(|| {
            let title =
                "No node that answers has a schedule for backups, or has made one in the last day";
            let effect =
                "If all disks are lost, so are the API keys, the applications and the policy.";
            Check::BackupMissing.found(title, effect).step(SET_BACKUP)
        })
    }

    fn all(&self) -> impl Iterator<Item = &BackupStatus> {
        self.members.iter().filter_map(|it| it.backups.as_ref())
    }

    fn newest(&self) -> Option<Moment> {
        self.all().filter_map(|it| it.last_at).max()
    }

    fn every_seconds(&self) -> Option<u64> {
        self.all().filter_map(|it| it.every_seconds).min()
    }

    fn is_old(&self, at: Moment) -> bool {
        let scheduled_ms = self
            .every_seconds()
            .unwrap_or(0)
            .saturating_mul(PATIENCE_MS);
        self.now.ms_since(at) > AGE_MAX_MS.max(scheduled_ms)
    }
}
