//! Repairs, pruning, and takeovers.

use super::Fault;
use super::cluster::{Cluster, ROUND_MS};
use curfew_backup::archive::GapPolicy;

const HOUR_MS: u64 = 3_600_000;

fn cluster_with_hourly_bases(hours: usize) -> Cluster {
    let mut cluster = Cluster::new();
    for _ in 0..hours {
        cluster.now_ms += HOUR_MS;
        cluster.log_in("ann");
        cluster.run_rounds(1);
    }
    cluster
}

#[test]
fn reading_back_repairs_damaged_files() {
    for (suffix, logins) in [(".segment", 1), (".segment", 2), (".base", 0), (".base", 2)] {
        let mut cluster = Cluster::new();
        for _ in 0..logins {
            cluster.log_in("ann");
            cluster.run_rounds(2);
        }
        cluster.damage(&cluster.storage.paths(suffix)[0]);
        assert!(cluster.load(GapPolicy::Reject).is_err());
        cluster.run_rounds(6);
        cluster.assert_fully_archived();
        let status = cluster.nodes[0].archiver.status();
        assert_eq!(status.gaps_found, 1);
        assert!(!status.has_gap);
    }
}

#[test]
fn a_day_stays_restorable_unless_space_is_low() {
    let mut cluster = cluster_with_hourly_bases(30);
    let from = cluster.archive().restorable_from().unwrap().unwrap();
    assert_eq!((cluster.now_ms - from.0) / HOUR_MS, 24);

    cluster.storage.files().is_low_on_space = true;
    cluster.run_rounds(2);
    assert!(cluster.nodes[0].archiver.status().is_low_on_space);
    assert_eq!(cluster.storage.paths(".base").len(), 2);
    assert_eq!(cluster.storage.paths(".segment").len(), 1);
    cluster.assert_fully_archived();
}

#[test]
fn node_that_never_had_a_quorum_deletes_nothing() {
    let mut cluster = cluster_with_hourly_bases(4);
    let before = cluster.storage.files().stored.clone();
    cluster.storage.files().is_low_on_space = true;
    cluster.log_in("bob");
    cluster.restart_all();
    for _ in 0..6 {
        cluster.now_ms += 10 * HOUR_MS;
        cluster.round(0, false).unwrap();
    }
    cluster.assert_fully_archived();
    let after = cluster.storage.files().stored.clone();
    assert!(
        before
            .iter()
            .all(|(path, bytes)| after.get(path) == Some(bytes))
    );

    cluster.run_rounds(2);
    assert_eq!(cluster.storage.paths(".base").len(), 2);
}

#[test]
fn long_upload_prevents_a_takeover_unless_the_previous_one_failed() {
    for has_failed in [false, true] {
        let mut cluster = Cluster::new();
        cluster.log_in("ann");
        if has_failed {
            // The writer can still renew `head`, so the storage isn't simply down.
            let writer = cluster.nodes[0].archiver.clone();
            let storage = cluster.storage.clone();
            cluster.now_ms += 10_000;
            let now_ms = cluster.now_ms;
            cluster.storage.files().during_write = Some(Box::new(move || {
                writer.renew_head(now_ms).unwrap();
                storage.files().faults = vec![Some(Fault::Rejected)];
            }));
            assert!(cluster.write_changes(0, true).is_err());
        }
        let writer = cluster.nodes[0].archiver.clone();
        let standby = cluster.nodes[1].archiver.clone();
        let start_ms = cluster.now_ms;
        cluster.storage.files().during_write = Some(Box::new(move || {
            let has_taken_over = (start_ms..start_ms + 30_000).step_by(500).any(|now_ms| {
                writer.renew_head(now_ms).unwrap();
                standby.read_head(now_ms).unwrap();
                standby.status().is_writer
            });
            assert_eq!(has_taken_over, has_failed);
        }));
        cluster.write_changes(0, true).unwrap();
        assert!(cluster.storage.files().during_write.is_none());
        cluster.assert_fully_archived();
    }
}

#[test]
fn contesting_standbys_upload_a_large_segment_once() {
    let mut cluster = Cluster::new();
    let attributes = format!(r#"{{"note":"{}"}}"#, "x".repeat(4_000));
    for _ in 0..80 {
        cluster.log_in_with("ann", &attributes);
    }
    let mut was_contested = false;
    for _ in 0..10 {
        cluster.now_ms += ROUND_MS;
        let standbys = &cluster.nodes[1..];
        for node in standbys {
            node.archiver.read_head(cluster.now_ms).unwrap();
        }
        was_contested |= standbys.iter().all(|node| node.archiver.status().is_writer);
        for id in [1, 2] {
            cluster.write_changes(id, true).unwrap();
            cluster.nodes[id].archiver.maintain(cluster.now_ms).unwrap();
        }
    }
    assert!(was_contested);
    assert_eq!(cluster.storage.paths(".segment").len(), 1);
    assert_eq!(cluster.storage.paths(".base").len(), 2);
    cluster.assert_fully_archived();
}
