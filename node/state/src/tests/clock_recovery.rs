//! Recovery from a cluster time that is years ahead. Everything from the incorrect period is
//! revoked, and anything created afterward gets the correct time.

use super::*;
use crate::Loader;
use curfew_model::command::{CreateApiKey, NoteAccepting, NoteApiKeys, RecoverClock, RotateApiKey};
use curfew_model::domain::{
    Alg, ApiKeyId, ApiKeyStatus, EndCause, RevocationScope, SigningKeyRecord, SigningKeyScope,
    SigningKeyState, Stamp, WrappedSigningKey,
};
use proptest::prelude::*;

const DECADE: u64 = 10 * 365 * DAY;

pub(super) fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256,
        state,
        created_at: Timestamp(1),
        signs_from: None,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 300,
        public: vec![4; 65],
        wrapped: WrappedSigningKey {
            secret_id: [1; 8],
            nonce: [2; 12],
            ciphertext: vec![3],
        },
    }
}

fn recover_clock(to: Timestamp, kids: [&str; 2]) -> Command {
    let keys = vec![
        key(kids[0], SigningKeyState::Signing),
        key(kids[1], SigningKeyState::Next),
    ];
    Command::RecoverClock(RecoverClock {
        to,
        keyring: Keyring {
            generation: 1,
            keys,
        },
    })
}

/// Returns a cluster whose clock is ten years ahead, along with the correct time.
fn skewed_cluster() -> (TestEnv, Timestamp) {
    let true_time = Timestamp(DAY);
    let mut env = TestEnv::uninitialized();
    env.now = true_time.plus_ms(DECADE);
    let Command::Init(defaults) = init(Policy::default()) else {
        unreachable!()
    };
    let keyring = Keyring {
        generation: 1,
        keys: vec![
            key("a", SigningKeyState::Signing),
            key("b", SigningKeyState::Next),
        ],
    };
    assert_eq!(
        env.run(Command::Init(Init {
            keyring,
            ..defaults
        })),
        Outcome::Done
    );
    (env, true_time)
}

#[test]
fn recovery_revokes_every_session() {
    let (mut env, true_time) = skewed_cluster();
    env.start("ann", 1);
    env.start("bob", 2);
    env.start("bob", 3);
    env.run(revoke(Selector::SessionId(id(1))));
    env.advance(HOUR + MINUTE);
    let result = env.apply(recover_clock(true_time, ["c", "d"]));
    assert_eq!(result.outcome, Outcome::Done);
    env.now = true_time;
    assert_eq!(
        (env.state.last_applied_at(), env.state.clock_recoveries()),
        (true_time, 1)
    );
    for n in [2, 3] {
        let SessionStatus::Ended(end) = env.status(n) else {
            panic!("session {n} has not ended")
        };
        assert_eq!(
            (
                end.at,
                matches!(&end.cause, EndCause::Revoked(details) if details.by == "operator")
            ),
            (true_time, true)
        );
    }
    assert!(!env.is_active(1));
    assert_eq!(env.state.active_session_count(), 0);
    assert_eq!(env.start("bob", 4).started_at, true_time);
    assert!(env.is_active(4));
    assert_eq!(env.start("ann", 5).started_at, true_time);
}

#[test]
fn recovery_invalidates_signing_keys_and_feed_positions() {
    let (mut env, true_time) = skewed_cluster();
    env.start("ann", 1);
    let result = env.apply(recover_clock(true_time, ["c", "d"]));
    let index = env.index;
    let scopes: Vec<RevocationScope> = published_revocations(&result)
        .into_iter()
        .map(|revocation| revocation.scope)
        .collect();
    let key_scope = |kid: &str| {
        RevocationScope::Key(SigningKeyScope {
            kid: kid.to_owned(),
        })
    };
    assert_eq!(
        scopes,
        [
            RevocationScope::All(curfew_model::domain::AllScope { rev_below: index }),
            key_scope("a"),
            key_scope("b")
        ]
    );
    assert_eq!(
        result
            .events
            .iter()
            .filter(|event| **event == Event::SigningKeys)
            .count(),
        1
    );
    assert_eq!(
        result.events.last(),
        Some(&Event::ClockRecovered(true_time))
    );
    assert_eq!(env.state.revocations_floor(), index);
    let entry = env.state.revocations_after(index - 1, index, 9).remove(0);
    assert!(
        entry.at == true_time && entry.until > true_time.plus_ms(DECADE),
        "JWTs issued before the recovery don't expire for ten years"
    );
    let keys = &env.state.keyring().keys;
    let states: Vec<_> = keys
        .iter()
        .map(|key| (key.kid.as_str(), key.state, key.created_at))
        .collect();
    let withdrawn = SigningKeyState::Withdrawn;
    let signing = SigningKeyState::Signing;
    let next = SigningKeyState::Next;
    assert_eq!(
        states,
        [
            ("a", withdrawn, true_time),
            ("b", withdrawn, true_time),
            ("c", signing, true_time),
            ("d", next, true_time)
        ]
    );
    assert_eq!(env.state.keyring().generation, 2);
}

