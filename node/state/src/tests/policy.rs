//! Policy changes: what applies immediately, what applies to existing sessions at their next
//! extension, and which bounds of earlier policies remain in effect.

use super::*;
use crate::AUDIT_ENTRIES_MAX;
use curfew_model::command::{Extend, SetIssuer, SetJwtTyp, SetPolicy, SetSettings};
use curfew_model::domain::JwtTyp;
use curfew_model::domain::{
    Alg, LimitMode, SessionLimit, SigningKeyRecord, SigningKeyState, WrappedSigningKey,
};

fn key(kid: &str, alg: Alg, state: SigningKeyState) -> SigningKeyRecord {
    let is_signing = matches!(state, SigningKeyState::Signing);
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg,
        state,
        created_at: Timestamp(1),
        signs_from: is_signing.then_some(Timestamp(1)),
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: if is_signing { 300 } else { 0 },
        public: vec![4; 65],
        wrapped: WrappedSigningKey {
            secret_id: [0; 8],
            nonce: [0; 12],
            ciphertext: vec![1],
        },
    }
}

/// Creates a cluster with a signing key and a next key.
fn setup() -> TestEnv {
    let mut env = TestEnv::uninitialized();
    let keys = vec![
        key("one", Alg::Es256, SigningKeyState::Signing),
        key("two", Alg::Es256, SigningKeyState::Next),
    ];
    let Command::Init(init) = init(Policy::default()) else {
        unreachable!("expected an Init command")
    };
    assert_eq!(
        env.run(Command::Init(Init {
            keyring: Keyring {
                generation: 1,
                keys
            },
            ..init
        })),
        Outcome::Done
    );
    env
}

impl TestEnv {
    fn policy_version(&self) -> u64 {
        self.state.active_policy().version
    }

    fn change_policy(&mut self, change: impl FnOnce(&mut Policy)) -> ApplyResult {
        let mut policy = Policy::clone(self.state.policy());
        change(&mut policy);
        self.apply(Command::SetPolicy(SetPolicy {
            expected_version: self.policy_version(),
            policy,
            next: None,
        }))
    }

    /// Applies an entry that changes only the cluster time.
    fn commit_time(&mut self) {
        self.run(Command::Touch(Touch { seen: Vec::new() }));
    }

    fn extend(&mut self, n: u8, ttl_ms: u64) -> Outcome {
        self.run(Command::Extend(Extend {
            session_id: id(n),
            ttl_ms,
        }))
    }
}

#[test]
fn update_based_on_stale_policy_version_is_rejected() {
    let mut env = setup();
    env.advance(SECOND);
    let result = env.change_policy(|policy| policy.jwt_ttl_seconds = 60);
    assert_eq!(
        (result.outcome, result.events),
        (
            Outcome::Done,
            vec![Event::Policy {
                max_staleness_ms: Policy::default().max_staleness_ms
            }]
        )
    );
    let active = env.state.active_policy();
    assert_eq!(
        (active.version, active.since, active.policy.jwt_ttl_seconds),
        (2, env.now, 60)
    );
    env.commit_time();
    let stale_update = SetPolicy {
        expected_version: 1,
        policy: Policy::default(),
        next: None,
    };
    let digest = env.state.digest();
    assert_eq!(
        expect_rejection(env.run(Command::SetPolicy(stale_update))),
        Rejection::PolicyChanged(2)
    );
    assert_eq!((env.state.digest(), env.policy_version()), (digest, 2));
}

#[test]
fn setting_identical_policy_is_no_op() {
    let mut env = setup();
    let result = env.change_policy(|_| ());
    assert_eq!(
        (result.outcome, result.events, env.policy_version()),
        (Outcome::Done, Vec::new(), 1)
    );
}

#[test]
fn retried_command_changes_policy_once() {
    let mut env = setup();
    let policy = Policy {
        jwt_ttl_seconds: 60,
        ..Policy::default()
    };
    let request = env.request(Command::SetPolicy(SetPolicy {
        expected_version: 1,
        policy,
        next: None,
    }));
    let first = env.apply_request(request.clone());
    env.advance(SECOND);
    let retry = env.apply_request(request);
    assert_eq!(
        (retry.index, retry.outcome, env.policy_version()),
        (first.index, Outcome::Done, 2)
    );
}

