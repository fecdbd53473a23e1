//! Stored sessions: late saves, logins, anonymous sessions, renewals, and session data.

use crate::tests::*;
use curfew_model::command::{
    AskedLifetime, EndStoredSession, PutCondition, PutData, RemoveCondition, RenewStoredSession,
    StoreSession, WriteFacts,
};
use curfew_model::domain::{Blob, LimitMode, SessionLimit, SessionWriter};

pub(crate) const PHP: SessionWriter = SessionWriter::ReadsOnItsConnection(());
pub(crate) const EXPRESS: SessionWriter = SessionWriter::NewKeyIfEmpty(());
pub(crate) const GORILLA: SessionWriter = SessionWriter::Unknown(());

/// The position of a connection's most recent read of a key.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Read(LogIndex);

impl World {
    /// Simulates a node reading a key.
    pub(crate) fn read_key(&mut self, key: u8) -> Read {
        if self.state.must_note_read(&token(key), "shop", self.now) {
            self.run(Command::NoteSessionRead(token(key)));
        }
        let session = self.state.active_by_token(&token(key), self.now);
        Read(session.map_or(self.index + 1, |session| session.rev))
    }

    pub(crate) fn put(
        &mut self,
        writer: SessionWriter,
        read: Read,
        key: u8,
        user: &str,
        data: &str,
    ) -> u64 {
        let put = self.put_of(writer, read, key, user, data);
        self.stored(put)
    }

    pub(crate) fn put_of(
        &self,
        writer: SessionWriter,
        Read(read): Read,
        key: u8,
        user: &str,
        data: &str,
    ) -> StoreSession {
        let id = u128::from(self.index + 1) << 64 | u128::from(key);
        StoreSession {
            session_id: SessionId(id.to_be_bytes()),
            token: token(key),
            user_id: (!user.is_empty()).then(|| user.to_owned()),
            client_id: "shop".to_owned(),
            lifetime: AskedLifetime::Ms(DAY),
            data: Blob(data.as_bytes().into()),
            name: None,
            condition: PutCondition::Always(()),
            writer,
            read,
            facts: WriteFacts::default(),
        }
    }

    pub(crate) fn stored(&mut self, put: StoreSession) -> u64 {
        match self.run(Command::StoreSession(put)) {
            Outcome::Count(version) => version,
            other => panic!("the write came to {other:?}"),
        }
    }

    /// Returns the user and data of the key's active session.
    pub(crate) fn under(&self, key: u8) -> Option<(String, String)> {
        let session = self.state.active_by_token(&token(key), self.now)?;
        let data = self.state.data(session.rev)?.data;
        Some((
            session.user().to_owned(),
            String::from_utf8_lossy(&data.0).into_owned(),
        ))
    }

    pub(crate) fn revoke_key(&mut self, key: u8) {
        self.run(revoke(Selector::Token(token(key))));
    }
}

pub(crate) fn found(user: &str, data: &str) -> Option<(String, String)> {
    Some((user.to_owned(), data.to_owned()))
}