#[test]
fn recovery_is_rejected_if_clock_is_not_ahead() {
    let mut env = TestEnv::new();
    let true_time = env.state.last_applied_at();
    env.start("ann", 1);
    for to in [true_time, true_time.plus_ms(1)] {
        env.now = true_time.plus_ms(DECADE);
        assert_eq!(
            expect_rejection(env.run(recover_clock(to, ["c", "d"]))),
            Rejection::ClockNotAhead(true_time)
        );
        assert_eq!(
            (env.state.last_applied_at(), env.state.clock_recoveries()),
            (true_time, 0),
            "a recovery request's own timestamp must not advance the clock"
        );
    }
    env.now = true_time;
    assert!(env.is_active(1));
}

#[test]
fn retried_recovery_is_applied_once() {
    let (mut env, true_time) = skewed_cluster();
    env.start("ann", 1);
    let request = env.request(recover_clock(true_time, ["c", "d"]));
    let first = env.apply_request(request.clone());
    env.now = true_time.plus_ms(20 * SECOND);
    env.start("ann", 2);
    let retry = env.apply_request(request);
    assert_eq!((retry.index, retry.outcome), (first.index, Outcome::Done));
    assert_eq!((retry.rows.len(), retry.events.len()), (0, 0));
    assert!(env.is_active(2));
    assert_eq!(env.state.last_applied_at(), true_time.plus_ms(20 * SECOND));
}

#[test]
fn recovery_succeeds_regardless_of_request_timestamp() {
    for created_at in [Timestamp(0), Timestamp(u64::MAX)] {
        let (mut env, true_time) = skewed_cluster();
        env.start("ann", 1);
        env.now = Timestamp(u64::MAX);
        let request = Request {
            created_at,
            ..env.request(recover_clock(true_time, ["c", "d"]))
        };
        assert_eq!(env.apply_request(request).outcome, Outcome::Done);
        assert_eq!(env.state.last_applied_at(), true_time);
    }
}

#[test]
fn recovery_with_existing_signing_key_is_rejected() {
    let (mut env, true_time) = skewed_cluster();
    assert_eq!(
        expect_rejection(env.run(recover_clock(true_time, ["b", "d"]))),
        Rejection::AlreadyInUse
    );
    assert_eq!(env.state.clock_recoveries(), 0);
}

#[test]
fn stale_timestamp_does_not_undo_recovery() {
    let (mut env, true_time) = skewed_cluster();
    let skewed_time = env.now.plus_ms(SECOND);
    let stale = Stamp {
        recoveries: 0,
        at: skewed_time,
    };
    assert_eq!(env.state.resolve_stamp(stale), skewed_time);
    env.run(recover_clock(true_time, ["c", "d"]));
    env.now = env.state.resolve_stamp(stale);
    let session = env.start("ann", 1);
    assert_eq!(
        (session.started_at, env.state.last_applied_at()),
        (true_time, true_time)
    );
    assert_eq!(
        env.state.resolve_stamp(Stamp {
            recoveries: 1,
            at: true_time.plus_ms(7)
        }),
        true_time.plus_ms(7)
    );
}

