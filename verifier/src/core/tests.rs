//! Tests how the core's inputs and their timing affect verification results.

use super::*;
use crate::fixtures::{
    ISSUER, NOW_SECONDS, SetClock, Signer, claims, fresh_core, jwks, lease, session, settings,
};
use crate::memory::Scope;
use serde_json::{Value, json};
use std::time::Duration;

struct CoreScenario {
    clock: Arc<SetClock>,
    signer: Signer,
    core: Core,
}

impl CoreScenario {
    fn new(settings: Settings) -> Self {
        let (clock, signer) = (SetClock::new(), Signer::new("ES256", "k1"));
        let core = fresh_core(&clock, &signer, settings);
        Self {
            clock,
            signer,
            core,
        }
    }

    fn beat(&self) {
        self.core.renew(lease(self.core.reading(), 2_000));
    }

    /// Advances the clocks, renewing the lease every second.
    fn pass_seconds(&self, seconds: u64) {
        for _ in 0..seconds {
            self.clock.pass_ms(1_000);
            self.beat();
        }
    }

    fn jwt(&self, session_byte: u8, user: &str, rev: u64) -> String {
        self.signer.jwt(&claims(session(session_byte), user, rev))
    }

    fn remember(&self, scope: Scope) {
        self.core
            .remember(
                &[Revocation {
                    scope,
                    reason: None,
                    keep_ms: 317_000,
                }],
                self.core.reading(),
            )
            .unwrap();
    }

    /// Verifies a JWT twice, to check that the cache returns the same result.
    fn verdict(&self, jwt: &str) -> Result<(), Refused> {
        let first = self.core.verify(jwt).map(drop);
        assert_eq!(self.core.verify(jwt).map(drop), first, "the same JWT again");
        first
    }
}

const STALE: Result<(), Refused> = Err(Refused::Stale {
    retry_after_seconds: 1,
});

#[test]
fn accepted_jwt_has_all_its_claims() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "user-1", 7);
    for _ in 0..2 {
        let verified = scenario.core.verify(&jwt).unwrap();
        let said = verified.claims();
        assert_eq!(
            (
                said.session_id,
                said.rev,
                said.user_id.as_str(),
                said.kid.as_str()
            ),
            (session(1), 7, "user-1", "k1")
        );
        assert_eq!(
            (said.get("role"), said.get("iss")),
            (Some(&json!("admin")), Some(&json!(ISSUER)))
        );
        assert_eq!(
            (said.issued_at, said.expires_at, said.audience.len()),
            (NOW_SECONDS, NOW_SECONDS + 300, 1)
        );
        assert_eq!(said.audience[0], "curfew");
    }
    assert_eq!(scenario.core.seen_len(), 1);
}

#[test]
fn revoked_jwt_is_refused_cached_or_not() {
    type Ends = fn() -> (Scope, Refused);
    let table: [(&str, Ends); 5] = [
        ("session", || (Scope::Session(session(1)), Refused::Revoked)),
        ("user", || {
            (
                Scope::User {
                    user_id: "user-1".into(),
                    rev_below: 8,
                    except: None,
                },
                Refused::Revoked,
            )
        }),
        ("user but another session", || {
            (
                Scope::User {
                    user_id: "user-1".into(),
                    rev_below: 8,
                    except: Some(session(2)),
                },
                Refused::Revoked,
            )
        }),
        ("all", || (Scope::All { rev_below: 8 }, Refused::Revoked)),
        ("key", || {
            (Scope::Key { kid: "k1".into() }, Refused::KeyWithdrawn)
        }),
    ];
    for (name, ends) in table {
        let scenario = CoreScenario::new(settings());
        let (seen, unseen) = (scenario.jwt(1, "user-1", 7), scenario.jwt(1, "user-1", 7));
        assert_eq!(scenario.verdict(&seen), Ok(()), "{name}");
        let (scope, refused) = ends();
        scenario.remember(scope);
        assert_eq!(
            scenario.verdict(&seen),
            Err(refused.clone()),
            "{name}, seen before"
        );
        assert_eq!(
            scenario.verdict(&unseen),
            Err(refused),
            "{name}, not seen before"
        );
    }
}

