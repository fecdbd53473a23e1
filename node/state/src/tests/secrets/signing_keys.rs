//! Signing keys: rotation, withdrawal and retirement.

use crate::tests::*;
use crate::{INACTIVE_KEYS_MAX, KEYS_IN_USE_MAX};
use curfew_model::command::{RetireSigningKeys, RotateSigningKey, WithdrawSigningKey};
use curfew_model::domain::{
    Alg, LimitMode, RefreshByExpiredJwt, RevocationScope, SessionLimit, SigningKeyRecord,
    SigningKeyScope, SigningKeyState, WrappedSigningKey,
};

/// Builds a proposed key. Its timestamps are deliberately wrong because `apply` must replace them.
fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256,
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
fn setup(configure: impl FnOnce(&mut Policy)) -> TestEnv {
    let mut policy = Policy::default();
    configure(&mut policy);
    let Command::Init(defaults) = init(policy) else {
        unreachable!()
    };
    let keyring = Keyring {
        generation: 1,
        keys: vec![
            key("a", SigningKeyState::Signing),
            key("b", SigningKeyState::Next),
        ],
    };
    let mut env = TestEnv::uninitialized();
    assert_eq!(
        env.run(Command::Init(Init {
            keyring,
            ..defaults
        })),
        Outcome::Done
    );
    env
}

impl TestEnv {
    fn keyring(&self) -> &Keyring {
        self.state.keyring()
    }

    fn key(&self, kid: &str) -> &SigningKeyRecord {
        self.keyring().get(kid).expect("the key is on the keyring")
    }

    fn key_states(&self) -> Vec<(&str, &'static str)> {
        self.keyring()
            .keys
            .iter()
            .map(|key| (&*key.kid, key.state.name()))
            .collect()
    }

    fn rotate(&mut self, force: bool, next: &str) -> ApplyResult {
        let generation = self.keyring().generation;
        self.apply(Command::RotateSigningKey(RotateSigningKey {
            generation,
            force,
            next: key(next, SigningKeyState::Retired),
        }))
    }

    fn withdraw(&mut self, kid: &str, next: &str) -> ApplyResult {
        self.apply(self.withdraw_command(kid, next))
    }

    fn withdraw_command(&self, kid: &str, next: &str) -> Command {
        let generation = self.keyring().generation;
        let next = key(next, SigningKeyState::Signing);
        Command::WithdrawSigningKey(WithdrawSigningKey {
            generation,
            kid: kid.to_owned(),
            next,
            reason: Some("leaked".to_owned()),
        })
    }

    fn retire(&mut self) -> ApplyResult {
        let generation = self.keyring().generation;
        self.apply(Command::RetireSigningKeys(RetireSigningKeys { generation }))
    }
}

#[test]
fn initial_keys_are_stamped_with_cluster_time() {
    let env = setup(|_| ());
    let a = env.key("a");
    let b = env.key("b");
    assert_eq!(
        (a.state, a.created_at, a.signs_from),
        (SigningKeyState::Signing, env.now, Some(env.now))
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
        (SigningKeyState::Next, env.now, None, 0)
    );
}