#[test]
fn future_dated_rows_are_pruned_after_recovery() {
    let (mut env, true_time) = skewed_cluster();
    for n in 1..=6 {
        env.start("ann", n);
    }
    env.run(revoke(Selector::SessionId(id(1))));
    env.revoke_user("ann", Some(6));
    env.finalize_revocations(2);
    env.run(recover_clock(true_time, ["c", "d"]));
    env.now = true_time.plus_ms(SECOND);
    while env.state.has_expired_records(env.now) || env.state.unfinalized_session_count() > 0 {
        env.finalize_revocations(SWEEP_ENTRY_MAX);
        env.delete_expired();
    }
    // Only session 6 was still active at the recovery, and its tombstone is retained for a day.
    assert_eq!(
        (
            env.state.tombstone_count(),
            env.state.unfinalized_session_count()
        ),
        (1, 0)
    );
    assert_eq!(env.state.revocations_after(0, LogIndex::MAX, 99).len(), 1);
    env.now = true_time.plus_ms(2 * DAY);
    env.delete_expired();
    assert_eq!(env.state.tombstone_count(), 0);
    let count_rows = |tag: u8| env.state.rows().filter(|(key, _)| key[0] == tag).count();
    assert_eq!(
        (count_rows(7), count_rows(8)),
        (0, 0),
        "no cutoffs or outcomes remain"
    );
}

#[test]
fn recovery_does_not_block_pruning_of_later_revocations() {
    let (mut env, true_time) = skewed_cluster();
    env.start("ann", 1);
    env.run(recover_clock(true_time, ["c", "d"]));
    env.now = true_time.plus_ms(SECOND);
    env.start("ann", 2);
    env.run(revoke(Selector::SessionId(id(2))));
    let retained_count = |env: &TestEnv| env.state.revocations_after(0, LogIndex::MAX, 99).len();
    assert_eq!(retained_count(&env), 2);
    env.advance(DAY);
    env.delete_expired();
    assert_eq!(
        (retained_count(&env), env.state.revocations_floor()),
        (1, env.index - 1),
        "the recovery's revocation is retained"
    );
}

#[test]
fn only_one_concurrent_recovery_succeeds() {
    let (mut env, true_time) = skewed_cluster();
    assert_eq!(
        env.run(recover_clock(true_time.plus_ms(200), ["c", "d"])),
        Outcome::Done
    );
    assert!(matches!(
        expect_rejection(env.run(recover_clock(true_time, ["e", "f"]))),
        Rejection::ClockNotAhead(_)
    ));
    assert!(env.state.keyring().get("c").is_some() && env.state.keyring().get("e").is_none());
}

#[test]
fn revocation_by_time_works_after_a_recovery() {
    let (mut env, true_time) = skewed_cluster();
    for n in 1..=5 {
        env.start("ann", n);
    }
    env.run(recover_clock(true_time, ["c", "d"]));
    env.now = true_time.plus_ms(HOUR);
    env.start("ann", 6);
    env.advance(10 * MINUTE);
    env.start("ann", 7);
    assert_eq!(
        env.run(revoke(Selector::IssuedBefore(true_time.plus_ms(HOUR + 1)))),
        Outcome::Count(1)
    );
    assert!(!env.is_active(6) && env.is_active(7));
}

#[test]
fn recovery_does_not_revive_rotated_api_key_secret() {
    let (mut env, true_time) = skewed_cluster();
    let first_id = ApiKeyId([1; 12]);
    let second_id = ApiKeyId([2; 12]);
    for (id, hash) in [(first_id, 1), (second_id, 2)] {
        let create = CreateApiKey {
            id,
            name: format!("key {hash}"),
            application: "shop".to_owned(),
            scopes: 1,
            hash: SecretHash([hash; 32]),
            expires_at: None,
            created_by: "root".to_owned(),
        };
        assert_eq!(env.run(Command::CreateApiKey(create)), Outcome::Done);
        env.run(Command::RotateApiKey(RotateApiKey {
            id,
            hash: SecretHash([hash + 10; 32]),
            overlap_ms: u64::from(hash) * HOUR,
        }));
    }
    env.advance(90 * MINUTE);
    env.run(Command::NoteApiKeys(NoteApiKeys {
        last_used: vec![(first_id, env.now)],
    }));
    env.run(Command::NoteAccepting(NoteAccepting {
        key_name: "key 1".to_owned(),
        accept_seconds: 60,
    }));
    env.run(recover_clock(true_time, ["c", "d"]));
    assert_eq!(
        env.state
            .stale_acceptance("key 1")
            .map(|acceptance| acceptance.accept_seconds),
        Some(60),
        "durations are unaffected"
    );
    let first = env.state.api_key(first_id).unwrap();
    let second = env.state.api_key(second_id).unwrap();
    assert_eq!(
        (first.created_at, first.rotated_at, first.last_used_at),
        (true_time, Some(true_time), Some(true_time))
    );
    assert_eq!(
        first.status(&SecretHash([11; 32]), true_time),
        ApiKeyStatus::Valid
    );
    assert!(
        matches!(
            first.status(&SecretHash([1; 32]), true_time),
            ApiKeyStatus::Replaced(_)
        ),
        "the overlap ended before the recovery"
    );
    assert_eq!(
        second.previous_secret_expiry(true_time),
        Some(true_time.plus_ms(30 * MINUTE)),
        "the remaining overlap is preserved"
    );
}

