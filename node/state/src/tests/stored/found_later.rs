//! A logout also applies to sessions discovered later by a reindex or an import.

use super::own_keys::{EXPRESS, Read, found};
use crate::IMPORT_OPEN_MS;
use crate::bounds::EXCLUSIONS_MAX;
use crate::tests::*;
use curfew_model::command::{
    OpenImport, PutCondition, Reread, RereadSession, SetFields, SetKeyRules, StoreSession,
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

pub(crate) fn open_import(anew: bool) -> Command {
    let application = "shop".to_owned();
    Command::OpenImport(OpenImport { application, anew })
}

impl World {
    fn with_visitors(keys: u8) -> Self {
        let mut world = Self::with(|policy| {
            let mode = LimitMode::EvictOldest(());
            policy.sessions_per_user = Some(SessionLimit { max: 1, mode });
        });
        world.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
        for key in 1..=keys {
            world.put(EXPRESS, Read::default(), key, "", "data");
        }
        world.run(set_fields());
        world
    }

    /// Builds the final reindex command, which assigns these users to these keys.
    fn reread(&self, users: &[(u8, &str)]) -> Command {
        let sessions = users.iter().map(|(key, user)| {
            let session = self.state.session_by_token(&token(*key)).unwrap();
            RereadSession {
                link: None,
                rev: session.rev,
                versions: (
                    session.version,
                    self.state.data(session.rev).unwrap().version,
                ),
                user_id: Some((*user).to_owned()),
                is_unreadable: false,
                attributes: "{}".to_owned(),
            }
        });
        Command::Reread(Reread {
            reindex: self.state.reindex().unwrap().index,
            sessions: sessions.collect(),
            next: Some(LogIndex::MAX),
        })
    }

    fn save(&mut self, key: u8, user: &str) -> u64 {
        let mut put = self.put_of(EXPRESS, Read::default(), key, user, "saved");
        put.facts.fields_version = self.state.fields_version("shop");
        self.stored(put)
    }

    fn import(&mut self, key: u8, user: &str) -> Outcome {
        self.run(Command::StoreSession(StoreSession {
            condition: PutCondition::Import(()),
            ..self.put_of(EXPRESS, Read::default(), key, user, "old")
        }))
    }
}

#[test]
fn found_user_keeps_the_session_and_evicts_nobody() {
    let mut world = World::with_visitors(2);
    let revs =
        |world: &World| [1, 2].map(|key| world.state.session_by_token(&token(key)).unwrap().rev);
    let before = revs(&world);
    world.run(world.reread(&[(1, "ann"), (2, "ann")]));
    assert_eq!((revs(&world), world.state.reindex()), (before, None));
    assert_eq!(
        [world.under(1), world.under(2)],
        [found("ann", "data"), found("ann", "data")]
    );
    world.state.assert_consistent();
    assert_eq!(world.revoke_user("ann", None).outcome, Outcome::Count(2));
}

#[test]
fn revocation_during_the_walk_covers_later_finds() {
    let mut world = World::with_visitors(3);
    assert_eq!(world.revoke_user("ann", None).outcome, Outcome::Count(0));
    assert_eq!(world.save(3, "ann"), 0, "a save comes before the walk");
    assert_eq!(world.save(4, "ann"), 1, "a new login");
    world.reload();
    world.run(world.reread(&[(1, "ann"), (2, "bob")]));
    assert_eq!(
        [1, 2, 3].map(|key| world.under(key)),
        [None, found("bob", "data"), None]
    );
    assert_eq!(world.save(1, "ann"), 0, "a late save");
    world.state.assert_consistent();
    world.trim();
    assert_eq!(world.state.tables.exclusions.len(), 0);
}

#[test]
fn new_login_during_the_walk_is_stored() {
    let mut world = World::with_visitors(1);
    world.revoke_user("ann", None);
    let mut login = world.put_of(EXPRESS, Read::default(), 1, "ann", "login");
    login.facts.fields_version = world.state.fields_version("shop");
    login.facts.reread = world.state.session_by_token(&token(1)).unwrap().rev;
    assert_eq!(world.stored(login), 1);
}

#[test]
fn revocation_covers_a_login_imported_as_visitor() {
    let mut world = World::newest();
    world.run(open_import(false));
    world.revoke_user("ann", None);
    let mut hidden = world.put_of(EXPRESS, Read::default(), 1, "", "old");
    hidden.condition = PutCondition::Import(());
    hidden.facts.origin = Some(ImportOrigin {
        source: 1,
        expires_at: None,
    });
    assert_eq!(world.stored(hidden), 1);
    let backup = world.index;
    world.run(set_fields());
    world.run(world.reread(&[(1, "ann")]));
    assert_eq!(world.under(1), None);
    let changed = [backup, world.index].map(|after| world.state.users_changed_after(after));
    assert_eq!(changed, [Some(world.index), None]);
}

#[test]
fn moved_session_evicts_nobody() {
    let mut world = World::with_visitors(2);
    world.run(world.reread(&[(1, "ann"), (2, "ann")]));
    world.delete_key(2);
    let mut moved = world.put_of(EXPRESS, Read::default(), 3, "ann", "data");
    (moved.condition, moved.facts.fields_version) =
        (PutCondition::Moved(()), world.state.fields_version("shop"));
    world.stored(moved);
    assert_eq!([1, 3].map(|key| world.under(key).is_some()), [true; 2]);
}

#[test]
fn walk_waits_at_a_session_that_changed() {
    let mut world = World::with_visitors(2);
    let outdated = world.reread(&[(1, "ann"), (2, "bob")]);
    world.save(2, "");
    assert_eq!(world.run(outdated), Outcome::Count(1));
    let second = world.state.session_by_token(&token(2)).unwrap();
    assert_eq!(
        (world.state.reindex().unwrap().next, second.user()),
        (second.rev, "")
    );
}

#[test]
fn value_read_by_old_fields_is_refused() {
    let mut world = World::with_visitors(1);
    let put = world.put_of(EXPRESS, Read::default(), 2, "", "hidden login");
    let outcome = world.run(Command::StoreSession(put));
    assert!(matches!(refused(outcome), Refusal::VersionConflict(_)));
}

#[test]
fn another_user_ends_the_older_jwts() {
    let mut world = World::with_visitors(1);
    world.run(world.reread(&[(1, "ann")]));
    world.run(set_fields());
    let applied = world.apply(world.reread(&[(1, "bob")]));
    assert!(
        matches!(&reported(&applied)[0].scope, RevocationScope::Change(it) if it.user_id == "ann")
    );
    world.state.assert_consistent();
}

#[test]
fn logouts_outlast_tombstones_while_an_import_is_open() {
    let mut world = World::newest();
    world.revoke_user("cid", None);
    world.run(open_import(false));
    world.import(1, "ann");
    world.import(2, "");
    world.delete_key(1);
    world.delete_key(2);
    world.revoke_user("bob", None);
    while world.state.tombstones() > 0 {
        world.wait(DAY);
        world.run(open_import(false));
        world.trim();
    }
    let imported =
        [(1, "ann"), (2, ""), (3, "bob"), (4, "cid")].map(|(key, user)| world.import(key, user));
    assert_eq!(imported, [0, 0, 0, 1].map(Outcome::Count));
}

#[test]
fn import_refuses_when_logouts_are_forgotten() {
    let by_time = |world: &mut World| {
        world.wait(IMPORT_OPEN_MS + 1);
        assert!(world.state.has_expired_records(world.now));
    };
    let by_number = |world: &mut World| {
        (0..EXCLUSIONS_MAX).for_each(|n| drop(world.revoke_user(&n.to_string(), None)))
    };
    for forget in [by_time, by_number] {
        let mut world = World::newest();
        world.run(open_import(false));
        world.revoke_user("bob", None);
        forget(&mut world);
        world.trim();
        assert_eq!(world.state.tables.exclusions.len(), 0);
        let with_source = |world: &mut World| {
            let mut put = world.put_of(EXPRESS, Read::default(), 1, "bob", "old");
            put.condition = PutCondition::Import(());
            put.facts.origin = Some(curfew_model::domain::ImportOrigin {
                source: 1,
                expires_at: None,
            });
            world.run(Command::StoreSession(put))
        };
        for outcome in [with_source(&mut world), world.run(open_import(false))] {
            assert!(matches!(refused(outcome), Refusal::ImportForgotten(_)));
        }
        assert_eq!(world.import(2, "bob"), Outcome::Count(1), "no source");
        world.run(open_import(true));
        assert_eq!(with_source(&mut world), Outcome::Count(1));
    }
}