#[test]
fn other_revocations_do_not_end_a_jwt() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "user-1", 7);
    for scope in [
        Scope::Session(session(2)),
        Scope::User {
            user_id: "user-2".into(),
            rev_below: 8,
            except: None,
        },
        Scope::User {
            user_id: "user-1".into(),
            rev_below: 7,
            except: None,
        },
        Scope::User {
            user_id: "user-1".into(),
            rev_below: 9,
            except: Some(session(1)),
        },
        Scope::All { rev_below: 7 },
        Scope::Key { kid: "k2".into() },
    ] {
        scenario.remember(scope.clone());
        assert_eq!(scenario.verdict(&jwt), Ok(()), "{scope:?}");
    }
}

#[test]
fn nothing_is_accepted_without_a_valid_lease() {
    let (clock, signer) = (SetClock::new(), Signer::new("ES256", "k1"));
    let core = Core::new(settings(), clock.clone());
    core.set_keys(Keys::from_jwks(jwks(&[&signer]).as_bytes()).unwrap());
    let jwt = signer.jwt(&claims(session(1), "u", 1));
    assert_eq!(core.verify(&jwt).map(drop), STALE, "before the first");
    core.renew(lease(core.reading(), 2_000));
    assert_eq!(core.verify(&jwt).map(drop), Ok(()));
    // The lease lasts 2 s minus the allowance for drift.
    clock.pass_ms(1_997);
    assert_eq!(core.verify(&jwt).map(drop), Ok(()));
    clock.pass_ms(1);
    assert_eq!(core.verify(&jwt).map(drop), STALE, "at its end");
    assert_eq!(
        core.verify("nonsense").map(drop),
        STALE,
        "nothing is said about anything"
    );
    clock.pass_ms(10_000);
    assert_eq!(
        core.verify(&jwt).map(drop),
        Err(Refused::Stale {
            retry_after_seconds: 5
        }),
        "it lasts"
    );
}

#[test]
fn wall_clock_reveals_a_paused_machine() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    scenario.clock.set_wall_ms(NOW_SECONDS * 1000 + 101);
    assert_eq!(scenario.verdict(&jwt), STALE);
    scenario.beat();
    assert_eq!(
        scenario.verdict(&jwt),
        Ok(()),
        "the next beat is of the new time"
    );
}

#[test]
fn accept_until_respects_revocations_and_its_end() {
    let scenario = CoreScenario::new(Settings {
        stale: StaleMode::AcceptUntil(Duration::from_secs(60)),
        ..settings()
    });
    let (jwt, revoked) = (scenario.jwt(1, "u", 1), scenario.jwt(2, "u", 1));
    scenario.clock.pass_ms(1_998 + 59_999);
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    scenario.remember(Scope::Session(session(2)));
    assert_eq!(
        scenario.verdict(&revoked),
        Err(Refused::Revoked),
        "what is known counts"
    );
    scenario.clock.pass_ms(1);
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Stale {
            retry_after_seconds: 5
        })
    );

    let scenario = CoreScenario::new(Settings {
        stale: StaleMode::AcceptUntil(Duration::from_secs(60)),
        ..settings()
    });
    let jwt = scenario.jwt(1, "u", 1);
    scenario.clock.pass_ms(5_000);
    scenario.clock.set_wall_ms(NOW_SECONDS * 1000 + 59_000);
    assert_eq!(
        scenario.verdict(&jwt),
        Ok(()),
        "a pause that only the wall shows counts by the wall"
    );
    scenario.clock.pass_ms(1_000);
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Stale {
            retry_after_seconds: 5
        })
    );
    let core = Core::new(
        Settings {
            stale: StaleMode::AcceptUntil(Duration::from_secs(60)),
            ..settings()
        },
        scenario.clock.clone(),
    );
    assert_eq!(
        core.verify(&jwt).map(drop),
        STALE,
        "who was never fresh knows nothing to go on by"
    );
}