#[derive(Clone, Debug)]
enum Action {
    Wait(u64),
    Start(u8),
    Revoke(u8),
    RevokeUser(bool),
    Sweep,
    Recover(u64),
    StartWithStaleStamp(u8),
}

fn arbitrary_actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        3 => (0u64..3 * HOUR).prop_map(Action::Wait),
        4 => (0u8..40).prop_map(Action::Start),
        2 => (0u8..40).prop_map(Action::Revoke),
        1 => any::<bool>().prop_map(Action::RevokeUser),
        2 => Just(Action::Sweep),
        1 => (0u64..3 * DECADE).prop_map(Action::Recover),
        1 => (0u8..40).prop_map(Action::StartWithStaleStamp),
    ];
    prop::collection::vec(action, 1..60)
}

fn reload(state: &State) -> State {
    let mut loader = Loader::new();
    state
        .rows()
        .for_each(|(key, value)| loader.add_row(&key, &value).expect("row should load"));
    loader
        .finish(state.last_applied())
        .expect("state should load")
}

proptest! {
    /// Also checks that ended sessions stay ended, and that a node reaches the same state if it
    /// reloads between entries.
    #[test]
    fn only_recovery_moves_time_backward(actions in arbitrary_actions()) {
        let (mut env, _) = skewed_cluster();
        env.now = env.now.plus_ms(2 * DECADE);
        let mut replica = env.state.clone();
        let mut old_stamps = Vec::new();
        let mut ended = std::collections::BTreeSet::new();
        let mut kids = 0;
        for action in actions {
            let before = (env.state.last_applied_at(), env.state.clock_recoveries());
            let stamp = Stamp { recoveries: before.1, at: env.now };
            let mut entry_stamp = stamp;
            let command = match action {
                Action::Wait(ms) => {
                    env.advance(ms);
                    continue;
                }
                Action::Start(n) => Command::Start(start(if n % 2 == 0 { "ann" } else { "bob" }, n)),
                Action::Revoke(n) => revoke(Selector::SessionId(id(n))),
                Action::RevokeUser(is_ann) => revoke_user(if is_ann { "ann" } else { "bob" }, None),
                Action::Sweep if env.state.unfinalized_session_count() > 0 => Command::FinalizeEndings(FinalizeEndings { max: 2 }),
                Action::Sweep => Command::DeleteExpired(DeleteExpired { max: 2 }),
                Action::Recover(ms) => {
                    kids += 2;
                    recover_clock(Timestamp(before.0.0.saturating_sub(ms)), [&format!("k{kids}"), &format!("k{}", kids + 1)])
                }
                Action::StartWithStaleStamp(n) => {
                    entry_stamp = old_stamps.pop().unwrap_or(stamp);
                    Command::Start(start("eve", n))
                }
            };
            old_stamps.push(stamp);
            let is_recovery = matches!(command, Command::RecoverClock(_));
            let request = env.request(command);
            env.index += 1;
            let at = env.state.resolve_stamp(entry_stamp);
            let result = env.state.apply(env.index, at, request.clone());
            prop_assert_eq!(replica.resolve_stamp(entry_stamp), at);
            prop_assert_eq!(&replica.apply(env.index, at, request), &result);
            replica = reload(&replica);
            prop_assert_eq!(replica.digest(), env.state.digest());
            let went_back = env.state.last_applied_at() < before.0;
            prop_assert_eq!(env.state.clock_recoveries() - before.1, u16::from(went_back), "every backward step is counted as a recovery");
            prop_assert!(is_recovery || !went_back);
            if went_back {
                env.now = env.state.last_applied_at();
                prop_assert_eq!(env.state.active_session_count(), 0);
            }
            let now = env.now.max(env.state.last_applied_at());
            for rev in 1..=env.index {
                let is_active = env.state.session_by_rev(rev).is_some_and(|session| env.state.session_status(&session, now) == SessionStatus::Active);
                if env.state.session_by_rev(rev).is_some() && !is_active {
                    ended.insert(rev);
                }
                prop_assert!(!(is_active && ended.contains(&rev)), "session {} has ended", rev);
            }
        }
    }
}
