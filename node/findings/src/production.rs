//! Production readiness findings, which only operators can see.

use super::check::{Check, Finding};
use super::words::{SET_BACKUP, nodes_with};
use curfew_consensus::raft::{MemberStatus, ProductionReadiness};
use curfew_model::domain::NodeId;

/// Fixed and per-session memory overhead, from the formula in docs/run/hardware.md.
const BASE_BYTES: u64 = 350_000_000;
const INDEX_BYTES: u64 = 400;
/// The share of memory that a proposed limit uses, leaving headroom for the OS and larger sessions.
const PROPOSED_PERCENT: u64 = 80;

pub struct Production<'a> {
    pub members: &'a [MemberStatus],
    pub sessions_max: u64,
    /// Estimates the total session size for a given session limit.
    pub session_bytes: &'a dyn Fn(u64) -> u64,
}

impl Production<'_> {
    /// Returns the findings in the order in which to fix them. The root key comes last because
    /// commands need `--key-file` once it has been removed.
    pub fn lacks(&self) -> Vec<Finding> {
        let found = [
            self.service(),
            self.backup(),
            self.memory(),
            self.root_key(),
        ];
        found.into_iter().flatten().collect()
    }

    /// Returns the `production_ready` finding if every member has reported its readiness.
    pub fn ready(&self) -> Option<Finding> {
        let title = "The cluster is ready for production: it has three voters, supervised nodes, enough memory, and a verified backup that preserves sessions";
        (self.provisions().count() == self.members.len())
            .then(|| Check::ProductionReady.found(title, ""))
    }

    fn service(&self) -> Option<Finding> {
        let ids = self.ids(|it| !it.is_supervised)?;
        let title = format!("{} not run as a service", nodes_with(&ids, "does", "do"));
        let backup = match self.ids(|it| !it.is_supervised && it.parts.is_none()) {
            None => "`.",
            Some(_) => " --backup DESTINATION`. This also sets up backups.",
        };
        let finding = Check::ServiceMissing
            .found(title, "Without a service, a node stays down after a crash or reboot.")
            .step(format!(
                "On each affected node, one at a time, go to the node's directory and run `sudo curfew service install{backup}"
            ))
            .step("If another supervisor restarts the node, set `node.supervised = true` instead.");
        Some(finding)
    }

    /// `backup_missing` covers a cluster without any backup.
    fn backup(&self) -> Option<Finding> {
        let Some(writers) = self.ids(|it| it.parts.is_some()) else {
            let mut backups = self.members.iter().filter_map(|it| it.backups.as_ref());
            let has_backup = backups.any(|it| it.last_at.is_some() || it.every_seconds.is_some());
            let title = "No reachable node archives changes alongside its backups";
            let effect =
                "A restore revokes all sessions unless you run `curfew revocations export`.";
            return has_backup.then(|| {
                let finding = Check::BackupEndsSessions.found(title, effect);
                finding
                    .step(SET_BACKUP)
                    .step("If the configuration contains `backup.revocations = false`, remove that setting.")
            });
        };
        let elsewhere = self.ids(|it| it.parts.is_some() && !it.backs_up_to_own_disk);
        let finding = match elsewhere.as_deref() {
            None => {
                let title = format!(
                    "{} backups on the same disk as the data",
                    nodes_with(&writers, "stores its", "store their")
                );
                Check::BackupOnOwnDisk
                    .found(title, "If that disk is lost, the backups are lost too.")
            }
            Some([id]) if self.provisions().count() > 1 => Check::BackupOnOneNode.found(
                format!("Only node {id} archives changes to a separate disk"),
                "While that node is down, logouts are not backed up, so a restore would undo them.",
            ),
            Some(_) => return None,
        };
        Some(finding.step(SET_BACKUP))
    }

    fn memory(&self) -> Option<Finding> {
        let known = self
            .provisions()
            .filter_map(|(id, it)| Some((it.memory_bytes?, id)));
        let (memory, id) = known.min()?;
        let needed = self.memory_for(self.sessions_max);
        (needed > memory).then(|| {
            let title = format!(
                "Node {id} has {} of memory, but `sessions_max` = {} needs {}",
                gigabytes(memory),
                self.sessions_max,
                gigabytes(needed)
            );
            let effect = "As sessions accumulate, the node would run out of memory and be killed before reaching the limit.";
            let remedy = match self.limit_for(memory / 100 * PROPOSED_PERCENT) {
                Some(limit) => format!("Run `curfew policy set sessions_max={limit}`, or add memory to the machines."),
                None => "Add memory to the machines.".to_owned(),
            };
            Check::MemoryShort.found(title, effect).step(remedy)
        })
    }

    fn memory_for(&self, sessions: u64) -> u64 {
        2 * (self.session_bytes)(sessions) + INDEX_BYTES * sessions + BASE_BYTES
    }

    /// Returns the highest round session limit that fits in `memory`.
    fn limit_for(&self, memory: u64) -> Option<u64> {
        let round =
            (2..7).flat_map(|zeros| (10..100).map(move |digits| digits * 10_u64.pow(zeros)));
        round
            .take_while(|limit| self.memory_for(*limit) <= memory)
            .last()
    }

    fn root_key(&self) -> Option<Finding> {
        let ids = self.ids(|it| it.has_root_key_file)?;
        let title = format!(
            "{} the root API key in the data directory",
            nodes_with(&ids, "has", "have")
        );
        let effect = "Anyone who can read this disk gains full admin access. You also need a copy of the cluster secret to restore a backup.";
        Some(Check::RootKeyInData.found(title, effect).step(
            "On that machine, run `sudo curfew secret save --out FOLDER`. Store the folder separately from the nodes and the backups. Afterward, pass `--key-file FOLDER/root.key` to `curfew doctor` and other commands.",
        ))
    }

    fn provisions(&self) -> impl Iterator<Item = (NodeId, &ProductionReadiness)> {
        let members = self.members.iter();
        members.filter_map(|it| Some((it.node_id, it.health.as_ref()?.provision.as_ref()?)))
    }

    /// Returns `None` if no member matches.
    fn ids(&self, is_meant: impl Fn(&ProductionReadiness) -> bool) -> Option<Vec<NodeId>> {
        let meant = self.provisions().filter(|(_, it)| is_meant(it));
        Some(meant.map(|(id, _)| id).collect::<Vec<_>>()).filter(|ids| !ids.is_empty())
    }
}

fn gigabytes(bytes: u64) -> String {
    let tenths = bytes / 100_000_000;
    format!("{}.{} GB", tenths / 10, tenths % 10)
}