#[test]
fn expired_jwt_is_refused_cached_or_not() {
    let scenario = CoreScenario::new(settings());
    let (jwt, unseen) = (scenario.jwt(1, "u", 1), scenario.jwt(1, "u", 1));
    scenario.pass_seconds(304);
    assert_eq!(scenario.verdict(&jwt), Ok(()), "leeway");
    scenario.pass_seconds(1);
    assert_eq!(scenario.verdict(&jwt), Err(Refused::Expired), "seen");
    assert_eq!(scenario.verdict(&unseen), Err(Refused::Expired), "not seen");
    scenario.pass_seconds(SWEEPS as u64);
    assert_eq!(scenario.core.seen_len(), 0, "what has expired is dropped");
}

/// The wall clock is first ten minutes slow, then ten minutes fast.
#[test]
fn larger_of_wall_and_cluster_time_counts() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario
        .core
        .tell_time(NOW_SECONDS * 1000, scenario.core.reading());
    scenario.clock.set_wall_ms((NOW_SECONDS - 600) * 1000);
    scenario.pass_seconds(300);
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    scenario.pass_seconds(6);
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Expired),
        "by what was told, and the own time since"
    );
    scenario.core.forget_time();
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Expired),
        "until a node has told another, what it told holds"
    );
    scenario
        .core
        .tell_time((NOW_SECONDS - 700) * 1000, scenario.core.reading());
    assert!(
        matches!(scenario.verdict(&jwt), Err(Refused::Stale { .. })),
        "by that time much may be good that was forgotten"
    );
    scenario.beat();
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Invalid(JwtError::IssuedInFuture)),
        "by the wall, which is ahead of it"
    );

    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario
        .core
        .tell_time(NOW_SECONDS * 1000, scenario.core.reading());
    scenario.clock.set_wall_ms((NOW_SECONDS + 600) * 1000);
    scenario.beat();
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Expired),
        "too early is safe"
    );
}

/// If the verifier ignored the cluster time in heartbeats, a slow wall clock would let it accept a
/// JWT whose revocation it has already pruned.
#[test]
fn slow_wall_clock_revives_no_revoked_jwt() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario.clock.set_wall_ms((NOW_SECONDS - 600) * 1000);
    scenario
        .core
        .tell_time(NOW_SECONDS * 1000, scenario.core.reading());
    scenario.beat();
    scenario.remember(Scope::Session(session(1)));
    assert_eq!(scenario.verdict(&jwt), Err(Refused::Revoked));
    let mut passed = 0;
    while !scenario.core.memory().is_empty() {
        passed += 1;
        scenario.clock.pass_ms(1_000);
        scenario
            .core
            .tell_time((NOW_SECONDS + passed) * 1000, scenario.core.reading());
        scenario.beat();
        let verdict = scenario.verdict(&jwt);
        assert!(
            matches!(verdict, Err(Refused::Revoked | Refused::Expired)),
            "after {passed} s: {verdict:?}"
        );
    }
    let kept = 317 + 5 + 2;
    assert!(
        (kept..=kept + SWEEPS as u64).contains(&passed),
        "forgotten after {passed} s"
    );
    assert_eq!(scenario.verdict(&jwt), Err(Refused::Expired));
}

#[test]
fn late_message_does_not_set_time_back() {
    let scenario = CoreScenario::new(settings());
    scenario.clock.set_wall_ms(0);
    let jwt = scenario.jwt(1, "u", 1);
    scenario.beat();
    let tell = |seconds: u64| {
        scenario
            .core
            .tell_time(seconds * 1000, scenario.core.reading())
    };
    tell(NOW_SECONDS + 305);
    assert_eq!(scenario.verdict(&jwt), Err(Refused::Expired));
    tell(NOW_SECONDS + 290);
    assert_eq!(scenario.verdict(&jwt), Err(Refused::Expired));
    tell(NOW_SECONDS + 100);
    assert!(
        matches!(scenario.verdict(&jwt), Err(Refused::Stale { .. })),
        "what it has forgotten may be good by this time"
    );
    scenario.beat();
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    tell(NOW_SECONDS + 310);
    assert_eq!(scenario.verdict(&jwt), Err(Refused::Expired));
}

