//! Production readiness findings, which only operators can see.

use super::check::{Check, Finding};
use super::formatting::{CONFIGURE_BACKUP_HINT, format_nodes};
use curfew_consensus::raft::{MemberStatus, ProductionReadiness};
use curfew_model::domain::NodeId;
use curfew_state::required_node_memory;
use std::collections::BTreeSet;

const SAVE_SECRETS_HINT: &str = "On that machine, run `sudo curfew secret save --out FOLDER`. Store the folder separately from the nodes and the backups. Afterward, pass `--key-file FOLDER/root.key` to `curfew doctor` and other commands.";

pub struct ProductionChecker<'a> {
    pub members: &'a [MemberStatus],
    /// The estimated memory of the state.
    pub state_bytes: u64,
}

impl ProductionChecker<'_> {
    /// Returns the findings in the order in which to fix them. The root key comes last because
    /// commands need `--key-file` once it has been removed.
    pub fn check_requirements(&self) -> Vec<Finding> {
        let findings = [
            self.check_service(),
            self.check_backup(),
            self.check_memory(),
            self.check_root_key(),
        ];
        self.check_settings()
            .chain(findings.into_iter().flatten())
            .collect()
    }

    /// Returns one finding for each distinct list of ignored settings.
    fn check_settings(&self) -> impl Iterator<Item = Finding> {
        let lists: BTreeSet<_> = self
            .readiness_reports()
            .map(|(_, report)| &report.ignored_settings)
            .collect();
        lists.into_iter().filter(|list| !list.is_empty()).filter_map(|list| {
            let ids = self.member_ids(|report| report.ignored_settings == *list)?;
            let title = format!("{} settings that differ from the cluster's policy", format_nodes(&ids, "has", "have"));
            let finding = Check::SettingIgnored
                .finding(title, "These settings apply only to a new cluster, so they have no effect.")
                .step(format!("To apply them, run `curfew policy set {}`.", list.join(" ")))
                .step("To keep the current policy, remove them from the configuration, and restart the nodes one at a time.");
            Some(finding)
        })
    }

    /// Returns the `production_ready` finding if every member has reported its readiness.
    pub fn ready_finding(&self) -> Option<Finding> {
        let title = "The cluster is ready for production: it has three voters, supervised nodes, enough memory, and a verified backup that preserves sessions";
        (self.readiness_reports().count() == self.members.len())
            .then(|| Check::ProductionReady.finding(title, ""))
    }

    fn check_service(&self) -> Option<Finding> {
        let ids = self.member_ids(|report| !report.is_supervised)?;
        let title = format!("{} not run as a service", format_nodes(&ids, "does", "do"));
        let backup =
            match self.member_ids(|report| !report.is_supervised && report.archive.is_none()) {
                None => "`.",
                Some(_) => " --backup DESTINATION`. This also sets up backups.",
            };
        let finding = Check::ServiceMissing
            .finding(title, "Without a service, a node stays down after a crash or reboot.")
            .step(format!(
                "On each affected node, one at a time, go to the node's directory and run `sudo curfew service install{backup}"
            ))
            .step("If another supervisor restarts the node, set `node.supervised = true` instead.");
        Some(finding)
    }

    /// `backup_missing` covers a cluster without any backup.
    fn check_backup(&self) -> Option<Finding> {
        let Some(writers) = self.member_ids(|report| report.archive.is_some()) else {
            let mut backups = self
                .members
                .iter()
                .filter_map(|member| member.backups.as_ref());
            let has_backup =
                backups.any(|status| status.last_at.is_some() || status.every_seconds.is_some());
            let title = "No reachable node archives changes alongside its backups";
            let effect =
                "A restore revokes all sessions unless you run `curfew revocations export`.";
            return has_backup.then(|| {
                let finding = Check::BackupEndsSessions.finding(title, effect);
                finding
                    .step(CONFIGURE_BACKUP_HINT)
                    .step("If the configuration contains `backup.revocations = false`, remove that setting.")
            });
        };
        let off_disk_writers =
            self.member_ids(|report| report.archive.is_some() && !report.backs_up_to_own_disk);
        let finding = match off_disk_writers.as_deref() {
            None => {
                let title = format!(
                    "{} backups on the same disk as the data",
                    format_nodes(&writers, "stores its", "store their")
                );
                Check::BackupOnOwnDisk
                    .finding(title, "If that disk is lost, the backups are lost too.")
            }
            Some([id]) if self.readiness_reports().count() > 1 => Check::BackupOnOneNode.finding(
                format!("Only node {id} archives changes to a separate disk"),
                "While that node is down, logouts are not backed up, so a restore would undo them.",
            ),
            Some(_) => return None,
        };
        Some(finding.step(CONFIGURE_BACKUP_HINT))
    }

    /// The capacity limit protects the voters, unless one of them has lost memory since.
    fn check_memory(&self) -> Option<Finding> {
        let memory_sizes = self
            .readiness_reports()
            .filter_map(|(id, report)| Some((report.memory_bytes?, id)));
        let (memory, id) = memory_sizes.min()?;
        let needed = required_node_memory(self.state_bytes, memory)?;
        let title = format!(
            "Node {id} has {} MiB of memory, but the cluster's data needs {} MiB",
            memory >> 20,
            needed.div_ceil(1 << 20)
        );
        let effect = "The node may run out of memory and be killed, especially during a snapshot or a backup.";
        Some(
            Check::MemoryShort
                .finding(title, effect)
                .step("Give the node more memory."),
        )
    }

    fn check_root_key(&self) -> Option<Finding> {
        let ids = self.member_ids(|report| report.has_root_key_file)?;
        let title = format!(
            "{} the root API key in the data directory",
            format_nodes(&ids, "has", "have")
        );
        let effect = "Anyone who can read this disk gains full admin access. You also need a copy of the cluster secret to restore a backup.";
        Some(
            Check::RootKeyInData
                .finding(title, effect)
                .step(SAVE_SECRETS_HINT),
        )
    }

    fn readiness_reports(&self) -> impl Iterator<Item = (NodeId, &ProductionReadiness)> {
        let members = self.members.iter();
        members.filter_map(|member| {
            Some((
                member.node_id,
                member.health.as_ref()?.production_readiness.as_ref()?,
            ))
        })
    }

    /// Returns `None` if no member matches.
    fn member_ids(&self, predicate: impl Fn(&ProductionReadiness) -> bool) -> Option<Vec<NodeId>> {
        let matching = self
            .readiness_reports()
            .filter(|(_, report)| predicate(report));
        Some(matching.map(|(id, _)| id).collect::<Vec<_>>()).filter(|ids| !ids.is_empty())
    }
}

/// Adapts the remedies for a node that `curfew service` doesn't manage, such as a container.
pub fn replace_systemd_steps(findings: &mut [Finding]) {
    for step in findings.iter_mut().flat_map(|finding| &mut finding.remedy) {
        if step == CONFIGURE_BACKUP_HINT {
            "On each node, set `backup.directory` to a directory on another disk or machine, or to `s3://bucket/prefix`. With the Helm chart, set `backup.bucket` or `backup.existingClaim` instead.".clone_into(step);
        } else if step == SAVE_SECRETS_HINT {
            *step = step.replace("sudo ", "")
                + " In a container, follow docs/run/containers.md#replace-the-root-api-key instead.";
        }
    }
}
