//! No sequence of commands violates an invariant, no matter how tight the limits are. The logs in
//! `tests/offline/replay.rs` cover neither stored sessions nor impersonation.

use super::providers::{link, provider, unlinked};
use super::stored::found_later::{open_import, set_fields};
use super::stored::own_keys::{EXPRESS, GORILLA, PHP};
use super::*;
use curfew_model::command::{
    AskedLifetime, EndStoredSession, PutCondition, PutData, RemoveCondition, RenewStoredSession,
    Reread, RereadSession, StartActor, StoreSession, WebhookChange, WriteFacts,
};
use curfew_model::domain::{Blob, LimitMode, ProviderLogout, SessionLimit};
use proptest::prelude::*;

const USERS: [Option<&str>; 3] = [None, Some("ann"), Some("bob")];

fn visitor(n: u8) -> Command {
    Command::Start(Start {
        user_id: None,
        ..start("", n)
    })
}

#[test]
fn oldest_visitor_logs_in_at_the_limit() {
    let mut world = World::with(|policy| policy.sessions_max = 2);
    world.run(visitor(1));
    world.start("bob", 2);
    let login = Start {
        visitor: Some(token(1)),
        ..start("ann", 3)
    };
    world.run(Command::Start(login));
    assert!(world.is_active(2) && world.is_active(3));
    assert_eq!(world.state.active_sessions(), 2);
    world.state.assert_consistent();
}

#[test]
#[should_panic(expected = "loses its ending")]
fn revived_session_is_caught() {
    let mut world = World::new();
    let active = world.start("ann", 1);
    world.run(revoke(Selector::SessionId(id(1))));
    let ended = world.session(1);
    world.state.put_session(&ended, Session::clone(&active));
}

#[test]
#[should_panic(expected = "sessions by time")]
fn lost_index_entry_is_caught() {
    let mut world = World::new();
    world.start("ann", 1);
    world.state.indexes.deadlines.clear();
    world.start("ann", 2);
}

#[test]
#[should_panic(expected = "an index misses a change")]
fn wrong_counter_is_caught() {
    let mut world = World::new();
    world.state.indexes.data_bytes += 1;
    world.state.assert_consistent();
}

/// Builds the `n`th command of a log. `seed` selects the key, the user, and an existing session.
fn command(world: &World, n: u8, kind: u8, pick: u8) -> Command {
    let (key, user_id) = (token(200 + pick % 4), USERS[usize::from(pick % 3)]);
    let stored: Vec<_> = world.state.tables.sessions.range(..).collect();
    let other = stored.get(usize::from(pick) % stored.len().max(1));
    let (session_id, rev) = other.map_or((id(0), 0), |it| (it.id, it.rev));
    let data = Blob(vec![0; usize::from(pick)].into());
    let (sid, name) = (
        [None, Some("a"), Some("b")][usize::from(pick / 7 % 3)],
        ["one", "two"][usize::from(pick % 2)],
    );
    let link = (pick > 99).then(|| link(sid, u64::from(n / 8)));
    let start = Start {
        link,
        user_id: user_id.map(str::to_owned),
        ..start("", n)
    };
    match kind {
        0 => Command::Start(start),
        1 => Command::Start(Start {
            visitor: other.map(|it| it.token),
            data: Some(data),
            ..start
        }),
        2 => Command::Start(Start {
            token: key,
            own_token: true,
            ..start
        }),
        3 | 4 => Command::Start(Start {
            token: if kind == 3 { start.token } else { key },
            own_token: kind == 4,
            actor: Some(StartActor {
                session_id,
                reason: "support".to_owned(),
            }),
            ..start
        }),
        5..=7 => Command::StoreSession(StoreSession {
            session_id: start.session_id,
            token: key,
            user_id: start.user_id,
            client_id: start.client_id,
            lifetime: AskedLifetime::Ms(HOUR),
            data,
            name: None,
            condition: PutCondition::Always(()),
            writer: [PHP, EXPRESS, GORILLA][usize::from(kind - 5)],
            read: 0,
            facts: WriteFacts {
                database: u16::from(pick % 2),
                is_unreadable: pick.is_multiple_of(5),
                fields_version: world.state.fields_version("shop"),
                link: link.map(Box::new),
                ..WriteFacts::default()
            },
        }),
        8 => Command::EndStoredSession(EndStoredSession {
            token: key,
            condition: RemoveCondition::Always(()),
            client_id: start.client_id,
            by: "shop".to_owned(),
        }),
        9 => Command::RenewStoredSession(RenewStoredSession { rev, ttl_ms: None }),
        10 => Command::NoteSessionRead(key),
        11 => Command::DropVisitors(vec![rev, rev]),
        12 => Command::PutData(PutData {
            session_id,
            expected_version: None,
            data,
        }),
        13 => revoke(Selector::SessionId(session_id)),
        14 => revoke(Selector::User(UserSelector {
            user_id: user_id.unwrap_or("ann").to_owned(),
            except_session_id: Some(session_id),
        })),
        15 => revoke(Selector::IssuedBefore(
            other.map_or(world.now, |it| it.started_at),
        )),
        16 => Command::FinalizeEndings(FinalizeEndings {
            max: u64::from(pick % 4),
        }),
        17 => Command::Expire(Expire {
            due: world.state.due(world.now, 3),
        }),
        18 => set_fields(),
        19 => open_import(pick.is_multiple_of(2)),
        20..=22 => Command::Reread(Reread {
            reindex: world.state.reindex().map_or(0, |reindex| reindex.index),
            sessions: vec![RereadSession {
                link,
                rev,
                versions: (
                    other.map_or(0, |it| it.version),
                    world.state.data(rev).map_or(0, |it| it.version),
                ),
                user_id: start.user_id,
                is_unreadable: false,
                attributes: "{}".to_owned(),
            }],
            next: Some(rev * u64::from(pick % 3)),
        }),
        23 => Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL),
        25 => Command::AddProvider(Box::new(provider())),
        26 | 27 => Command::LogOut(ProviderLogout {
            unlinked: user_id.and_then(|user| unlinked(user, world.now)),
            sid: sid.map(|sid| provider().session(sid)),
            ..world.logout(sid, u64::from(n / 8))
        }),
        28 => webhooks::add(name, None),
        29 if pick < 50 => webhooks::change(name, WebhookChange::Remove(())),
        29 if pick < 100 => webhooks::change(name, WebhookChange::Skip(rev)),
        29 => Command::NoteDelivery(world.delivered(name, rev)),
        _ => Command::DeleteExpired(DeleteExpired { max: 3 }),
    }
}

proptest! {
    #[test]
    fn tight_limits_break_no_invariant(
        limits in (2u64..12, 1u64..4, 1u64..4, 200u64..2_000),
        steps in prop::collection::vec((0u8..30, any::<u8>(), 0u64..8), 1..100),
    ) {
        let mut world = World::with(|policy| {
            let max;
            (policy.sessions_max, policy.visitors_max, max, policy.data_total_max_bytes) = limits;
            policy.sessions_per_user = Some(SessionLimit { max, mode: LimitMode::EvictOldest(()) });
        });
        for (n, (kind, pick, minutes)) in (1..).zip(steps) {
            world.wait(minutes * MINUTE);
            world.run(command(&world, n, kind, pick));
        }
        world.state.assert_consistent();
        let keyed = world.state.tables.sessions.range(..).filter(|it| it.own_key.is_some());
        let active = keyed.filter(|it| world.state.session_status(it, world.now) == SessionStatus::Active);
        prop_assert_eq!(world.state.count_stored(|_| true, world.now), active.count() as u64);
    }
}
