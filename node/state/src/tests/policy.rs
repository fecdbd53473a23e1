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
    let signs = matches!(state, SigningKeyState::Signing(()));
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg,
        state,
        created_at: Timestamp(1),
        signs_from: signs.then_some(Timestamp(1)),
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: if signs { 300 } else { 0 },
        public: vec![4; 65],
        wrapped: WrappedSigningKey {
            secret_id: [0; 8],
            nonce: [0; 12],
            ciphertext: vec![1],
        },
    }
}

/// Creates a cluster with a signing key and a next key.
fn world() -> World {
    let mut world = World::unformed();
    let keys = vec![
        key("one", Alg::Es256(()), SigningKeyState::Signing(())),
        key("two", Alg::Es256(()), SigningKeyState::Next(())),
    ];
    let Command::Init(init) = init(Policy::default()) else {
        unreachable!("it is an init")
    };
    assert_eq!(
        world.run(Command::Init(Init {
            keyring: Keyring {
                generation: 1,
                keys
            },
            ..init
        })),
        Outcome::Done(())
    );
    world
}

impl World {
    fn version(&self) -> u64 {
        self.state.policy_in_force().version
    }

    fn change_policy(&mut self, change: impl FnOnce(&mut Policy)) -> Applied {
        let mut policy = Policy::clone(self.state.policy());
        change(&mut policy);
        self.apply(Command::SetPolicy(SetPolicy {
            expected_version: self.version(),
            policy,
            next: None,
        }))
    }

