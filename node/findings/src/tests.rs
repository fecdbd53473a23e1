use super::certificates::readiness_error;
use super::check::{Finding, Level};
use super::cluster::ClusterChecker;
use super::production::ProductionChecker;
use curfew_consensus::raft::{
    ArchiveStatus, BackupStatus, ClusterStatus, Freshness, MemberHealth, MemberStatus, NodeStatus,
    ObservedLeader, ProductionReadiness, Role,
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
        is_spare: false,
        zone: None,
        host: None,
        fault: None,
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
fn three_node_status(change: impl FnOnce(&mut ClusterStatus)) -> ClusterStatus {
    let mut status = ClusterStatus {
        cluster_id: Some(ClusterId(7)),
        node_id: 1,
        leader: Some(1),
        term: 3,
        recent_leaders: Vec::new(),
        failure_tolerance: Some(1),
        intended_voters: None,
        repair: None,
        outdated_members: Vec::new(),
        extra_failover_ms: 0,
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

fn cluster_checker(status: &ClusterStatus) -> ClusterChecker<'_> {
    ClusterChecker {
        status,
        timing: NodeTiming {
            refresh_interval_ms: 100,
            feed_heartbeat_ms: 250,
            leader_change_ms: 700,
        },
        now: Timestamp(NOW),
        stop_reason: None,
        other_cluster: None,
        has_details: true,
        application: None,
        logout_findings: Vec::new(),
        has_stored_sessions: true,
        capacity: Vec::new(),
        remaining_login_capacity: None,
    }
}

fn check_health(change: impl FnOnce(&mut ClusterStatus)) -> Vec<Finding> {
    cluster_checker(&three_node_status(change)).check_health()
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
    findings
        .iter()
        .map(|finding| finding.name.as_str())
        .collect()
}

fn kill(status: &mut ClusterStatus, id: usize) {
    status.failure_tolerance = Some(0);
    let member = &mut status.members[id - 1];
    member.reachable = Some(false);
    member.unreachable_since = Some(Timestamp(NOW));
    member.fresh = None;
    member.backups = None;
    member.health = None;
}

fn health(status: &mut ClusterStatus, id: usize) -> &mut MemberHealth {
    status.members[id - 1].health.as_mut().unwrap()
}

fn fail_condition(status: &mut ClusterStatus, id: usize, condition: &str, reason: &str) {
    let failing = &mut health(status, id).failing;
    failing.insert(condition.to_owned(), reason.to_owned());
}

fn valid_between(from: u64, until: u64) -> Option<Validity> {
    Some(Validity {
        from: Some(Timestamp(from)),
        until: Some(Timestamp(until)),
    })
}

fn backup_status(
    every_seconds: Option<u64>,
    last: u64,
    failed: Option<u64>,
) -> Option<BackupStatus> {
    Some(BackupStatus {
        every_seconds,
        last_at: Some(Timestamp(last)),
        failed_at: failed.map(Timestamp),
        failure: failed.map(|_| "/mnt/backups is gone".to_owned()),
    })
}

#[test]
fn healthy_cluster_has_one_finding() {
    let findings = check_health(|_| {});
    assert_eq!(names(&findings), ["healthy"]);
    assert_eq!(findings[0].title, "Healthy: 3 of 3 nodes, 1 may fail");
}

#[test]
fn unjoined_node_reports_what_it_is_waiting_for() {
    let findings = check_health(|status| {
        status.cluster_id = None;
        status.waiting_for = Some("start node 2".into());
    });
    assert_eq!(names(&findings), ["not_formed"]);
    assert_eq!(findings[0].remedy, ["Node 1 reports: start node 2."]);
}

#[test]
fn one_dead_node_is_a_warning() {
    let findings = check_health(|status| kill(status, 3));
    assert_eq!(names(&findings), ["node_down"]);
    assert_eq!(
        findings[0].title,
        "Node 3 is down since 2026-01-01T10:00:00.000Z"
    );
    assert!(findings[0].remedy[0].contains("`10.0.0.3:7402`"));
    assert!(findings[0].effect.ends_with("use the Sentinels."));
}

#[test]
fn quorum_loss_is_hidden_only_on_a_fresh_node_with_a_new_leader() {
    for (leader_age_ms, is_fresh, is_reported) in [
        (0, true, false),
        (999, true, false),
        (1_000, true, true),
        (0, false, true),
    ] {
        let findings = check_health(|status| {
            (2..=3).for_each(|id| kill(status, id));
            status.node.freshness.fresh = is_fresh;
            let leader = |term, age_ms: u64| ObservedLeader {
                node_id: 1,
                term,
                observed_at: Timestamp(NOW - age_ms),
            };
            status.recent_leaders = vec![leader(3, leader_age_ms), leader(2, HOUR)];
        });
        assert_eq!(
            names(&findings).contains(&"no_majority"),
            is_reported,
            "{leader_age_ms} ms, fresh: {is_fresh}"
        );
    }
}

#[test]
fn quorum_loss_lists_unreachable_nodes() {
    for leader in [None, Some(1)] {
        let findings = check_health(|status| {
            kill(status, 2);
            kill(status, 3);
            status.leader = leader;
        });
        assert_eq!(names(&findings), ["no_majority"]);
        let title = "Node 1 has been without a quorum since 2026-01-01T09:00:00.000Z: nodes 2 and 3 are not responding";
        assert_eq!(findings[0].title, title);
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
        let findings = check_health(|status| {
            kill(status, 2);
            kill(status, 3);
            status.members[0].backups = backup_status(None, NOW - DAY, None).filter(|_| has_backup);
            health(status, 1).production_readiness = Some(ProductionReadiness {
                archive: Some(ArchiveStatus {
                    complete_until: Timestamp(until),
                    has_gap,
                    failure: None,
                }),
                ..ProductionReadiness::default()
            });
        });
        let [restore, recover] = findings[0].remedy.last_chunk().unwrap();
        assert!(restore.contains("curfew restore") && recover.contains("curfew recover quorum"));
        assert_eq!(restore.contains("preserves sessions"), is_current);
        assert_eq!(restore.contains("curfew backup check"), !is_current);
    }
}

#[test]
fn restart_is_forbidden_without_a_spare_voter() {
    for tolerance in [0, 1] {
        let findings = check_health(|status| {
            kill(status, 3);
            status.failure_tolerance = Some(tolerance);
        });
        assert_eq!(findings[0].forbids_restart(), tolerance == 0);
    }
}

#[test]
fn secret_mismatch_is_reported_before_restart_advice() {
    let findings = check_health(|status| {
        kill(status, 2);
        kill(status, 3);
        fail_condition(status, 1, "peers", "no cluster secret in common");
        health(status, 1).rejected_peers = vec![2];
    });
    assert_eq!(names(&findings), ["no_majority", "node_not_reached"]);
    assert!(findings[0].remedy[0].contains("no cluster secret in common"));
    assert!(findings[0].remedy[1].starts_with("Node 2 is running"));
    assert!(findings[1].remedy[1].contains("secret of the other members"));
}

#[test]
fn learners_do_not_count_toward_quorum() {
    let findings = check_health(|status| {
        status.members[1].voter = false;
        kill(status, 3);
    });
    assert_eq!(names(&findings), ["no_majority"]);
}

#[test]
fn majority_without_a_leader_is_a_failure() {
    assert_eq!(
        names(&check_health(|status| status.leader = None)),
        ["no_leader"]
    );
    assert_eq!(
        names(&check_health(|status| status.failure_tolerance = None)),
        ["no_leader"]
    );
}

#[test]
fn lagging_node_reports_only_node_behind() {
    let findings = check_health(|status| {
        status.members[2].fresh = Some(false);
        health(status, 3)
            .certificates
            .insert("api".to_owned(), None);
        for condition in ["formed", "keys", "fresh", "leader"] {
            fail_condition(status, 3, condition, "not yet");
        }
    });
    assert_eq!(names(&findings), ["node_behind"]);
}

#[test]
fn reports_failing_conditions_on_other_members() {
    for (condition, reason, name) in [
        ("keys", "no secret", "node_not_ready"),
        ("data", "a copy", "node_not_ready"),
        ("clock", "clock_unconfirmed: run NTP", "node_not_ready"),
        ("clock", "clock_stepped: run NTP", "clock_wrong"),
        ("serving", "it stops", "node_stopping"),
        ("peers", "refused", "node_not_reached"),
        ("address", "loopback", "node_not_reached"),
        ("disk", "free some space", "disk_full"),
    ] {
        let findings = check_health(|status| fail_condition(status, 2, condition, reason));
        assert_eq!(names(&findings), [name]);
        assert_eq!(findings[0].remedy, [format!("Node 2 reports: {reason}.")]);
    }
}

#[test]
fn does_not_suggest_removing_node_in_another_cluster() {
    let findings = check_health(|status| {
        kill(status, 3);
        fail_condition(status, 1, "one_cluster", "stop the old one");
    });
    assert_eq!(names(&findings), ["other_cluster_runs", "node_down"]);
    assert_eq!(
        findings[0].title,
        "Two clusters are running: stop the old one"
    );
    assert!(!format!("{findings:?}").contains("cluster remove"));
}

#[test]
fn unconfirmed_clock_is_not_reported_as_missing_leader() {
    let findings = check_health(|status| {
        status.leader = None;
        (1..=3).for_each(|id| fail_condition(status, id, "clock", "clock_unconfirmed: run NTP"));
    });
    assert_eq!(names(&findings), ["node_not_ready"; 3]);
}

#[test]
fn reports_members_with_different_disabled_tasks() {
    let disabled_on = |ids: &[usize]| {
        check_health(|status| {
            ids.iter()
                .for_each(|id| fail_condition(status, *id, "tasks", "off"))
        })
    };
    let findings = disabled_on(&[1, 2]);
    assert_eq!(names(&findings), ["tasks_disabled"; 2]);
    assert!(
        findings[1].remedy[1].starts_with("Node 3 has a different"),
        "{findings:?}"
    );
    assert_eq!(disabled_on(&[1, 2, 3])[1].remedy, ["Node 2 reports: off."]);
}

#[test]
fn reports_time_until_disk_is_full() {
    for (seconds, time) in [(1, "1 minute"), (9_000, "2 hours"), (300_000, "3 days")] {
        let findings =
            check_health(|status| health(status, 2).disk_full_in_seconds = Some(seconds));
        assert_eq!(names(&findings), ["disk_filling"]);
        assert!(
            findings[0]
                .title
                .ends_with(&format!("node 2 will be full in {time}"))
        );
    }
}

#[test]
fn reports_failure_when_all_reachable_voters_have_full_disks() {
    let findings = check_health(|status| {
        fail_condition(status, 1, "disk", "full");
        fail_condition(status, 2, "disk", "full");
        kill(status, 3);
    });
    assert_eq!(names(&findings), ["all_disks_full", "node_down"]);
}

#[test]
fn certificate_findings_depend_on_validity_period() {
    for (validity, name) in [
        (None, "certificate_missing"),
        (valid_between(NOW - DAY, NOW), "certificate_expired"),
        (
            valid_between(NOW + 1, NOW + DAY),
            "certificate_not_yet_valid",
        ),
        (
            valid_between(NOW - 300 * DAY, NOW + 13 * DAY),
            "certificate_expires",
        ),
        (valid_between(NOW - 300 * DAY, NOW + 15 * DAY), "healthy"),
        (valid_between(NOW - 4 * DAY, NOW + 2 * DAY), "healthy"),
        (
            valid_between(NOW - 5 * DAY, NOW + DAY),
            "certificate_expires",
        ),
    ] {
        let shared = ["api", "redis"].map(|listener| (listener.to_owned(), validity));
        let findings = check_health(|status| health(status, 3).certificates = shared.into());
        assert_eq!(names(&findings), [name], "{validity:?}");
        assert!(name == "healthy" || findings[0].title.contains("node 3 for api and redis"));
    }
}

#[test]
fn only_application_facing_certificates_affect_readiness() {
    let is_unusable = |listener: &str, until| {
        let certificates = [(listener.to_owned(), valid_between(0, until))].into();
        readiness_error(&certificates, Timestamp(NOW)).is_some()
    };
    assert!(readiness_error(&[("api".to_owned(), None)].into(), Timestamp(NOW)).is_some());
    assert!(is_unusable("api", NOW) && is_unusable("redis", NOW));
    assert!(!is_unusable("admin", NOW) && !is_unusable("api", NOW + 1));
}

#[test]
fn reports_failed_and_overdue_backups() {
    let day = Some(86_400);
    let week = Some(7 * 86_400);
    for (backups, expected_health, expected_readiness) in [
        (
            backup_status(day, NOW - HOUR, Some(NOW)),
            "backup_failed",
            &["backup_made"][..],
        ),
        (
            backup_status(day, NOW, Some(NOW - HOUR)),
            "healthy",
            &["backup_made"],
        ),
        (
            backup_status(day, NOW - 26 * HOUR, None),
            "backup_late",
            &[],
        ),
        (
            backup_status(week, NOW - 7 * DAY, None),
            "healthy",
            &["backup_made"],
        ),
        (
            backup_status(None, NOW - 26 * HOUR, None),
            "healthy",
            &["backup_missing"],
        ),
    ] {
        let status = three_node_status(|status| status.members[1].backups = backups);
        assert_eq!(
            names(&cluster_checker(&status).check_health()),
            [expected_health]
        );
        assert_eq!(
            names(&cluster_checker(&status).check_readiness()),
            expected_readiness
        );
    }
}

#[test]
fn two_voters_are_too_few_for_production() {
    let status = three_node_status(|status| status.members[2].voter = false);
    assert_eq!(
        names(&cluster_checker(&status).check_readiness()),
        ["few_voters", "backup_missing"]
    );
}

#[test]
fn upgrade_warning_ignores_unreachable_members() {
    let findings = check_health(|status| {
        status.outdated_members = vec![2, 3];
        kill(status, 3);
    });
    assert_eq!(names(&findings), ["node_down", "upgrade_unfinished"]);
    assert_eq!(findings[1].title, "Node 2 runs an earlier release");
}

#[test]
fn details_are_hidden_from_applications() {
    let status = three_node_status(|status| {
        fail_condition(status, 1, "keys", "lacks cluster secret 1717");
        status.members[1].backups = backup_status(Some(60), NOW - HOUR, Some(NOW));
        kill(status, 3);
    });
    for has_details in [true, false] {
        let checker = ClusterChecker {
            has_details,
            ..cluster_checker(&status)
        };
        let findings = checker.check_health();
        assert_eq!(
            names(&findings),
            ["node_not_ready", "node_down", "backup_failed"]
        );
        for detail in ["1717", "/mnt/backups", "10.0.0.3"] {
            assert_eq!(
                format!("{findings:?}").contains(detail),
                has_details,
                "{detail}"
            );
        }
    }
}

#[test]
fn suggests_higher_max_staleness_for_distant_voters() {
    assert_eq!(
        names(&check_health(|status| status.extra_failover_ms = 950)),
        ["healthy"]
    );
    let findings = check_health(|status| status.extra_failover_ms = 1_600);
    assert_eq!(names(&findings), ["leader_change_too_slow"]);
    assert!(
        findings[0].remedy[0].contains("max_staleness_ms=3000`"),
        "{findings:?}"
    );
    let with_higher_limit = check_health(|status| {
        status.extra_failover_ms = 1_600;
        status.node.freshness.max_staleness_ms = 3_000;
    });
    assert_eq!(names(&with_higher_limit), ["healthy"]);
}

fn status_with_readiness(change: impl FnOnce(&mut ProductionReadiness)) -> ClusterStatus {
    let mut readiness = ProductionReadiness {
        is_supervised: true,
        memory_bytes: Some(4_000_000_000),
        archive: Some(ArchiveStatus {
            complete_until: Timestamp(NOW),
            ..ArchiveStatus::default()
        }),
        ..ProductionReadiness::default()
    };
    three_node_status(|status| {
        health(status, 1).production_readiness = Some(readiness.clone());
        change(&mut readiness);
        health(status, 2).production_readiness = Some(readiness);
    })
}

#[test]
fn reports_archive_lag_and_gaps_on_any_member() {
    let status = status_with_readiness(|readiness| {
        let failure = Some("/mnt/backups is gone".to_owned());
        readiness.archive = Some(ArchiveStatus {
            complete_until: Timestamp(NOW - 16_000),
            has_gap: true,
            failure,
        });
    });
    let mut checker = cluster_checker(&status);
    assert_eq!(
        names(&checker.check_health()),
        ["backup_lags", "backup_gap"]
    );
    checker.has_details = false;
    assert!(!format!("{:?}", checker.check_health()).contains("/mnt"));
    assert_eq!(
        names(&cluster_checker(&status_with_readiness(|_| {})).check_health()),
        ["healthy"]
    );
}

#[test]
fn production_requires_two_off_disk_backups_and_enough_memory() {
    let check = |status: &ClusterStatus, state_bytes| {
        let checker = ProductionChecker {
            members: &status.members,
            state_bytes,
        };
        assert_eq!(
            checker.ready_finding(),
            None,
            "node 3 has not reported its readiness"
        );
        checker.check_requirements()
    };
    let mut status = status_with_readiness(|readiness| readiness.backs_up_to_own_disk = true);
    assert_eq!(check(&status_with_readiness(|_| {}), 1_000_000), []);
    assert_eq!(names(&check(&status, 1_000_000)), ["backup_on_one_node"]);
    health(&mut status, 1).production_readiness = None;
    assert_eq!(names(&check(&status, 1_000_000)), ["backup_on_own_disk"]);

    let small = status_with_readiness(|readiness| readiness.memory_bytes = Some(1_024 << 20));
    assert_eq!(
        check(&small, 600 << 20)[0].title,
        "Node 2 has 1024 MiB of memory, but the cluster's data needs 1296 MiB"
    );
    assert_eq!(check(&small, 500 << 20), [], "a full cluster fits");
}

#[test]
fn reports_the_ca_before_and_after_it_expires() {
    let check = |days: u64| {
        Vec::from_iter(crate::expiry::check_ca(
            Timestamp(NOW + days * 24 * HOUR),
            Timestamp(NOW),
        ))
    };
    assert_eq!(check(180), []);
    assert_eq!(names(&check(5)), ["certificate_expires"]);
    assert_eq!(names(&check(0)), ["certificate_expired"]);
}

#[test]
fn reports_what_the_leader_cannot_repair() {
    use curfew_consensus::raft::{MemberFault, RejoinProblem};
    let health = |status: &ClusterStatus| cluster_checker(status).check_health();
    let readiness = |status: &ClusterStatus| cluster_checker(status).check_readiness();
    let mut status = three_node_status(|status| {
        status.members.push(MemberStatus {
            voter: false,
            is_spare: true,
            reachable: Some(false),
            health: None,
            ..member(4)
        });
    });
    assert_eq!(
        health(&status)[0].title,
        "Healthy: 3 of 3 nodes, 1 may fail"
    );
    status.intended_voters = Some(5);
    assert_eq!(names(&health(&status)), ["voters_missing"]);

    for (zones, is_reported) in [(["a", "b", "c"], false), (["a", "b", "a"], true)] {
        for (member, zone) in status.members.iter_mut().zip(zones) {
            member.zone = Some(zone.to_owned());
        }
        assert_eq!(
            names(&readiness(&status)).contains(&"zone_has_majority"),
            is_reported
        );
    }

    for member in status.members.iter_mut().skip(1) {
        member.host = Some("worker-7".to_owned());
    }
    let titles = Vec::from_iter(readiness(&status).into_iter().map(|finding| finding.title));
    assert!(titles.contains(&"Host worker-7 has 2 of the 3 voters".to_owned()));

    let with_problem =
        |problem| status_with_readiness(|readiness| readiness.rejoin_problem = Some(problem));
    assert_eq!(
        names(&health(&with_problem(RejoinProblem::OldRootKey))),
        ["cannot_rejoin"]
    );
    assert!(
        names(&readiness(&with_problem(RejoinProblem::FormsNewCluster))).contains(&"cannot_rejoin")
    );

    let stuck = three_node_status(|status| {
        status.failure_tolerance = Some(0);
        status.members[1].fault = Some(MemberFault::CannotWrite);
        status.members[2].reachable = Some(false);
    });
    assert!(format!("{:?}", health(&stuck)).contains("Logins may fail"));
}