/// Returns every interleaving of two page requests, a revocation, and a login.
fn orders() -> Vec<Vec<&'static str>> {
    fn extend(
        rest: [&[&'static str]; 4],
        order: &mut Vec<&'static str>,
        all: &mut Vec<Vec<&'static str>>,
    ) {
        if rest.iter().all(|steps| steps.is_empty()) {
            all.push(order.clone());
        }
        for at in 0..rest.len() {
            if let Some((first, others)) = rest[at].split_first() {
                let mut next = rest;
                next[at] = others;
                order.push(first);
                extend(next, order, all);
                order.pop();
            }
        }
    }
    let mut all = Vec::new();
    extend(
        [
            &["page read", "page saved"],
            &["other page read"],
            &["revoked"],
            &["login read", "login saved"],
        ],
        &mut Vec::new(),
        &mut all,
    );
    all
}

#[test]
fn no_order_revives_a_revoked_php_login() {
    let orders = orders();
    assert_eq!(orders.len(), 180);
    for order in orders {
        let mut world = World::new();
        let first = world.read_key(1);
        world.put(PHP, first, 1, "ann", "old");
        let (mut page, mut login) = (Read::default(), Read::default());
        for step in &order {
            match *step {
                "page read" => page = world.read_key(1),
                "other page read" => drop(world.read_key(1)),
                "login read" => login = world.read_key(1),
                "revoked" => world.revoke_key(1),
                "page saved" => drop(world.put(PHP, page, 1, "ann", "page")),
                _ => drop(world.put(PHP, login, 1, "ann", "login")),
            }
        }
        let at = |step| order.iter().position(|it| *it == step).expect("a step");
        let revoked = at("revoked");
        // A request may save only if it read the key after the revocation.
        let may_login = at("login read") > revoked;
        let may_page = at("page read") > revoked;
        let last = world.under(1).map(|(_, data)| data);
        match last.as_deref() {
            None => assert!(!may_login && !may_page, "a login was lost: {order:?}"),
            Some("login") => assert!(may_login, "the login came back: {order:?}"),
            Some("page") => assert!(may_page, "the page came back: {order:?}"),
            other => panic!("{other:?} after {order:?}"),
        }
    }
}

#[test]
fn express_key_stays_empty_after_a_revocation() {
    for saved in ["page", "old"] {
        let mut world = World::new();
        world.put(EXPRESS, Read(0), 1, "ann", "old");
        let page = world.read_key(1);
        world.revoke_key(1);
        world.read_key(1);
        assert_eq!(world.put(EXPRESS, page, 1, "ann", saved), 0);
        assert_eq!(world.under(1), None);
        world.put(EXPRESS, Read(0), 2, "ann", "new");
        assert_eq!(world.under(2), found("ann", "new"));
    }
}

#[test]
fn unknown_writer_may_return_after_a_read() {
    let mut world = World::new();
    world.put(GORILLA, Read(0), 1, "ann", "old");
    world.revoke_key(1);
    assert_eq!(world.put(GORILLA, Read(0), 1, "ann", "late"), 0);
    world.read_key(1);
    assert_ne!(world.put(GORILLA, Read(0), 1, "ann", "new"), 0);
    assert_eq!(world.under(1), found("ann", "new"));
}

#[test]
fn strict_application_never_returns_to_a_key() {
    let strict = SessionWriter::NewKeyAtLogin(());
    let mut world = World::new();
    world.put(strict, Read(0), 1, "ann", "old");
    world.revoke_key(1);
    let read = world.read_key(1);
    assert_eq!(world.put(strict, read, 1, "ann", "late"), 0);
    world.put(strict, read, 1, "", "form");
    assert_eq!(world.put(strict, read, 1, "ann", "late"), 0);
    assert_eq!(world.under(1), found("", "form"));
}

#[test]
fn login_form_keeps_its_token_after_a_revocation() {
    let mut world = World::new();
    let first = world.read_key(1);
    world.put(PHP, first, 1, "ann", "old");
    let page = world.read_key(1);
    world.revoke_key(1);
    let form = world.read_key(1);
    world.put(PHP, form, 1, "", "csrf");
    assert_eq!(world.put(PHP, page, 1, "ann", "page"), 0);
    assert_eq!(world.under(1), found("", "csrf"));
}

#[test]
fn login_under_an_expired_key_is_stored() {
    let mut world = World::new();
    let first = world.read_key(1);
    world.put(PHP, first, 1, "ann", "old");
    world.wait(2 * DAY);
    let login = world.read_key(1);
    world.expire_due();
    assert_ne!(world.put(PHP, login, 1, "ann", "new"), 0);
    assert_eq!(world.under(1), found("ann", "new"));
}

#[test]
fn login_in_an_older_visit_survives_an_earlier_revocation() {
    let mut world = World::new();
    world.put(PHP, Read(0), 1, "", "basket");
    world.start("ann", 9);
    world.revoke_user("ann", None);
    let login = world.read_key(1);
    world.put(PHP, login, 1, "ann", "basket");
    assert_eq!(world.under(1), found("ann", "basket"));
    world.reap(SWEEP_ENTRY_MAX);
    assert_eq!(world.under(1), found("ann", "basket"));
}

#[test]
fn evicted_browser_does_not_push_out_the_new_login() {
    let mut world = World::with(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::EvictOldest(()),
        })
    });
    world.put(EXPRESS, Read(0), 1, "ann", "old");
    let page = world.read_key(1);
    world.put(EXPRESS, Read(0), 2, "ann", "new");
    assert_eq!(world.under(1), None);
    assert_eq!(world.put(EXPRESS, page, 1, "ann", "late"), 0);
    assert_eq!(world.under(2), found("ann", "new"));
}