    /// Applies an entry that changes only the cluster time.
    fn touch_time(&mut self) {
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
fn policy_from_an_old_version_is_refused() {
    let mut world = world();
    world.wait(SECOND);
    let applied = world.change_policy(|it| it.jwt_ttl_seconds = 60);
    assert_eq!(
        (applied.outcome, applied.events),
        (
            Outcome::Done(()),
            vec![Event::Policy {
                max_staleness_ms: Policy::default().max_staleness_ms
            }]
        )
    );
    let in_force = world.state.policy_in_force();
    assert_eq!(
        (
            in_force.version,
            in_force.since,
            in_force.policy.jwt_ttl_seconds
        ),
        (2, world.now, 60)
    );
    world.touch_time();
    let late = SetPolicy {
        expected_version: 1,
        policy: Policy::default(),
        next: None,
    };
    let digest = world.state.digest();
    assert_eq!(
        refused(world.run(Command::SetPolicy(late))),
        Refusal::PolicyChanged(2)
    );
    assert_eq!((world.state.digest(), world.version()), (digest, 2));
}

#[test]
fn the_same_policy_is_no_change() {
    let mut world = world();
    let applied = world.change_policy(|_| ());
    assert_eq!(
        (applied.outcome, applied.events, world.version()),
        (Outcome::Done(()), Vec::new(), 1)
    );
}

#[test]
fn repeated_command_changes_the_policy_once() {
    let mut world = world();
    let policy = Policy {
        jwt_ttl_seconds: 60,
        ..Policy::default()
    };
    let request = world.request(Command::SetPolicy(SetPolicy {
        expected_version: 1,
        policy,
        next: None,
    }));
    let first = world.apply_request(request.clone());
    world.wait(SECOND);
    let again = world.apply_request(request);
    assert_eq!(
        (again.index, again.outcome, world.version()),
        (first.index, Outcome::Done(()), 2)
    );
}

#[test]
fn new_algorithm_replaces_only_the_next_key() {
    let mut world = world();
    world.wait(SECOND);
    let rs256 = Policy {
        jwt_alg: Alg::Rs256(()),
        ..Policy::default()
    };
    let set = |next| {
        Command::SetPolicy(SetPolicy {
            expected_version: 1,
            policy: rs256.clone(),
            next,
        })
    };
    world.touch_time();
    let digest = world.state.digest();
    for wrong in [
        None,
        Some(key("three", Alg::Es256(()), SigningKeyState::Next(()))),
        Some(key("one", Alg::Rs256(()), SigningKeyState::Next(()))),
    ] {
        assert_eq!(refused(world.run(set(wrong))), Refusal::KeyringChanged(1));
    }
    assert_eq!((world.version(), world.state.digest()), (1, digest));
    let applied = world.apply(set(Some(key(
        "three",
        Alg::Rs256(()),
        SigningKeyState::Signing(()),
    ))));
    assert_eq!(
        (applied.outcome, applied.events),
        (
            Outcome::Done(()),
            vec![
                Event::SigningKeys,
                Event::Policy {
                    max_staleness_ms: Policy::default().max_staleness_ms
                }
            ]
        )
    );
    let keyring = world.state.keyring();
    let kids: Vec<_> = keyring
        .keys
        .iter()
        .map(|it| (it.kid.as_str(), it.state))
        .collect();
    assert_eq!(
        kids,
        [
            ("one", SigningKeyState::Signing(())),
            ("three", SigningKeyState::Next(()))
        ]
    );
    assert_eq!(
        (
            keyring.generation,
            keyring.keys[1].created_at,
            keyring.keys[1].signs_from
        ),
        (2, world.now, None)
    );
}

#[test]
fn revocation_outlives_jwts_of_earlier_policies() {
    let mut world = world();
    world.change_policy(|it| it.jwt_ttl_seconds = 3_600);
    world.start("ann", 1);
    world.start("ann", 2);
    world.wait(SECOND);
    world.change_policy(|it| it.jwt_ttl_seconds = 60);
    assert_eq!(
        world
            .state
            .keyring()
            .signing()
            .map(|it| it.max_jwt_ttl_seconds),
        Some(3_600)
    );
    world.run(revoke(Selector::SessionId(id(1))));
    let made = world.now;
    let retained = world.state.revocations_after(0, LogIndex::MAX, 10);
    assert_eq!(
        retained[0].until,
        made.plus_ms((3_600 + 5 + 2 + 10) * SECOND)
    );
    world.now = retained[0].until;
    world.trim();
    assert_eq!(world.state.revocations_after(0, LogIndex::MAX, 10).len(), 1);
    world.wait(2 * SECOND + 1);
    world.trim();
    assert!(
        world
            .state
            .revocations_after(0, LogIndex::MAX, 10)
            .is_empty()
    );
}

#[test]
fn lowered_leeway_or_staleness_still_counts_for_revocations() {
    let mut world = world();
    world.change_policy(|it| (it.leeway_seconds, it.max_staleness_ms) = (30, 60_000));
    world.wait(SECOND);
    world.change_policy(|it| (it.leeway_seconds, it.max_staleness_ms) = (0, 2_000));
    let retention = |world: &World| world.state.revocation_retention_ms(world.now);
    assert_eq!(retention(&world), (300 + 30 + 60 + 10) * SECOND);
    world.wait(70 * SECOND);
    assert_eq!(
        retention(&world),
        (300 + 30 + 2 + 10) * SECOND,
        "no freshness lasts for longer"
    );
    world.wait(HOUR);
    assert_eq!(retention(&world), (300 + 2 + 10) * SECOND);
}

#[test]
fn wider_policy_keeps_earlier_revocations_longer() {
    let mut world = world();
    world.change_policy(|it| it.leeway_seconds = 0);
    world.wait(HOUR);
    world.start("ann", 1);
    world.run(revoke(Selector::SessionId(id(1))));
    let until = world.state.revocations_after(0, LogIndex::MAX, 10)[0].until;
    world.change_policy(|it| it.leeway_seconds = 30);
    world.now = until.plus_ms(2 * SECOND + 1);
    world.trim();
    assert_eq!(
        world.state.revocations_after(0, LogIndex::MAX, 10).len(),
        1,
        "a JWT of the session may be granted half a minute more"
    );
    world.wait(30 * SECOND);
    world.trim();
    assert!(
        world
            .state
            .revocations_after(0, LogIndex::MAX, 10)
            .is_empty()
    );
}

#[test]
fn idle_cap_applies_at_the_next_extension() {
    let mut world = world();
    world.start("ann", 1);
    world.run(Command::Start(Start {
        idle_timeout_ms: Some(2 * HOUR),
        ttl_ms: Some(DAY),
        ..start("ann", 2)
    }));
    world.change_policy(|it| it.idle_timeout_max_ms = Some(20 * MINUTE));
    world.wait(30 * MINUTE);
    assert!(world.is_active(1) && world.is_active(2));
    assert_eq!(
        (
            world.session(1).idle_timeout_ms,
            world.session(2).idle_timeout_ms
        ),
        (None, Some(2 * HOUR))
    );
    for n in [1, 2] {
        world.extend(n, HOUR);
        assert_eq!(
            world.session(n).idle_expires_at(),
            Some(world.now.plus_ms(20 * MINUTE))
        );
    }
    let new = world.start("ann", 3);
    assert_eq!(new.idle_timeout_ms, Some(20 * MINUTE));
    assert!(
        refused(world.run(Command::Start(Start {
            idle_timeout_ms: Some(HOUR),
            ..start("ann", 4)
        }))) == Refusal::AboveCap(20 * MINUTE)
    );
}

#[test]
fn lifetime_cap_applies_at_the_next_extension() {
    let mut world = world();
    world.run(Command::Start(Start {
        ttl_ms: Some(30 * DAY),
        ..start("ann", 1)
    }));
    let end = world.session(1).expires_at;
    world.change_policy(|it| (it.session_ttl_ms, it.session_ttl_max_ms) = (HOUR, HOUR));
    assert_eq!(
        world.session(1).expires_at,
        end,
        "a change alone ends nothing earlier"
    );
    assert_eq!(
        refused(world.run(Command::Start(Start {
            ttl_ms: Some(DAY),
            ..start("ann", 2)
        }))),
        Refusal::AboveCap(HOUR)
    );
    world.wait(MINUTE);
    assert_eq!(refused(world.extend(1, HOUR + 1)), Refusal::AboveCap(HOUR));
    world.extend(1, MINUTE);
    assert_eq!(world.session(1).expires_at, world.now.plus_ms(HOUR));
}

#[test]
fn no_jwt_outlives_a_shortened_session() {
    let mut world = world();
    world.run(Command::Start(Start {
        ttl_ms: Some(DAY),
        ..start("ann", 1)
    }));
    world.change_policy(|it| (it.session_ttl_ms, it.session_ttl_max_ms) = (MINUTE, MINUTE));
    world.extend(1, MINUTE);
    assert_eq!(
        world.session(1).expires_at,
        world.now.plus_ms(300 * SECOND),
        "a JWT that was made a moment ago lives so long"
    );
}

#[test]
fn session_limit_applies_at_the_next_start() {
    let mut world = world();
    for n in 1..=6 {
        world.start("ann", n);
    }
    world.change_policy(|it| {
        it.sessions_per_user = Some(SessionLimit {
            max: 3,
            mode: LimitMode::Refuse(()),
        })
    });
    assert_eq!(world.state.active_sessions(), 6);
    assert_eq!(
        refused(world.run(Command::Start(start("ann", 7)))),
        Refusal::SessionLimit(3)
    );
    world.change_policy(|it| {
        it.sessions_per_user = Some(SessionLimit {
            max: 3,
            mode: LimitMode::EvictOldest(()),
        })
    });
    world.start("ann", 7);
    let active: Vec<_> = (1..=7).filter(|n| world.is_active(*n)).collect();
    assert_eq!(active, [5, 6, 7]);
    world.change_policy(|it| it.sessions_max = 2);
    assert!(
        matches!(
            refused(world.run(Command::Start(start("bob", 8)))),
            Refusal::Overloaded(_)
        ),
        "ended sessions stay for a minute"
    );
}

#[test]
fn session_limit_ignores_expired_sessions() {
    let mut world = World::with(|policy| policy.sessions_per_user = None);
    let many = |n: u16, ttl_ms| Start {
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
        world.run(Command::Start(many(n, SECOND)));
    }
    world.wait(SECOND);
    for n in 2_001..=2_003 {
        world.run(Command::Start(many(n, HOUR)));
    }
    world.change_policy(|it| {
        it.sessions_per_user = Some(SessionLimit {
            max: 4,
            mode: LimitMode::EvictOldest(()),
        })
    });
    let reported = reported(&world.apply(Command::Start(many(2_004, HOUR))));
    assert_eq!(reported, [], "there was room for one more");
    assert_eq!(
        world.apply(Command::Start(many(2_005, HOUR))).events.len(),
        2,
        "the oldest goes"
    );
}

#[test]
fn jwt_type_can_be_changed() {
    let mut world = World::new();
    assert_eq!(world.state.jwt_typ(), JwtTyp::AccessToken(()));
    let set = |expected_version, typ| {
        Command::SetJwtTyp(SetJwtTyp {
            expected_version,
            typ,
        })
    };
    let applied = world.apply(set(1, JwtTyp::Plain(())));
    assert_eq!(
        (applied.outcome, applied.events),
        (Outcome::Done(()), vec![Event::SigningKeys])
    );
    assert_eq!(
        (world.state.jwt_typ(), world.state.policy_in_force().version),
        (JwtTyp::Plain(()), 2)
    );
    assert_eq!(
        world.run(set(1, JwtTyp::AccessToken(()))),
        Outcome::Refused(Refusal::PolicyChanged(2))
    );
    assert!(world.apply(set(2, JwtTyp::Plain(()))).events.is_empty());
}

#[test]
fn several_settings_are_one_change() {
    let mut world = World::new();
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
            jwt_typ: Some(JwtTyp::Plain(())),
            audit_entries_max: Some(audit_entries_max),
            audit_retention_seconds: None,
        })
    };
    let before = world.state.digest();
    assert_eq!(
        refused(world.run(settings(1, AUDIT_ENTRIES_MAX + 1))),
        Refusal::AboveCap(AUDIT_ENTRIES_MAX)
    );
    assert_eq!(
        refused(world.run(settings(7, 5))),
        Refusal::PolicyChanged(1)
    );
    assert_eq!(
        world.state.digest(),
        before,
        "a refused change changes nothing"
    );
    assert_eq!(world.run(settings(1, 5)), Outcome::Done(()));
    let state = &world.state;
    assert_eq!(
        (
            state.issuer(),
            state.jwt_typ(),
            state.audit_chain().entries_max
        ),
        (Some("https://id.example"), JwtTyp::Plain(()), 5)
    );
    assert_eq!(
        (
            state.policy().leeway_seconds,
            state.policy_in_force().version
        ),
        (1, 2)
    );
    assert_eq!(world.run(settings(2, 5)), Outcome::Done(()));
    assert_eq!(
        world.state.policy_in_force().version,
        2,
        "what changes nothing makes no version"
    );
}

