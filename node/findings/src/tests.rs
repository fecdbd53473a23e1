use super::certificates::why_unusable;
use super::check::{Finding, Level};
use super::cluster::CheckedCluster;
use super::production::Production;
use curfew_consensus::raft::{
    BackupStatus, ClusterStatus, Freshness, MemberHealth, MemberStatus, NodeStatus, PartsStatus,
    ProductionReadiness, Role,
};
use curfew_model::domain::{ClusterId, NodeTiming, Timestamp, Validity};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// 2026-01-01T10:00:00Z
const NOW: u64 = 1_767_261_600_000;

fn member(node_id: u64) -> MemberStatus {
    MemberStatus {
        node_id,
        role: Role::Follower,
        voter: true,
        peer: format!("10.0.0.{node_id}:7402"),
        api: format!("10.0.0.{node_id}:7400"),
        store_uuid: "01020304-0506-0708-090a-0b0c0d0e0f10".parse().unwrap(),
        reachable: Some(true),
        unreachable_since: None,
        matched_index: None,
        lag_ms: None,
        clock_offset_ms: None,
        round_trip_us: None,
        version: None,
        secret_ids: None,
        fresh: Some(true),
        staleness_ms: Some(12),
        backups: Some(BackupStatus::default()),
        health: Some(MemberHealth::default()),
    }
}

/// Returns node 1's view of a healthy cluster, modified by `change`.
fn three(change: impl FnOnce(&mut ClusterStatus)) -> ClusterStatus {
    let mut status = ClusterStatus {
        cluster_id: Some(ClusterId(7)),
        node_id: 1,
        leader: Some(1),
        term: 3,
        recent_leaders: Vec::new(),
        failure_tolerance: Some(1),
        earlier_releases: Vec::new(),
        leader_change_added_ms: 0,
        members: (1..=3).map(member).collect(),
        node: NodeStatus {
            role: Role::Leader,
            last_log_index: None,
            committed_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            freshness: Freshness {
                fresh: true,
                staleness_ms: HOUR,
                max_staleness_ms: 2000,
            },
            digest_index: 0,
            digest: [0; 32],
            digest_algorithm: curfew_model::digest::DigestAlgorithm::Xxh3,
            version: "0",
            uptime_seconds: 61,
        },
        waiting_for: None,
    };
    change(&mut status);
    status
}

fn checked_cluster(status: &ClusterStatus) -> CheckedCluster<'_> {
    CheckedCluster {
        status,
        timing: NodeTiming {
            refresh_interval_ms: 100,
            feed_heartbeat_ms: 250,
            leader_change_ms: 700,
        },
        now: Timestamp(NOW),
        stopped: None,
        other_cluster: None,
        has_details: true,
        application: None,
        logouts: Vec::new(),
        has_stored_sessions: true,
        last_places_for_logins: None,
    }
}

fn verdict(change: impl FnOnce(&mut ClusterStatus)) -> Vec<Finding> {
    checked_cluster(&three(change)).verdict()
}

/// Returns the finding names, and asserts that every problem has a remedy.
fn names(findings: &[Finding]) -> Vec<&str> {
    for finding in findings {
        assert_eq!(
            finding.remedy.is_empty(),
            finding.level == Level::Ok,
            "{finding:?}"
        );
    }
    findings.iter().map(|it| it.name.as_str()).collect()
}

fn kill(status: &mut ClusterStatus, id: usize) {
    status.failure_tolerance = Some(0);
    let member = &mut status.members[id - 1];
    (member.reachable, member.unreachable_since) = (Some(false), Some(Timestamp(NOW)));
    (member.fresh, member.backups, member.health) = (None, None, None);
}

fn health(status: &mut ClusterStatus, id: usize) -> &mut MemberHealth {
    status.members[id - 1].health.as_mut().unwrap()
}

fn fail(status: &mut ClusterStatus, id: usize, condition: &str, why: &str) {
    let failing = &mut health(status, id).failing;
    failing.insert(condition.to_owned(), why.to_owned());
}

fn valid(from: u64, until: u64) -> Option<Validity> {
    Some(Validity {
        from: Some(Timestamp(from)),
        until: Some(Timestamp(until)),
    })
}

fn backups(every_seconds: Option<u64>, last: u64, failed: Option<u64>) -> Option<BackupStatus> {
    Some(BackupStatus {
        every_seconds,
        last_at: Some(Timestamp(last)),
        failed_at: failed.map(Timestamp),
        failure: failed.map(|_| "/mnt/backups is gone".to_owned()),
    })
}

