//! No sequence of commands violates an invariant, no matter how tight the limits are. The logs in
//! `tests/offline/replay.rs` cover neither stored sessions nor impersonation.

use super::providers::{link, provider, unlinked_sessions};
use super::stored::exclusions::{open_import, set_fields};
use super::stored::sessions::{EXPRESS, GORILLA, PHP};
use super::*;
use curfew_model::command::{
    EndStoredSession, ImpersonationRequest, PutCondition, PutData, ReindexedSession,
    RemoveCondition, RenewStoredSession, RequestedLifetime, Reread, StoreSession, WebhookChange,
    WriteMetadata,
};
use curfew_model::domain::{Blob, LimitMode, ProviderLogout, SessionLimit};
use proptest::prelude::*;

const USERS: [Option<&str>; 3] = [None, Some("ann"), Some("bob")];

fn start_anonymous(n: u8) -> Command {
    Command::Start(Start {
        user_id: None,
        ..start("", n)
    })
}

#[test]
fn oldest_anonymous_session_can_log_in_at_session_limit() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_max = 2);
    env.run(start_anonymous(1));
    env.start("bob", 2);
    let login = Start {
        anonymous_token: Some(token(1)),
        ..start("ann", 3)
    };
    env.run(Command::Start(login));
    assert!(env.is_active(2) && env.is_active(3));
    assert_eq!(env.state.active_session_count(), 2);
    env.state.assert_consistent();
}

#[test]
#[should_panic(expected = "loses its ending")]
fn detects_revived_session() {
    let mut env = TestEnv::new();
    let active = env.start("ann", 1);
    env.run(revoke(Selector::SessionId(id(1))));
    let ended = env.session(1);
    env.state.update_session(&ended, Session::clone(&active));
}

#[test]
#[should_panic(expected = "sessions by time")]
fn detects_missing_index_entry() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.state.indexes.deadlines.clear();
    env.start("ann", 2);
}

#[test]
#[should_panic(expected = "an index misses a change")]
fn detects_incorrect_counter() {
    let mut env = TestEnv::new();
    env.state.indexes.usage.count_idempotency_records("shop", 1);
    env.state.assert_consistent();
}