#[test]
fn old_write_never_overtakes_a_newer_one() {
    let mut world = World::new();
    let first = world.put_of(EXPRESS, Read(0), 1, "ann", "v1");
    let request = world.request(Command::StoreSession(first));
    world.wait(2 * SECOND);
    world.put(EXPRESS, Read(0), 1, "ann", "v2");
    assert_eq!(
        refused(world.apply_request(request).outcome),
        Refusal::CommandTooOld(())
    );
    assert_eq!(world.under(1), found("ann", "v2"));
}

#[test]
fn repeated_write_is_done_once() {
    let mut world = World::new();
    let first = world.put_of(EXPRESS, Read(0), 1, "ann", "v1");
    assert_eq!(world.stored(first.clone()), 1);
    world.revoke_key(1);
    world.read_key(1);
    assert_eq!(world.stored(first), 1);
    assert_eq!(world.under(1), None);
    world.put(EXPRESS, Read(0), 2, "bob", "v0");
    let second = world.put_of(EXPRESS, Read(0), 2, "bob", "v1");
    assert_eq!(world.stored(second.clone()), 2);
    assert_eq!(world.put(EXPRESS, Read(0), 2, "bob", "v2"), 3);
    assert_eq!(world.stored(second), 3);
    assert_eq!(world.under(2), found("bob", "v2"));
}

#[test]
fn user_who_leaves_the_data_is_logged_out() {
    let mut world = World::new();
    world.put(GORILLA, Read(0), 1, "ann", "in");
    let put = world.put_of(GORILLA, Read(0), 1, "", "out");
    let applied = world.apply(Command::StoreSession(put));
    assert_eq!(
        reported(&applied).len(),
        1,
        "verifiers must refuse the JWTs"
    );
    assert_eq!(world.under(1), found("", "out"));
    let put = world.put_of(GORILLA, Read(0), 1, "bob", "in");
    let applied = world.apply(Command::StoreSession(put));
    assert_eq!(reported(&applied).len(), 0, "a visitor has no JWT");
    assert_eq!(world.under(1), found("bob", "in"));
}

#[test]
fn visitors_give_way_in_order() {
    let mut world = World::with(|policy| policy.visitors_max = 3);
    world.start("ann", 9);
    for key in [1, 2, 3] {
        world.put(EXPRESS, Read(0), key, "", "visit");
    }
    world.put(EXPRESS, Read(0), 1, "", "basket");
    for key in [4, 5] {
        world.put(EXPRESS, Read(0), key, "", "visit");
    }
    let active: Vec<u8> = (1..=5).filter(|key| world.under(*key).is_some()).collect();
    assert_eq!(active, [1, 4, 5]);
    assert_eq!((world.state.visitors(), world.state.tombstones()), (3, 0));
    assert!(world.is_active(9));
}

#[test]
fn ended_logins_take_places_until_they_give_way() {
    let mut world = World::with(|policy| policy.sessions_max = 20);
    let places = |world: &World| world.state.last_places_for_logins(world.now);
    for key in 1..=18 {
        world.put(EXPRESS, Read(0), key, "ann", "login");
        world.revoke_key(key);
    }
    world.put(EXPRESS, Read(0), 19, "", "visit");
    assert_eq!(places(&world), None, "a visitor gives way");
    world.start("ann", 20);
    assert_eq!(places(&world), Some(1));
    world.start("ann", 21);
    world.wait(HOUR);
    assert_eq!(places(&world), Some(0));
    assert_eq!(
        refused(world.run(Command::Start(start("ann", 22)))),
        Refusal::Overloaded(StateLimit::Sessions)
    );
    world.wait(1);
    assert_eq!(places(&world), None);
    world.start("ann", 22);
}