#[test]
fn healthy_cluster_has_one_finding() {
    let found = verdict(|_| {});
    assert_eq!(names(&found), ["healthy"]);
    assert_eq!(found[0].title, "Healthy: 3 of 3 nodes, 1 may fail");
}

#[test]
fn node_without_cluster_says_what_it_awaits() {
    let found = verdict(|it| (it.cluster_id, it.waiting_for) = (None, Some("start node 2".into())));
    assert_eq!(names(&found), ["not_formed"]);
    assert_eq!(found[0].remedy, ["Node 1 reports: start node 2."]);
}

#[test]
fn one_dead_node_is_a_warning() {
    let found = verdict(|it| kill(it, 3));
    assert_eq!(names(&found), ["node_down"]);
    assert_eq!(
        found[0].title,
        "Node 3 is down since 2026-01-01T10:00:00.000Z"
    );
    assert!(found[0].remedy[0].contains("`10.0.0.3:7402`"));
    assert!(found[0].effect.ends_with("use the Sentinels."));
}

#[test]
fn two_dead_nodes_are_named() {
    for leader in [None, Some(1)] {
        let found = verdict(|it| {
            kill(it, 2);
            kill(it, 3);
            it.leader = leader;
        });
        assert_eq!(names(&found), ["no_majority"]);
        let title = "Node 1 has been without a quorum since 2026-01-01T09:00:00.000Z: nodes 2 and 3 are not responding";
        assert_eq!(found[0].title, title);
    }
}

#[test]
fn restore_is_recommended_before_quorum_recovery() {
    let lost_at = NOW - HOUR;
    for (has_backup, until, has_gap, is_current) in [
        (true, lost_at - 4_000, false, true),
        (true, lost_at - HOUR, false, false),
        (true, lost_at, true, false),
        (false, lost_at, false, false),
    ] {
        let found = verdict(|status| {
            kill(status, 2);
            kill(status, 3);
            status.members[0].backups = backups(None, NOW - DAY, None).filter(|_| has_backup);
            health(status, 1).provision = Some(ProductionReadiness {
                parts: Some(PartsStatus {
                    until: Timestamp(until),
                    has_gap,
                    failure: None,
                }),
                ..ProductionReadiness::default()
            });
        });
        let [restore, recover] = found[0].remedy.last_chunk().unwrap();
        assert!(restore.contains("curfew restore") && recover.contains("curfew recover quorum"));
        assert_eq!(restore.contains("preserves sessions"), is_current);
        assert_eq!(restore.contains("curfew backup check"), !is_current);
    }
}

#[test]
fn restart_is_forbidden_without_a_spare_voter() {
    for spare in [0, 1] {
        let found = verdict(|status| {
            kill(status, 3);
            status.failure_tolerance = Some(spare);
        });
        assert_eq!(found[0].forbids_restart(), spare == 0);
    }
}

#[test]
fn other_secret_comes_before_a_restart() {
    let found = verdict(|it| {
        kill(it, 2);
        kill(it, 3);
        fail(it, 1, "peers", "no cluster secret in common");
    });
    assert_eq!(names(&found), ["no_majority", "node_not_reached"]);
    assert!(found[0].remedy[0].contains("no cluster secret in common"));
    assert!(found[1].remedy[1].contains("secret of the other members"));
}

#[test]
fn learners_make_no_majority() {
    let found = verdict(|it| {
        it.members[1].voter = false;
        kill(it, 3);
    });
    assert_eq!(names(&found), ["no_majority"]);
}

#[test]
fn majority_without_a_leader_is_a_failure() {
    assert_eq!(names(&verdict(|it| it.leader = None)), ["no_leader"]);
    assert_eq!(
        names(&verdict(|it| it.failure_tolerance = None)),
        ["no_leader"]
    );
}

#[test]
fn node_that_catches_up_is_only_behind() {
    let found = verdict(|it| {
        it.members[2].fresh = Some(false);
        health(it, 3).certificates.insert("api".to_owned(), None);
        for condition in ["formed", "keys", "fresh", "leader"] {
            fail(it, 3, condition, "not yet");
        }
    });
    assert_eq!(names(&found), ["node_behind"]);
}

#[test]
fn conditions_of_another_member_count() {
    for (condition, why, name) in [
        ("keys", "no secret", "node_not_ready"),
        ("data", "a copy", "node_not_ready"),
        ("clock", "clock_unconfirmed: run NTP", "node_not_ready"),
        ("clock", "clock_stepped: run NTP", "clock_wrong"),
        ("serving", "it stops", "node_stopping"),
        ("peers", "refused", "node_not_reached"),
        ("address", "loopback", "node_not_reached"),
        ("disk", "free some space", "disk_full"),
    ] {
        let found = verdict(|it| fail(it, 2, condition, why));
        assert_eq!(names(&found), [name]);
        assert_eq!(found[0].remedy, [format!("Node 2 reports: {why}.")]);
    }
}

