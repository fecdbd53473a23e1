//! The initial state of a cluster restored from a backup.

use super::clock_recovery::key;
use super::*;
use crate::{Loader, NewCluster, SessionRestoreMode};
use curfew_model::command::RotateApiKey;
use curfew_model::command::{CreateApiKey, CreateInvitation, RetireNode};
use curfew_model::domain::ApiKeyStatus;
use curfew_model::domain::{
    AllScope, ApiKeyId, AuditRecord, EndCause, Fingerprint, InvitationId, RevocationScope,
    SessionScope, SigningKeyScope, SigningKeyState, StoreUuid, UserScope,
};

const NEW_CLUSTER_ID: ClusterId = ClusterId(0x0bad_cafe);

fn keyring(kids: [&str; 2]) -> Keyring {
    Keyring {
        generation: 1,
        keys: vec![
            key(kids[0], SigningKeyState::Signing),
            key(kids[1], SigningKeyState::Next),
        ],
    }
}

/// Creates a cluster with an active session, a revoked session, a retired node, an invitation, and
/// an API key.
fn source_cluster() -> TestEnv {
    let mut env = TestEnv::uninitialized();
    let Command::Init(defaults) = init(Policy {
        session_ttl_max_ms: 2 * DAY,
        ..Policy::default()
    }) else {
        unreachable!()
    };
    assert_eq!(
        env.run(Command::Init(Init {
            keyring: keyring(["a", "b"]),
            ..defaults
        })),
        Outcome::Done
    );
    env.start("ann", 1);
    env.start("bob", 2);
    env.run(revoke(Selector::SessionId(id(1))));
    env.run(Command::RetireNode(RetireNode {
        node_id: 2,
        store_uuid: StoreUuid([9; 16]),
    }));
    let hash = SecretHash([8; 32]);
    env.run(Command::CreateInvitation(CreateInvitation {
        id: InvitationId([1; 12]),
        hash,
        uses: 2,
        ttl_ms: HOUR,
        created_by: "root".to_owned(),
    }));
    let name = "shop-1".to_owned();
    let application = "shop".to_owned();
    let create = CreateApiKey {
        id: ApiKeyId([1; 12]),
        name,
        application,
        scopes: 5,
        hash: SecretHash([6; 32]),
        expires_at: None,
        created_by: "root".to_owned(),
    };
    assert_eq!(env.run(Command::CreateApiKey(create)), Outcome::Done);
    env
}

fn new_cluster(now: Timestamp, sessions: SessionRestoreMode) -> NewCluster {
    let text = |text: &str| text.to_owned();
    let record = AuditRecord {
        at: now,
        key_name: text("operator"),
        key_id: None,
        client: text("-"),
        method: text("-"),
        path: text("curfew restore"),
        target: None,
        reason: None,
        request_id: text("-"),
        status: 200,
        code: None,
        count: 1,
    };
    NewCluster {
        id: NEW_CLUSTER_ID,
        now,
        sessions,
        record,
        is_drill: false,
    }
}

impl TestEnv {
    /// Restores the state a minute later.
    pub(super) fn restore(&mut self, sessions: SessionRestoreMode) -> LogIndex {
        self.advance(MINUTE);
        self.index = self.state.restore(new_cluster(self.now, sessions)).unwrap();
        self.index
    }
}

fn revoke_all_mode() -> SessionRestoreMode {
    SessionRestoreMode::RevokeAll(keyring(["c", "d"]), SecretHash([9; 32]))
}

#[test]
fn restored_cluster_keeps_policy_and_api_keys_only() {
    let mut env = source_cluster();
    let policy = env.state.policy().clone();
    env.restore(revoke_all_mode());
    assert_eq!(
        env.state.cluster().map(|cluster| cluster.cluster_id),
        Some(NEW_CLUSTER_ID)
    );
    assert_eq!(
        (env.state.policy(), env.state.issuer()),
        (&policy, Some("https://curfew.test"))
    );
    assert!(env.state.api_key(ApiKeyId([1; 12])).is_some() && env.state.root_key().is_some());
    assert_eq!(
        (
            env.state.retired_store_uuid(2),
            env.state.invitations().count()
        ),
        (None, 0)
    );
}

#[test]
fn restore_without_later_revocations_suspends_api_keys_and_replaces_the_root_key() {
    let mut env = source_cluster();
    env.restore(revoke_all_mode());
    let id = ApiKeyId([1; 12]);
    let status = |env: &TestEnv| {
        let key = env.state.api_key(id).unwrap();
        key.status(&key.hash, env.now)
    };
    assert_eq!(status(&env), ApiKeyStatus::Suspended);
    assert_eq!(env.state.root_key(), Some(&SecretHash([9; 32])));
    env.run(Command::ResumeApiKey(id));
    assert_eq!(status(&env), ApiKeyStatus::Valid);
}