#[test]
fn visitors_give_way_to_users_in_a_full_state() {
    let mut world = World::with(|policy| policy.sessions_max = 2);
    world.put(EXPRESS, Read(0), 1, "", "visit");
    world.start("ann", 8);
    world.start("ann", 9);
    assert!(world.is_active(8) && world.is_active(9) && world.under(1).is_none());
}

#[test]
fn data_has_a_bound_that_visitors_feel_first() {
    let mut world = World::with(|policy| policy.data_total_max_bytes = 3_000);
    let large = "x".repeat(900);
    world.put(EXPRESS, Read(0), 1, "", &large);
    world.put(EXPRESS, Read(0), 2, "ann", &large);
    world.put(EXPRESS, Read(0), 3, "ann", &large);
    world.put(EXPRESS, Read(0), 4, "ann", &large);
    assert_eq!(world.under(1), None);
    let put = world.put_of(EXPRESS, Read(0), 5, "ann", &large);
    assert_eq!(
        refused(world.run(Command::StoreSession(put))),
        Refusal::Overloaded(StateLimit::DataBytes)
    );
    world.revoke_user("ann", None);
    world.reap(SWEEP_ENTRY_MAX);
    assert_eq!(world.state.data_bytes(), 0);
}

#[test]
fn renewal_within_the_margin_changes_nothing() {
    let mut world = World::new();
    world.put(EXPRESS, Read(0), 1, "ann", "v1");
    let rev = world
        .state
        .session_by_token(&token(1))
        .expect("a session")
        .rev;
    let renew = Command::RenewStoredSession(RenewStoredSession {
        rev,
        ttl_ms: Some(DAY),
    });
    world.wait(2 * HOUR);
    let applied = world.apply(renew.clone());
    assert_eq!(applied.outcome, Outcome::Count(1));
    assert!(applied.rows.iter().all(|row| row.key[0] != 5));
    world.wait(HOUR);
    assert!(
        world
            .apply(renew.clone())
            .rows
            .iter()
            .any(|row| row.key[0] == 5)
    );
    world.wait(DAY);
    assert!(world.under(1).is_some(), "it lives as long as it asked for");
    world.revoke_key(1);
    assert_eq!(world.run(renew), Outcome::Count(0));
}

#[test]
fn removed_visitor_leaves_no_record() {
    let mut world = World::new();
    let remove = |key, condition| {
        Command::EndStoredSession(EndStoredSession {
            token: token(key),
            condition,
            client_id: "shop".to_owned(),
            by: "shop-1".to_owned(),
        })
    };
    world.put(EXPRESS, Read(0), 1, "", "lock");
    let other = remove(1, RemoveCondition::Version(7));
    assert_eq!(world.run(other), Outcome::Count(0));
    let own = remove(1, RemoveCondition::Version(1));
    assert_eq!(world.run(own), Outcome::Count(1));
    assert!(world.state.session_by_token(&token(1)).is_none());
    world.put(EXPRESS, Read(0), 2, "ann", "in");
    let out = world.apply(remove(2, RemoveCondition::Always(())));
    assert_eq!(
        (out.outcome.clone(), reported(&out).len()),
        (Outcome::Count(1), 1)
    );
    assert!(world.state.session_by_token(&token(2)).is_some());
}

#[test]
fn import_never_revives_or_overwrites() {
    let mut world = World::new();
    let import = |world: &World, key, user: &str, data: &str| StoreSession {
        condition: PutCondition::Import(()),
        ..world.put_of(PHP, Read(0), key, user, data)
    };
    for (key, data) in [(1, "a"), (2, "b"), (3, "c")] {
        let put = import(&world, key, "ann", data);
        assert_eq!(world.stored(put), 1);
    }
    let again = import(&world, 1, "ann", "changed there");
    assert_eq!(world.stored(again), 2);
    world.revoke_key(2);
    let read = world.read_key(3);
    world.put(PHP, read, 3, "ann", "changed here");
    for key in [2, 3] {
        let put = import(&world, key, "ann", "old");
        assert_eq!(world.stored(put), 0);
    }
    assert_eq!(world.under(2), None);
    assert_eq!(world.under(3), found("ann", "changed here"));
    // Each blocked import extends the tombstone's retention.
    for _ in 0..4 {
        world.wait(20 * HOUR);
        world.trim();
        let put = import(&world, 2, "", "old");
        assert_eq!(world.stored(put), 0);
    }
}