#[test]
fn node_in_another_cluster_is_not_to_be_removed() {
    let found = verdict(|it| {
        kill(it, 3);
        fail(it, 1, "one_cluster", "stop the old one");
    });
    assert_eq!(names(&found), ["other_cluster_runs", "node_down"]);
    assert_eq!(found[0].title, "Two clusters are running: stop the old one");
    assert!(!format!("{found:?}").contains("cluster remove"));
}

#[test]
fn unknown_time_is_no_election() {
    let found = verdict(|it| {
        it.leader = None;
        (1..=3).for_each(|id| fail(it, id, "clock", "clock_unconfirmed: run NTP"));
    });
    assert_eq!(names(&found), ["node_not_ready"; 3]);
}

#[test]
fn members_that_run_a_disabled_task_are_named() {
    let disabled_on =
        |ids: &[usize]| verdict(|it| ids.iter().for_each(|id| fail(it, *id, "tasks", "off")));
    let found = disabled_on(&[1, 2]);
    assert_eq!(names(&found), ["tasks_disabled"; 2]);
    assert!(
        found[1].remedy[1].starts_with("Node 3 has a different"),
        "{found:?}"
    );
    assert_eq!(disabled_on(&[1, 2, 3])[1].remedy, ["Node 2 reports: off."]);
}

#[test]
fn filling_disk_says_when_it_is_full() {
    for (seconds, time) in [(1, "1 minute"), (9_000, "2 hours"), (300_000, "3 days")] {
        let found = verdict(|it| health(it, 2).disk_full_in_seconds = Some(seconds));
        assert_eq!(names(&found), ["disk_filling"]);
        assert!(
            found[0]
                .title
                .ends_with(&format!("node 2 will be full in {time}"))
        );
    }
}

#[test]
fn full_disks_on_all_answering_voters_fail() {
    let found = verdict(|it| {
        fail(it, 1, "disk", "full");
        fail(it, 2, "disk", "full");
        kill(it, 3);
    });
    assert_eq!(names(&found), ["all_disks_full", "node_down"]);
}

#[test]
fn certificates_are_judged_by_their_lifetime() {
    for (validity, name) in [
        (None, "certificate_missing"),
        (valid(NOW - DAY, NOW), "certificate_expired"),
        (valid(NOW + 1, NOW + DAY), "certificate_not_yet_valid"),
        (
            valid(NOW - 300 * DAY, NOW + 13 * DAY),
            "certificate_expires",
        ),
        (valid(NOW - 300 * DAY, NOW + 15 * DAY), "healthy"),
        (valid(NOW - 4 * DAY, NOW + 2 * DAY), "healthy"),
        (valid(NOW - 5 * DAY, NOW + DAY), "certificate_expires"),
    ] {
        let shared = ["api", "redis"].map(|listener| (listener.to_owned(), validity));
        let found = verdict(|it| health(it, 3).certificates = shared.into());
        assert_eq!(names(&found), [name], "{validity:?}");
        assert!(name == "healthy" || found[0].title.contains("node 3 for api and redis"));
    }
}

#[test]
fn only_certificates_for_applications_decide_readiness() {
    let is_unusable = |listener: &str, until| {
        let certificates = [(listener.to_owned(), valid(0, until))].into();
        why_unusable(&certificates, Timestamp(NOW)).is_some()
    };
    assert!(why_unusable(&[("api".to_owned(), None)].into(), Timestamp(NOW)).is_some());
    assert!(is_unusable("api", NOW) && is_unusable("redis", NOW));
    assert!(!is_unusable("admin", NOW) && !is_unusable("api", NOW + 1));
}

#[test]
fn failed_and_late_backups_are_found() {
    let (day, week) = (Some(86_400), Some(7 * 86_400));
    for (backups, in_verdict, in_provisions) in [
        (
            backups(day, NOW - HOUR, Some(NOW)),
            "backup_failed",
            &["backup_made"][..],
        ),
        (
            backups(day, NOW, Some(NOW - HOUR)),
            "healthy",
            &["backup_made"],
        ),
        (backups(day, NOW - 26 * HOUR, None), "backup_late", &[]),
        (
            backups(week, NOW - 7 * DAY, None),
            "healthy",
            &["backup_made"],
        ),
        (
            backups(None, NOW - 26 * HOUR, None),
            "healthy",
            &["backup_missing"],
        ),
    ] {
        let status = three(|it| it.members[1].backups = backups);
        assert_eq!(names(&checked_cluster(&status).verdict()), [in_verdict]);
        assert_eq!(names(&checked_cluster(&status).provisions()), in_provisions);
    }
}