#[test]
fn earlier_issuers_are_remembered() {
    let mut world = World::new();
    let mut change = |version, issuer: &str| {
        world.run(Command::SetIssuer(SetIssuer {
            expected_version: version,
            issuer: issuer.to_owned(),
        }))
    };
    assert_eq!(change(1, "https://one"), Outcome::Done(()));
    assert_eq!(
        change(1, "https://two"),
        Outcome::Refused(Refusal::PolicyChanged(2))
    );
    assert_eq!(change(2, "https://two"), Outcome::Done(()));
    assert_eq!(change(3, "https://one"), Outcome::Done(()));
    assert_eq!(change(4, "https://one"), Outcome::Done(()));
    assert_eq!(world.state.issuer(), Some("https://one"));
    assert_eq!(
        world.state.earlier_issuers().collect::<Vec<_>>(),
        ["https://curfew.test", "https://two"]
    );
    assert_eq!(
        world.state.policy_in_force().version,
        4,
        "what changes nothing makes no version"
    );
}

#[test]
fn replaced_policies_are_known_until_the_state_is_loaded_again() {
    let mut world = world();
    let before = world.index;
    for session_ttl_max_ms in [DAY, 2 * HOUR, 3 * DAY] {
        let policy = Policy {
            session_ttl_max_ms,
            session_ttl_ms: HOUR,
            ..Policy::clone(world.state.policy())
        };
        assert_eq!(
            world.run(Command::SetPolicy(SetPolicy {
                expected_version: world.version(),
                policy,
                next: None
            })),
            Outcome::Done(())
        );
    }
    let lowest = |state: &State, index| {
        Some(
            state
                .policies_after(index)?
                .map(|policy| policy.session_ttl_max_ms)
                .min(),
        )
    };
    assert_eq!(
        (
            lowest(&world.state, before),
            lowest(&world.state, world.index)
        ),
        (Some(Some(2 * HOUR)), Some(Some(3 * DAY)))
    );
    let mut loader = super::super::Loader::new();
    world
        .state
        .rows()
        .for_each(|(key, value)| loader.row(&key, &value).expect("a row"));
    let loaded = loader.finish(world.index).expect("a state");
    assert_eq!(
        (lowest(&loaded, before), lowest(&loaded, world.index)),
        (None, Some(Some(3 * DAY)))
    );
}
