//! Signing keys: rotation, withdrawal and retirement.

use crate::tests::*;
use crate::{KEYS_ENDED_MAX, KEYS_IN_USE_MAX};
use curfew_model::command::{RetireSigningKeys, RotateSigningKey, WithdrawSigningKey};
use curfew_model::domain::{
    Alg, LimitMode, RefreshByExpiredJwt, RevocationScope, SessionLimit, SigningKeyRecord,
    SigningKeyScope, SigningKeyState, WrappedSigningKey,
};

/// Builds a proposed key. Its timestamps are deliberately wrong because `apply` must replace them.
fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256(()),
        state,
        created_at: Timestamp(1),
        signs_from: Some(Timestamp(2)),
        signed_until: Some(Timestamp(3)),
        unpublished_at: Some(Timestamp(4)),
        retires_at: Some(Timestamp(5)),
        max_jwt_ttl_seconds: 9,
        public: vec![4; 65],
        wrapped: WrappedSigningKey {
            secret_id: [1; 8],
            nonce: [2; 12],
            ciphertext: vec![3],
        },
    }
}

/// Creates a cluster with signing key `a` and next key `b`.
fn formed(change: impl FnOnce(&mut Policy)) -> World {
    let mut policy = Policy::default();
    change(&mut policy);
    let Command::Init(plain) = init(policy) else {
        unreachable!()
    };
    let keyring = Keyring {
        generation: 1,
        keys: vec![
            key("a", SigningKeyState::Signing(())),
            key("b", SigningKeyState::Next(())),
        ],
    };
    let mut world = World::unformed();
    assert_eq!(
        world.run(Command::Init(Init { keyring, ..plain })),
        Outcome::Done(())
    );
    world
}

impl World {
    fn keyring(&self) -> &Keyring {
        self.state.keyring()
    }

    fn key(&self, kid: &str) -> &SigningKeyRecord {
        self.keyring().get(kid).expect("the key is on the keyring")
    }

    fn states(&self) -> Vec<(&str, &'static str)> {
        self.keyring()
            .keys
            .iter()
            .map(|key| (&*key.kid, key.state.name()))
            .collect()
    }

    fn rotate(&mut self, force: bool, next: &str) -> Applied {
        let generation = self.keyring().generation;
        self.apply(Command::RotateSigningKey(RotateSigningKey {
            generation,
            force,
            next: key(next, SigningKeyState::Retired(())),
        }))
    }

    fn withdraw(&mut self, kid: &str, next: &str) -> Applied {
        self.apply(self.withdrawal(kid, next))
    }

    fn withdrawal(&self, kid: &str, next: &str) -> Command {
        let (generation, next) = (
            self.keyring().generation,
            key(next, SigningKeyState::Signing(())),
        );
        Command::WithdrawSigningKey(WithdrawSigningKey {
            generation,
            kid: kid.to_owned(),
            next,
            reason: Some("leaked".to_owned()),
        })
    }

    fn retire(&mut self) -> Applied {
        let generation = self.keyring().generation;
        self.apply(Command::RetireSigningKeys(RetireSigningKeys { generation }))
    }
}

#[test]
fn first_keys_get_the_times_of_their_entry() {
    let world = formed(|_| ());
    let (a, b) = (world.key("a"), world.key("b"));
    assert_eq!(
        (a.state, a.created_at, a.signs_from),
        (SigningKeyState::Signing(()), world.now, Some(world.now))
    );
    assert_eq!(
        (
            a.signed_until,
            a.unpublished_at,
            a.retires_at,
            a.max_jwt_ttl_seconds
        ),
        (None, None, None, 300)
    );
    assert_eq!(
        (b.state, b.created_at, b.signs_from, b.max_jwt_ttl_seconds),
        (SigningKeyState::Next(()), world.now, None, 0)
    );
}