#[test]
fn new_algorithm_replaces_only_the_next_key() {
    let mut env = setup();
    env.advance(SECOND);
    let rs256 = Policy {
        jwt_alg: Alg::Rs256,
        ..Policy::default()
    };
    let set = |next| {
        Command::SetPolicy(SetPolicy {
            expected_version: 1,
            policy: rs256.clone(),
            next,
        })
    };
    env.commit_time();
    let digest = env.state.digest();
    for invalid_key in [
        None,
        Some(key("three", Alg::Es256, SigningKeyState::Next)),
        Some(key("one", Alg::Rs256, SigningKeyState::Next)),
    ] {
        assert_eq!(
            expect_rejection(env.run(set(invalid_key))),
            Rejection::KeyringChanged(1)
        );
    }
    assert_eq!((env.policy_version(), env.state.digest()), (1, digest));
    let result = env.apply(set(Some(key(
        "three",
        Alg::Rs256,
        SigningKeyState::Signing,
    ))));
    assert_eq!(
        (result.outcome, result.events),
        (
            Outcome::Done,
            vec![
                Event::SigningKeys,
                Event::Policy {
                    max_staleness_ms: Policy::default().max_staleness_ms
                }
            ]
        )
    );
    let keyring = env.state.keyring();
    let kids: Vec<_> = keyring
        .keys
        .iter()
        .map(|key| (key.kid.as_str(), key.state))
        .collect();
    assert_eq!(
        kids,
        [
            ("one", SigningKeyState::Signing),
            ("three", SigningKeyState::Next)
        ]
    );
    assert_eq!(
        (
            keyring.generation,
            keyring.keys[1].created_at,
            keyring.keys[1].signs_from
        ),
        (2, env.now, None)
    );
}

#[test]
fn revocation_outlives_jwts_of_earlier_policies() {
    let mut env = setup();
    env.change_policy(|policy| policy.jwt_ttl_seconds = 3_600);
    env.start("ann", 1);
    env.start("ann", 2);
    env.advance(SECOND);
    env.change_policy(|policy| policy.jwt_ttl_seconds = 60);
    assert_eq!(
        env.state
            .keyring()
            .signing()
            .map(|key| key.max_jwt_ttl_seconds),
        Some(3_600)
    );
    env.run(revoke(Selector::SessionId(id(1))));
    let revoked_at = env.now;
    let retained = env.state.revocations_after(0, LogIndex::MAX, 10);
    assert_eq!(
        retained[0].until,
        revoked_at.plus_ms((3_600 + 5 + 2 + 10) * SECOND)
    );
    env.now = retained[0].until;
    env.delete_expired();
    assert_eq!(env.state.revocations_after(0, LogIndex::MAX, 10).len(), 1);
    env.advance(2 * SECOND + 1);
    env.delete_expired();
    assert!(env.state.revocations_after(0, LogIndex::MAX, 10).is_empty());
}

#[test]
fn revocation_retention_honors_previous_leeway_and_staleness() {
    let mut env = setup();
    env.change_policy(|policy| {
        policy.leeway_seconds = 30;
        policy.max_staleness_ms = 60_000;
    });
    env.advance(SECOND);
    env.change_policy(|policy| {
        policy.leeway_seconds = 0;
        policy.max_staleness_ms = 2_000;
    });
    let retention = |env: &TestEnv| env.state.revocation_retention_ms(env.now);
    assert_eq!(retention(&env), (300 + 30 + 60 + 10) * SECOND);
    env.advance(70 * SECOND);
    assert_eq!(
        retention(&env),
        (300 + 30 + 2 + 10) * SECOND,
        "the previous staleness limit no longer applies"
    );
    env.advance(HOUR);
    assert_eq!(retention(&env), (300 + 2 + 10) * SECOND);
}

#[test]
fn raising_leeway_extends_retention_of_existing_revocations() {
    let mut env = setup();
    env.change_policy(|policy| policy.leeway_seconds = 0);
    env.advance(HOUR);
    env.start("ann", 1);
    env.run(revoke(Selector::SessionId(id(1))));
    let until = env.state.revocations_after(0, LogIndex::MAX, 10)[0].until;
    env.change_policy(|policy| policy.leeway_seconds = 30);
    env.now = until.plus_ms(2 * SECOND + 1);
    env.delete_expired();
    assert_eq!(
        env.state.revocations_after(0, LogIndex::MAX, 10).len(),
        1,
        "the session's JWTs may be accepted for another 30 seconds"
    );
    env.advance(30 * SECOND);
    env.delete_expired();
    assert!(env.state.revocations_after(0, LogIndex::MAX, 10).is_empty());
}

#[test]
fn idle_cap_applies_at_the_next_extension() {
    let mut env = setup();
    env.start("ann", 1);
    env.run(Command::Start(Start {
        idle_timeout_ms: Some(2 * HOUR),
        ttl_ms: Some(DAY),
        ..start("ann", 2)
    }));
    env.change_policy(|policy| policy.idle_timeout_max_ms = Some(20 * MINUTE));
    env.advance(30 * MINUTE);
    assert!(env.is_active(1) && env.is_active(2));
    assert_eq!(
        (
            env.session(1).idle_timeout_ms,
            env.session(2).idle_timeout_ms
        ),
        (None, Some(2 * HOUR))
    );
    for n in [1, 2] {
        env.extend(n, HOUR);
        assert_eq!(
            env.session(n).idle_expires_at(),
            Some(env.now.plus_ms(20 * MINUTE))
        );
    }
    let new = env.start("ann", 3);
    assert_eq!(new.idle_timeout_ms, Some(20 * MINUTE));
    assert!(
        expect_rejection(env.run(Command::Start(Start {
            idle_timeout_ms: Some(HOUR),
            ..start("ann", 4)
        }))) == Rejection::AboveCap(20 * MINUTE)
    );
}

