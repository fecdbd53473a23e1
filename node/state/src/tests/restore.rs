//! The initial state of a cluster restored from a backup.

use super::recover::key;
use super::*;
use crate::{Loader, NewCluster, OldSessions};
use curfew_model::command::RotateApiKey;
use curfew_model::command::{CreateApiKey, CreateInvitation, RetireNode};
use curfew_model::domain::{
    AllScope, ApiKeyId, AuditRecord, Cause, Fingerprint, InvitationId, RevocationScope,
    SessionScope, SigningKeyScope, SigningKeyState, StoreUuid, UserScope,
};

const NEW: ClusterId = ClusterId(0x0bad_cafe);

fn keyring(kids: [&str; 2]) -> Keyring {
    Keyring {
        generation: 1,
        keys: vec![
            key(kids[0], SigningKeyState::Signing(())),
            key(kids[1], SigningKeyState::Next(())),
        ],
    }
}

/// Creates a cluster with an active session, a revoked session, a retired node, an invitation, and
/// an API key.
fn backed_up() -> World {
    let mut world = World::unformed();
    let Command::Init(plain) = init(Policy {
        session_ttl_max_ms: 2 * DAY,
        ..Policy::default()
    }) else {
        unreachable!()
    };
    assert_eq!(
        world.run(Command::Init(Init {
            keyring: keyring(["a", "b"]),
            ..plain
        })),
        Outcome::Done(())
    );
    world.start("ann", 1);
    world.start("bob", 2);
    world.run(revoke(Selector::SessionId(id(1))));
    world.run(Command::RetireNode(RetireNode {
        node_id: 2,
        store_uuid: StoreUuid([9; 16]),
    }));
    let hash = SecretHash([8; 32]);
    world.run(Command::CreateInvitation(CreateInvitation {
        id: InvitationId([1; 12]),
        hash,
        uses: 2,
        life_ms: HOUR,
        by: "root".to_owned(),
    }));
    let (name, application) = ("shop-1".to_owned(), "shop".to_owned());
    let create = CreateApiKey {
        id: ApiKeyId([1; 12]),
        name,
        application,
        scopes: 5,
        hash: SecretHash([6; 32]),
        expires_at: None,
        by: "root".to_owned(),
    };
    assert_eq!(world.run(Command::CreateApiKey(create)), Outcome::Done(()));
    world
}

fn new_cluster(now: Timestamp, sessions: OldSessions) -> NewCluster {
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
        id: NEW,
        now,
        sessions,
        record,
        is_drill: false,
    }
}

impl World {
    /// Restores the state a minute later.
    pub(super) fn restore(&mut self, sessions: OldSessions) -> LogIndex {
        self.wait(MINUTE);
        self.index = self.state.restore(new_cluster(self.now, sessions)).unwrap();
        self.index
    }
}

fn end() -> OldSessions {
    OldSessions::End(keyring(["c", "d"]))
}

#[test]
fn restored_cluster_keeps_policy_and_api_keys_only() {
    let mut world = backed_up();
    let policy = world.state.policy().clone();
    world.restore(end());
    assert_eq!(
        world.state.cluster().map(|facts| facts.cluster_id),
        Some(NEW)
    );
    assert_eq!(
        (world.state.policy(), world.state.issuer()),
        (&policy, Some("https://curfew.test"))
    );
    assert!(world.state.api_key(ApiKeyId([1; 12])).is_some() && world.state.root_key().is_some());
    assert_eq!(
        (world.state.retired(2), world.state.invitations().count()),
        (None, 0)
    );
}