#[test]
fn next_key_signs_after_its_lead_time() {
    let mut world = formed(|_| ());
    let first = world.now;
    world.wait(DAY - 1);
    assert_eq!(
        refused(world.rotate(false, "c").outcome),
        Refusal::NextKeyTooYoung(first.plus_ms(DAY))
    );
    assert_eq!(world.keyring().generation, 1, "a refusal changes nothing");
    world.wait(1);
    let rotated = world.rotate(false, "c");
    assert_eq!(
        (rotated.outcome, rotated.events),
        (Outcome::Done(()), vec![Event::SigningKeys])
    );
    assert_eq!(
        world.states(),
        [("a", "verifying"), ("b", "signing"), ("c", "next")]
    );
    assert_eq!(world.keyring().generation, 2);
    let (now, a, b, c) = (world.now, world.key("a"), world.key("b"), world.key("c"));
    assert_eq!(
        (b.created_at, b.signs_from, b.max_jwt_ttl_seconds),
        (first, Some(now), 300)
    );
    assert_eq!(
        (
            c.created_at,
            c.signs_from,
            c.signed_until,
            c.unpublished_at,
            c.max_jwt_ttl_seconds
        ),
        (now, None, None, None, 0)
    );
    // `a` is unpublished after 317 s (300 s JWT TTL, 5 s leeway, 2 s staleness, 10 s clock skew).
    // It is then retained for as long as a session may be idle, which is uncapped here.
    assert_eq!(
        (a.signed_until, a.unpublished_at),
        (Some(now), Some(now.plus_ms(317_000)))
    );
    assert_eq!(a.retires_at, Some(now.plus_ms(317_000 + 30 * DAY)));
}

#[test]
fn a_forced_rotation_does_not_wait() {
    let mut world = formed(|_| ());
    assert_eq!(world.rotate(true, "c").outcome, Outcome::Done(()));
    assert_eq!(
        world.states(),
        [("a", "verifying"), ("b", "signing"), ("c", "next")]
    );
}

/// Two nodes become leader within seconds of each other, and both propose a rotation.
#[test]
fn two_leaders_cannot_rotate_twice() {
    let mut world = formed(|_| ());
    world.wait(DAY);
    let seen = world.keyring().generation;
    let propose = |next| {
        Command::RotateSigningKey(RotateSigningKey {
            generation: seen,
            force: false,
            next: key(next, SigningKeyState::Next(())),
        })
    };
    assert_eq!(world.run(propose("c")), Outcome::Done(()));
    assert_eq!(refused(world.run(propose("d"))), Refusal::KeyringChanged(2));
    let forced = Command::RotateSigningKey(RotateSigningKey {
        generation: seen,
        force: true,
        next: key("d", SigningKeyState::Next(())),
    });
    assert_eq!(
        refused(world.run(forced)),
        Refusal::KeyringChanged(2),
        "nor by force"
    );
    assert_eq!(
        world.states(),
        [("a", "verifying"), ("b", "signing"), ("c", "next")]
    );
}

#[test]
fn kid_cannot_be_used_twice() {
    let mut world = formed(|_| ());
    for taken in ["a", "b"] {
        assert_eq!(
            refused(world.rotate(true, taken).outcome),
            Refusal::Taken(())
        );
        assert_eq!(
            refused(world.withdraw("a", taken).outcome),
            Refusal::Taken(())
        );
    }
    assert_eq!(world.states(), [("a", "signing"), ("b", "next")]);
}

#[test]
fn next_key_replaces_a_withdrawn_signing_key() {
    let mut world = formed(|_| ());
    world.wait(SECOND);
    let withdrawn = world.withdraw("a", "c");
    assert_eq!(withdrawn.outcome, Outcome::Done(()));
    assert_eq!(
        reported(&withdrawn),
        [Revocation::new(
            RevocationScope::Key(SigningKeyScope {
                kid: "a".to_owned()
            }),
            Some("leaked".to_owned())
        )]
    );
    assert_eq!(
        (withdrawn.events.len(), &withdrawn.events[0]),
        (2, &Event::SigningKeys),
        "told first: the revocation moves a client of the feed"
    );
    assert_eq!(
        world.states(),
        [("a", "withdrawn"), ("b", "signing"), ("c", "next")]
    );
    let now = world.now;
    assert_eq!(
        (
            world.key("a").signed_until,
            world.key("b").signs_from,
            world.key("c").created_at
        ),
        (Some(now), Some(now), now)
    );
    assert!(
        !world.keyring().verifies("a") && world.keyring().published().all(|key| key.kid != "a")
    );
    let kept = world.state.revocations_after(0, u64::MAX, 10);
    assert_eq!(
        (kept.len(), kept[0].index, kept[0].until),
        (1, withdrawn.index, now.plus_ms(317_000))
    );
}

