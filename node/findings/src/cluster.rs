//! Findings about the cluster's health, as seen by one node.

use super::backups::BackupChecker;
use super::capacity::check_capacity;
use super::certificates::check_certificates;
use super::check::{Check, Finding};
use super::formatting::{SEE_STATUS, format_nodes, format_since, pluralize};
use super::rejections::{check_missing_passwords, check_rejections};
use super::repair::{check_missing_voters, check_rejoin, check_zones};
use curfew_consensus::raft::{
    ClusterStatus, MemberFault, MemberHealth, MemberStatus, RejoinProblem,
};
use curfew_model::domain::{NodeId, NodeTiming, Timestamp};
use curfew_platform::clock::Outage;
use curfew_state::Capacity;

/// The minimum needed to tolerate a node failure.
const VOTERS_MIN: usize = 3;
/// Recommend a restore only if the backup was at most this far behind when quorum was lost.
const RESTORE_LOSS_MAX_MS: u64 = 60_000;
const NEW_LEADER_GRACE_MS: u64 = 1_000;
const SINGLE_ENDPOINT_WARNING: &str = " However, an application that connects only to the Redis-compatible endpoint of a failed node can't access its sessions. Configure it to use the Sentinels.";

pub struct ClusterChecker<'a> {
    pub status: &'a ClusterStatus,
    /// Set if this node has stopped serving, in which case member status is unavailable.
    pub stop_reason: Option<&'a str>,
    /// This node's description of another cluster that it has seen.
    pub other_cluster: Option<String>,
    pub timing: NodeTiming,
    pub now: Timestamp,
    /// Whether findings may include peer addresses and the messages reported by members, which
    /// mention files and cluster secrets.
    pub has_details: bool,
    /// Without `has_details`, only this application's rejections are shown.
    pub application: Option<&'a str>,
    /// The findings about providers and webhooks.
    pub logout_findings: Vec<Finding>,
    /// Whether any application uses the Redis-compatible endpoint for sessions.
    pub has_stored_sessions: bool,
    pub capacity: Vec<Capacity>,
    /// The number of logins left before `sessions_max`. Set only near the limit.
    pub remaining_login_capacity: Option<u64>,
}