#[test]
fn restore_ends_every_session_and_key() {
    let mut world = backed_up();
    let index = world.restore(end());
    let SessionStatus::Ended(Ending {
        cause: Cause::Revoked(revoked),
        ..
    }) = world.status(2)
    else {
        panic!("the session has not ended")
    };
    assert_eq!(
        (revoked.by.as_str(), revoked.reason.as_deref()),
        ("operator", Some("the cluster was restored from a backup"))
    );
    assert!(!world.is_active(1) && world.state.active_sessions() == 0);
    let states: Vec<_> = world
        .state
        .keyring()
        .keys
        .iter()
        .map(|key| (key.kid.as_str(), key.state))
        .collect();
    let (withdrawn, signing, next) = (
        SigningKeyState::Withdrawn(()),
        SigningKeyState::Signing(()),
        SigningKeyState::Next(()),
    );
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
    let listed = world.state.revocations_after(index - 1, index, 9).remove(0);
    let scopes: Vec<_> = listed
        .revocations
        .iter()
        .map(|it| it.scope.clone())
        .collect();
    let kid = |kid: &str| {
        RevocationScope::Key(SigningKeyScope {
            kid: kid.to_owned(),
        })
    };
    assert_eq!(
        scopes,
        [
            RevocationScope::All(AllScope { rev_below: index }),
            kid("a"),
            kid("b")
        ]
    );
    assert!(
        listed.until >= world.now.plus_ms(300 * SECOND) && world.state.revocations_floor() == index
    );
}

#[test]
fn accepted_sessions_stay_with_their_keys() {
    let mut world = backed_up();
    let before = world.state.keyring().clone();
    let index = world.restore(OldSessions::Resurrect);
    assert!(world.is_active(2) && !world.is_active(1));
    assert_eq!(
        (world.state.keyring(), world.state.revocations_floor()),
        (&before, index)
    );
}

#[test]
fn wide_revocation_covers_sessions_after_the_backup() {
    let mut world = backed_up();
    let mut old = World {
        state: world.state.clone(),
        index: world.index,
        now: world.now,
    };
    let unknown = old.start("bob", 3);
    world.restore(OldSessions::Resurrect);
    let scopes: Vec<_> = reported(&world.revoke_user("bob", None))
        .into_iter()
        .map(|it| it.scope)
        .collect();
    assert!(
        matches!(&scopes[..], [RevocationScope::User(user)] if unknown.rev < user.rev_below),
        "{scopes:?}"
    );
}

#[test]
fn restored_state_goes_on_after_a_reload() {
    let mut world = backed_up();
    let index = world.restore(end());
    let mut loader = Loader::new();
    world
        .state
        .rows()
        .for_each(|(key, value)| loader.row(&key, &value).unwrap());
    let digest = world.state.digest();
    world.state = loader.finish(index).unwrap();
    assert_eq!(world.state.digest(), digest);
    assert_eq!(world.start("ann", 4).rev, index + 1);
    assert!(world.is_active(4));
    assert_eq!(world.reap(SWEEP_ENTRY_MAX), Outcome::Count(1));
    assert!(world.is_active(4) && matches!(world.ending(2).cause, Cause::Revoked(_)));
}

#[test]
fn time_of_a_restore_never_goes_back() {
    for (now, expected) in [(Timestamp(1), DAY), (Timestamp(9 * DAY), 9 * DAY)] {
        let mut world = backed_up();
        world
            .state
            .restore(new_cluster(now, OldSessions::Resurrect))
            .unwrap();
        assert_eq!(world.state.last_at(), Timestamp(expected));
    }
}

#[test]
fn state_without_a_cluster_is_not_restored() {
    let refused = State::default().restore(new_cluster(Timestamp(1), OldSessions::Resurrect));
    assert!(refused.unwrap_err().to_string().contains("name no cluster"));
}

#[test]
fn kept_sessions_get_new_keys() {
    let mut world = backed_up();
    let index = world.restore(OldSessions::Keep(keyring(["c", "d"]), SecretHash([9; 32])));
    assert!(world.is_active(2) && !world.is_active(1));
    assert_eq!(world.state.root_key(), Some(&SecretHash([9; 32])));
    assert_eq!(
        world.state.keyring().signing().map(|key| key.kid.as_str()),
        Some("c")
    );
    // A global revocation would also invalidate new JWTs for the preserved sessions.
    let listed = world.state.revocations_after(index - 1, index, 9).remove(0);
    assert!(
        listed
            .revocations
            .iter()
            .all(|it| matches!(it.scope, RevocationScope::Key(_)))
            && listed.revocations.len() == 2
    );
    let entries: Vec<_> = world
        .state
        .audit_after(0)
        .map(|entry| entry.record.path.as_str())
        .collect();
    assert_eq!(entries, ["curfew restore"]);
}

