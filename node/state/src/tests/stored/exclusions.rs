//! A logout also applies to sessions discovered later by a reindex or an import.

use super::sessions::{EXPRESS, LastRead, some_session};
use crate::IMPORT_IDLE_TIMEOUT_MS;
use crate::limits::EXCLUSIONS_MAX;
use crate::tests::*;
use curfew_model::command::{
    OpenImport, PutCondition, ReindexedSession, Reread, SetFields, SetKeyRules, StoreSession,
};
use curfew_model::domain::{ImportOrigin, LimitMode, RevocationScope, SessionLimit};

pub(crate) fn set_fields() -> Command {
    Command::SetFields(SetFields {
        application: "shop".to_owned(),
        user: Some(vec!["uid".to_owned()]),
        browser: None,
        address: None,
        keys: SetKeyRules::default(),
    })
}

pub(crate) fn open_import(restart: bool) -> Command {
    let application = "shop".to_owned();
    Command::OpenImport(OpenImport {
        application,
        restart,
    })
}

impl TestEnv {
    fn with_anonymous_sessions(count: u8) -> Self {
        let mut env = Self::with_policy(|policy| {
            let mode = LimitMode::EvictOldest;
            policy.sessions_per_user = Some(SessionLimit { max: 1, mode });
        });
        env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
        for key in 1..=count {
            env.put(EXPRESS, LastRead::default(), key, "", "data");
        }
        env.run(set_fields());
        env
    }

    /// Builds the final reindex command, which assigns these users to these keys.
    fn reindex_command(&self, users: &[(u8, &str)]) -> Command {
        let sessions = users.iter().map(|(key, user)| {
            let session = self.state.session_by_token(&token(*key)).unwrap();
            ReindexedSession {
                details: None,
                class: Default::default(),
                is_provisional: false,
                is_record: false,
                copy: None,
                link: None,
                rev: session.rev,
                versions: (
                    session.version,
                    self.state.session_data(session.rev).unwrap().version,
                ),
                user_id: Some((*user).to_owned()),
                is_unreadable: false,
                attributes: "{}".to_owned(),
                tags: None,
            }
        });
        Command::Reread(Reread {
            reindex: self.state.reindex().unwrap().index,
            sessions: sessions.collect(),
            next: Some(LogIndex::MAX),
        })
    }

    fn save(&mut self, key: u8, user: &str) -> u64 {
        let mut put = self.build_put(EXPRESS, LastRead::default(), key, user, "saved");
        put.metadata.fields_version = self.state.fields_version("shop");
        self.apply_put(put)
    }

    fn import(&mut self, key: u8, user: &str) -> Outcome {
        self.run(Command::StoreSession(StoreSession {
            condition: PutCondition::Import,
            ..self.build_put(EXPRESS, LastRead::default(), key, user, "old")
        }))
    }
}

#[test]
fn reindex_assigns_user_without_replacing_or_evicting_sessions() {
    let mut env = TestEnv::with_anonymous_sessions(2);
    let revs =
        |env: &TestEnv| [1, 2].map(|key| env.state.session_by_token(&token(key)).unwrap().rev);
    let before = revs(&env);
    env.run(env.reindex_command(&[(1, "ann"), (2, "ann")]));
    assert_eq!((revs(&env), env.state.reindex()), (before, None));
    assert_eq!(
        [env.lookup(1), env.lookup(2)],
        [some_session("ann", "data"), some_session("ann", "data")]
    );
    env.state.assert_consistent();
    assert_eq!(env.revoke_user("ann", None).outcome, Outcome::Count(2));
}

#[test]
fn revocation_during_reindex_covers_sessions_discovered_later() {
    let mut env = TestEnv::with_anonymous_sessions(3);
    assert_eq!(env.revoke_user("ann", None).outcome, Outcome::Count(0));
    assert_eq!(env.save(3, "ann"), 0, "a save ahead of the reindex");
    assert_eq!(env.save(4, "ann"), 1, "a new login");
    env.reload();
    env.run(env.reindex_command(&[(1, "ann"), (2, "bob")]));
    assert_eq!(
        [1, 2, 3].map(|key| env.lookup(key)),
        [None, some_session("bob", "data"), None]
    );
    assert_eq!(env.save(1, "ann"), 0, "a late save");
    env.state.assert_consistent();
    env.delete_expired();
    assert_eq!(env.state.tables.exclusions.len(), 0);
}

#[test]
fn new_login_during_reindex_is_stored() {
    let mut env = TestEnv::with_anonymous_sessions(1);
    env.revoke_user("ann", None);
    let mut login = env.build_put(EXPRESS, LastRead::default(), 1, "ann", "login");
    login.metadata.fields_version = env.state.fields_version("shop");
    login.metadata.reindexed_rev = env.state.session_by_token(&token(1)).unwrap().rev;
    assert_eq!(env.apply_put(login), 1);
}