#[test]
fn withdrawn_verifying_key_is_not_replaced() {
    let mut world = formed(|_| ());
    world.withdraw("b", "c");
    assert_eq!(
        world.states(),
        [("a", "signing"), ("b", "withdrawn"), ("c", "next")]
    );
    assert_eq!(
        refused(world.rotate(false, "d").outcome),
        Refusal::NextKeyTooYoung(world.now.plus_ms(DAY)),
        "the new one has its own lead time"
    );
    world.rotate(true, "d");
    let withdrawn = world.withdraw("a", "e");
    assert_eq!(
        (withdrawn.outcome.clone(), reported(&withdrawn).len()),
        (Outcome::Done(()), 1)
    );
    assert_eq!(
        world.states(),
        [
            ("a", "withdrawn"),
            ("b", "withdrawn"),
            ("c", "signing"),
            ("d", "next")
        ]
    );
}

#[test]
fn withdrawing_an_ended_key_changes_nothing() {
    let mut world = formed(|_| ());
    world.withdraw("a", "c");
    let (digest, floor) = (
        world.keyring().clone(),
        world.state.revocations_after(0, u64::MAX, 10).len(),
    );
    // The stale generation is ignored because the key is already withdrawn.
    let again = Command::WithdrawSigningKey(WithdrawSigningKey {
        generation: 1,
        kid: "a".to_owned(),
        next: key("d", SigningKeyState::Next(())),
        reason: None,
    });
    let again = world.apply(again);
    assert_eq!((again.outcome, again.events), (Outcome::Done(()), vec![]));
    assert_eq!(
        (
            world.keyring().clone(),
            world.state.revocations_after(0, u64::MAX, 10).len()
        ),
        (digest, floor)
    );
    assert_eq!(
        refused(world.withdraw("z", "d").outcome),
        Refusal::UnknownSigningKey(())
    );
    let stale = Command::WithdrawSigningKey(WithdrawSigningKey {
        generation: 1,
        kid: "b".to_owned(),
        next: key("d", SigningKeyState::Next(())),
        reason: None,
    });
    assert_eq!(refused(world.run(stale)), Refusal::KeyringChanged(2));
}

#[test]
fn key_is_first_unpublished_and_then_retired() {
    let mut world =
        formed(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Within(Some(HOUR)));
    world.rotate(true, "c");
    let (unpublished, retires) = (
        world.key("a").unpublished_at.expect("set"),
        world.key("a").retires_at.expect("set"),
    );
    assert_eq!(retires, unpublished.plus_ms(HOUR));
    let published = |world: &World| {
        world
            .keyring()
            .published()
            .map(|key| key.kid.clone())
            .collect::<Vec<_>>()
    };

    world.now = Timestamp(unpublished.0 - 1);
    assert!(!world.state.retirement_due(world.now));
    assert_eq!(
        (world.retire().outcome, world.keyring().generation),
        (Outcome::Count(0), 2)
    );
    assert_eq!(published(&world), ["a", "b", "c"]);

    world.now = unpublished;
    assert!(world.state.retirement_due(world.now));
    let retired = world.retire();
    assert_eq!(
        (retired.outcome, retired.events, world.keyring().generation),
        (Outcome::Done(()), vec![Event::SigningKeys], 3)
    );
    assert_eq!(published(&world), ["b", "c"]);
    assert!(
        world.keyring().verifies("a"),
        "what has expired can still be exchanged"
    );
    assert!(!world.state.retirement_due(Timestamp(retires.0 - 1)));

    world.now = retires;
    world.retire();
    assert_eq!(
        world.states(),
        [("a", "retired"), ("b", "signing"), ("c", "next")]
    );
    assert!(!world.keyring().verifies("a") && !world.state.retirement_due(Timestamp(u64::MAX)));
    let stale = Command::RetireSigningKeys(RetireSigningKeys { generation: 1 });
    assert_eq!(refused(world.run(stale)), Refusal::KeyringChanged(4));
}

#[test]
fn key_past_both_times_retires_at_once() {
    let mut world = formed(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Off(()));
    world.rotate(true, "c");
    world.wait(HOUR);
    world.retire();
    assert_eq!(world.states()[0], ("a", "retired"));
}

#[test]
fn key_is_kept_for_the_exchange_window() {
    let window = |change: fn(&mut Policy)| {
        let mut world = formed(change);
        world.rotate(true, "c");
        let key = world.key("a");
        key.retires_at
            .expect("set")
            .ms_since(key.unpublished_at.expect("set"))
    };
    assert_eq!(
        window(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Off(())),
        0
    );
    assert_eq!(
        window(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Within(Some(MINUTE))),
        MINUTE
    );
    assert_eq!(
        window(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::On(())),
        30 * DAY
    );
    assert_eq!(
        window(|policy| policy.idle_timeout_max_ms = Some(MINUTE)),
        HOUR,
        "a session without an idle time-out has an hour"
    );
    assert_eq!(
        window(|policy| policy.idle_timeout_max_ms = Some(5 * HOUR)),
        5 * HOUR
    );
    assert_eq!(
        window(|_| ()),
        30 * DAY,
        "an idle time-out without a cap is as long as a session"
    );
}