#[test]
fn resuming_a_key_does_not_revive_a_replaced_secret() {
    let mut env = source_cluster();
    env.restore(revoke_all_mode());
    let id = ApiKeyId([1; 12]);
    let (old, new) = (env.state.api_key(id).unwrap().hash, SecretHash([77; 32]));
    env.run(Command::RotateApiKey(RotateApiKey {
        id,
        hash: new,
        overlap_ms: 3_600_000,
    }));
    env.run(Command::ResumeApiKey(id));
    let key = env.state.api_key(id).unwrap();
    assert_eq!(key.status(&new, env.now), ApiKeyStatus::Valid);
    assert_ne!(key.status(&old, env.now), ApiKeyStatus::Valid);
}

#[test]
fn restore_revokes_all_sessions_and_signing_keys() {
    let mut env = source_cluster();
    let index = env.restore(revoke_all_mode());
    let SessionStatus::Ended(SessionEnd {
        cause: EndCause::Revoked(details),
        ..
    }) = env.status(2)
    else {
        panic!("the session has not ended")
    };
    assert_eq!(
        (details.by.as_str(), details.reason.as_deref()),
        ("operator", Some("the cluster was restored from a backup"))
    );
    assert!(!env.is_active(1) && env.state.active_session_count() == 0);
    let states: Vec<_> = env
        .state
        .keyring()
        .keys
        .iter()
        .map(|key| (key.kid.as_str(), key.state))
        .collect();
    let withdrawn = SigningKeyState::Withdrawn;
    let signing = SigningKeyState::Signing;
    let next = SigningKeyState::Next;
    assert_eq!(
        states,
        [
            ("a", withdrawn),
            ("b", withdrawn),
            ("c", signing),
            ("d", next)
        ]
    );
    // Verifiers must fetch the revocation list again instead of resuming from an old position.
    let entry = env.state.revocations_after(index - 1, index, 9).remove(0);
    let scopes: Vec<_> = entry
        .revocations
        .iter()
        .map(|revocation| revocation.scope.clone())
        .collect();
    let key_scope = |kid: &str| {
        RevocationScope::Key(SigningKeyScope {
            kid: kid.to_owned(),
        })
    };
    assert_eq!(
        scopes,
        [
            RevocationScope::All(AllScope { rev_below: index }),
            key_scope("a"),
            key_scope("b")
        ]
    );
    assert!(entry.until >= env.now.plus_ms(300 * SECOND) && env.state.revocations_floor() == index);
}

#[test]
fn resurrect_mode_preserves_sessions_and_signing_keys() {
    let mut env = source_cluster();
    let before = env.state.keyring().clone();
    let index = env.restore(SessionRestoreMode::Resurrect);
    assert!(env.is_active(2) && !env.is_active(1));
    assert_eq!(
        (env.state.keyring(), env.state.revocations_floor()),
        (&before, index)
    );
}

#[test]
fn user_revocation_covers_sessions_created_after_backup() {
    let mut env = source_cluster();
    let mut old_cluster = TestEnv {
        state: env.state.clone(),
        index: env.index,
        now: env.now,
    };
    let lost_session = old_cluster.start("bob", 3);
    env.restore(SessionRestoreMode::Resurrect);
    let scopes: Vec<_> = published_revocations(&env.revoke_user("bob", None))
        .into_iter()
        .map(|revocation| revocation.scope)
        .collect();
    assert!(
        matches!(&scopes[..], [RevocationScope::User(user)] if lost_session.rev < user.rev_below),
        "{scopes:?}"
    );
}

#[test]
fn restored_state_is_usable_after_reload() {
    let mut env = source_cluster();
    let index = env.restore(revoke_all_mode());
    let mut loader = Loader::new();
    env.state
        .rows()
        .for_each(|(key, value)| loader.add_row(&key, &value).unwrap());
    let digest = env.state.digest();
    env.state = loader.finish(index).unwrap();
    assert_eq!(env.state.digest(), digest);
    assert_eq!(env.start("ann", 4).rev, index + 1);
    assert!(env.is_active(4));
    assert_eq!(env.finalize_revocations(SWEEP_ENTRY_MAX), Outcome::Count(1));
    assert!(env.is_active(4) && matches!(env.session_end(2).cause, EndCause::Revoked(_)));
}

#[test]
fn restore_never_moves_time_backward() {
    for (now, expected) in [(Timestamp(1), DAY), (Timestamp(9 * DAY), 9 * DAY)] {
        let mut env = source_cluster();
        env.state
            .restore(new_cluster(now, SessionRestoreMode::Resurrect))
            .unwrap();
        assert_eq!(env.state.last_applied_at(), Timestamp(expected));
    }
}

#[test]
fn uninitialized_state_cannot_be_restored() {
    let result = State::default().restore(new_cluster(Timestamp(1), SessionRestoreMode::Resurrect));
    assert!(result.unwrap_err().to_string().contains("name no cluster"));
}