#[test]
fn tombstone_of_a_key_is_kept_for_an_hour() {
    let mut world = World::with(|policy| {
        (policy.tombstone_retention_ms, policy.sessions_max) = (MINUTE, 1);
    });
    world.put(PHP, Read(0), 1, "ann", "old");
    world.revoke_key(1);
    world.wait(HOUR);
    world.trim();
    assert!(world.state.session_by_token(&token(1)).is_some());
    assert!(matches!(
        refused(world.run(Command::Start(start("bob", 2)))),
        Refusal::Overloaded(_)
    ));
    world.wait(1);
    world.trim();
    assert!(world.state.session_by_token(&token(1)).is_none());
}

#[test]
fn data_changes_by_version() {
    let mut world = World::new();
    world.start("ann", 1);
    let put = |expected_version, data: &str| {
        Command::PutData(PutData {
            session_id: id(1),
            expected_version,
            data: Blob(data.as_bytes().into()),
        })
    };
    assert_eq!(world.run(put(Some(0), "a")), Outcome::Count(1));
    assert_eq!(
        refused(world.run(put(Some(0), "b"))),
        Refusal::VersionConflict(1)
    );
    assert_eq!(world.run(put(None, "c")), Outcome::Count(2));
    assert_eq!(world.under(1), found("ann", "c"));
    world.run(revoke(Selector::SessionId(id(1))));
    assert!(matches!(
        refused(world.run(put(None, "d"))),
        Refusal::SessionEnded(_)
    ));
}

#[test]
fn login_ends_the_visit_and_keeps_its_data() {
    let mut world = World::new();
    let visit = Start {
        user_id: None,
        own_token: true,
        data: Some(Blob(b"basket".as_slice().into())),
        ..start("", 1)
    };
    world.run(Command::Start(visit.clone()));
    let login = Start {
        visitor: Some(token(1)),
        ..start("ann", 2)
    };
    let applied = world.apply(Command::Start(login));
    assert!(reported(&applied).is_empty());
    assert_eq!(world.under(2), found("ann", "basket"));
    assert!(world.state.session_by_token(&token(1)).is_none());
    // A login with a custom token can reuse the anonymous session's token.
    world.run(Command::Start(Start {
        session_id: id(3),
        ..visit
    }));
    world.run(Command::Start(Start {
        own_token: true,
        token: token(1),
        ..start("bob", 4)
    }));
    assert_eq!(world.under(1), found("bob", "basket"));
    let taken = Start {
        token: token(1),
        ..start("cid", 5)
    };
    assert_eq!(
        refused(world.run(Command::Start(taken))),
        Refusal::Taken(())
    );
}

#[test]
fn loaded_state_continues_with_the_same_keys() {
    let mut world = World::new();
    world.put(PHP, Read(0), 1, "ann", "old");
    world.revoke_key(1);
    let read = world.read_key(1);
    world.put(PHP, read, 1, "ann", "new");
    world.put(EXPRESS, Read(0), 2, "", "basket");
    let mut loader = crate::Loader::new();
    for (key, value) in world.state.rows() {
        loader.row(&key, &value).expect("a row");
    }
    let loaded = loader.finish(world.index).expect("a state");
    assert_eq!(loaded.digest(), world.state.digest());
    assert_eq!(loaded.data_bytes(), world.state.data_bytes());
    assert_eq!(loaded.visitors(), 1);
    world.state = loaded;
    assert_eq!(world.under(1), found("ann", "new"));
    assert_eq!(world.put(PHP, Read(0), 1, "ann", "late"), 0);
}