#[test]
fn number_of_keys_is_limited() {
    let mut world = formed(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Off(()));
    for n in 2..KEYS_IN_USE_MAX {
        assert_eq!(
            world.rotate(true, &format!("k{n}")).outcome,
            Outcome::Done(())
        );
    }
    assert_eq!(
        refused(world.rotate(true, "more").outcome),
        Refusal::Overloaded(StateLimit::SigningKeys),
        "their JWTs are alive"
    );
    // An emergency withdrawal succeeds even when the keyring is full.
    let signer = world.keyring().signing().expect("a signer").kid.clone();
    assert_eq!(
        world.withdraw(&signer, "emergency").outcome,
        Outcome::Done(())
    );
    world.wait(DAY);
    world.retire();
    assert_eq!(world.keyring().keys.len(), 2 + KEYS_ENDED_MAX);
    assert_eq!(world.keyring().get("a"), None, "the oldest are forgotten");
    assert!(world.keyring().get(&signer).is_some());
    for n in 0..100 {
        let next = world.keyring().next().expect("a next key").kid.clone();
        assert_eq!(
            world.withdraw(&next, &format!("n{n}")).outcome,
            Outcome::Done(())
        );
    }
    assert_eq!(world.keyring().keys.len(), 2 + KEYS_ENDED_MAX);
}

/// With a one-month exchange window, hourly rotation would otherwise need hundreds of keys.
#[test]
fn rotation_goes_on_when_the_keyring_is_full() {
    let mut world = formed(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::On(()));
    for n in 0..2 * KEYS_IN_USE_MAX {
        world.wait(HOUR);
        assert_eq!(
            world.rotate(true, &format!("k{n}")).outcome,
            Outcome::Done(()),
            "{n}"
        );
    }
    let verify = world
        .keyring()
        .keys
        .iter()
        .filter(|key| world.keyring().verifies(&key.kid))
        .count();
    assert_eq!(verify, KEYS_IN_USE_MAX);
}

#[test]
fn rotation_is_due_when_both_keys_are_ready() {
    let mut world = formed(|policy| policy.key_rotation_ms = 30 * DAY);
    let first = world.now;
    let due = |world: &World, ms| world.state.rotation_due(first.plus_ms(ms));
    assert!(!due(&world, 30 * DAY - 1) && due(&world, 30 * DAY));
    world.wait(30 * DAY - HOUR);
    world.withdraw("b", "c");
    assert!(
        !due(&world, 30 * DAY) && !due(&world, 31 * DAY - HOUR - 1),
        "the replaced next key is too young yet"
    );
    assert!(due(&world, 31 * DAY - HOUR));
    world.now = first.plus_ms(31 * DAY);
    world.rotate(false, "d");
    assert!(
        !due(&world, 60 * DAY) && due(&world, 61 * DAY),
        "the period is the signer's own"
    );
}

#[test]
fn repeated_rotation_returns_the_first_outcome() {
    let mut world = formed(|_| ());
    let request = world.request(Command::RotateSigningKey(RotateSigningKey {
        generation: 1,
        force: true,
        next: key("c", SigningKeyState::Next(())),
    }));
    let first = world.apply_request(request.clone());
    let again = world.apply_request(request);
    assert_eq!(
        (again.outcome, again.index),
        (Outcome::Done(()), first.index)
    );
    assert_eq!(world.keyring().generation, 2);
}

/// Evictions and withdrawals are retained like all other revocations, so the feed can report them
/// after a restart too.
#[test]
fn withdrawal_is_retained_with_other_revocations() {
    let mut world = formed(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::EvictOldest(()),
        })
    });
    world.start("ada", 1);
    world.start("ada", 2);
    world.withdraw("b", "c");
    let scopes: Vec<u8> = world
        .state
        .revocations_after(0, u64::MAX, 10)
        .iter()
        .flat_map(|entry| &entry.revocations)
        .map(|it| it.scope.tag())
        .collect();
    assert_eq!(scopes, [1, 4]);
}