#[test]
fn withdrawn_key_is_remembered_while_published() {
    let scenario = CoreScenario::new(settings());
    scenario.beat();
    let jwt = scenario.jwt(1, "u", 1);
    let published = scenario
        .core
        .keys()
        .kids()
        .map(str::to_owned)
        .collect::<Vec<_>>();
    let kid = published.first().expect("it has a key").clone();
    scenario.remember(Scope::Key { kid });
    // Advance well past the revocation's retention period.
    for _ in 0..SWEEPS + 900 {
        scenario.clock.pass_ms(1_000);
        scenario.beat();
    }
    assert_eq!(scenario.verdict(&jwt), Err(Refused::KeyWithdrawn));
    scenario.core.set_keys(Keys::default());
    for _ in 0..SWEEPS {
        scenario.clock.pass_ms(1_000);
        scenario.beat();
    }
    assert!(scenario.core.memory().is_empty(), "it is published no more");
}

/// A thread may be suspended between the proof of freshness and the lookup. If the revocation is
/// deleted in the meantime, the JWT must still not be accepted.
#[test]
fn lookup_counts_only_in_a_complete_memory() {
    let scenario = CoreScenario::new(settings());
    scenario.beat();
    let (memory, before, clears) = (
        scenario.core.memory(),
        scenario
            .core
            .lease()
            .unwrap()
            .check(scenario.core.reading())
            .unwrap(),
        scenario.core.memory().clears(),
    );
    assert!(memory.has_kept(&before, clears));
    let later = |ms: u64| {
        scenario.clock.pass_ms(ms);
        scenario.core.reading()
    };
    memory.sweep(later(9_000), 0);
    assert!(
        memory.has_kept(&before, clears),
        "nodes have it kept for ten seconds more"
    );
    memory.sweep(later(2_000), 0);
    assert!(!memory.has_kept(&before, clears));
    scenario.beat();
    let before = scenario
        .core
        .lease()
        .unwrap()
        .check(scenario.core.reading())
        .unwrap();
    assert!(memory.has_kept(&before, clears));
    memory.clear();
    assert!(!memory.has_kept(&before, clears) && memory.has_kept(&before, memory.clears()));
}

#[test]
fn unknown_key_is_refused_after_one_fetch() {
    let scenario = CoreScenario::new(settings());
    let next = Signer::new("ES256", "k2");
    let jwt = next.jwt(&claims(session(1), "u", 1));
    assert!(!scenario.core.keys_wanted());
    assert_eq!(scenario.verdict(&jwt), STALE);
    // A fetch that started before the key was requested does not satisfy the request.
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&scenario.signer]).as_bytes()).unwrap());
    assert_eq!(scenario.verdict(&jwt), STALE);
    assert!(
        scenario.core.keys_wanted() && !scenario.core.keys_wanted(),
        "once"
    );
    assert_eq!(scenario.verdict(&jwt), STALE, "it is under way");
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&scenario.signer]).as_bytes()).unwrap());
    assert_eq!(scenario.verdict(&jwt), Err(Refused::UnknownKey));
    assert!(!scenario.core.keys_wanted());
    scenario.pass_seconds(30);
    assert_eq!(
        scenario.verdict(&jwt),
        STALE,
        "after half a minute it is asked for again"
    );
    assert!(scenario.core.keys_wanted());
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&scenario.signer, &next]).as_bytes()).unwrap());
    assert_eq!(scenario.verdict(&jwt), Ok(()));
}

/// While rotated keys are being fetched, a valid JWT must not be reported as invalid, even during
/// the unknown-key cooldown.
#[test]
fn unknown_key_is_stale_until_new_keys_arrive() {
    let scenario = CoreScenario::new(settings());
    let next = Signer::new("ES256", "k2");
    let jwt = next.jwt(&claims(session(1), "u", 1));
    let fetched = |signers: &[&Signer]| {
        assert!(scenario.core.keys_wanted());
        scenario
            .core
            .set_keys(Keys::from_jwks(jwks(signers).as_bytes()).unwrap());
    };
    assert_eq!(scenario.verdict(&jwt), STALE);
    fetched(&[&scenario.signer]);
    assert_eq!(scenario.verdict(&jwt), Err(Refused::UnknownKey));
    scenario.core.keys_changed();
    assert_eq!(scenario.verdict(&jwt), STALE);
    fetched(&[&scenario.signer, &next]);
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    scenario.core.clear();
    scenario.beat();
    assert_eq!(
        scenario.verdict(&jwt),
        STALE,
        "another cluster has other keys"
    );
    fetched(&[&scenario.signer]);
    assert_eq!(scenario.verdict(&jwt), Err(Refused::UnknownKey));
}