#[test]
fn lifetime_cap_applies_at_the_next_extension() {
    let mut env = setup();
    env.run(Command::Start(Start {
        ttl_ms: Some(30 * DAY),
        ..start("ann", 1)
    }));
    let original_expiry = env.session(1).expires_at;
    env.change_policy(|policy| {
        policy.session_ttl_ms = HOUR;
        policy.session_ttl_max_ms = HOUR;
    });
    assert_eq!(
        env.session(1).expires_at,
        original_expiry,
        "a policy change alone does not shorten sessions"
    );
    assert_eq!(
        expect_rejection(env.run(Command::Start(Start {
            ttl_ms: Some(DAY),
            ..start("ann", 2)
        }))),
        Rejection::AboveCap(HOUR)
    );
    env.advance(MINUTE);
    assert_eq!(
        expect_rejection(env.extend(1, HOUR + 1)),
        Rejection::AboveCap(HOUR)
    );
    env.extend(1, MINUTE);
    assert_eq!(env.session(1).expires_at, env.now.plus_ms(HOUR));
}

#[test]
fn no_jwt_outlives_a_shortened_session() {
    let mut env = setup();
    env.run(Command::Start(Start {
        ttl_ms: Some(DAY),
        ..start("ann", 1)
    }));
    env.change_policy(|policy| {
        policy.session_ttl_ms = MINUTE;
        policy.session_ttl_max_ms = MINUTE;
    });
    env.extend(1, MINUTE);
    assert_eq!(
        env.session(1).expires_at,
        env.now.plus_ms(300 * SECOND),
        "the session must outlive a JWT that was just issued"
    );
}

#[test]
fn session_limit_applies_at_the_next_start() {
    let mut env = setup();
    for n in 1..=6 {
        env.start("ann", n);
    }
    env.change_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 3,
            mode: LimitMode::Reject,
        })
    });
    assert_eq!(env.state.active_session_count(), 6);
    assert_eq!(
        expect_rejection(env.run(Command::Start(start("ann", 7)))),
        Rejection::SessionLimit(3)
    );
    env.change_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 3,
            mode: LimitMode::EvictOldest,
        })
    });
    env.start("ann", 7);
    let active: Vec<_> = (1..=7).filter(|n| env.is_active(*n)).collect();
    assert_eq!(active, [5, 6, 7]);
    env.change_policy(|policy| policy.sessions_max = 2);
    assert!(
        matches!(
            expect_rejection(env.run(Command::Start(start("bob", 8)))),
            Rejection::Overloaded(_)
        ),
        "tombstones are retained for a minute"
    );
}

#[test]
fn session_limit_ignores_expired_sessions() {
    let mut env = TestEnv::with_policy(|policy| policy.sessions_per_user = None);
    let bot_session = |n: u16, ttl_ms| Start {
        session_id: SessionId(
            [n.to_be_bytes(); 8]
                .concat()
                .try_into()
                .expect("sixteen bytes"),
        ),
        token: TokenHash(
            [n.to_be_bytes(); 16]
                .concat()
                .try_into()
                .expect("thirty-two bytes"),
        ),
        ttl_ms: Some(ttl_ms),
        ..start("bot", 0)
    };
    for n in 1..=1_500 {
        env.run(Command::Start(bot_session(n, SECOND)));
    }
    env.advance(SECOND);
    for n in 2_001..=2_003 {
        env.run(Command::Start(bot_session(n, HOUR)));
    }
    env.change_policy(|policy| {
        policy.sessions_per_user = Some(SessionLimit {
            max: 4,
            mode: LimitMode::EvictOldest,
        })
    });
    let revocations = published_revocations(&env.apply(Command::Start(bot_session(2_004, HOUR))));
    assert_eq!(revocations, [], "the limit has not been exceeded");
    assert_eq!(
        env.apply(Command::Start(bot_session(2_005, HOUR)))
            .events
            .len(),
        2,
        "the oldest session is evicted"
    );
}

