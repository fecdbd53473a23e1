//! Findings about what the leader can't repair by itself.

use super::check::{Check, Finding};
use super::formatting::{format_nodes, pluralize};
use curfew_consensus::raft::{ClusterStatus, MemberStatus, RejoinProblem};

pub(crate) fn check_missing_voters(status: &ClusterStatus) -> Option<Finding> {
    let intended = usize::try_from(status.intended_voters?).ok()?;
    let count = status.members.iter().filter(|member| member.voter).count();
    (count < intended).then(|| {
        let title = format!("The cluster has {} instead of {intended}", pluralize(count, "voter"));
        Check::VotersMissing
            .finding(title, "The cluster may tolerate fewer node failures than you intended.")
            .with_summary("Voters are missing")
            .step("Start more nodes. If you meant to shrink the cluster, lower the policy's `voters` instead. The Helm chart does that within two minutes.")
    })
}

/// Reports a host, or otherwise a zone, without which the remaining voters would not be a majority.
pub(crate) fn check_zones(status: &ClusterStatus) -> Option<Finding> {
    let voters = status.members.iter().filter(|member| member.voter);
    let total = voters.clone().count();
    let check = |kind: &str, name: fn(&MemberStatus) -> Option<&str>, step: &str| {
        let names: Vec<_> = voters.clone().filter_map(name).collect();
        let count_voters = |name| names.iter().filter(|other| **other == name).count();
        let (count, name) = names.iter().map(|name| (count_voters(*name), name)).max()?;
        let title = format!("{kind} {name} has {count} of the {total} voters");
        let effect = format!("Logins will stop if that {} fails.", kind.to_lowercase());
        (count > 1 && count * 2 >= total)
            .then(|| Check::ZoneHasMajority.finding(title, effect).step(step))
    };
    let move_pods = "Move voters to other hosts, one at a time. In Kubernetes, delete a pod while another host is available.";
    let add_zones = "Run healthy nodes in at least three zones, and set the policy's `voters` to an odd number. The leader then moves the votes to spares in other zones.";
    check("Host", |member| member.host.as_deref(), move_pods)
        .or_else(|| check("Zone", |member| member.zone.as_deref(), add_zones))
}

pub(crate) fn check_rejoin(status: &ClusterStatus, problem: RejoinProblem) -> Option<Finding> {
    let reported = |member: &MemberStatus| {
        let readiness = member.health.as_ref()?.production_readiness.as_ref()?;
        (readiness.rejoin_problem == Some(problem)).then_some(member.node_id)
    };
    let ids: Vec<_> = status.members.iter().filter_map(reported).collect();
    const SPLITS: &str =
        "If such a node loses its data, it may form a second cluster that receives no logouts.";
    const STAYS_OUT: &str = "If such a node loses its data, it can't join again by itself.";
    let (title, effect, remedy) = match problem {
        RejoinProblem::FormsNewCluster => {
            ("no `cluster.join` setting", SPLITS, "Set `cluster.join`")
        }
        RejoinProblem::OutdatedJoin => (
            "a `cluster.join` setting that leads to no other member",
            SPLITS,
            "Set `cluster.join` to the current machines",
        ),
        RejoinProblem::NoRootKey => ("no root API key", STAYS_OUT, "Set `cluster.root_key_file`"),
        RejoinProblem::OldRootKey => (
            "an old root API key",
            STAYS_OUT,
            "Replace the key in `cluster.root_key_file` or `CURFEW_ROOT_KEY`",
        ),
    };
    (!ids.is_empty()).then(|| {
        Check::CannotRejoin
            .finding(format!("{} {title}", format_nodes(&ids, "has", "have")), effect)
            .with_summary("Self-repair is incomplete")
            .step(format!("{remedy}, also in the template for new machines, and restart the nodes one at a time."))
    })
}