#[test]
fn withdrawn_key_comes_before_expiry() {
    let scenario = CoreScenario::new(settings());
    let (seen, unseen) = (scenario.jwt(1, "u", 1), scenario.jwt(2, "u", 1));
    assert_eq!(scenario.verdict(&seen), Ok(()));
    scenario.remember(Scope::Key { kid: "k1".into() });
    scenario.pass_seconds(306);
    assert_eq!(
        (scenario.verdict(&seen), scenario.verdict(&unseen)),
        (Err(Refused::KeyWithdrawn), Err(Refused::KeyWithdrawn))
    );
}

#[test]
fn removed_key_invalidates_cached_jwts() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    let other = Signer::new("ES256", "k2");
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&other]).as_bytes()).unwrap());
    assert_eq!(scenario.verdict(&jwt), STALE, "the key may come again");
    // Publish a different key with the same `kid`.
    let impostor = Signer::new("ES256", "k1");
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&impostor]).as_bytes()).unwrap());
    assert!(matches!(
        scenario.verdict(&jwt),
        Err(Refused::Invalid(JwtError::Jws(_)))
    ));
}

#[test]
fn only_jwts_of_the_issuer_are_accepted() {
    let scenario = CoreScenario::new(Settings {
        issuer: None,
        ..settings()
    });
    let jwt = scenario.jwt(1, "u", 1);
    assert_eq!(scenario.verdict(&jwt), STALE);
    scenario.core.set_issuer(ISSUER.to_owned());
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    scenario.core.set_issuer("https://other.example".to_owned());
    assert_eq!(
        scenario.verdict(&jwt),
        Err(Refused::Invalid(JwtError::Issuer))
    );
}

#[test]
fn full_memory_has_room_after_an_expiry() {
    let (clock, signer) = (SetClock::new(), Signer::new("ES256", "k1"));
    let core = Core::with_memory(settings(), clock.clone(), Memory::new(2));
    core.set_keys(Keys::from_jwks(jwks(&[&signer]).as_bytes()).unwrap());
    let revoked = |byte, keep_ms| Revocation {
        scope: Scope::Session(session(byte)),
        reason: None,
        keep_ms,
    };
    assert_eq!(
        core.remember(&[revoked(1, 1_000), revoked(2, 100_000)], core.reading()),
        Ok(())
    );
    assert_eq!(
        core.remember(&[revoked(3, 1_000)], core.reading()),
        Err(Full)
    );
    assert_eq!(
        core.remember(&[revoked(2, 1_000)], core.reading()),
        Ok(()),
        "what is known takes no more room"
    );
    clock.pass_ms(6_000 + 1_000);
    assert_eq!(
        core.remember(&[revoked(3, 1_000)], core.reading()),
        Ok(()),
        "the first is over, leeway included"
    );
    assert_eq!(core.memory().len(), 2);
}

#[test]
fn another_cluster_starts_from_nothing() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario.remember(Scope::All { rev_below: 1 });
    scenario.remember(Scope::Key { kid: "k2".into() });
    assert_eq!(scenario.verdict(&jwt), Ok(()));
    scenario.core.clear();
    assert_eq!(scenario.verdict(&jwt), STALE);
    assert_eq!(
        (
            scenario.core.memory().len(),
            scenario.core.seen_len(),
            scenario.core.keys().len()
        ),
        (0, 0, 0)
    );
    scenario.beat();
    assert_eq!(scenario.verdict(&jwt), STALE, "its keys have not come yet");
}

