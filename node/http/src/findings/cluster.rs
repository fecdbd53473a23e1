//! The verdict on a cluster, as one node sees it.

use super::backups::Backups;
use super::certificates::check_certificates;
use super::check::{Check, Finding};
use super::refusals::refusals;
use super::words::{SEE_STATUS, count, nodes_with, since};
use curfew_consensus::raft::{ClusterStatus, MemberHealth, MemberStatus};
use curfew_model::domain::{Moment, NodeId, NodeTiming};

/// With fewer voters, no node may fail.
const VOTERS_MIN: usize = 3;
const ONE_ADDRESS: &str = " But an application that has only the Redis address of a node that is down has no sessions. Give it the Sentinels.";

/// What the checks of a cluster look at.
pub(crate) struct CheckedCluster<'a> {
    pub(crate) status: &'a ClusterStatus,
    /// Why this node has stopped serving. It then knows nothing about the members.
    pub(crate) stopped: Option<&'a str>,
    pub(crate) timing: NodeTiming,
    pub(crate) now: Moment,
    /// Whether the findings may have the addresses of peers, and the texts of members. These name
    /// files and cluster secrets.
    pub(crate) has_details: bool,
    /// The application whose refusals a caller without details sees.
    pub(crate) application: Option<&'a str>,
    /// The findings about providers and webhooks.
    pub(crate) logouts: Vec<Finding>,
    /// Whether an application keeps sessions by the Redis protocol.
    pub(crate) has_stored_sessions: bool,
    /// How many more logins fit below `sessions_max`, if they are few.
    pub(crate) last_places_for_logins: Option<u64>,
}

