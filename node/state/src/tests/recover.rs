//! Recovery from a cluster time that is years ahead. Everything from the incorrect period is
//! revoked, and anything created afterward gets the correct time.

use super::*;
use crate::Loader;
use curfew_model::command::{CreateApiKey, NoteAccepting, NoteApiKeys, RecoverClock, RotateApiKey};
use curfew_model::domain::{
    Alg, ApiKeyId, ApiKeyStatus, Cause, RevocationScope, SigningKeyRecord, SigningKeyScope,
    SigningKeyState, Stamp, WrappedSigningKey,
};
use proptest::prelude::*;

const DECADE: u64 = 10 * 365 * DAY;

pub(super) fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256(()),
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

fn recover(to: Timestamp, kids: [&str; 2]) -> Command {
    let keys = vec![
        key(kids[0], SigningKeyState::Signing(())),
        key(kids[1], SigningKeyState::Next(())),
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
fn poisoned() -> (World, Timestamp) {
    let right = Timestamp(DAY);
    let mut world = World::unformed();
    world.now = right.plus_ms(DECADE);
    let Command::Init(plain) = init(Policy::default()) else {
        unreachable!()
    };
    let keyring = Keyring {
        generation: 1,
        keys: vec![
            key("a", SigningKeyState::Signing(())),
            key("b", SigningKeyState::Next(())),
        ],
    };
    assert_eq!(
        world.run(Command::Init(Init { keyring, ..plain })),
        Outcome::Done(())
    );
    (world, right)
}

#[test]
fn recovery_ends_every_session() {
    let (mut world, right) = poisoned();
    world.start("ann", 1);
    world.start("bob", 2);
    world.start("bob", 3);
    world.run(revoke(Selector::SessionId(id(1))));
    world.wait(HOUR + MINUTE);
    let applied = world.apply(recover(right, ["c", "d"]));
    assert_eq!(applied.outcome, Outcome::Done(()));
    world.now = right;
    assert_eq!(
        (world.state.last_at(), world.state.recoveries()),
        (right, 1)
    );
    for n in [2, 3] {
        let SessionStatus::Ended(ending) = world.status(n) else {
            panic!("session {n} has not ended")
        };
        assert_eq!(
            (
                ending.at,
                matches!(&ending.cause, Cause::Revoked(by) if by.by == "operator")
            ),
            (right, true)
        );
    }
    assert!(!world.is_active(1));
    assert_eq!(world.state.active_sessions(), 0);
    assert_eq!(world.start("bob", 4).started_at, right);
    assert!(world.is_active(4));
    assert_eq!(world.start("ann", 5).started_at, right);
}

#[test]
fn recovery_ends_all_keys_and_feed_positions() {
    let (mut world, right) = poisoned();
    world.start("ann", 1);
    let applied = world.apply(recover(right, ["c", "d"]));
    let index = world.index;
    let scopes: Vec<RevocationScope> = reported(&applied).into_iter().map(|it| it.scope).collect();
    let kid = |kid: &str| {
        RevocationScope::Key(SigningKeyScope {
            kid: kid.to_owned(),
        })
    };
    assert_eq!(
        scopes,
        [
            RevocationScope::All(curfew_model::domain::AllScope { rev_below: index }),
            kid("a"),
            kid("b")
        ]
    );
    assert_eq!(
        applied
            .events
            .iter()
            .filter(|it| **it == Event::SigningKeys)
            .count(),
        1
    );
    assert_eq!(applied.events.last(), Some(&Event::ClockRecovered(right)));
    assert_eq!(world.state.revocations_floor(), index);
    let entry = world.state.revocations_after(index - 1, index, 9).remove(0);
    assert!(
        entry.at == right && entry.until > right.plus_ms(DECADE),
        "a JWT of that time would be good for ten years by its own word"
    );
    let keys = &world.state.keyring().keys;
    let states: Vec<_> = keys
        .iter()
        .map(|key| (key.kid.as_str(), key.state, key.created_at))
        .collect();
    let (withdrawn, signing, next) = (
        SigningKeyState::Withdrawn(()),
        SigningKeyState::Signing(()),
        SigningKeyState::Next(()),
    );
    assert_eq!(
        states,
        [
            ("a", withdrawn, right),
            ("b", withdrawn, right),
            ("c", signing, right),
            ("d", next, right)
        ]
    );
    assert_eq!(world.state.keyring().generation, 2);
}

#[test]
fn time_that_is_right_is_not_set_back() {
    let mut world = World::new();
    let sound = world.state.last_at();
    world.start("ann", 1);
    for to in [sound, sound.plus_ms(1)] {
        world.now = sound.plus_ms(DECADE);
        assert_eq!(
            refused(world.run(recover(to, ["c", "d"]))),
            Refusal::ClockIsSound(sound)
        );
        assert_eq!(
            (world.state.last_at(), world.state.recoveries()),
            (sound, 0),
            "the stamp of a wish is the time that may be wrong"
        );
    }
    world.now = sound;
    assert!(world.is_active(1));
}

#[test]
fn repeated_recovery_is_done_once() {
    let (mut world, right) = poisoned();
    world.start("ann", 1);
    let request = world.request(recover(right, ["c", "d"]));
    let first = world.apply_request(request.clone());
    world.now = right.plus_ms(20 * SECOND);
    world.start("ann", 2);
    let again = world.apply_request(request);
    assert_eq!(
        (again.index, again.outcome),
        (first.index, Outcome::Done(()))
    );
    assert_eq!((again.rows.len(), again.events.len()), (0, 0));
    assert!(world.is_active(2));
    assert_eq!(world.state.last_at(), right.plus_ms(20 * SECOND));
}

#[test]
fn recovery_works_with_any_stamp() {
    for drawn_at in [Timestamp(0), Timestamp(u64::MAX)] {
        let (mut world, right) = poisoned();
        world.start("ann", 1);
        world.now = Timestamp(u64::MAX);
        let request = Request {
            drawn_at,
            ..world.request(recover(right, ["c", "d"]))
        };
        assert_eq!(world.apply_request(request).outcome, Outcome::Done(()));
        assert_eq!(world.state.last_at(), right);
    }
}

#[test]
fn recovery_with_a_known_key_is_refused() {
    let (mut world, right) = poisoned();
    assert_eq!(
        refused(world.run(recover(right, ["b", "d"]))),
        Refusal::Taken(())
    );
    assert_eq!(world.state.recoveries(), 0);
}

#[test]
fn stale_stamp_does_not_restore_the_wrong_time() {
    let (mut world, right) = poisoned();
    let wrong = world.now.plus_ms(SECOND);
    let stale = Stamp {
        recoveries: 0,
        at: wrong,
    };
    assert_eq!(world.state.believed(stale), wrong);
    world.run(recover(right, ["c", "d"]));
    world.now = world.state.believed(stale);
    let late = world.start("ann", 1);
    assert_eq!((late.started_at, world.state.last_at()), (right, right));
    assert_eq!(
        world.state.believed(Stamp {
            recoveries: 1,
            at: right.plus_ms(7)
        }),
        right.plus_ms(7)
    );
}

#[test]
fn rows_from_the_wrong_time_are_deleted() {
    let (mut world, right) = poisoned();
    for n in 1..=6 {
        world.start("ann", n);
    }
    world.run(revoke(Selector::SessionId(id(1))));
    world.revoke_user("ann", Some(6));
    world.reap(2);
    world.run(recover(right, ["c", "d"]));
    world.now = right.plus_ms(SECOND);
    while world.state.has_expired_records(world.now) || world.state.endings_to_finalize() > 0 {
        world.reap(SWEEP_ENTRY_MAX);
        world.trim();
    }
    // Only session 6 was still active at the recovery, and its tombstone is retained for a day.
    assert_eq!(
        (world.state.tombstones(), world.state.endings_to_finalize()),
        (1, 0)
    );
    assert_eq!(world.state.revocations_after(0, LogIndex::MAX, 99).len(), 1);
    world.now = right.plus_ms(2 * DAY);
    world.trim();
    assert_eq!(world.state.tombstones(), 0);
    let rows = |tag: u8| world.state.rows().filter(|(key, _)| key[0] == tag).count();
    assert_eq!(
        (rows(7), rows(8)),
        (0, 0),
        "neither cut-offs nor outcomes are left"
    );
}

#[test]
fn later_revocations_are_trimmed_after_a_recovery() {
    let (mut world, right) = poisoned();
    world.start("ann", 1);
    world.run(recover(right, ["c", "d"]));
    world.now = right.plus_ms(SECOND);
    world.start("ann", 2);
    world.run(revoke(Selector::SessionId(id(2))));
    let retained = |world: &World| world.state.revocations_after(0, LogIndex::MAX, 99).len();
    assert_eq!(retained(&world), 2);
    world.wait(DAY);
    world.trim();
    assert_eq!(
        (retained(&world), world.state.revocations_floor()),
        (1, world.index - 1),
        "that of the recovery stays"
    );
}

#[test]
fn simultaneous_recoveries_are_done_once() {
    let (mut world, right) = poisoned();
    assert_eq!(
        world.run(recover(right.plus_ms(200), ["c", "d"])),
        Outcome::Done(())
    );
    assert!(matches!(
        refused(world.run(recover(right, ["e", "f"]))),
        Refusal::ClockIsSound(_)
    ));
    assert!(world.state.keyring().get("c").is_some() && world.state.keyring().get("e").is_none());
}

#[test]
fn revocation_by_time_works_after_a_recovery() {
    let (mut world, right) = poisoned();
    for n in 1..=5 {
        world.start("ann", n);
    }
    world.run(recover(right, ["c", "d"]));
    world.now = right.plus_ms(HOUR);
    world.start("ann", 6);
    world.wait(10 * MINUTE);
    world.start("ann", 7);
    assert_eq!(
        world.run(revoke(Selector::IssuedBefore(right.plus_ms(HOUR + 1)))),
        Outcome::Count(1)
    );
    assert!(!world.is_active(6) && world.is_active(7));
}

#[test]
fn recovery_revives_no_replaced_api_key() {
    let (mut world, right) = poisoned();
    let (one, two) = (ApiKeyId([1; 12]), ApiKeyId([2; 12]));
    for (id, hash) in [(one, 1), (two, 2)] {
        let create = CreateApiKey {
            id,
            name: format!("key {hash}"),
            application: "shop".to_owned(),
            scopes: 1,
            hash: SecretHash([hash; 32]),
            expires_at: None,
            by: "root".to_owned(),
        };
        assert_eq!(world.run(Command::CreateApiKey(create)), Outcome::Done(()));
        world.run(Command::RotateApiKey(RotateApiKey {
            id,
            hash: SecretHash([hash + 10; 32]),
            overlap_ms: u64::from(hash) * HOUR,
        }));
    }
    world.wait(90 * MINUTE);
    world.run(Command::NoteApiKeys(NoteApiKeys {
        used: vec![(one, world.now)],
    }));
    world.run(Command::NoteAccepting(NoteAccepting {
        key_name: "key 1".to_owned(),
        accept_seconds: 60,
    }));
    world.run(recover(right, ["c", "d"]));
    assert_eq!(
        world
            .state
            .accepting_of("key 1")
            .map(|it| it.accept_seconds),
        Some(60),
        "no moment is in it"
    );
    let (first, second) = (
        world.state.api_key(one).unwrap(),
        world.state.api_key(two).unwrap(),
    );
    assert_eq!(
        (first.created_at, first.rotated_at, first.last_used_at),
        (right, Some(right), Some(right))
    );
    assert_eq!(
        first.status(&SecretHash([11; 32]), right),
        ApiKeyStatus::Good
    );
    assert!(
        matches!(
            first.status(&SecretHash([1; 32]), right),
            ApiKeyStatus::Replaced(_)
        ),
        "it was over before"
    );
    assert_eq!(
        second.overlap_until(right),
        Some(right.plus_ms(30 * MINUTE)),
        "as far away as it was"
    );
}

#[derive(Clone, Debug)]
enum RecoveryAct {
    Wait(u64),
    Start(u8),
    Revoke(u8),
    RevokeUser(bool),
    Sweep,
    Recover(u64),
    Stale(u8),
}

fn acts() -> impl Strategy<Value = Vec<RecoveryAct>> {
    let act = prop_oneof![
        3 => (0u64..3 * HOUR).prop_map(RecoveryAct::Wait),
        4 => (0u8..40).prop_map(RecoveryAct::Start),
        2 => (0u8..40).prop_map(RecoveryAct::Revoke),
        1 => any::<bool>().prop_map(RecoveryAct::RevokeUser),
        2 => Just(RecoveryAct::Sweep),
        1 => (0u64..3 * DECADE).prop_map(RecoveryAct::Recover),
        1 => (0u8..40).prop_map(RecoveryAct::Stale),
    ];
    prop::collection::vec(act, 1..60)
}

fn reloaded(state: &State) -> State {
    let mut loader = Loader::new();
    state.rows().for_each(|(key, value)| {
        loader
            .row(&key, &value)
            .expect("a row that was given is taken")
    });
    loader
        .finish(state.last_applied())
        .expect("rows that were given are a state")
}

proptest! {
    /// Also checks that ended sessions stay ended, and that a node reaches the same state if it
    /// reloads between entries.
    #[test]
    fn only_a_recovery_sets_time_back(acts in acts()) {
        let (mut world, _) = poisoned();
        world.now = world.now.plus_ms(2 * DECADE);
        let mut other = world.state.clone();
        let mut stale = Vec::new();
        let mut ended = std::collections::BTreeSet::new();
        let mut kids = 0;
        for act in acts {
            let before = (world.state.last_at(), world.state.recoveries());
            let stamp = Stamp { recoveries: before.1, at: world.now };
            let mut sent = stamp;
            let command = match act {
                RecoveryAct::Wait(ms) => {
                    world.wait(ms);
                    continue;
                }
                RecoveryAct::Start(n) => Command::Start(start(if n % 2 == 0 { "ann" } else { "bob" }, n)),
                RecoveryAct::Revoke(n) => revoke(Selector::SessionId(id(n))),
                RecoveryAct::RevokeUser(ann) => revoke_user(if ann { "ann" } else { "bob" }, None),
                RecoveryAct::Sweep if world.state.endings_to_finalize() > 0 => Command::FinalizeEndings(FinalizeEndings { max: 2 }),
                RecoveryAct::Sweep => Command::DeleteExpired(DeleteExpired { max: 2 }),
                RecoveryAct::Recover(ms) => {
                    kids += 2;
                    recover(Timestamp(before.0.0.saturating_sub(ms)), [&format!("k{kids}"), &format!("k{}", kids + 1)])
                }
                RecoveryAct::Stale(n) => {
                    sent = stale.pop().unwrap_or(stamp);
                    Command::Start(start("eve", n))
                }
            };
            stale.push(stamp);
            let recovers = matches!(command, Command::RecoverClock(_));
            let request = world.request(command);
            world.index += 1;
            let at = world.state.believed(sent);
            let applied = world.state.apply(world.index, at, request.clone());
            prop_assert_eq!(other.believed(sent), at);
            prop_assert_eq!(&other.apply(world.index, at, request), &applied);
            other = reloaded(&other);
            prop_assert_eq!(other.digest(), world.state.digest());
            let went_back = world.state.last_at() < before.0;
            prop_assert_eq!(world.state.recoveries() - before.1, u16::from(went_back), "time goes back by a recovery, and is counted");
            prop_assert!(recovers || !went_back);
            if went_back {
                world.now = world.state.last_at();
                prop_assert_eq!(world.state.active_sessions(), 0);
            }
            let now = world.now.max(world.state.last_at());
            for rev in 1..=world.index {
                let active = world.state.session_by_rev(rev).is_some_and(|it| world.state.session_status(&it, now) == SessionStatus::Active);
                if world.state.session_by_rev(rev).is_some() && !active {
                    ended.insert(rev);
                }
                prop_assert!(!(active && ended.contains(&rev)), "session {} has ended", rev);
            }
        }
    }
}
