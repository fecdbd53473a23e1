//! Restores to an earlier time, and from incomplete archives.

use super::cluster::{Cluster, is_active};
use super::ends_early;
use super::new_cluster;
use curfew_backup::archive::{ArchiveError, GapPolicy};
use curfew_model::command::*;
use curfew_model::domain::*;
use curfew_state::SessionRestoreMode;

const GAP_POLICIES: [GapPolicy; 2] = [GapPolicy::Reject, GapPolicy::Accept];

/// Archives three logins, each in its own segment.
fn three_segments() -> (Cluster, [SessionId; 3]) {
    let mut cluster = Cluster::new();
    let sessions = ["ann", "bob", "cid"].map(|user| {
        let session = cluster.log_in(user);
        cluster.run_rounds(2);
        session
    });
    assert_eq!(cluster.storage.paths(".segment").len(), 3);
    (cluster, sessions)
}

#[test]
fn load_until_returns_the_newest_state_without_a_later_write() {
    let mut cluster = Cluster::new();
    let mut states = vec![cluster.state()];
    for has_quorum in [true, false, true, true, false, true] {
        let session = cluster.log_in("ann");
        cluster.log_out(session);
        cluster.now_ms += 25_000;
        // Without a quorum, a segment's timestamp is earlier than its writes.
        cluster.nodes[0].apply_up_to(&cluster.log);
        cluster.round(0, has_quorum).unwrap();
        states.push(cluster.state());
    }
    assert!(cluster.storage.paths(".base").len() > 1);
    for time in cluster
        .log
        .iter()
        .flat_map(|entry| entry.at.0 - 1..=entry.at.0 + 1)
        .map(Timestamp)
    {
        let loaded = cluster
            .archive()
            .load_until(&[], GapPolicy::Reject, time)
            .unwrap();
        let expected = states.iter().rfind(|state| state.last_applied_at() <= time);
        assert!(loaded.as_ref().is_none_or(|loaded| loaded.until <= time));
        assert_eq!(
            loaded.map(|loaded| loaded.state.digest()),
            expected.map(|state| state.digest())
        );
    }
}

#[test]
fn load_until_finds_states_on_both_sides_of_a_clock_recovery() {
    const ERROR_MS: u64 = 600_000;
    let log_in_and_archive = |cluster: &mut Cluster| {
        cluster.log_in("ann");
        cluster.run_rounds(2);
        cluster.state()
    };
    let mut cluster = Cluster::new();
    let before = log_in_and_archive(&mut cluster);
    cluster.now_ms += ERROR_MS;
    for _ in 0..8 {
        log_in_and_archive(&mut cluster);
    }
    cluster.now_ms -= ERROR_MS;
    cluster.commit(Command::RecoverClock(RecoverClock {
        to: Timestamp(cluster.now_ms),
        keyring: Keyring::default(),
    }));
    cluster.restart_all();
    let [first, second] = [(); 2].map(|()| log_in_and_archive(&mut cluster));
    assert_eq!(first.clock_recoveries(), 1);
    for state in [before, first, second] {
        let loaded = cluster
            .archive()
            .load_until(&[], GapPolicy::Reject, state.last_applied_at());
        assert_eq!(
            loaded.unwrap().unwrap().state.last_applied(),
            state.last_applied()
        );
    }
}

#[test]
fn no_gap_policy_skips_an_unreadable_file() {
    let (cluster, _) = three_segments();
    for path in cluster.storage.paths("") {
        cluster.storage.files().unreadable = Some(path.clone());
        for policy in GAP_POLICIES {
            assert!(
                cluster.load(policy).is_err_and(|error| error.is_io()),
                "{path:?}, {policy:?}"
            );
        }
    }
    let segments = cluster.storage.paths(".segment");
    cluster.storage.files().stored.remove(&segments[0]);
    cluster.storage.files().unreadable = Some(segments[1].clone());
    assert!(
        cluster
            .load(GapPolicy::Accept)
            .is_err_and(|error| error.is_io())
    );
}

#[test]
fn damaged_and_missing_segments_are_reported_differently() {
    for (position, is_missing, message) in [
        (1, true, "a segment is missing"),
        (1, false, "has damaged files"),
        (2, false, "has damaged files"),
    ] {
        let (cluster, sessions) = three_segments();
        let path = &cluster.storage.paths(".segment")[position];
        if is_missing {
            cluster.storage.files().stored.remove(path);
        } else {
            cluster.damage(path);
        }
        let error = cluster.load(GapPolicy::Reject).err().unwrap();
        assert!(
            matches!(&error, ArchiveError::Incomplete(text) if text.contains(message)),
            "{error}"
        );
        let partial = cluster.load(GapPolicy::Accept).unwrap();
        assert!(partial.has_gap && !ends_early(&partial));
        assert!(partial.warnings.concat().contains(message));
        assert!(is_active(&partial.state, sessions[position - 1]));
        assert!(!is_active(&partial.state, sessions[position]));
    }
}