#[test]
fn two_voters_are_too_few_for_production() {
    let status = three(|it| it.members[2].voter = false);
    assert_eq!(
        names(&checked_cluster(&status).provisions()),
        ["few_voters", "backup_missing"]
    );
}

#[test]
fn only_answering_members_need_an_upgrade() {
    let found = verdict(|it| {
        it.earlier_releases = vec![2, 3];
        kill(it, 3);
    });
    assert_eq!(names(&found), ["node_down", "upgrade_unfinished"]);
    assert_eq!(found[1].title, "Node 2 runs an earlier release");
}

#[test]
fn details_are_kept_from_applications() {
    let status = three(|it| {
        fail(it, 1, "keys", "lacks cluster secret 1717");
        it.members[1].backups = backups(Some(60), NOW - HOUR, Some(NOW));
        kill(it, 3);
    });
    for has_details in [true, false] {
        let facts = CheckedCluster {
            has_details,
            ..checked_cluster(&status)
        };
        let found = facts.verdict();
        assert_eq!(
            names(&found),
            ["node_not_ready", "node_down", "backup_failed"]
        );
        for detail in ["1717", "/mnt/backups", "10.0.0.3"] {
            assert_eq!(
                format!("{found:?}").contains(detail),
                has_details,
                "{detail}"
            );
        }
    }
}

#[test]
fn far_voters_get_the_staleness_that_they_need() {
    assert_eq!(
        names(&verdict(|it| it.leader_change_added_ms = 950)),
        ["healthy"]
    );
    let found = verdict(|it| it.leader_change_added_ms = 1_600);
    assert_eq!(names(&found), ["leader_change_too_slow"]);
    assert!(
        found[0].remedy[0].contains("max_staleness_ms=3000`"),
        "{found:?}"
    );
    let widened = verdict(|it| {
        (
            it.leader_change_added_ms,
            it.node.freshness.max_staleness_ms,
        ) = (1_600, 3_000);
    });
    assert_eq!(names(&widened), ["healthy"]);
}

fn provided(change: impl FnOnce(&mut ProductionReadiness)) -> ClusterStatus {
    let mut provision = ProductionReadiness {
        is_supervised: true,
        memory_bytes: Some(4_000_000_000),
        parts: Some(PartsStatus {
            until: Timestamp(NOW),
            ..PartsStatus::default()
        }),
        ..ProductionReadiness::default()
    };
    three(|status| {
        health(status, 1).provision = Some(provision.clone());
        change(&mut provision);
        health(status, 2).provision = Some(provision);
    })
}

#[test]
fn lag_and_gap_of_any_member_are_found() {
    let status = provided(|it| {
        let failure = Some("/mnt/backups is gone".to_owned());
        it.parts = Some(PartsStatus {
            until: Timestamp(NOW - 16_000),
            has_gap: true,
            failure,
        });
    });
    let mut checked = checked_cluster(&status);
    assert_eq!(names(&checked.verdict()), ["backup_lags", "backup_gap"]);
    checked.has_details = false;
    assert!(!format!("{:?}", checked.verdict()).contains("/mnt"));
    assert_eq!(
        names(&checked_cluster(&provided(|_| {})).verdict()),
        ["healthy"]
    );
}

#[test]
fn two_good_backups_are_enough_for_production() {
    let lacks = |status: &ClusterStatus, sessions_max| {
        let production = Production {
            members: &status.members,
            sessions_max,
            session_bytes: &|limit| limit * 1_024,
        };
        assert_eq!(production.ready(), None, "node 3 has not said what it has");
        production.lacks()
    };
    let mut status = provided(|it| it.backs_up_to_own_disk = true);
    assert_eq!(lacks(&provided(|_| {}), 1_000_000), []);
    assert_eq!(names(&lacks(&status, 1_000_000)), ["backup_on_one_node"]);
    health(&mut status, 1).provision = None;
    assert_eq!(names(&lacks(&status, 1_000_000)), ["backup_on_own_disk"]);

    let small = provided(|it| it.memory_bytes = Some(1_000_000_000));
    let found = lacks(&small, 1_000_000);
    assert_eq!(
        found[0].title,
        "Node 2 has 1.0 GB of memory, but `sessions_max` = 1000000 needs 2.7 GB"
    );
    assert!(
        found[0].remedy[0].contains("sessions_max=180000`"),
        "{found:?}"
    );
    assert_eq!(lacks(&small, 180_000), []);
}
