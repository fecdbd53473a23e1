//! Findings about the cluster's health, as seen by one node.

use super::backups::Backups;
use super::certificates::check_certificates;
use super::check::{Check, Finding};
use super::refusals::refusals;
use super::words::{SEE_STATUS, count, nodes_with, since};
use curfew_consensus::raft::{ClusterStatus, MemberHealth, MemberStatus};
use curfew_model::domain::{NodeId, NodeTiming, Timestamp};

/// The minimum needed to tolerate a node failure.
const VOTERS_MIN: usize = 3;
/// Recommend a restore only if the backup was at most this far behind when quorum was lost.
const RESTORE_LOSS_MAX_MS: u64 = 60_000;
const ONE_ADDRESS: &str = " However, an application that connects only to the Redis-compatible endpoint of a failed node can't access its sessions. Configure it to use the Sentinels.";

pub struct CheckedCluster<'a> {
    pub status: &'a ClusterStatus,
    /// Set if this node has stopped serving, in which case member status is unavailable.
    pub stopped: Option<&'a str>,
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
    pub logouts: Vec<Finding>,
    /// Whether any application uses the Redis-compatible endpoint for sessions.
    pub has_stored_sessions: bool,
    /// The number of logins left before `sessions_max`. Set only near the limit.
    pub last_places_for_logins: Option<u64>,
}