#[test]
fn revocation_covers_login_imported_as_anonymous() {
    let mut env = TestEnv::at_newest_level();
    env.run(open_import(false));
    env.revoke_user("ann", None);
    let mut put = env.build_put(EXPRESS, LastRead::default(), 1, "", "old");
    put.condition = PutCondition::Import;
    put.metadata.origin = Some(ImportOrigin {
        source: 1,
        expires_at: None,
    });
    assert_eq!(env.apply_put(put), 1);
    let backup_index = env.index;
    env.run(set_fields());
    env.run(env.reindex_command(&[(1, "ann")]));
    assert_eq!(env.lookup(1), None);
    let last_changes =
        [backup_index, env.index].map(|after| env.state.last_user_change_after(after));
    assert_eq!(last_changes, [Some(env.index), None]);
}

#[test]
fn moving_session_does_not_evict_others() {
    let mut env = TestEnv::with_anonymous_sessions(2);
    env.run(env.reindex_command(&[(1, "ann"), (2, "ann")]));
    env.delete_key(2);
    let mut put = env.build_put(EXPRESS, LastRead::default(), 3, "ann", "data");
    put.condition = PutCondition::Moved;
    put.metadata.fields_version = env.state.fields_version("shop");
    env.apply_put(put);
    assert_eq!([1, 3].map(|key| env.lookup(key).is_some()), [true; 2]);
}

#[test]
fn reindex_stops_at_concurrently_modified_session() {
    let mut env = TestEnv::with_anonymous_sessions(2);
    let stale_command = env.reindex_command(&[(1, "ann"), (2, "bob")]);
    env.save(2, "");
    assert_eq!(env.run(stale_command), Outcome::Count(1));
    let second = env.state.session_by_token(&token(2)).unwrap();
    assert_eq!(
        (env.state.reindex().unwrap().next, second.user()),
        (second.rev, "")
    );
}

#[test]
fn save_with_stale_fields_version_is_rejected() {
    let mut env = TestEnv::with_anonymous_sessions(1);
    let put = env.build_put(EXPRESS, LastRead::default(), 2, "", "hidden login");
    let outcome = env.run(Command::StoreSession(put));
    assert!(matches!(
        expect_rejection(outcome),
        Rejection::VersionConflict(_)
    ));
}

#[test]
fn changing_user_revokes_existing_jwts() {
    let mut env = TestEnv::with_anonymous_sessions(1);
    env.run(env.reindex_command(&[(1, "ann")]));
    env.run(set_fields());
    let result = env.apply(env.reindex_command(&[(1, "bob")]));
    assert!(
        matches!(&published_revocations(&result)[0].scope, RevocationScope::Change(scope) if scope.user_id == "ann")
    );
    env.state.assert_consistent();
}

#[test]
fn logouts_block_import_after_tombstones_are_pruned() {
    let mut env = TestEnv::at_newest_level();
    env.revoke_user("cid", None);
    env.run(open_import(false));
    env.import(1, "ann");
    env.import(2, "");
    env.delete_key(1);
    env.delete_key(2);
    env.revoke_user("bob", None);
    while env.state.tombstone_count() > 0 {
        env.advance(DAY);
        env.run(open_import(false));
        env.delete_expired();
    }
    let outcomes =
        [(1, "ann"), (2, ""), (3, "bob"), (4, "cid")].map(|(key, user)| env.import(key, user));
    assert_eq!(outcomes, [0, 0, 0, 1].map(Outcome::Count));
}

#[test]
fn import_is_rejected_after_exclusions_are_pruned() {
    let exceed_timeout = |env: &mut TestEnv| {
        env.advance(IMPORT_IDLE_TIMEOUT_MS + 1);
        assert!(env.state.has_expired_records(env.now));
    };
    let exceed_limit = |env: &mut TestEnv| {
        (0..EXCLUSIONS_MAX).for_each(|n| drop(env.revoke_user(&n.to_string(), None)))
    };
    for close_import in [exceed_timeout, exceed_limit] {
        let mut env = TestEnv::at_newest_level();
        env.run(open_import(false));
        env.revoke_user("bob", None);
        close_import(&mut env);
        env.delete_expired();
        assert_eq!(env.state.tables.exclusions.len(), 0);
        let import_from_source = |env: &mut TestEnv| {
            let mut put = env.build_put(EXPRESS, LastRead::default(), 1, "bob", "old");
            put.condition = PutCondition::Import;
            put.metadata.origin = Some(curfew_model::domain::ImportOrigin {
                source: 1,
                expires_at: None,
            });
            env.run(Command::StoreSession(put))
        };
        for outcome in [import_from_source(&mut env), env.run(open_import(false))] {
            assert!(matches!(
                expect_rejection(outcome),
                Rejection::ImportExpired(_)
            ));
        }
        assert_eq!(env.import(2, "bob"), Outcome::Count(1), "no source");
        env.run(open_import(true));
        assert_eq!(import_from_source(&mut env), Outcome::Count(1));
    }
}