#[test]
fn copy_that_ends_early_restores_with_a_warning() {
    let (cluster, sessions) = three_segments();
    let last = cluster.storage.paths(".segment").pop().unwrap();
    cluster.storage.files().stored.remove(&last);
    for policy in GAP_POLICIES {
        let loaded = cluster.load(policy).unwrap();
        assert!(ends_early(&loaded) && !loaded.has_gap);
        assert!(loaded.until < cluster.state().last_applied_at());
        assert_eq!(
            sessions.map(|session| is_active(&loaded.state, session)),
            [true, true, false]
        );
    }
}

#[test]
fn revocations_after_a_damaged_segment_apply() {
    let mut cluster = Cluster::new();
    let sessions = ["ann", "ann", "bob", "bob"].map(|user| cluster.log_in(user));
    let keys = [1, 2].map(|number| {
        let id = ApiKeyId([number; 12]);
        cluster.commit(Command::CreateApiKey(CreateApiKey {
            id,
            name: format!("shop-{number}"),
            application: "shop".to_owned(),
            scopes: 5,
            hash: SecretHash([number; 32]),
            expires_at: None,
            created_by: "root".to_owned(),
        }));
        id
    });
    cluster.run_rounds(1);
    cluster.log_in("cid");
    cluster.run_rounds(1);
    cluster.log_out(sessions[0]);
    cluster.revoke(Selector::User(UserSelector {
        user_id: "bob".to_owned(),
        except_session_id: Some(sessions[3]),
    }));
    cluster.run_rounds(1);
    cluster.commit(Command::RevokeApiKey(RevokeApiKey { id: keys[0] }));
    cluster.run_rounds(1);
    cluster.damage(&cluster.storage.paths(".segment")[1]);

    let loaded = cluster.load(GapPolicy::Accept).unwrap();
    assert!(loaded.has_gap);
    assert_eq!(
        sessions.map(|session| is_active(&loaded.state, session)),
        [false, true, false, true]
    );
    assert_eq!(
        keys.map(|id| loaded.state.api_key(id).is_some()),
        [false, true]
    );
}

#[test]
fn merge_ignores_only_the_discarded_revocations() {
    let (mut cluster, sessions) = three_segments();
    let fork = cluster.state();
    cluster.log_out(sessions[0]);
    let mistake = cluster.state();
    cluster.log_out(sessions[1]);
    for (discarded, expected) in [
        (None, [false, false, true]),
        (Some(&mistake), [true, false, true]),
    ] {
        let mut state = fork.clone();
        state.merge_revocations(&cluster.state(), fork.last_applied(), discarded);
        assert_eq!(sessions.map(|session| is_active(&state, session)), expected);
    }
}

#[test]
fn old_cluster_keeps_the_state_that_its_successor_discarded() {
    let (mut old, sessions) = three_segments();
    let mut origin = old.state();
    let fork = origin.last_applied();
    old.log_out(sessions[0]);
    old.run_rounds(1);
    let time = Timestamp(old.now_ms);
    origin.discard_related_history(time);
    let parameters = new_cluster(time, SessionRestoreMode::Resurrect);
    let id = parameters.id;
    origin.restore(parameters).unwrap();
    let mut successor = Cluster {
        id,
        origin,
        log: Vec::new(),
        nodes: Vec::new(),
        storage: old.storage.clone(),
        ..old
    };
    successor.restart_all();
    successor.run_rounds(2);
    old.log_out(sessions[1]);

    let run_for_a_day = |cluster: &mut Cluster| {
        cluster.now_ms += 86_400_000;
        cluster.log_in("bob");
        cluster.restart_all();
        cluster.run_rounds(4);
        let archive = cluster.archive();
        archive.load_until(&[], GapPolicy::Reject, time).unwrap()
    };
    for _ in 0..6 {
        let discarded = run_for_a_day(&mut old).expect("the discarded state");
        let mut state = successor.state();
        state.merge_revocations(&old.state(), fork, Some(&discarded.state));
        assert_eq!(
            sessions.map(|session| is_active(&state, session)),
            [true, false, true]
        );
    }
    successor.archive().delete().unwrap();
    assert!(old.storage.paths(".base").len() <= 4, "other bases expire");
    assert!(run_for_a_day(&mut old).is_none());
}
