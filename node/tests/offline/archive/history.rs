//! Which archived states a cluster accepts as part of its history.

use super::cluster::{Cluster, ROUND_MS};
use curfew_backup::archive::ArchiveError;

#[test]
fn archive_older_than_every_retained_timeline_is_no_alarm() {
    let mut cluster = Cluster::new();
    let mut state = cluster.state();
    let archived = state.history_point();
    for _ in 0..1_030 {
        cluster.begin_timeline();
        super::apply(&mut state, cluster.log.last().unwrap());
        assert!(state.history_contains(archived));
    }
    cluster.origin = state;
    cluster.log.clear();
    cluster.restart_all();
    cluster.run_rounds(3);
    cluster.assert_fully_archived();
}

/// Returns a cluster whose log lacks an archived logout. The caller replaces its nodes.
fn cluster_with_lost_logout() -> Cluster {
    let mut cluster = Cluster::new();
    let session = cluster.log_in("ann");
    cluster.log_out(session);
    cluster.run_rounds(2);
    cluster.log.pop();
    cluster
}

fn assert_writes_nothing(cluster: &mut Cluster) {
    let before = cluster.storage.files().stored.clone();
    for _ in 0..6 {
        cluster.now_ms += ROUND_MS;
        assert!(matches!(
            cluster.round(0, true),
            Err(ArchiveError::AheadOfCluster)
        ));
    }
    cluster.nodes[0].archiver.flush().expect("nothing to write");
    assert!(cluster.storage.files().stored == before);
}

#[test]
fn blank_entries_do_not_pass_for_lost_commands() {
    for has_later_writes in [false, true] {
        let mut cluster = cluster_with_lost_logout();
        cluster.commit_blank();
        cluster.commit_blank();
        if has_later_writes {
            cluster.begin_timeline();
            cluster.log_in("bob");
        }
        cluster.restart_all();
        assert_writes_nothing(&mut cluster);
        assert!(cluster.has_stopped);
    }
}

#[test]
fn undecryptable_tip_blocks_writes_without_stopping_the_cluster() {
    let mut cluster = cluster_with_lost_logout();
    cluster.secret = 2;
    cluster.restart_all();
    cluster.nodes[0].archiver.read_head(cluster.now_ms).unwrap();
    let tips = cluster.nodes[0].archiver.missing_tips();
    assert!(!tips.is_empty() && tips.iter().all(|tip| !tip.is_authentic));
    assert_writes_nothing(&mut cluster);
    assert!(!cluster.has_stopped);
}

#[test]
fn memory_rollback_is_detected_after_a_restart() {
    let mut cluster = cluster_with_lost_logout();
    // The leader notices the jump of its clock.
    cluster.begin_timeline();
    cluster.log_in("bob");
    cluster.log_in("bob");
    cluster.restart_all();
    cluster.commit_blank();
    cluster.begin_timeline();
    assert_writes_nothing(&mut cluster);
}

#[test]
fn memory_rollback_without_a_clock_jump_is_detected_after_any_number_of_restarts() {
    for restarts in [1, 1_030] {
        let mut cluster = Cluster::new();
        cluster.confirms = true;
        let session = cluster.log_in("ann");
        cluster.run_rounds(2);
        let snapshot_len = cluster.log.len();
        cluster.log_out(session);
        cluster.run_rounds(4);
        assert_eq!(
            cluster.log.len(),
            snapshot_len + 2,
            "idle rounds write nothing"
        );

        cluster.log.truncate(snapshot_len);
        for _ in 0..5 {
            cluster.log_in("bob");
        }
        (0..restarts).for_each(|_| cluster.begin_timeline());
        cluster.nodes[0] = cluster.node_from_disk(0, cluster.log.len());
        assert_writes_nothing(&mut cluster);
        assert!(cluster.has_stopped);
    }
}

/// Restores the memory of a running writer after a logout was archived.
fn resume_old_writer(does_head_cover_logout: bool) -> Cluster {
    let mut cluster = Cluster::new();
    let session = cluster.log_in("ann");
    cluster.run_rounds(2);
    let memory = std::mem::take(&mut cluster.nodes);
    cluster.restart_all();
    cluster.run_rounds(1);
    cluster.log_out(session);
    cluster.run_rounds(1 + usize::from(does_head_cover_logout));
    cluster.log.pop();
    cluster.nodes = memory;
    cluster.log_in("bob");
    cluster.log_in("bob");
    cluster.nodes[0].apply_up_to(&cluster.log);
    cluster
}

#[test]
fn memory_rollback_is_detected_when_head_lags() {
    assert_writes_nothing(&mut resume_old_writer(false));
}

#[test]
fn memory_rollback_is_detected_at_shutdown() {
    let cluster = resume_old_writer(true);
    let before = cluster.storage.files().stored.clone();
    let _ = cluster.nodes[0].archiver.flush();
    assert!(cluster.storage.files().stored == before);
}