#[test]
fn rotation_waits_for_next_key_lead_time() {
    let mut env = setup(|_| ());
    let created_at = env.now;
    env.advance(DAY - 1);
    assert_eq!(
        expect_rejection(env.rotate(false, "c").outcome),
        Rejection::NextKeyTooYoung(created_at.plus_ms(DAY))
    );
    assert_eq!(env.keyring().generation, 1, "a rejection changes nothing");
    env.advance(1);
    let result = env.rotate(false, "c");
    assert_eq!(
        (result.outcome, result.events),
        (Outcome::Done, vec![Event::SigningKeys])
    );
    assert_eq!(
        env.key_states(),
        [("a", "verifying"), ("b", "signing"), ("c", "next")]
    );
    assert_eq!(env.keyring().generation, 2);
    let now = env.now;
    let a = env.key("a");
    let b = env.key("b");
    let c = env.key("c");
    assert_eq!(
        (b.created_at, b.signs_from, b.max_jwt_ttl_seconds),
        (created_at, Some(now), 300)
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
fn forced_rotation_skips_lead_time() {
    let mut env = setup(|_| ());
    assert_eq!(env.rotate(true, "c").outcome, Outcome::Done);
    assert_eq!(
        env.key_states(),
        [("a", "verifying"), ("b", "signing"), ("c", "next")]
    );
}

/// Two nodes become leader within seconds of each other, and both propose a rotation.
#[test]
fn two_leaders_cannot_rotate_twice() {
    let mut env = setup(|_| ());
    env.advance(DAY);
    let initial_generation = env.keyring().generation;
    let propose = |next| {
        Command::RotateSigningKey(RotateSigningKey {
            generation: initial_generation,
            force: false,
            next: key(next, SigningKeyState::Next),
        })
    };
    assert_eq!(env.run(propose("c")), Outcome::Done);
    assert_eq!(
        expect_rejection(env.run(propose("d"))),
        Rejection::KeyringChanged(2)
    );
    let forced = Command::RotateSigningKey(RotateSigningKey {
        generation: initial_generation,
        force: true,
        next: key("d", SigningKeyState::Next),
    });
    assert_eq!(
        expect_rejection(env.run(forced)),
        Rejection::KeyringChanged(2),
        "a forced rotation is also rejected"
    );
    assert_eq!(
        env.key_states(),
        [("a", "verifying"), ("b", "signing"), ("c", "next")]
    );
}

#[test]
fn kid_cannot_be_used_twice() {
    let mut env = setup(|_| ());
    for existing_kid in ["a", "b"] {
        assert_eq!(
            expect_rejection(env.rotate(true, existing_kid).outcome),
            Rejection::AlreadyInUse
        );
        assert_eq!(
            expect_rejection(env.withdraw("a", existing_kid).outcome),
            Rejection::AlreadyInUse
        );
    }
    assert_eq!(env.key_states(), [("a", "signing"), ("b", "next")]);
}

#[test]
fn next_key_replaces_a_withdrawn_signing_key() {
    let mut env = setup(|_| ());
    env.advance(SECOND);
    let result = env.withdraw("a", "c");
    assert_eq!(result.outcome, Outcome::Done);
    assert_eq!(
        published_revocations(&result),
        [Revocation::new(
            RevocationScope::Key(SigningKeyScope {
                kid: "a".to_owned()
            }),
            Some("leaked".to_owned())
        )]
    );
    assert_eq!(
        (result.events.len(), &result.events[0]),
        (2, &Event::SigningKeys),
        "keys must be sent before the revocation advances the feed position"
    );
    assert_eq!(
        env.key_states(),
        [("a", "withdrawn"), ("b", "signing"), ("c", "next")]
    );
    let now = env.now;
    assert_eq!(
        (
            env.key("a").signed_until,
            env.key("b").signs_from,
            env.key("c").created_at
        ),
        (Some(now), Some(now), now)
    );
    assert!(!env.keyring().can_verify("a") && env.keyring().published().all(|key| key.kid != "a"));
    let retained = env.state.revocations_after(0, u64::MAX, 10);
    assert_eq!(
        (retained.len(), retained[0].index, retained[0].until),
        (1, result.index, now.plus_ms(317_000))
    );
}

#[test]
fn withdrawn_verifying_key_is_not_replaced() {
    let mut env = setup(|_| ());
    env.withdraw("b", "c");
    assert_eq!(
        env.key_states(),
        [("a", "signing"), ("b", "withdrawn"), ("c", "next")]
    );
    assert_eq!(
        expect_rejection(env.rotate(false, "d").outcome),
        Rejection::NextKeyTooYoung(env.now.plus_ms(DAY)),
        "the replacement key has its own lead time"
    );
    env.rotate(true, "d");
    let result = env.withdraw("a", "e");
    assert_eq!(
        (result.outcome.clone(), published_revocations(&result).len()),
        (Outcome::Done, 1)
    );
    assert_eq!(
        env.key_states(),
        [
            ("a", "withdrawn"),
            ("b", "withdrawn"),
            ("c", "signing"),
            ("d", "next")
        ]
    );
}

#[test]
fn withdrawal_can_use_the_revocation_reserve() {
    let mut env = setup(|_| ());
    env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
    env.state.indexes.usage.simulate_revocations(
        UserGroup::COMMON,
        crate::limits::EMERGENCY_REVOCATIONS_MAX - 1,
    );
    assert_eq!(env.withdraw("a", "c").outcome, Outcome::Done);
    let rejection = expect_rejection(env.withdraw("b", "d").outcome);
    assert_eq!(rejection, Rejection::Overloaded(StateLimit::Revocations));
}

#[test]
fn withdrawing_key_twice_is_no_op() {
    let mut env = setup(|_| ());
    let [command, stale] = ["a", "b"].map(|kid| env.withdraw_command(kid, "d"));
    env.withdraw("a", "c");
    let keyring = env.keyring().clone();
    let revocation_count = env.state.revocations_after(0, u64::MAX, 10).len();
    // The outdated `generation` causes no error, because the key is already withdrawn.
    let result = env.apply(command);
    assert_eq!((result.outcome, result.events), (Outcome::Done, vec![]));
    assert_eq!(
        (
            env.keyring().clone(),
            env.state.revocations_after(0, u64::MAX, 10).len()
        ),
        (keyring, revocation_count)
    );
    assert_eq!(
        expect_rejection(env.withdraw("z", "d").outcome),
        Rejection::UnknownSigningKey
    );
    assert_eq!(
        expect_rejection(env.run(stale)),
        Rejection::KeyringChanged(2)
    );
}

#[test]
fn key_is_first_unpublished_and_then_retired() {
    let mut env =
        setup(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Within(Some(HOUR)));
    env.rotate(true, "c");
    let unpublished_at = env.key("a").unpublished_at.expect("set");
    let retires_at = env.key("a").retires_at.expect("set");
    assert_eq!(retires_at, unpublished_at.plus_ms(HOUR));
    let published_kids = |env: &TestEnv| {
        env.keyring()
            .published()
            .map(|key| key.kid.clone())
            .collect::<Vec<_>>()
    };

    env.now = Timestamp(unpublished_at.0 - 1);
    assert!(!env.state.is_retirement_due(env.now));
    assert_eq!(
        (env.retire().outcome, env.keyring().generation),
        (Outcome::Count(0), 2)
    );
    assert_eq!(published_kids(&env), ["a", "b", "c"]);

    env.now = unpublished_at;
    assert!(env.state.is_retirement_due(env.now));
    let result = env.retire();
    assert_eq!(
        (result.outcome, result.events, env.keyring().generation),
        (Outcome::Done, vec![Event::SigningKeys], 3)
    );
    assert_eq!(published_kids(&env), ["b", "c"]);
    assert!(
        env.keyring().can_verify("a"),
        "expired JWTs can still be exchanged"
    );
    assert!(!env.state.is_retirement_due(Timestamp(retires_at.0 - 1)));

    env.now = retires_at;
    env.retire();
    assert_eq!(
        env.key_states(),
        [("a", "retired"), ("b", "signing"), ("c", "next")]
    );
    assert!(!env.keyring().can_verify("a") && !env.state.is_retirement_due(Timestamp(u64::MAX)));
    let stale = Command::RetireSigningKeys(RetireSigningKeys { generation: 1 });
    assert_eq!(
        expect_rejection(env.run(stale)),
        Rejection::KeyringChanged(4)
    );
}

#[test]
fn overdue_key_is_unpublished_and_retired_in_one_step() {
    let mut env = setup(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Off);
    env.rotate(true, "c");
    env.advance(HOUR);
    env.retire();
    assert_eq!(env.key_states()[0], ("a", "retired"));
}

#[test]
fn key_is_retained_while_expired_jwts_can_be_exchanged() {
    let window = |change: fn(&mut Policy)| {
        let mut env = setup(change);
        env.rotate(true, "c");
        let key = env.key("a");
        key.retires_at
            .expect("set")
            .ms_since(key.unpublished_at.expect("set"))
    };
    assert_eq!(
        window(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Off),
        0
    );
    assert_eq!(
        window(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Within(Some(MINUTE))),
        MINUTE
    );
    assert_eq!(
        window(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::On),
        30 * DAY
    );
    assert_eq!(
        window(|policy| policy.idle_timeout_max_ms = Some(MINUTE)),
        HOUR,
        "the window is one hour for sessions without an idle timeout"
    );
    assert_eq!(
        window(|policy| policy.idle_timeout_max_ms = Some(5 * HOUR)),
        5 * HOUR
    );
    assert_eq!(
        window(|_| ()),
        30 * DAY,
        "an uncapped idle timeout can be as long as the session TTL"
    );
}

#[test]
fn number_of_keys_is_limited() {
    let mut env = setup(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::Off);
    for n in 2..KEYS_IN_USE_MAX {
        assert_eq!(env.rotate(true, &format!("k{n}")).outcome, Outcome::Done);
    }
    assert_eq!(
        expect_rejection(env.rotate(true, "more").outcome),
        Rejection::Overloaded(StateLimit::SigningKeys),
        "every key may still have valid JWTs"
    );
    // An emergency withdrawal succeeds even when the keyring is full.
    let signer = env.keyring().signing().expect("a signer").kid.clone();
    assert_eq!(env.withdraw(&signer, "emergency").outcome, Outcome::Done);
    env.advance(DAY);
    env.retire();
    assert_eq!(env.keyring().keys.len(), 2 + INACTIVE_KEYS_MAX);
    assert_eq!(env.keyring().get("a"), None, "the oldest keys are pruned");
    assert!(env.keyring().get(&signer).is_some());
    for n in 0..100 {
        let next = env.keyring().next().expect("a next key").kid.clone();
        assert_eq!(env.withdraw(&next, &format!("n{n}")).outcome, Outcome::Done);
    }
    assert_eq!(env.keyring().keys.len(), 2 + INACTIVE_KEYS_MAX);
}

/// Expired JWTs can be exchanged for a month, so hourly rotation could accumulate hundreds of keys.
#[test]
fn rotation_continues_when_keyring_is_full() {
    let mut env = setup(|policy| policy.refresh_by_expired_jwt = RefreshByExpiredJwt::On);
    for n in 0..2 * KEYS_IN_USE_MAX {
        env.advance(HOUR);
        assert_eq!(
            env.rotate(true, &format!("k{n}")).outcome,
            Outcome::Done,
            "{n}"
        );
    }
    let verifying_count = env
        .keyring()
        .keys
        .iter()
        .filter(|key| env.keyring().can_verify(&key.kid))
        .count();
    assert_eq!(verifying_count, KEYS_IN_USE_MAX);
}

#[test]
fn rotation_is_due_when_both_keys_are_ready() {
    let mut env = setup(|policy| policy.key_rotation_ms = 30 * DAY);
    let created_at = env.now;
    let is_due = |env: &TestEnv, ms| env.state.is_rotation_due(created_at.plus_ms(ms));
    assert!(!is_due(&env, 30 * DAY - 1) && is_due(&env, 30 * DAY));
    env.advance(30 * DAY - HOUR);
    env.withdraw("b", "c");
    assert!(
        !is_due(&env, 30 * DAY) && !is_due(&env, 31 * DAY - HOUR - 1),
        "the replacement next key is not ready yet"
    );
    assert!(is_due(&env, 31 * DAY - HOUR));
    env.now = created_at.plus_ms(31 * DAY);
    env.rotate(false, "d");
    assert!(
        !is_due(&env, 60 * DAY) && is_due(&env, 61 * DAY),
        "the period starts when the key begins signing"
    );
}

#[test]
fn retried_rotation_returns_original_outcome() {
    let mut env = setup(|_| ());
    let request = env.request(Command::RotateSigningKey(RotateSigningKey {
        generation: 1,
        force: true,
        next: key("c", SigningKeyState::Next),
    }));
    let first = env.apply_request(request.clone());
    let retry = env.apply_request(request);
    assert_eq!((retry.outcome, retry.index), (Outcome::Done, first.index));
    assert_eq!(env.keyring().generation, 2);
}

/// Evictions and withdrawals are retained like all other revocations, so the feed can report them
/// after a restart too.
#[test]
fn withdrawal_is_retained_with_other_revocations() {
    let mut env = setup(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 1,
            mode: LimitMode::EvictOldest,
        })
    });
    env.start("ada", 1);
    env.start("ada", 2);
    env.withdraw("b", "c");
    let scopes: Vec<u8> = env
        .state
        .revocations_after(0, u64::MAX, 10)
        .iter()
        .flat_map(|entry| &entry.revocations)
        .map(|revocation| revocation.scope.tag())
        .collect();
    assert_eq!(scopes, [1, 4]);
}