impl CheckedCluster<'_> {
    /// Returns all problems, most severe first, or a single `healthy` finding.
    pub fn verdict(&self) -> Vec<Finding> {
        if self.status.cluster_id.is_none() {
            return vec![self.not_formed()];
        }
        let mut findings = Vec::from_iter(self.two_clusters());
        if let Some(why) = self.stopped {
            findings.push(self.has_stopped(why));
            return findings;
        }
        // While a second cluster is running, restoring or deleting its backups is not the remedy.
        let foreign_backups = self.backups().foreign().filter(|_| findings.is_empty());
        findings.extend(self.availability().into_iter().flatten());
        findings.extend(self.all_disks_full());
        findings.extend(self.last_places_for_logins.map(few_places));
        for member in &self.status.members {
            if let Some(health) = &member.health {
                let id = member.node_id;
                let mut certificates = health.certificates.clone();
                // A node that has just joined gets its certificate when it has caught up.
                certificates.retain(|_, it| it.is_some() || member.fresh == Some(true));
                findings.extend(check_certificates(id, &certificates, self.now));
                findings.extend(self.conditions(member, health));
                findings.extend(
                    health
                        .disk_full_in_seconds
                        .map(|seconds| disk_filling(id, seconds)),
                );
            }
        }
        findings.extend(foreign_backups);
        findings.extend(self.backups().troubles(self.has_details));
        findings.extend(self.upgrade_unfinished());
        findings.extend(self.leader_change_too_slow());
        let is_shown = |it: &str| self.has_details || self.application == Some(it);
        findings.extend(refusals(&self.status.members, is_shown));
        findings.extend(self.logouts.iter().cloned());
        if findings.is_empty() {
            findings.push(self.healthy());
        }
        findings.sort_by_key(|finding| finding.level);
        findings
    }

    /// Checks production requirements, which don't affect the cluster's health.
    pub fn provisions(&self) -> Vec<Finding> {
        if self.status.cluster_id.is_none() || self.stopped.is_some() {
            return Vec::new();
        }
        let voters = self.voters().count();
        let few = (voters < VOTERS_MIN).then(|| {
            let title = format!("The cluster has only {}", count(voters, "voter"));
            Check::FewVoters
                .found(title, "Logins will stop if one machine fails.")
                .step("Add nodes with `curfew cluster invite` until the cluster has three voters.")
        });
        few.into_iter()
            .chain(self.issuer_at_one_node())
            .chain(self.backups().provision())
            .collect()
    }

    fn issuer_at_one_node(&self) -> Option<Finding> {
        const REPORTED_MS: u64 = 24 * 3_600_000;
        let members = &self.status.members;
        // Members that advertise the same address are behind a load balancer.
        let is_alone = |member: &&MemberStatus| {
            members
                .iter()
                .filter(|other| other.api == member.api)
                .count()
                == 1
        };
        let uses = members
            .iter()
            .filter(is_alone)
            .filter_map(|member| Some((member.health.as_ref()?.used_directly_at?, member.node_id)));
        let (at, id) = uses.max()?;
        (members.len() > 1 && self.now.ms_since(at) < REPORTED_MS).then(|| {
            let title = format!("A service used node {id}'s own address for the issuer's keys or for introspection at {at}");
            Check::IssuerAtOneNode
                .found(title, "While that node is down, the service may reject valid JWTs.")
                .step("Run a load balancer with `configs/proxies/issuer-haproxy.cfg`, and point the service's JWKS and introspection URLs to it. This finding clears a day after the last direct request.")
        })
    }

    fn not_formed(&self) -> Finding {
        let id = self.status.node_id;
        let why = self.status.waiting_for.as_deref();
        Check::NotFormed
            .found(
                format!("Node {id} has not joined a cluster yet"),
                "The node can't accept logins or validate sessions.",
            )
            .in_short("No cluster")
            .step(self.says(id, why.unwrap_or("wait a moment")))
    }

    /// The report contains only cluster IDs, so every caller may see it.
    fn two_clusters(&self) -> Option<Finding> {
        let mut reports = self
            .status
            .members
            .iter()
            .filter_map(|member| failure(member, "one_cluster"));
        let report = self
            .other_cluster
            .as_deref()
            .or_else(|| Some(reports.next()?))?;
        let (which, remedy) = report
            .split_once(". ")
            .unwrap_or((report, "Stop the old cluster"));
        let (title, effect) = match self.stopped {
            Some(_) => (
                "This node has stopped serving",
                "Applications must use the new cluster.",
            ),
            None => (
                "Two clusters are running",
                "A session that is revoked in one cluster stays active in the other.",
            ),
        };
        let finding = Check::OtherClusterRuns.found(format!("{title}: {which}"), effect);
        Some(finding.in_short("Two clusters").step(format!("{remedy}.")))
    }

    fn has_stopped(&self, why: &str) -> Finding {
        let id = self.status.node_id;
        let title = format!("Node {id} has stopped serving");
        Check::NodeNotReady
            .found(title, "The node can't accept logins or validate sessions.")
            .in_short("Stopped")
            .step(self.says(id, why))
    }

    fn availability(&self) -> [Option<Finding>; 2] {
        if self.voters().filter(|it| answers(it)).count() * 2 <= self.voters().count() {
            return [Some(self.no_majority()), None];
        }
        match self.status.leader.and(self.status.failure_tolerance) {
            // The status omits a leader whose clock is unconfirmed. Each member reports that
            // separately.
            None if self.status.members.iter().any(lacks_the_time) => [None, None],
            // It also omits a leader whose state is disputed.
            None if self.status.members.iter().any(is_disputed) => [None, None],
            None => [Some(self.no_leader()), None],
            Some(spare) => [self.down(spare), self.behind()],
        }
    }

    fn no_majority(&self) -> Finding {
        let id = self.status.node_id;
        let staleness_ms = self.status.node.freshness.staleness_ms;
        // `u64::MAX`: the node has not been fresh since it started.
        let began = self.now.0.checked_sub(staleness_ms).map(Timestamp);
        let silent = nodes_with(&self.ids(|it| !answers(it)), "is", "are").to_lowercase();
        let effect = "The node can't reach a quorum, so it can't accept logins or validate \
                      sessions. Logins continue to work elsewhere only if a majority of the nodes \
                      can reach each other.";
        Check::NoMajority
            .found(format!("Node {id} has been without a quorum{}: {silent} not responding", since(began)), effect)
            .in_short("No quorum")
            .steps(self.own_refusals())
            .steps(self.restarts())
            .step("If those nodes are running, check one of them: run `curfew doctor` on its machine, or open its console.")
            .step(match self.has_current_backup(began) {
                true => "If a majority of the machines are permanently lost, stop the remaining nodes and run `curfew restore DESTINATION --replace`. The backup is up to date, so a restore preserves sessions.",
                false => "If a majority of the machines are permanently lost, look for a backup with `curfew backup check DESTINATION`, because this node can't confirm that one is up to date. If you find a recent one, stop the remaining nodes and run `curfew restore DESTINATION --replace`.",
            })
            .step("Only if you have no usable backup, run `curfew recover quorum`, which revokes all sessions.")
    }

    /// Whether a reachable member's backup was complete when the quorum was lost.
    fn has_current_backup(&self, lost_at: Option<Timestamp>) -> bool {
        let complete_until = |member: &MemberStatus| {
            member.backups.as_ref()?.last_at?;
            let parts = member.health.as_ref()?.provision.as_ref()?.parts.as_ref()?;
            (!parts.has_gap).then_some(parts.until)
        };
        let until = self.status.members.iter().filter_map(complete_until).max();
        lost_at
            .zip(until)
            .is_some_and(|(lost_at, until)| lost_at.ms_since(until) <= RESTORE_LOSS_MAX_MS)
    }

    /// Peers that reject each other appear unreachable, but restarting or recovering won't help.
    fn own_refusals(&self) -> Option<String> {
        let id = self.status.node_id;
        let own = self.status.members.iter().find(|it| it.node_id == id)?;
        let why = failure(own, "peers")?;
        Some(format!(
            "First, fix this node's connection to the nodes that are running. {}",
            self.says(id, why)
        ))
    }

    fn no_leader(&self) -> Finding {
        let title = format!("Node {} cannot reach a leader", self.status.node_id);
        let effect = "Logins and logouts on this node are delayed until a leader is elected, which normally takes a few seconds.";
        Check::NoLeader
            .found(title, effect)
            .in_short("No leader")
            .steps(self.restarts())
            .step("If the election takes longer, check the network between the nodes, and check their logs.")
    }

    fn down(&self, spare: usize) -> Option<Finding> {
        let ids = self.ids(|it| !answers(it));
        if ids.is_empty() {
            return None;
        }
        let silent = self.status.members.iter().filter(|it| !answers(it));
        let first = silent.filter_map(|it| it.unreachable_since).min();
        let mut effect = match spare {
            0 => "Logins continue to work, but one more node failure would stop them.".to_owned(),
            _ => format!(
                "Logins continue to work. The cluster can tolerate {}.",
                count(spare, "more node failure")
            ),
        };
        if self.has_stored_sessions {
            effect.push_str(ONE_ADDRESS);
        }
        let no_restart = (spare == 0).then(|| Finding::NO_RESTART.to_owned());
        let summary = format!("{} down", nodes_with(&ids, "is", "are"));
        let met_another = |it: &MemberStatus| failure(it, "one_cluster").is_some();
        if self.status.members.iter().any(met_another) {
            // Once that node is removed, neither cluster would notice the other one.
            let step = "The node may be running in another cluster. Resolve `other_cluster_runs` before you remove it.";
            let finding = Check::NodeDown.found(format!("{summary}{}", since(first)), effect);
            return Some(finding.in_short(summary).step(step).steps(no_restart));
        }
        let finding = Check::NodeDown
            .found(format!("{summary}{}", since(first)), effect)
            .in_short(summary)
            .steps(self.restarts())
            .step(format!(
                "If the node's machine or disk is permanently lost, run `curfew cluster remove {}` and add a new node.",
                ids[0]
            ));
        Some(finding.steps(no_restart))
    }

    /// Returns a remedy step for each unreachable member.
    fn restarts(&self) -> impl Iterator<Item = String> {
        let silent = self.status.members.iter().filter(|it| !answers(it));
        silent.map(|member| {
            let id = member.node_id;
            // The `peers` condition lists each rejected handshake after the node's ID.
            let label = format!("node {id}: ");
            let mut reports = self.status.members.iter().filter_map(|other| failure(other, "peers"));
            if reports.any(|report| report.contains(&label)) {
                return format!("Node {id} is running, but can't take part in the cluster. The `node_not_reached` finding gives the cause and the fix.");
            }
            let place = match self.has_details {
                true => format!("`{}`", member.peer),
                false => "it".to_owned(),
            };
            format!(
                "Restart node {}, or restore the network connection to {place}. The node will catch up automatically.",
                member.node_id
            )
        })
    }

    fn behind(&self) -> Option<Finding> {
        let ids = self.ids(|it| it.fresh == Some(false));
        (!ids.is_empty()).then(|| {
            let effect = "A node can't validate sessions until it has caught up. Logins continue to work on the other nodes.";
            Check::NodeBehind
                .found(format!("{} behind", nodes_with(&ids, "is", "are")), effect)
                .step("If the node has just started, wait a minute. Otherwise, check its disk, network, and log.")
        })
    }

    /// One voter with free space is enough, because leadership transfers to it.
    fn are_all_disks_full(&self) -> bool {
        let is_full =
            |it: &MemberStatus| it.health.iter().any(|it| it.failing.contains_key("disk"));
        let mut answering = self.voters().filter(|it| answers(it)).peekable();
        answering.peek().is_some() && answering.all(is_full)
    }

    fn all_disks_full(&self) -> Option<Finding> {
        self.are_all_disks_full().then(|| {
            let effect = "New logins fail. Existing sessions and logouts still work.";
            Check::AllDisksFull
                .found("Every reachable voter has a full disk", effect)
                .in_short("Disk is full")
                .step("Free some space on the disks that hold the data directories. You don't need to restart the nodes.")
        })
    }

    /// The conditions `fresh`, `leader`, `certificate`, and `one_cluster` have separate findings.
    fn conditions(&self, member: &MemberStatus, health: &MemberHealth) -> Vec<Finding> {
        const NOT_READY: &str =
            "The node is not ready to serve requests. Only the other nodes can accept logins.";
        const GO_ON: &str = "Logins continue to work.";
        let id = member.node_id;
        let finding = |(name, why): (&String, &String)| {
            let (check, what, effect) = match name.as_str() {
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
                "clock" if lacks_the_time(member) => (
                    Check::NodeNotReady,
                    "cannot determine the time",
                    "Until it can, the node can't process logins or logouts or validate sessions.",
                ),
                "clock" => (Check::ClockWrong, "has an unreliable clock", GO_ON),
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
                "tasks" => (
                    Check::TasksDisabled,
                    "has some periodic tasks disabled",
                    "Logins continue to work, but the disabled tasks don't run.",
                ),
                "disk" if self.are_all_disks_full() => return None,
                "disk" => (
                    Check::DiskFull,
                    "has a full disk",
                    "Logins continue to work as long as a majority of the nodes can write.",
                ),
                _ => return None,
            };
            let finding = check.found(format!("Node {id} {what}"), effect);
            let finding = finding.in_short(format!("Node {id} needs attention"));
            // The leader also reports the stalls of its followers.
            let finding = match check {
                Check::NodeBehind => finding.in_short("Replication is stalled"),
                _ => finding,
            };
            let same_secret = why.contains("cluster secret").then(|| {
                "Restart the node that has a different secret, using the cluster secret of the other members.".to_owned()
            });
            Some(
                finding
                    .step(self.says(id, why))
                    .steps(
                        self.restarts().filter(|_| {
                            name == "data" || name == "clock" && lacks_the_time(member)
                        }),
                    )
                    .steps(same_secret.filter(|_| name == "peers"))
                    .steps(self.other_tasks(why).filter(|_| name == "tasks")),
            )
        };
        health.failing.iter().filter_map(finding).collect()
    }

    /// Returns a remedy step if any member has a different set of disabled tasks.
    fn other_tasks(&self, disabled: &String) -> Option<String> {
        let differs = |health: &MemberHealth| health.failing.get("tasks") != Some(disabled);
        let ids = self.ids(|it| it.health.as_ref().is_some_and(differs));
        (!ids.is_empty()).then(|| {
            let nodes = nodes_with(&ids, "has", "have");
            format!("{nodes} a different `node.disabled_tasks` setting. Use the same value on every node until the bug is fixed.")
        })
    }

    fn upgrade_unfinished(&self) -> Option<Finding> {
        // The list also includes members that have never responded.
        let earlier = &self.status.earlier_releases;
        let ids = self.ids(|it| it.fresh.is_some() && earlier.contains(&it.node_id));
        (!ids.is_empty()).then(|| {
            let title = format!("{} an earlier release", nodes_with(&ids, "runs", "run"));
            let effect = "New features are enabled once all members support them. These checks \
                          don't cover the certificates, disk, or clock of a node that runs an \
                          earlier release.";
            Check::UpgradeUnfinished
                .found(title, effect)
                .in_short("Upgrade is incomplete")
                .step("Finish the upgrade, one node at a time.")
        })
    }

    fn leader_change_too_slow(&self) -> Option<Finding> {
        let added_ms = self.status.leader_change_added_ms;
        let needed_ms = self.timing.staleness_needed_ms().saturating_add(added_ms);
        let allowed_ms = self.status.node.freshness.max_staleness_ms;
        (added_ms > 0 && needed_ms > allowed_ms).then(|| {
            let enough_ms = needed_ms.next_multiple_of(500);
            let id = self.status.node_id;
            let title = format!(
                "Node {id} has too much latency to a voter to follow a new leader within `max_staleness`"
            );
            let effect = "Everything is working now, but during a leader failover, this node and \
                          its verifiers may return 503 for a few seconds. Revoked sessions are \
                          still rejected.";
            Check::LeaderChangeTooSlow
                .found(title, effect)
                .in_short("Failover is slow")
                .step(format!(
                    "To avoid these errors, run `curfew policy set max_staleness_ms={enough_ms}`. \
                     During a failure, a revocation may then take that long to propagate."
                ))
                .step("Alternatively, move the nodes closer together. A distant learner delays only itself.")
        })
    }

    fn healthy(&self) -> Finding {
        let members = self.status.members.len();
        let (spare, effect) = match self.status.failure_tolerance {
            Some(spare @ 1..) => (
                format!("{spare} may fail"),
                "Every node is responding and up to date.",
            ),
            _ => (
                "failure tolerance 0".to_owned(),
                "Logins and logouts work. With three voters, they would also keep working if one node failed.",
            ),
        };
        let title = format!("Healthy: {members} of {}, {spare}", count(members, "node"));
        Check::Healthy.found(title, effect).in_short("Healthy")
    }

    fn says(&self, id: NodeId, text: &str) -> String {
        match self.has_details {
            true => format!("Node {id} reports: {text}."),
            false => SEE_STATUS.to_owned(),
        }
    }

    fn backups(&self) -> Backups<'_> {
        Backups {
            members: &self.status.members,
            now: self.now,
        }
    }

    fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.status.members.iter().filter(|it| it.voter)
    }

    fn ids(&self, is_meant: impl Fn(&MemberStatus) -> bool) -> Vec<NodeId> {
        let meant = self.status.members.iter().filter(|it| is_meant(it));
        meant.map(|it| it.node_id).collect()
    }
}