#[test]
fn keep_mode_preserves_sessions_but_replaces_keys() {
    let mut env = source_cluster();
    let index = env.restore(SessionRestoreMode::Keep(
        keyring(["c", "d"]),
        SecretHash([9; 32]),
    ));
    assert!(env.is_active(2) && !env.is_active(1));
    assert_eq!(env.state.root_key(), Some(&SecretHash([9; 32])));
    assert_eq!(
        env.state.keyring().signing().map(|key| key.kid.as_str()),
        Some("c")
    );
    // A global revocation would also invalidate new JWTs for the preserved sessions.
    let entry = env.state.revocations_after(index - 1, index, 9).remove(0);
    assert!(
        entry
            .revocations
            .iter()
            .all(|revocation| matches!(revocation.scope, RevocationScope::Key(_)))
            && entry.revocations.len() == 2
    );
    let entries: Vec<_> = env
        .state
        .audit_entries_after(0)
        .map(|entry| entry.record.path.as_str())
        .collect();
    assert_eq!(entries, ["curfew restore"]);
}

#[test]
fn replays_every_kind_of_revocation_made_after_backup() {
    let mut env = source_cluster();
    for (user, n) in [("bob", 3), ("bob", 4), ("cid", 5), ("dan", 6)] {
        env.start(user, n);
    }
    let next_index = env.index + 1;
    let ended_sessions = |env: &TestEnv| (2..=6).filter(|n| !env.is_active(*n)).collect::<Vec<_>>();
    let replay = |env: &mut TestEnv, scope| env.state.replay_revocation(&scope, Timestamp(0));
    replay(
        &mut env,
        RevocationScope::User(UserScope {
            user_id: "bob".to_owned(),
            rev_below: next_index,
            except_session_id: Some(id(3)),
        }),
    );
    assert_eq!(ended_sessions(&env), [2, 4]);
    replay(
        &mut env,
        RevocationScope::Session(SessionScope {
            session_id: id(5),
            user_id: "cid".to_owned(),
        }),
    );
    assert_eq!(ended_sessions(&env), [2, 4, 5]);
    let fingerprint = Fingerprint::from_session(&env.state.session(&id(6)).unwrap());
    env.state
        .revoke_if_changed(&id(6), fingerprint, Timestamp(0));
    assert_eq!(ended_sessions(&env), [2, 4, 5]);
    env.state
        .revoke_if_changed(&id(6), Fingerprint([0; 16]), Timestamp(0));
    assert_eq!(ended_sessions(&env), [2, 4, 5, 6]);
    replay(
        &mut env,
        RevocationScope::All(AllScope {
            rev_below: next_index,
        }),
    );
    assert_eq!(
        (ended_sessions(&env), env.state.count_active_at(env.now)),
        (vec![2, 3, 4, 5, 6], 0)
    );
}

#[test]
fn lifetime_limits_lowered_after_backup_are_applied() {
    let mut env = source_cluster();
    env.state.limit_lifetimes(HOUR, Some(MINUTE));
    let session = env.state.session(&id(2)).unwrap();
    assert_eq!(
        (session.expires_at, session.idle_timeout_ms),
        (env.state.last_applied_at().plus_ms(HOUR), Some(MINUTE))
    );
    assert_eq!(env.state.count_active_at(env.now.plus_ms(MINUTE)), 0);
}

#[test]
fn api_key_rotated_after_backup_is_revoked() {
    let mut env = source_cluster();
    let key = ApiKeyId([1; 12]);
    let before = Fingerprint::from_api_key(env.state.api_key(key).unwrap());
    assert_eq!(
        env.state
            .retain_api_keys(|key| Fingerprint::from_api_key(key) == before),
        0
    );
    env.run(Command::RotateApiKey(RotateApiKey {
        id: key,
        hash: SecretHash([42; 32]),
        overlap_ms: 0,
    }));
    assert_eq!(
        env.state
            .retain_api_keys(|key| Fingerprint::from_api_key(key) == before),
        1
    );
    assert!(
        env.state.api_key(key).is_none()
            && env.state.api_key_by_hash(&SecretHash([42; 32])).is_none()
    );
}

#[test]
fn restores_record_their_ancestors_and_drills_do_not() {
    let mut env = source_cluster();
    let original = env.state.lineage();
    let (old, fork) = original.0[0];
    let index = env.restore(revoke_all_mode());
    env.reload();
    let restored = env.state.lineage();
    assert_eq!(restored.0, [(old, fork), (NEW_CLUSTER_ID, index)]);
    let continued = crate::Lineage(vec![(old, fork + 9)]);
    assert_eq!(restored.fork_point(&continued), Some(fork));
    assert!(
        restored.may_descend_from(old, fork) && !original.may_descend_from(NEW_CLUSTER_ID, index)
    );
    assert!(!restored.may_descend_from(ClusterId(9), 1) && !env.state.is_drill());

    let drill = NewCluster {
        id: ClusterId(9),
        is_drill: true,
        ..new_cluster(env.now, SessionRestoreMode::Resurrect)
    };
    env.state.restore(drill).unwrap();
    assert!(env.state.is_drill());
    assert_eq!(env.state.lineage().fork_point(&restored), None);
}