/// Builds the `n`th command of a log. `seed` selects the key, the user, and an existing session.
fn build_command(env: &TestEnv, n: u8, kind: u8, seed: u8) -> Command {
    let key = token(200 + seed % 4);
    let user_id = USERS[usize::from(seed % 3)];
    let sessions: Vec<_> = env.state.tables.sessions.range(..).collect();
    let existing = sessions.get(usize::from(seed) % sessions.len().max(1));
    let (session_id, rev) = existing.map_or((id(0), 0), |session| (session.id, session.rev));
    let data = Blob(vec![0; usize::from(seed)].into());
    let sid = [None, Some("a"), Some("b")][usize::from(seed / 7 % 3)];
    let name = ["one", "two"][usize::from(seed % 2)];
    let link = (seed > 99).then(|| link(sid, u64::from(n / 8)));
    let start = Start {
        link,
        user_id: user_id.map(str::to_owned),
        ..start("", n)
    };
    match kind {
        0 => Command::Start(start),
        1 => Command::Start(Start {
            anonymous_token: existing.map(|session| session.token),
            data: Some(data),
            ..start
        }),
        2 => Command::Start(Start {
            token: key,
            has_custom_token: true,
            ..start
        }),
        3 | 4 => Command::Start(Start {
            token: if kind == 3 { start.token } else { key },
            has_custom_token: kind == 4,
            actor: Some(ImpersonationRequest {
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
            lifetime: RequestedLifetime::Ms(HOUR),
            data,
            encrypted_key: None,
            condition: PutCondition::Always,
            writer: [PHP, EXPRESS, GORILLA][usize::from(kind - 5)],
            last_read: 0,
            metadata: WriteMetadata {
                database: u16::from(seed % 2),
                is_unreadable: seed.is_multiple_of(5),
                fields_version: env.state.fields_version("shop"),
                link: link.map(Box::new),
                ..WriteMetadata::default()
            },
        }),
        8 => Command::EndStoredSession(EndStoredSession {
            token: key,
            condition: RemoveCondition::Always,
            client_id: start.client_id,
            revoked_by: "shop".to_owned(),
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
            existing.map_or(env.now, |session| session.started_at),
        )),
        16 => Command::FinalizeEndings(FinalizeEndings {
            max: u64::from(seed % 4),
        }),
        17 => Command::Expire(Expire {
            due: env.state.overdue_sessions(env.now, 3),
        }),
        18 => set_fields(),
        19 => open_import(seed.is_multiple_of(2)),
        20..=22 => Command::Reread(Reread {
            reindex: env.state.reindex().map_or(0, |reindex| reindex.index),
            sessions: vec![ReindexedSession {
                details: None,
                class: Default::default(),
                is_provisional: false,
                is_record: false,
                copy: None,
                link,
                rev,
                versions: (
                    existing.map_or(0, |session| session.version),
                    env.state.session_data(rev).map_or(0, |data| data.version),
                ),
                user_id: start.user_id,
                is_unreadable: false,
                attributes: "{}".to_owned(),
                tags: None,
            }],
            next: Some(rev * u64::from(seed % 3)),
        }),
        23 => Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL),
        25 => Command::AddProvider(Box::new(provider())),
        26 | 27 => Command::LogOut(ProviderLogout {
            unlinked: user_id.and_then(|user| unlinked_sessions(user, env.now)),
            sid: sid.map(|sid| provider().session_subject(sid)),
            ..env.build_logout(sid, u64::from(n / 8))
        }),
        28 => webhooks::add_webhook(name, None),
        29 if seed < 50 => webhooks::change_webhook(name, WebhookChange::Remove),
        29 if seed < 100 => webhooks::change_webhook(name, WebhookChange::Skip(rev)),
        29 => Command::NoteDelivery(env.delivery(name, rev)),
        30 => revoke(Selector::Application(
            ["shop", "blog"][usize::from(seed % 2)].to_owned(),
        )),
        31 => Command::Start(Start {
            client_id: "blog".to_owned(),
            ..start
        }),
        _ => Command::DeleteExpired(DeleteExpired { max: 3 }),
    }
}

proptest! {
    #[test]
    fn invariants_hold_under_tight_limits(
        limits in (2u64..12, 1u64..4, 1u64..4, 200u64..2_000),
        steps in prop::collection::vec((0u8..32, any::<u8>(), 0u64..8), 1..100),
    ) {
        let mut env = TestEnv::with_policy(|policy| {
            let max;
            (policy.sessions_max, policy.visitors_max, max, policy.data_total_max_bytes) = limits;
            policy.sessions_per_user = Some(SessionLimit { max, mode: LimitMode::EvictOldest });
        });
        for (n, (kind, seed, minutes)) in (1..).zip(steps) {
            env.advance(minutes * MINUTE);
            env.run(build_command(&env, n, kind, seed));
            let sessions = env.state.tables.sessions.range(..);
            let active: Vec<_> = sessions.filter(|session| session.ended.is_none() && env.state.pending_revocation(session).is_none()).collect();
            let anonymous = active.iter().filter(|session| session.user_id.is_none()).count();
            let totals = env.state.active_session_totals();
            prop_assert_eq!((totals.sessions, totals.anonymous), (active.len() as u64, anonymous as u64));
        }
        env.state.assert_consistent();
        let stored_sessions = env.state.tables.sessions.range(..).filter(|session| session.stored_key.is_some());
        let active = stored_sessions.filter(|session| env.state.session_status(session, env.now) == SessionStatus::Active);
        prop_assert_eq!(env.state.count_stored_sessions(|_, _| true, env.now), active.count() as u64);
    }
}