#[test]
fn jwt_type_can_be_changed() {
    let mut env = TestEnv::new();
    assert_eq!(env.state.jwt_typ(), JwtTyp::AccessToken);
    let set = |expected_version, typ| {
        Command::SetJwtTyp(SetJwtTyp {
            expected_version,
            typ,
        })
    };
    let result = env.apply(set(1, JwtTyp::Plain));
    assert_eq!(
        (result.outcome, result.events),
        (Outcome::Done, vec![Event::SigningKeys])
    );
    assert_eq!(
        (env.state.jwt_typ(), env.state.active_policy().version),
        (JwtTyp::Plain, 2)
    );
    assert_eq!(
        env.run(set(1, JwtTyp::AccessToken)),
        Outcome::Rejected(Rejection::PolicyChanged(2))
    );
    assert!(env.apply(set(2, JwtTyp::Plain)).events.is_empty());
}

#[test]
fn multiple_settings_change_atomically() {
    let mut env = TestEnv::new();
    let settings = |expected_version, audit_entries_max| {
        Command::SetSettings(SetSettings {
            policy: SetPolicy {
                expected_version,
                policy: Policy {
                    leeway_seconds: 1,
                    ..Policy::default()
                },
                next: None,
            },
            issuer: Some("https://id.example".to_owned()),
            jwt_typ: Some(JwtTyp::Plain),
            audit_entries_max: Some(audit_entries_max),
            audit_retention_seconds: None,
        })
    };
    let before = env.state.digest();
    assert_eq!(
        expect_rejection(env.run(settings(1, AUDIT_ENTRIES_MAX + 1))),
        Rejection::AboveCap(AUDIT_ENTRIES_MAX)
    );
    assert_eq!(
        expect_rejection(env.run(settings(7, 5))),
        Rejection::PolicyChanged(1)
    );
    assert_eq!(
        env.state.digest(),
        before,
        "a rejected update must not modify the state"
    );
    assert_eq!(env.run(settings(1, 5)), Outcome::Done);
    let state = &env.state;
    assert_eq!(
        (
            state.issuer(),
            state.jwt_typ(),
            state.audit_chain().entries_max
        ),
        (Some("https://id.example"), JwtTyp::Plain, 5)
    );
    assert_eq!(
        (state.policy().leeway_seconds, state.active_policy().version),
        (1, 2)
    );
    assert_eq!(env.run(settings(2, 5)), Outcome::Done);
    assert_eq!(
        env.state.active_policy().version,
        2,
        "a no-op must not bump the version"
    );
}

#[test]
fn previous_issuers_are_retained() {
    let mut env = TestEnv::new();
    let mut set_issuer = |version, issuer: &str| {
        env.run(Command::SetIssuer(SetIssuer {
            expected_version: version,
            issuer: issuer.to_owned(),
        }))
    };
    assert_eq!(set_issuer(1, "https://one"), Outcome::Done);
    assert_eq!(
        set_issuer(1, "https://two"),
        Outcome::Rejected(Rejection::PolicyChanged(2))
    );
    assert_eq!(set_issuer(2, "https://two"), Outcome::Done);
    assert_eq!(set_issuer(3, "https://one"), Outcome::Done);
    assert_eq!(set_issuer(4, "https://one"), Outcome::Done);
    assert_eq!(env.state.issuer(), Some("https://one"));
    assert_eq!(
        env.state.previous_issuers().collect::<Vec<_>>(),
        ["https://curfew.test", "https://two"]
    );
    assert_eq!(
        env.state.active_policy().version,
        4,
        "a no-op must not bump the version"
    );
}

#[test]
fn policy_history_is_available_until_reload() {
    let mut env = setup();
    let before = env.index;
    for session_ttl_max_ms in [DAY, 2 * HOUR, 3 * DAY] {
        let policy = Policy {
            session_ttl_max_ms,
            session_ttl_ms: HOUR,
            ..Policy::clone(env.state.policy())
        };
        assert_eq!(
            env.run(Command::SetPolicy(SetPolicy {
                expected_version: env.policy_version(),
                policy,
                next: None
            })),
            Outcome::Done
        );
    }
    let lowest_ttl_cap = |state: &State, index| {
        Some(
            state
                .policies_after(index)?
                .map(|policy| policy.session_ttl_max_ms)
                .min(),
        )
    };
    assert_eq!(
        (
            lowest_ttl_cap(&env.state, before),
            lowest_ttl_cap(&env.state, env.index)
        ),
        (Some(Some(2 * HOUR)), Some(Some(3 * DAY)))
    );
    let mut loader = super::super::Loader::new();
    env.state
        .rows()
        .for_each(|(key, value)| loader.add_row(&key, &value).expect("a row"));
    let loaded = loader.finish(env.index).expect("a state");
    assert_eq!(
        (
            lowest_ttl_cap(&loaded, before),
            lowest_ttl_cap(&loaded, env.index)
        ),
        (None, Some(Some(3 * DAY)))
    );
}