/// Covers the JWT rules in verifier/docs/feed-protocol.md. The node's tests run the full attack
/// corpus through the same code.
#[test]
fn strict_rules_hold_for_each_algorithm() {
    use crate::jwt::{JsonError, JwsError};
    let (clock, good) = (SetClock::new(), || claims(session(1), "u", 1));
    let with = |name: &str, value: Value| {
        let mut claims = good();
        claims[name] = value;
        claims
    };
    let without = |name: &str| {
        let mut claims = good();
        claims.as_object_mut().unwrap().remove(name);
        claims
    };
    for alg in ["ES256", "EdDSA", "RS256"] {
        let signer = Signer::new(alg, "k1");
        let core = fresh_core(&clock, &signer, settings());
        assert!(core.verify(&signer.jwt(&good())).is_ok(), "{alg}");
        let other = if alg == "ES256" { "RS256" } else { "ES256" };
        let header = |more: &str| format!(r#"{{"alg":"{alg}","typ":"at+jwt","kid":"k1"{more}}}"#);
        let text = good().to_string();
        let table: Vec<(&str, String, JwtError)> = vec![
            (
                "form",
                format!("{}.", signer.jwt(&good())),
                JwtError::Jws(JwsError::NotCompact),
            ),
            ("size", "a".repeat(8_193), JwtError::Jws(JwsError::TooLong)),
            (
                "member twice",
                signer.sign(&header(r#","alg":"none""#), &text),
                JwtError::Jws(JwsError::Header(JsonError::Duplicate)),
            ),
            (
                "crit",
                signer.sign(&header(r#","crit":[]"#), &text),
                JwtError::Jws(JwsError::Forbidden("crit")),
            ),
            (
                "alg none",
                signer.sign(&header("").replace(alg, "none"), &text),
                JwtError::Jws(JwsError::Alg),
            ),
            (
                "alg other",
                signer.sign(&header("").replace(alg, other), &text),
                JwtError::Jws(JwsError::Alg),
            ),
            (
                "jwk",
                signer.sign(&header(r#","jwk":{}"#), &text),
                JwtError::Jws(JwsError::Forbidden("jwk")),
            ),
            (
                "kid",
                signer.sign(&header("").replace("k1", "../k1"), &text),
                JwtError::Kid,
            ),
            (
                "typ",
                signer.sign(&header("").replace("at+jwt", "secevent+jwt"), &text),
                JwtError::Typ,
            ),
            (
                "malformed iss",
                signer.jwt(&with("iss", json!([ISSUER]))),
                JwtError::Claim("iss"),
            ),
            (
                "malformed aud",
                signer.jwt(&with("aud", json!([]))),
                JwtError::Claim("aud"),
            ),
            (
                "malformed exp",
                signer.jwt(&with("exp", json!("1"))),
                JwtError::Claim("exp"),
            ),
            (
                "malformed sub",
                signer.jwt(&without("sub")),
                JwtError::Claim("sub"),
            ),
            (
                "malformed sid",
                signer.jwt(&with("sid", json!("ses_x"))),
                JwtError::Claim("sid"),
            ),
            (
                "other iss",
                signer.jwt(&with("iss", json!("https://other.example"))),
                JwtError::Issuer,
            ),
            (
                "other aud",
                signer.jwt(&with("aud", json!(["Curfew"]))),
                JwtError::Audience,
            ),
            (
                "other iat",
                signer.jwt(&with("iat", json!(NOW_SECONDS + 6))),
                JwtError::IssuedInFuture,
            ),
            (
                "other nbf",
                signer.jwt(&with("nbf", json!(NOW_SECONDS + 6))),
                JwtError::NotYet,
            ),
            (
                "other life",
                signer.jwt(&with("exp", json!(NOW_SECONDS + 3_601))),
                JwtError::Life,
            ),
            (
                "cnf",
                signer.jwt(&with("cnf", json!({"jkt": "x"}))),
                JwtError::Bound,
            ),
            (
                "claims twice",
                signer.sign(&header(""), &text.replacen('{', r#"{"sub":"root","#, 1)),
                JwtError::Claims(JsonError::Duplicate),
            ),
        ];
        for (name, jwt, error) in table {
            assert_eq!(
                core.verify(&jwt).map(drop),
                Err(Refused::Invalid(error)),
                "{alg} {name}"
            );
        }
        let mut forged = signer.jwt(&good());
        let at = forged.rfind('.').unwrap() + 5;
        let other = if &forged[at..=at] == "A" { "B" } else { "A" };
        forged.replace_range(at..=at, other);
        assert_eq!(
            core.verify(&forged).map(drop),
            Err(Refused::Invalid(JwtError::Jws(JwsError::Signature))),
            "{alg}"
        );
        assert_eq!(core.seen_len(), 1, "only the good one was kept");
    }
}