impl ClusterChecker<'_> {
    /// Returns all problems, most severe first, or a single `healthy` finding.
    pub fn check_health(&self) -> Vec<Finding> {
        if self.status.cluster_id.is_none() {
            return vec![self.not_formed_finding()];
        }
        let mut findings = Vec::from_iter(self.check_other_cluster());
        if let Some(reason) = self.stop_reason {
            findings.push(self.stopped_finding(reason));
            return findings;
        }
        // If a second running cluster was reported above, don't report its backups too. The advice
        // to restore or delete them would be wrong.
        let foreign_backups = self
            .backups()
            .check_foreign_backups()
            .filter(|_| findings.is_empty());
        findings.extend(self.check_availability().into_iter().flatten());
        findings.extend(self.check_all_disks_full());
        findings.extend(check_missing_voters(self.status));
        // Unlike the other problems, this one appears in a cluster that was set up correctly.
        findings.extend(check_rejoin(self.status, RejoinProblem::OldRootKey));
        findings.extend(check_rejoin(self.status, RejoinProblem::OutdatedJoin));
        let is_shown =
            |application: &str| self.has_details || self.application == Some(application);
        for capacity in &self.capacity {
            findings.extend(check_capacity(
                capacity,
                self.remaining_login_capacity,
                is_shown,
            ));
        }
        for member in &self.status.members {
            if let Some(health) = &member.health {
                let id = member.node_id;
                let mut certificates = health.certificates.clone();
                // A node that has just joined gets its certificate when it has caught up.
                certificates.retain(|_, validity| validity.is_some() || member.fresh == Some(true));
                findings.extend(check_certificates(id, &certificates, self.now));
                findings.extend(self.check_conditions(member, health));
                findings.extend(
                    health
                        .disk_full_in_seconds
                        .map(|seconds| disk_filling_finding(id, seconds)),
                );
            }
        }
        findings.extend(foreign_backups);
        findings.extend(self.backups().check_health(self.has_details));
        findings.extend(self.check_upgrade());
        findings.extend(self.check_failover_time());
        findings.extend(check_rejections(&self.status.members, is_shown));
        findings.extend(self.logout_findings.iter().cloned());
        if findings.is_empty() {
            findings.push(self.healthy_finding());
        }
        findings.sort_by_key(|finding| finding.level);
        findings
    }

    /// Checks production requirements, which don't affect the cluster's health.
    pub fn check_readiness(&self) -> Vec<Finding> {
        if self.status.cluster_id.is_none() || self.stop_reason.is_some() {
            return Vec::new();
        }
        let voters = self.voters().count();
        let few_voters = (voters < VOTERS_MIN).then(|| {
            let title = format!("The cluster has only {}", pluralize(voters, "voter"));
            Check::FewVoters
                .finding(title, "Logins will stop if one machine fails.")
                .step("Add nodes with `curfew cluster invite` until the cluster has three voters.")
        });
        few_voters
            .into_iter()
            .chain(check_zones(self.status))
            .chain(check_rejoin(self.status, RejoinProblem::FormsNewCluster))
            .chain(check_rejoin(self.status, RejoinProblem::NoRootKey))
            .chain(self.check_issuer_address())
            .chain(check_missing_passwords(
                &self.status.members,
                self.has_details,
            ))
            .chain(self.backups().check_readiness())
            .collect()
    }

    fn check_issuer_address(&self) -> Option<Finding> {
        const REPORT_WINDOW_MS: u64 = 24 * 3_600_000;
        let members = &self.status.members;
        // Members that advertise the same address are behind a load balancer.
        let has_unique_address = |member: &&MemberStatus| {
            members
                .iter()
                .filter(|other| other.api == member.api)
                .count()
                == 1
        };
        let uses = members
            .iter()
            .filter(has_unique_address)
            .filter_map(|member| Some((member.health.as_ref()?.used_directly_at?, member.node_id)));
        let (at, id) = uses.max()?;
        (members.len() > 1 && self.now.ms_since(at) < REPORT_WINDOW_MS).then(|| {
            let title = format!("A service used node {id}'s own address for the issuer's keys or for introspection at {at}");
            Check::IssuerAtOneNode
                .finding(title, "While that node is down, the service may reject valid JWTs.")
                .step("Run a load balancer with `configs/proxies/issuer-haproxy.cfg`, and point the service's JWKS and introspection URLs to it. This finding clears a day after the last direct request.")
        })
    }

    fn not_formed_finding(&self) -> Finding {
        let id = self.status.node_id;
        let reason = self.status.waiting_for.as_deref();
        Check::NotFormed
            .finding(
                format!("Node {id} has not joined a cluster yet"),
                "The node can't accept logins or validate sessions.",
            )
            .with_summary("No cluster")
            .step(self.format_report(id, reason.unwrap_or("wait a moment")))
    }

    /// The report contains only cluster IDs, so every caller may see it.
    fn check_other_cluster(&self) -> Option<Finding> {
        let mut reports = self
            .status
            .members
            .iter()
            .filter_map(|member| condition_failure(member, "one_cluster"));
        let report = self
            .other_cluster
            .as_deref()
            .or_else(|| Some(reports.next()?))?;
        let (description, remedy) = report
            .split_once(". ")
            .unwrap_or((report, "Stop the old cluster"));
        let (title, effect) = match self.stop_reason {
            Some(_) => (
                "This node has stopped serving",
                "Applications must use the new cluster.",
            ),
            None => (
                "Two clusters are running",
                "A session that is revoked in one cluster stays active in the other.",
            ),
        };
        let finding = Check::OtherClusterRuns.finding(format!("{title}: {description}"), effect);
        Some(
            finding
                .with_summary("Two clusters")
                .step(format!("{remedy}.")),
        )
    }

    fn stopped_finding(&self, reason: &str) -> Finding {
        let id = self.status.node_id;
        let title = format!("Node {id} has stopped serving");
        Check::NodeNotReady
            .finding(title, "The node can't accept logins or validate sessions.")
            .with_summary("Stopped")
            .step(self.format_report(id, reason))
    }

    fn check_availability(&self) -> [Option<Finding>; 2] {
        if self.voters().filter(|member| is_reachable(member)).count() * 2 <= self.voters().count()
        {
            // A new leader lists members as unreachable until they have answered it.
            let latest = self.status.recent_leaders.first();
            let is_settling = self.status.node.freshness.fresh
                && latest.is_some_and(|leader| {
                    self.now.ms_since(leader.observed_at) < NEW_LEADER_GRACE_MS
                });
            return [(!is_settling).then(|| self.no_quorum_finding()), None];
        }
        match self.status.leader.and(self.status.failure_tolerance) {
            // The status omits a leader whose clock is unconfirmed. Each member reports that
            // separately.
            None if self.status.members.iter().any(has_unconfirmed_clock) => [None, None],
            // It also omits a leader whose state is disputed.
            None if self.status.members.iter().any(fails_data_check) => [None, None],
            None => [Some(self.no_leader_finding()), None],
            Some(tolerance) => [self.check_down_nodes(tolerance), self.check_lagging_nodes()],
        }
    }

    fn no_quorum_finding(&self) -> Finding {
        let id = self.status.node_id;
        let staleness_ms = self.status.node.freshness.staleness_ms;
        // `u64::MAX`: the node has not been fresh since it started.
        let lost_at = self.now.0.checked_sub(staleness_ms).map(Timestamp);
        let unreachable = format_nodes(
            &self.member_ids(|member| !is_reachable(member)),
            "is",
            "are",
        )
        .to_lowercase();
        let effect = "The node can't reach a quorum, so it can't accept logins or validate \
                      sessions. Logins continue to work elsewhere only if a majority of the nodes \
                      can reach each other.";
        let tense = lost_at.map_or("is", |_| "has been");
        Check::NoMajority
            .finding(format!("Node {id} {tense} without a quorum{}: {unreachable} not responding", format_since(lost_at)), effect)
            .with_summary("No quorum")
            .steps(self.peer_rejection_step())
            .steps(self.restart_steps())
            .step("If those nodes are running, check one of them: run `curfew doctor` on its machine, or open its console.")
            .step(if self.has_current_backup(lost_at) {
"If a majority of the machines are permanently lost, stop the remaining nodes and run `curfew restore DESTINATION --replace`. The backup is up to date, so a restore preserves sessions."
} else {
"If a majority of the machines are permanently lost, look for a backup with `curfew backup check DESTINATION`, because this node can't confirm that one is up to date. If you find a recent one, stop the remaining nodes and run `curfew restore DESTINATION --replace`."
})
            .step("Only if you have no usable backup, run `curfew recover quorum`, which revokes all sessions.")
    }

    /// Whether a reachable member's backup was complete when the quorum was lost.
    fn has_current_backup(&self, lost_at: Option<Timestamp>) -> bool {
        let complete_until = |member: &MemberStatus| {
            member.backups.as_ref()?.last_at?;
            let archive = member
                .health
                .as_ref()?
                .production_readiness
                .as_ref()?
                .archive
                .as_ref()?;
            (!archive.has_gap).then_some(archive.complete_until)
        };
        let until = self.status.members.iter().filter_map(complete_until).max();
        lost_at
            .zip(until)
            .is_some_and(|(lost_at, until)| lost_at.ms_since(until) <= RESTORE_LOSS_MAX_MS)
    }

    /// Returns advice to fix this node's peer connections if its `peers` health check fails. Nodes
    /// that reject each other look unreachable, but a restart or recovery would not help.
    fn peer_rejection_step(&self) -> Option<String> {
        let id = self.status.node_id;
        let local = self
            .status
            .members
            .iter()
            .find(|member| member.node_id == id)?;
        let reason = condition_failure(local, "peers")?;
        Some(format!(
            "First, fix this node's connection to the nodes that are running. {}",
            self.format_report(id, reason)
        ))
    }

    fn no_leader_finding(&self) -> Finding {
        let title = format!("Node {} cannot reach a leader", self.status.node_id);
        let effect = "Logins and logouts on this node are delayed until a leader is elected, which normally takes a few seconds.";
        Check::NoLeader
            .finding(title, effect)
            .with_summary("No leader")
            .steps(self.restart_steps())
            .step("If the election takes longer, check the network between the nodes, and check their logs.")
    }

    fn check_down_nodes(&self, tolerance: usize) -> Option<Finding> {
        let ids: Vec<_> = self.down_members().map(|member| member.node_id).collect();
        if ids.is_empty() {
            return None;
        }
        let down_since = self
            .down_members()
            .filter_map(|member| member.unreachable_since)
            .min();
        let mut effect = self.describe_tolerance(tolerance);
        if self.has_stored_sessions {
            effect.push_str(SINGLE_ENDPOINT_WARNING);
        }
        let no_restart = (tolerance == 0).then(|| Finding::NO_RESTART.to_owned());
        let summary = format!("{} down", format_nodes(&ids, "is", "are"));
        let sees_other_cluster =
            |member: &MemberStatus| condition_failure(member, "one_cluster").is_some();
        if self.status.members.iter().any(sees_other_cluster) {
            // Once that node is removed, neither cluster would notice the other one.
            let step = "The node may be running in another cluster. Resolve `other_cluster_runs` before you remove it.";
            let finding =
                Check::NodeDown.finding(format!("{summary}{}", format_since(down_since)), effect);
            return Some(finding.with_summary(summary).step(step).steps(no_restart));
        }
        let finding = Check::NodeDown
            .finding(format!("{summary}{}", format_since(down_since)), effect)
            .with_summary(summary)
            .steps(self.restart_steps())
            .step(format!(
                "If the node's machine or disk is permanently lost, a spare or newly joined node takes its place automatically. To continue with fewer nodes instead, run `curfew cluster remove {}`.",
                ids[0]
            ));
        Some(finding.steps(no_restart))
    }

    fn describe_tolerance(&self, tolerance: usize) -> String {
        let can_write = |member: &&MemberStatus| {
            is_reachable(member) && member.fault != Some(MemberFault::CannotWrite)
        };
        match tolerance {
            0 if self.voters().filter(can_write).count() * 2 <= self.voters().count() => {
                "Logins may fail, because only a minority of the voters can write.".to_owned()
            }
            0 => "Logins continue to work, but one more node failure would stop them.".to_owned(),
            _ => format!(
                "Logins continue to work. The cluster can tolerate {}.",
                pluralize(tolerance, "more node failure")
            ),
        }
    }

    fn down_members(&self) -> impl Iterator<Item = &MemberStatus> {
        let members = self.status.members.iter();
        members.filter(|member| !is_reachable(member) && !self.status.is_lost_spare(member))
    }

    /// Returns a remedy step for each unreachable member.
    fn restart_steps(&self) -> impl Iterator<Item = String> {
        self.down_members().map(|member| {
            let id = member.node_id;
            let mut reports = self.status.members.iter().flat_map(|other| &other.health);
            if reports.any(|health| health.rejected_peers.contains(&id)) {
                return format!("Node {id} is running, but can't take part in the cluster. The `node_not_reached` finding gives the cause and the fix.");
            }
            let target = if self.has_details {
format!("`{}`", member.peer)
} else {
"it".to_owned()
};
            format!(
                "Restart node {}, or restore the network connection to {target}. The node will catch up automatically.",
                member.node_id
            )
        })
    }

    fn check_lagging_nodes(&self) -> Option<Finding> {
        let ids = self.member_ids(|member| member.fresh == Some(false));
        (!ids.is_empty()).then(|| {
            let effect = "A node can't validate sessions until it has caught up. Logins continue to work on the other nodes.";
            Check::NodeBehind
                .finding(format!("{} behind", format_nodes(&ids, "is", "are")), effect)
                .step("If the node has just started, wait a minute. Otherwise, check its disk, network, and log.")
        })
    }

    /// One voter with free space is enough, because leadership transfers to it.
    fn are_all_disks_full(&self) -> bool {
        let is_full = |member: &MemberStatus| {
            member
                .health
                .iter()
                .any(|health| health.failing.contains_key("disk"))
        };
        let mut reachable = self
            .voters()
            .filter(|member| is_reachable(member))
            .peekable();
        reachable.peek().is_some() && reachable.all(is_full)
    }

    fn check_all_disks_full(&self) -> Option<Finding> {
        self.are_all_disks_full().then(|| {
            let effect = "New logins fail. Existing sessions and logouts work until the disk reserve is used up.";
            Check::AllDisksFull
                .finding("Every reachable voter has a full disk", effect)
                .with_summary("Disk is full")
                .step("Free some space on the disks that hold the data directories. You don't need to restart the nodes.")
        })
    }

    /// The conditions `fresh`, `leader`, `certificate`, and `one_cluster` have separate findings.
    fn check_conditions(&self, member: &MemberStatus, health: &MemberHealth) -> Vec<Finding> {
        const NOT_READY: &str =
            "The node is not ready to serve requests. Only the other nodes can accept logins.";
        const LOGINS_UNAFFECTED: &str = "Logins continue to work.";
        let id = member.node_id;
        let tolerance = self.describe_tolerance(self.status.failure_tolerance.unwrap_or(0));
        let finding = |(name, reason): (&String, &String)| {
            let (check, problem, effect) = match name.as_str() {
                // A node that has just joined gets the keys when it has caught up.
                "keys" if member.fresh == Some(false) => return None,
                "keys" => (
                    Check::NodeNotReady,
                    "does not have the signing keys",
                    NOT_READY,
                ),
                "data" => (
                    Check::NodeNotReady,
                    "disagrees with other nodes about the state",
                    "The node can't accept logins, validate sessions, or write backups.",
                ),
                "replication" => (
                    Check::NodeBehind,
                    "reports that replication is stalled",
                    "The node that is behind can't validate sessions, and the cluster can tolerate fewer node failures.",
                ),
                "clock" if has_unconfirmed_clock(member) => (
                    Check::NodeNotReady,
                    "cannot determine the time",
                    "Until it can, the node can't process logins or logouts or validate sessions.",
                ),
                "clock" => (
                    Check::ClockWrong,
                    "has an unreliable clock",
                    LOGINS_UNAFFECTED,
                ),
                "serving" => (Check::NodeStopping, "is shutting down", NOT_READY),
                "peers" => (
                    Check::NodeNotReached,
                    "cannot communicate with another node",
                    "The cluster can tolerate fewer node failures.",
                ),
                "address" => (
                    Check::NodeNotReached,
                    "is not reachable at its address",
                    "The cluster can tolerate fewer node failures.",
                ),
                "copies" => (
                    Check::CopyRefused,
                    "refused a copy of a running node",
                    "Logins continue to work, and the copy has stopped serving. Shut it down, and protect its data directory like a backup.",
                ),
                "tasks" => (
                    Check::TasksDisabled,
                    "has some periodic tasks disabled",
                    "Logins continue to work, but the disabled tasks don't run.",
                ),
                "disk" if self.are_all_disks_full() => return None,
                "disk" => (Check::DiskFull, "has a full disk", tolerance.as_str()),
                _ => return None,
            };
            let finding = check.finding(format!("Node {id} {problem}"), effect);
            let finding = finding.with_summary(format!("Node {id} needs attention"));
            // The leader also reports the stalls of its followers.
            let finding = match check {
                Check::NodeBehind => finding.with_summary("Replication is stalled"),
                _ => finding,
            };
            let secret_step = (!health.rejected_peers.is_empty()).then(|| {
                "If a node has a different secret, restart it with the cluster secret of the other members.".to_owned()
            });
            Some(
                finding
                    .step(self.format_report(id, reason))
                    .steps(self.restart_steps().filter(|_| {
                        name == "data" || name == "clock" && has_unconfirmed_clock(member)
                    }))
                    .steps(secret_step.filter(|_| name == "peers"))
                    .steps(self.task_mismatch_step(reason).filter(|_| name == "tasks")),
            )
        };
        health.failing.iter().filter_map(finding).collect()
    }

    /// Returns a remedy step if any member has a different set of disabled tasks.
    fn task_mismatch_step(&self, disabled: &String) -> Option<String> {
        let differs = |health: &MemberHealth| health.failing.get("tasks") != Some(disabled);
        let ids = self.member_ids(|member| member.health.as_ref().is_some_and(differs));
        (!ids.is_empty()).then(|| {
            let nodes = format_nodes(&ids, "has", "have");
            format!("{nodes} a different `node.disabled_tasks` setting. Use the same value on every node until the bug is fixed.")
        })
    }

    fn check_upgrade(&self) -> Option<Finding> {
        // The list also includes members that have never responded.
        let outdated = &self.status.outdated_members;
        let ids =
            self.member_ids(|member| member.fresh.is_some() && outdated.contains(&member.node_id));
        (!ids.is_empty()).then(|| {
            let title = format!("{} an earlier release", format_nodes(&ids, "runs", "run"));
            let effect = "New features are enabled once all members support them.";
            Check::UpgradeUnfinished
                .finding(title, effect)
                .with_summary("Upgrade is incomplete")
                .step("Finish the upgrade, one node at a time.")
        })
    }

    fn check_failover_time(&self) -> Option<Finding> {
        let added_ms = self.status.extra_failover_ms;
        let needed_ms = self.timing.required_staleness_ms().saturating_add(added_ms);
        let allowed_ms = self.status.node.freshness.max_staleness_ms;
        (added_ms > 0 && needed_ms > allowed_ms).then(|| {
            let suggested_ms = needed_ms.next_multiple_of(500);
            let id = self.status.node_id;
            let title = format!(
                "Node {id} has too much latency to a voter to follow a new leader within `max_staleness`"
            );
            let effect = "Everything is working now, but during a leader failover, this node and \
                          its verifiers may return 503 for a few seconds. Revoked sessions are \
                          still rejected.";
            Check::LeaderChangeTooSlow
                .finding(title, effect)
                .with_summary("Failover is slow")
                .step(format!(
                    "To avoid these errors, run `curfew policy set max_staleness_ms={suggested_ms}`. \
                     During a failure, a revocation may then take that long to propagate."
                ))
                .step("Alternatively, move the nodes closer together. A distant learner delays only itself.")
        })
    }

    fn healthy_finding(&self) -> Finding {
        let members = self
            .member_ids(|member| !self.status.is_lost_spare(member))
            .len();
        let (tolerance, effect) = match self.status.failure_tolerance {
            Some(tolerance @ 1..) => (
                format!("{tolerance} may fail"),
                "Every node is responding and up to date.",
            ),
            _ if self.voters().any(|member| member.fault.is_some()) => (
                "failure tolerance 0".to_owned(),
                "Logins and logouts work, but a voter is still recovering. Wait a few seconds before you stop a node.",
            ),
            _ => (
                "failure tolerance 0".to_owned(),
                "Logins and logouts work. With three voters, they would also keep working if one node failed.",
            ),
        };
        let title = format!(
            "Healthy: {members} of {}, {tolerance}",
            pluralize(members, "node")
        );
        Check::Healthy
            .finding(title, effect)
            .with_summary("Healthy")
    }

    fn format_report(&self, id: NodeId, text: &str) -> String {
        if self.has_details {
            format!("Node {id} reports: {text}.")
        } else {
            SEE_STATUS.to_owned()
        }
    }

    fn backups(&self) -> BackupChecker<'_> {
        BackupChecker {
            members: &self.status.members,
            now: self.now,
        }
    }

    fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.status.members.iter().filter(|member| member.voter)
    }

    fn member_ids(&self, predicate: impl Fn(&MemberStatus) -> bool) -> Vec<NodeId> {
        let matching = self
            .status
            .members
            .iter()
            .filter(|member| predicate(member));
        matching.map(|member| member.node_id).collect()
    }
}