fn answers(member: &MemberStatus) -> bool {
    member.reachable == Some(true)
}

fn disk_filling(id: NodeId, seconds: u64) -> Finding {
    let minutes = usize::try_from(seconds.div_ceil(60)).unwrap_or(usize::MAX);
    let time = match minutes / 60 {
        0..2 => count(minutes, "minute"),
        hours @ 2..48 => count(hours, "hour"),
        hours => count(hours / 24, "day"),
    };
    let title = format!("At the current rate, the disk on node {id} will be full in {time}");
    Check::DiskFilling
        .found(title, "Logins will stop if the disks on the other nodes also fill up.")
        .in_short("Disk is filling up")
        .step("Use `du` to find what is growing on the file system that holds the data directory. Free some space, or expand the disk.")
}

fn few_places(places: u64) -> Finding {
    let finding = match usize::try_from(places).unwrap_or(usize::MAX) {
        0 => Check::SessionsFull.found(
            "The cluster has reached `sessions_max`",
            "New logins fail. Existing sessions and logouts still work.",
        ),
        places => Check::SessionsAlmostFull.found(
            format!(
                "`sessions_max` leaves room for only {}",
                count(places, "more login")
            ),
            "Once the limit is reached, new logins will fail.",
        ),
    };
    finding.in_short("Too many sessions").step(
        "Raise the limit with `curfew policy set sessions_max=N`. An ended session counts toward \
         the limit for one more minute, or for an hour if it was stored through the \
         Redis-compatible endpoint.",
    )
}

fn failure<'a>(member: &'a MemberStatus, condition: &str) -> Option<&'a String> {
    member.health.as_ref()?.failing.get(condition)
}

fn is_disputed(member: &MemberStatus) -> bool {
    failure(member, "data").is_some()
}

fn lacks_the_time(member: &MemberStatus) -> bool {
    failure(member, "clock").is_some_and(|why| why.starts_with("clock_unconfirmed"))
}