impl CheckedCluster<'_> {
    /// What is wrong, the worst first; or else the one finding `healthy`.
    pub(crate) fn verdict(&self) -> Vec<Finding> {
        if self.status.cluster_id.is_none() {
            return vec![self.not_formed()];
        }
        if let Some(why) = self.stopped {
            return vec![self.has_stopped(why)];
        }
        let mut findings: Vec<_> = self.availability().into_iter().flatten().collect();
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

    /// What production needs. A cluster for a trial is healthy without it.
    pub(crate) fn provisions(&self) -> Vec<Finding> {
        if self.status.cluster_id.is_none() || self.stopped.is_some() {
            return Vec::new();
        }
        let voters = self.voters().count();
        let few = (voters < VOTERS_MIN).then(|| {
            let title = format!("The cluster has only {}", count(voters, "voter"));
            Check::FewVoters
                .found(title, "Logins stop when one machine fails.")
                .step("Add nodes until there are three: `curfew cluster invite`.")
        });
        few.into_iter().chain(self.backups().provision()).collect()
    }

    fn not_formed(&self) -> Finding {
        let id = self.status.node_id;
        let why = self.status.waiting_for.as_deref();
        Check::NotFormed
            .found(
                format!("Node {id} belongs to no cluster yet"),
                "It accepts no login and no session.",
            )
            .in_short("No cluster")
            .step(self.says(id, why.unwrap_or("wait a moment")))
    }

    fn has_stopped(&self, why: &str) -> Finding {
        let id = self.status.node_id;
        let title = format!("Node {id} has stopped serving");
        Check::NodeNotReady
            .found(title, "It accepts no login and no session.")
            .in_short("Stopped")
            .step(self.says(id, why))
    }

    fn availability(&self) -> [Option<Finding>; 2] {
        if self.voters().filter(|it| answers(it)).count() * 2 <= self.voters().count() {
            return [Some(self.no_majority()), None];
        }
        match self.status.leader.and(self.status.failure_tolerance) {
            // A leader that does not know the time is not named. Each member reports that cause.
            None if self.status.members.iter().any(lacks_the_time) => [None, None],
            None => [Some(self.no_leader()), None],
            Some(spare) => [self.down(spare), self.behind()],
        }
    }

    fn no_majority(&self) -> Finding {
        let id = self.status.node_id;
        let staleness_ms = self.status.node.freshness.staleness_ms;
        // `u64::MAX`: the node has not been fresh since it started.
        let began = self.now.0.checked_sub(staleness_ms).map(Moment);
        let silent = nodes_with(&self.ids(|it| !answers(it)), "does", "do").to_lowercase();
        let effect = "It does not reach a majority of the nodes, so it accepts no login and no session. Logins go on \
                      only if a majority of the nodes reach each other.";
        Check::NoMajority
            .found(format!("Node {id} is cut off{}: {silent} not answer", since(began)), effect)
            .in_short("Cut off")
            .steps(self.own_refusals())
            .steps(self.restarts())
            .step("If these nodes run, ask one of them: `curfew doctor` on its machine, or its console.")
            .step("If a majority of the machines is lost for good, continue with `curfew recover quorum`.")
    }

    /// Nodes that refuse each other look silent. Then neither a restart nor a recovery is the remedy.
    fn own_refusals(&self) -> Option<String> {
        let id = self.status.node_id;
        let own = self.status.members.iter().find(|it| it.node_id == id)?;
        let why = failure(own, "peers")?;
        Some(format!(
            "First repair its connection to the nodes that run. {}",
            self.says(id, why)
        ))
    }

    fn no_leader(&self) -> Finding {
        let title = format!("Node {} reaches no leader", self.status.node_id);
        let effect = "Logins and logouts on this node wait until the nodes have elected one. That normally takes a few seconds.";
        Check::NoLeader
            .found(title, effect)
            .in_short("No leader")
            .steps(self.restarts())
            .step("If it takes longer, look at the network between the nodes, and at their logs.")
    }

    fn down(&self, spare: usize) -> Option<Finding> {
        let ids = self.ids(|it| !answers(it));
        if ids.is_empty() {
            return None;
        }
        let silent = self.status.members.iter().filter(|it| !answers(it));
        let first = silent.filter_map(|it| it.unreachable_since).min();
        let mut effect = match spare {
            0 => "Logins go on. One more failure would stop them.".to_owned(),
            _ => format!("Logins go on. {} may fail.", count(spare, "more node")),
        };
        if self.has_stored_sessions {
            effect.push_str(ONE_ADDRESS);
        }
        let summary = format!("{} down", nodes_with(&ids, "is", "are"));
        let met_another = |it: &MemberStatus| failure(it, "one_cluster").is_some();
        if self.status.members.iter().any(met_another) {
            // Once that node is removed, neither cluster would notice the other one.
            let step = "It may run in another cluster. Do not remove it before you have followed `other_cluster_runs`.";
            let finding = Check::NodeDown.found(format!("{summary}{}", since(first)), effect);
            return Some(finding.in_short(summary).step(step));
        }
        let finding = Check::NodeDown
            .found(format!("{summary}{}", since(first)), effect)
            .in_short(summary)
            .steps(self.restarts())
            .step(format!(
                "If its machine or its disk is lost for good, run `curfew cluster remove {}`, and let a new node join.",
                ids[0]
            ));
        Some(finding.steps((spare == 0).then(|| "Restart no other node meanwhile.".to_owned())))
    }

    /// A step for each member that does not answer.
    fn restarts(&self) -> impl Iterator<Item = String> {
        let silent = self.status.members.iter().filter(|it| !answers(it));
        silent.map(|member| {
            let place = match self.has_details {
                true => format!("`{}`", member.peer),
                false => "it".to_owned(),
            };
            format!(
                "Start node {} again, or repair the network to {place}. It catches up by itself.",
                member.node_id
            )
        })
    }

    fn behind(&self) -> Option<Finding> {
        let ids = self.ids(|it| it.fresh == Some(false));
        (!ids.is_empty()).then(|| {
            let effect = "A node accepts no session until it has caught up. Logins go on at the other nodes.";
            Check::NodeBehind
                .found(format!("{} behind", nodes_with(&ids, "is", "are")), effect)
                .step("Wait a minute if the node has just started. Else look at its disk, its network and its log.")
        })
    }

    /// The leadership moves to a voter with space, so one such voter is enough.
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
                .found("The disk of every voter that answers is full", effect)
                .in_short("Disk is full")
                .step("Free some space on the disks with the data directories. The nodes need no restart.")
        })
    }

    /// The conditions `fresh`, `leader` and `certificate` have findings of their own.
    fn conditions(&self, member: &MemberStatus, health: &MemberHealth) -> Vec<Finding> {
        const NOT_READY: &str = "It is not ready for requests. Only other nodes can accept logins.";
        const GO_ON: &str = "Logins go on.";
        let id = member.node_id;
        let finding = |(name, why): (&String, &String)| {
            let (check, what, effect) = match name.as_str() {
                // A node that has just joined gets the keys when it has caught up.
                "keys" if member.fresh == Some(false) => return None,
                "keys" => (Check::NodeNotReady, "lacks the signing keys", NOT_READY),
                "data" => (
                    Check::NodeNotReady,
                    "has data that does not fit the cluster",
                    NOT_READY,
                ),
                "clock" if lacks_the_time(member) => (
                    Check::NodeNotReady,
                    "does not know the time",
                    "Until it does, it accepts no login, no session and no logout.",
                ),
                "clock" => (Check::ClockWrong, "has a clock that is in doubt", GO_ON),
                "serving" => (Check::NodeStopping, "shuts down", NOT_READY),
                "peers" => (
                    Check::NodeNotReached,
                    "cannot work with another node",
                    "Fewer nodes may fail.",
                ),
                "address" => (
                    Check::NodeNotReached,
                    "is not reached at its address",
                    "Fewer nodes may fail.",
                ),
                "one_cluster" => (
                    Check::OtherClusterRuns,
                    "has met another cluster with the same secret",
                    "A session that is revoked in one cluster stays active in the other.",
                ),
                "tasks" => (
                    Check::TasksDisabled,
                    "does not run some periodic tasks",
                    "Logins go on, but the work of these tasks is not done.",
                ),
                "disk" if self.are_all_disks_full() => return None,
                "disk" => (
                    Check::DiskFull,
                    "has a full disk",
                    "Logins go on while a majority of the nodes can write.",
                ),
                _ => return None,
            };
            let finding = check.found(format!("Node {id} {what}"), effect);
            let finding = finding.in_short(format!("Node {id} needs attention"));
            let same_secret = why.contains("cluster secret").then(|| {
                "Restart the node whose secret differs, with the cluster secret of the other members.".to_owned()
            });
            Some(
                finding
                    .step(self.says(id, why))
                    .steps(
                        self.restarts()
                            .filter(|_| name == "clock" && lacks_the_time(member)),
                    )
                    .steps(same_secret.filter(|_| name == "peers"))
                    .steps(self.other_tasks(why).filter(|_| name == "tasks")),
            )
        };
        health.failing.iter().filter_map(finding).collect()
    }

    /// A step for the members that disable other tasks than those in `disabled`, or none.
    fn other_tasks(&self, disabled: &String) -> Option<String> {
        let differs = |health: &MemberHealth| health.failing.get("tasks") != Some(disabled);
        let ids = self.ids(|it| it.health.as_ref().is_some_and(differs));
        (!ids.is_empty()).then(|| {
            let nodes = nodes_with(&ids, "has", "have");
            format!("{nodes} another `node.disabled_tasks`. While the bug exists, each node needs the same.")
        })
    }

    fn upgrade_unfinished(&self) -> Option<Finding> {
        // The list also has the members that this node has never heard.
        let earlier = &self.status.earlier_releases;
        let ids = self.ids(|it| it.fresh.is_some() && earlier.contains(&it.node_id));
        (!ids.is_empty()).then(|| {
            let title = format!("{} an earlier release", nodes_with(&ids, "runs", "run"));
            let effect = "The cluster uses new features when all members know them. These checks do not see the \
                          certificates, the disk and the clock of such a node.";
            Check::UpgradeUnfinished
                .found(title, effect)
                .in_short("Upgrade is unfinished")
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
                "Node {id} is too far from a voter to follow a new leader within `max_staleness`"
            );
            let effect = "Everything works now. When the leader changes, this node and its verifiers may \
                          answer 503 for some seconds. No revoked session is accepted.";
            Check::LeaderChangeTooSlow
                .found(title, effect)
                .in_short("Failover is slow")
                .step(format!(
                    "To avoid these errors, run `curfew policy set max_staleness_ms={enough_ms}`. During a \
                     fault, a revocation may then take that long."
                ))
                .step("Or keep the nodes closer together. A far learner delays only itself.")
        })
    }

    fn healthy(&self) -> Finding {
        let members = self.status.members.len();
        let (spare, effect) = match self.status.failure_tolerance {
            Some(spare @ 1..) => (spare.to_string(), "Every node answers and is up to date."),
            _ => (
                "none".to_owned(),
                "Logins and logouts work. With three nodes that vote, they would also work while one is down.",
            ),
        };
        let title = format!(
            "Healthy: {members} of {}, {spare} may fail",
            count(members, "node")
        );
        Check::Healthy.found(title, effect).in_short("Healthy")
    }

    fn says(&self, id: NodeId, text: &str) -> String {
        match self.has_details {
            true => format!("Node {id} says: {text}."),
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
    let title = format!("At its present pace, the disk of node {id} is full in {time}");
    Check::DiskFilling
        .found(title, "Logins stop if the disks of the other nodes fill too.")
        .in_short("Disk is filling")
        .step("Find what grows on the file system of its data directory, with `du`. Free some space, or enlarge the disk.")
}

fn few_places(places: u64) -> Finding {
    let finding = match usize::try_from(places).unwrap_or(usize::MAX) {
        0 => Check::SessionsFull.found(
            "The sessions have reached `sessions_max`",
            "New logins fail. Existing sessions and logouts still work.",
        ),
        places => Check::SessionsAlmostFull.found(
            format!(
                "`sessions_max` leaves room for only {}",
                count(places, "more login")
            ),
            "When that room is used up, new logins fail.",
        ),
    };
    finding.in_short("Too many sessions").step(
        "Raise the limit: `curfew policy set sessions_max=N`. An ended session counts for another \
         minute, and one from the Redis address for an hour.",
    )
}

/// Why this condition of the member does not hold.
fn failure<'a>(member: &'a MemberStatus, condition: &str) -> Option<&'a String> {
    member.health.as_ref()?.failing.get(condition)
}

fn lacks_the_time(member: &MemberStatus) -> bool {
    failure(member, "clock").is_some_and(|why| why.starts_with("clock_unconfirmed"))
}