fn is_reachable(member: &MemberStatus) -> bool {
    member.reachable == Some(true)
}

fn disk_filling_finding(id: NodeId, seconds: u64) -> Finding {
    let minutes = usize::try_from(seconds.div_ceil(60)).unwrap_or(usize::MAX);
    let time = match minutes / 60 {
        0..2 => pluralize(minutes, "minute"),
        hours @ 2..48 => pluralize(hours, "hour"),
        hours => pluralize(hours / 24, "day"),
    };
    let title = format!("At the current rate, the disk on node {id} will be full in {time}");
    Check::DiskFilling
        .finding(title, "Logins will stop if the disks on the other nodes also fill up.")
        .with_summary("Disk is filling up")
        .step("Use `du` to find what is growing on the file system that holds the data directory. Free some space, or expand the disk.")
}

fn condition_failure<'a>(member: &'a MemberStatus, condition: &str) -> Option<&'a String> {
    member.health.as_ref()?.failing.get(condition)
}

fn fails_data_check(member: &MemberStatus) -> bool {
    condition_failure(member, "data").is_some()
}

fn has_unconfirmed_clock(member: &MemberStatus) -> bool {
    condition_failure(member, "clock")
        .is_some_and(|reason| reason.split(':').next() == Some(Outage::CODE))
}