#[test]
fn every_kind_of_later_end_holds() {
    let mut world = backed_up();
    for (user, nth) in [("bob", 3), ("bob", 4), ("cid", 5), ("dan", 6)] {
        world.start(user, nth);
    }
    let after = world.index + 1;
    let ended = |world: &World| {
        (2..=6)
            .filter(|nth| !world.is_active(*nth))
            .collect::<Vec<_>>()
    };
    let state = |world: &mut World, scope| world.state.end_revoked(&scope, Timestamp(0));
    state(
        &mut world,
        RevocationScope::User(UserScope {
            user_id: "bob".to_owned(),
            rev_below: after,
            except_session_id: Some(id(3)),
        }),
    );
    assert_eq!(ended(&world), [2, 4]);
    state(
        &mut world,
        RevocationScope::Session(SessionScope {
            session_id: id(5),
            user_id: "cid".to_owned(),
        }),
    );
    assert_eq!(ended(&world), [2, 4, 5]);
    let same = Fingerprint::of_session(&world.state.session(&id(6)).unwrap());
    world.state.end_changed(&id(6), same, Timestamp(0));
    assert_eq!(ended(&world), [2, 4, 5]);
    world
        .state
        .end_changed(&id(6), Fingerprint([0; 16]), Timestamp(0));
    assert_eq!(ended(&world), [2, 4, 5, 6]);
    state(
        &mut world,
        RevocationScope::All(AllScope { rev_below: after }),
    );
    assert_eq!(
        (ended(&world), world.state.count_active_at(world.now)),
        (vec![2, 3, 4, 5, 6], 0)
    );
}

#[test]
fn shorter_lifetimes_since_the_backup_hold() {
    let mut world = backed_up();
    world.state.limit_lifetimes(HOUR, Some(MINUTE));
    let session = world.state.session(&id(2)).unwrap();
    assert_eq!(
        (session.expires_at, session.idle_timeout_ms),
        (world.state.last_at().plus_ms(HOUR), Some(MINUTE))
    );
    assert_eq!(world.state.count_active_at(world.now.plus_ms(MINUTE)), 0);
}

#[test]
fn replaced_api_key_is_revoked() {
    let mut world = backed_up();
    let key = ApiKeyId([1; 12]);
    let before = Fingerprint::of_api_key(world.state.api_key(key).unwrap());
    assert_eq!(
        world
            .state
            .retain_api_keys(|key| Fingerprint::of_api_key(key) == before),
        0
    );
    world.run(Command::RotateApiKey(RotateApiKey {
        id: key,
        hash: SecretHash([42; 32]),
        overlap_ms: 0,
    }));
    assert_eq!(
        world
            .state
            .retain_api_keys(|key| Fingerprint::of_api_key(key) == before),
        1
    );
    assert!(
        world.state.api_key(key).is_none()
            && world.state.api_key_by_hash(&SecretHash([42; 32])).is_none()
    );
}

#[test]
fn restores_record_their_ancestors_and_drills_do_not() {
    let mut world = backed_up();
    let original = world.state.lineage();
    let (old, fork) = original.0[0];
    let index = world.restore(end());
    world.reload();
    let restored = world.state.lineage();
    assert_eq!(restored.0, [(old, fork), (NEW, index)]);
    let continued = crate::Lineage(vec![(old, fork + 9)]);
    assert_eq!(restored.fork_with(&continued), Some(fork));
    assert!(restored.may_descend_from(old, fork) && !original.may_descend_from(NEW, index));
    assert!(!restored.may_descend_from(ClusterId(9), 1) && !world.state.is_drill());

    let drill = NewCluster {
        id: ClusterId(9),
        is_drill: true,
        ..new_cluster(world.now, OldSessions::Resurrect)
    };
    world.state.restore(drill).unwrap();
    assert!(world.state.is_drill());
    assert_eq!(world.state.lineage().fork_with(&restored), None);
}
