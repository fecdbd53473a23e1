//! Tests how the core's inputs and their timing affect verification results.

use super::*;
use crate::fixtures::{
    ISSUER, ManualClock, NOW_SECONDS, Signer, claims, fresh_core, jwks, lease, session, settings,
};
use crate::memory::Scope;
use serde_json::{Value, json};
use std::time::Duration;

struct CoreScenario {
    clock: Arc<ManualClock>,
    signer: Signer,
    core: Core,
}

impl CoreScenario {
    fn new(settings: Settings) -> Self {
        let clock = ManualClock::new();
        let signer = Signer::new("ES256", "k1");
        let core = fresh_core(&clock, &signer, settings);
        Self {
            clock,
            signer,
            core,
        }
    }

    fn renew_lease(&self) {
        self.core.renew(lease(self.core.reading(), 2_000));
    }

    /// Advances the clocks, renewing the lease every second.
    fn advance_seconds(&self, seconds: u64) {
        for _ in 0..seconds {
            self.clock.advance_ms(1_000);
            self.renew_lease();
        }
    }

    fn jwt(&self, session_byte: u8, user: &str, rev: u64) -> String {
        self.signer.jwt(&claims(session(session_byte), user, rev))
    }

    fn revoke(&self, scope: Scope) {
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
    fn verify(&self, jwt: &str) -> Result<(), Refused> {
        let first = self.core.verify(jwt).map(drop);
        assert_eq!(
            self.core.verify(jwt).map(drop),
            first,
            "second result differs"
        );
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
        let claims = verified.claims();
        assert_eq!(
            (
                claims.session_id,
                claims.rev,
                claims.user_id.as_str(),
                claims.kid.as_str()
            ),
            (session(1), 7, "user-1", "k1")
        );
        assert_eq!(
            (claims.get("role"), claims.get("iss")),
            (Some(&json!("admin")), Some(&json!(ISSUER)))
        );
        assert_eq!(
            (claims.issued_at, claims.expires_at, claims.audience.len()),
            (NOW_SECONDS, NOW_SECONDS + 300, 1)
        );
        assert_eq!(claims.audience[0], "curfew");
    }
    assert_eq!(scenario.core.seen_len(), 1);
}

#[test]
fn revoked_jwt_is_rejected_whether_or_not_cached() {
    type BuildCase = fn() -> (Scope, Refused);
    let cases: [(&str, BuildCase); 5] = [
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
        ("user except another session", || {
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
    for (name, build_case) in cases {
        let scenario = CoreScenario::new(settings());
        let cached = scenario.jwt(1, "user-1", 7);
        let uncached = scenario.jwt(1, "user-1", 7);
        assert_eq!(scenario.verify(&cached), Ok(()), "{name}");
        let (scope, expected) = build_case();
        scenario.revoke(scope);
        assert_eq!(
            scenario.verify(&cached),
            Err(expected.clone()),
            "{name}, cached"
        );
        assert_eq!(
            scenario.verify(&uncached),
            Err(expected),
            "{name}, uncached"
        );
    }
}

#[test]
fn unrelated_revocations_do_not_affect_a_jwt() {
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
        scenario.revoke(scope.clone());
        assert_eq!(scenario.verify(&jwt), Ok(()), "{scope:?}");
    }
}

#[test]
fn nothing_is_accepted_without_a_valid_lease() {
    let clock = ManualClock::new();
    let signer = Signer::new("ES256", "k1");
    let core = Core::new(settings(), clock.clone());
    core.set_keys(Keys::from_jwks(jwks(&[&signer]).as_bytes()).unwrap());
    let jwt = signer.jwt(&claims(session(1), "u", 1));
    assert_eq!(core.verify(&jwt).map(drop), STALE, "no lease yet");
    core.renew(lease(core.reading(), 2_000));
    assert_eq!(core.verify(&jwt).map(drop), Ok(()));
    // The lease lasts 2 s minus the allowance for drift.
    clock.advance_ms(1_997);
    assert_eq!(core.verify(&jwt).map(drop), Ok(()));
    clock.advance_ms(1);
    assert_eq!(core.verify(&jwt).map(drop), STALE, "lease expired");
    assert_eq!(
        core.verify("nonsense").map(drop),
        STALE,
        "staleness takes precedence over a malformed JWT"
    );
    clock.advance_ms(10_000);
    assert_eq!(
        core.verify(&jwt).map(drop),
        Err(Refused::Stale {
            retry_after_seconds: 5
        }),
        "a long outage increases the retry delay"
    );
}

#[test]
fn wall_clock_jump_invalidates_the_lease() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    assert_eq!(scenario.verify(&jwt), Ok(()));
    scenario.clock.set_wall_ms(NOW_SECONDS * 1000 + 101);
    assert_eq!(scenario.verify(&jwt), STALE);
    scenario.renew_lease();
    assert_eq!(
        scenario.verify(&jwt),
        Ok(()),
        "a lease from after the jump is valid"
    );
}

#[test]
fn accept_until_enforces_revocations_and_grace_period() {
    let scenario = CoreScenario::new(Settings {
        stale: StaleMode::AcceptUntil(Duration::from_secs(60)),
        ..settings()
    });
    let jwt = scenario.jwt(1, "u", 1);
    let revoked = scenario.jwt(2, "u", 1);
    scenario.clock.advance_ms(1_998 + 59_999);
    assert_eq!(scenario.verify(&jwt), Ok(()));
    scenario.revoke(Scope::Session(session(2)));
    assert_eq!(
        scenario.verify(&revoked),
        Err(Refused::Revoked),
        "known revocations still apply"
    );
    scenario.clock.advance_ms(1);
    assert_eq!(
        scenario.verify(&jwt),
        Err(Refused::Stale {
            retry_after_seconds: 5
        })
    );

    let scenario = CoreScenario::new(Settings {
        stale: StaleMode::AcceptUntil(Duration::from_secs(60)),
        ..settings()
    });
    let jwt = scenario.jwt(1, "u", 1);
    scenario.clock.advance_ms(5_000);
    scenario.clock.set_wall_ms(NOW_SECONDS * 1000 + 59_000);
    assert_eq!(
        scenario.verify(&jwt),
        Ok(()),
        "a VM pause is measured by the wall clock"
    );
    scenario.clock.advance_ms(1_000);
    assert_eq!(
        scenario.verify(&jwt),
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
        "there is no grace period before the first lease"
    );
}

#[test]
fn expired_jwt_is_rejected_whether_or_not_cached() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    let uncached = scenario.jwt(1, "u", 1);
    scenario.advance_seconds(304);
    assert_eq!(scenario.verify(&jwt), Ok(()), "leeway");
    scenario.advance_seconds(1);
    assert_eq!(scenario.verify(&jwt), Err(Refused::Expired), "cached");
    assert_eq!(
        scenario.verify(&uncached),
        Err(Refused::Expired),
        "uncached"
    );
    scenario.advance_seconds(SHARD_COUNT as u64);
    assert_eq!(scenario.core.seen_len(), 0, "expired JWTs are evicted");
}

/// The wall clock is first ten minutes slow, then ten minutes fast.
#[test]
fn expiry_uses_later_of_wall_clock_and_cluster_time() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario
        .core
        .record_cluster_time(NOW_SECONDS * 1000, scenario.core.reading());
    scenario.clock.set_wall_ms((NOW_SECONDS - 600) * 1000);
    scenario.advance_seconds(300);
    assert_eq!(scenario.verify(&jwt), Ok(()));
    scenario.advance_seconds(6);
    assert_eq!(
        scenario.verify(&jwt),
        Err(Refused::Expired),
        "expired according to estimated cluster time"
    );
    scenario.core.allow_time_rollback();
    assert_eq!(
        scenario.verify(&jwt),
        Err(Refused::Expired),
        "the old time applies until a node reports a new one"
    );
    scenario
        .core
        .record_cluster_time((NOW_SECONDS - 700) * 1000, scenario.core.reading());
    assert!(
        matches!(scenario.verify(&jwt), Err(Refused::Stale { .. })),
        "setting time back drops the lease"
    );
    scenario.renew_lease();
    assert_eq!(
        scenario.verify(&jwt),
        Err(Refused::Invalid(JwtError::IssuedInFuture)),
        "the wall clock applies when it is later"
    );

    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario
        .core
        .record_cluster_time(NOW_SECONDS * 1000, scenario.core.reading());
    scenario.clock.set_wall_ms((NOW_SECONDS + 600) * 1000);
    scenario.renew_lease();
    assert_eq!(
        scenario.verify(&jwt),
        Err(Refused::Expired),
        "a fast wall clock expires JWTs early"
    );
}

/// If the verifier ignored the cluster time in heartbeats, a slow wall clock would let it accept a
/// JWT whose revocation it has already pruned.
#[test]
fn revoked_jwt_stays_rejected_with_slow_wall_clock() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario.clock.set_wall_ms((NOW_SECONDS - 600) * 1000);
    scenario
        .core
        .record_cluster_time(NOW_SECONDS * 1000, scenario.core.reading());
    scenario.renew_lease();
    scenario.revoke(Scope::Session(session(1)));
    assert_eq!(scenario.verify(&jwt), Err(Refused::Revoked));
    let mut elapsed = 0;
    while !scenario.core.memory().is_empty() {
        elapsed += 1;
        scenario.clock.advance_ms(1_000);
        scenario
            .core
            .record_cluster_time((NOW_SECONDS + elapsed) * 1000, scenario.core.reading());
        scenario.renew_lease();
        let verdict = scenario.verify(&jwt);
        assert!(
            matches!(verdict, Err(Refused::Revoked | Refused::Expired)),
            "after {elapsed} s: {verdict:?}"
        );
    }
    let retention = 317 + 5 + 2;
    assert!(
        (retention..=retention + SHARD_COUNT as u64).contains(&elapsed),
        "pruned after {elapsed} s"
    );
    assert_eq!(scenario.verify(&jwt), Err(Refused::Expired));
}

#[test]
fn late_message_does_not_set_time_back() {
    let scenario = CoreScenario::new(settings());
    scenario.clock.set_wall_ms(0);
    let jwt = scenario.jwt(1, "u", 1);
    scenario.renew_lease();
    let report_time = |seconds: u64| {
        scenario
            .core
            .record_cluster_time(seconds * 1000, scenario.core.reading())
    };
    report_time(NOW_SECONDS + 305);
    assert_eq!(scenario.verify(&jwt), Err(Refused::Expired));
    report_time(NOW_SECONDS + 290);
    assert_eq!(scenario.verify(&jwt), Err(Refused::Expired));
    report_time(NOW_SECONDS + 100);
    assert!(
        matches!(scenario.verify(&jwt), Err(Refused::Stale { .. })),
        "setting time back drops the lease"
    );
    scenario.renew_lease();
    assert_eq!(scenario.verify(&jwt), Ok(()));
    report_time(NOW_SECONDS + 310);
    assert_eq!(scenario.verify(&jwt), Err(Refused::Expired));
}

#[test]
fn key_withdrawal_is_retained_while_key_is_published() {
    let scenario = CoreScenario::new(settings());
    scenario.renew_lease();
    let jwt = scenario.jwt(1, "u", 1);
    let kids = scenario
        .core
        .keys()
        .kids()
        .map(str::to_owned)
        .collect::<Vec<_>>();
    let kid = kids.first().expect("key set is not empty").clone();
    scenario.revoke(Scope::Key { kid });
    // Advance well past the revocation's retention period.
    for _ in 0..SHARD_COUNT + 900 {
        scenario.clock.advance_ms(1_000);
        scenario.renew_lease();
    }
    assert_eq!(scenario.verify(&jwt), Err(Refused::KeyWithdrawn));
    scenario.core.set_keys(Keys::default());
    for _ in 0..SHARD_COUNT {
        scenario.clock.advance_ms(1_000);
        scenario.renew_lease();
    }
    assert!(
        scenario.core.memory().is_empty(),
        "the key is no longer published"
    );
}

/// A thread may be suspended between the proof of freshness and the lookup. If the revocation is
/// deleted in the meantime, the JWT must still not be accepted.
#[test]
fn concurrent_sweep_or_clear_invalidates_lookup() {
    let scenario = CoreScenario::new(settings());
    scenario.renew_lease();
    let memory = scenario.core.memory();
    let proof = scenario
        .core
        .lease()
        .unwrap()
        .check(scenario.core.reading())
        .unwrap();
    let clear_count = scenario.core.memory().clear_count();
    assert!(memory.was_lookup_complete(&proof, clear_count));
    let advance = |ms: u64| {
        scenario.clock.advance_ms(ms);
        scenario.core.reading()
    };
    memory.sweep(advance(9_000), 0);
    assert!(
        memory.was_lookup_complete(&proof, clear_count),
        "within the 10 s retention margin"
    );
    memory.sweep(advance(2_000), 0);
    assert!(!memory.was_lookup_complete(&proof, clear_count));
    scenario.renew_lease();
    let proof = scenario
        .core
        .lease()
        .unwrap()
        .check(scenario.core.reading())
        .unwrap();
    assert!(memory.was_lookup_complete(&proof, clear_count));
    memory.clear();
    assert!(
        !memory.was_lookup_complete(&proof, clear_count)
            && memory.was_lookup_complete(&proof, memory.clear_count())
    );
}

#[test]
fn unknown_key_is_rejected_after_one_fetch() {
    let scenario = CoreScenario::new(settings());
    let new_signer = Signer::new("ES256", "k2");
    let jwt = new_signer.jwt(&claims(session(1), "u", 1));
    assert!(!scenario.core.keys_wanted());
    assert_eq!(scenario.verify(&jwt), STALE);
    // A fetch that started before the key was requested does not satisfy the request.
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&scenario.signer]).as_bytes()).unwrap());
    assert_eq!(scenario.verify(&jwt), STALE);
    assert!(
        scenario.core.keys_wanted() && !scenario.core.keys_wanted(),
        "only one fetch is requested"
    );
    assert_eq!(scenario.verify(&jwt), STALE, "fetch in progress");
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&scenario.signer]).as_bytes()).unwrap());
    assert_eq!(scenario.verify(&jwt), Err(Refused::UnknownKey));
    assert!(!scenario.core.keys_wanted());
    scenario.advance_seconds(30);
    assert_eq!(
        scenario.verify(&jwt),
        STALE,
        "the key is requested again after 30 s"
    );
    assert!(scenario.core.keys_wanted());
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&scenario.signer, &new_signer]).as_bytes()).unwrap());
    assert_eq!(scenario.verify(&jwt), Ok(()));
}

/// While rotated keys are being fetched, a valid JWT must not be reported as invalid, even during
/// the unknown-key cooldown.
#[test]
fn unknown_key_returns_stale_until_new_keys_arrive() {
    let scenario = CoreScenario::new(settings());
    let new_signer = Signer::new("ES256", "k2");
    let jwt = new_signer.jwt(&claims(session(1), "u", 1));
    let complete_fetch = |signers: &[&Signer]| {
        assert!(scenario.core.keys_wanted());
        scenario
            .core
            .set_keys(Keys::from_jwks(jwks(signers).as_bytes()).unwrap());
    };
    assert_eq!(scenario.verify(&jwt), STALE);
    complete_fetch(&[&scenario.signer]);
    assert_eq!(scenario.verify(&jwt), Err(Refused::UnknownKey));
    scenario.core.keys_changed();
    assert_eq!(scenario.verify(&jwt), STALE);
    complete_fetch(&[&scenario.signer, &new_signer]);
    assert_eq!(scenario.verify(&jwt), Ok(()));
    scenario.core.clear();
    scenario.renew_lease();
    assert_eq!(
        scenario.verify(&jwt),
        STALE,
        "the new cluster's keys must be fetched"
    );
    complete_fetch(&[&scenario.signer]);
    assert_eq!(scenario.verify(&jwt), Err(Refused::UnknownKey));
}

#[test]
fn withdrawn_key_takes_precedence_over_expiry() {
    let scenario = CoreScenario::new(settings());
    let cached = scenario.jwt(1, "u", 1);
    let uncached = scenario.jwt(2, "u", 1);
    assert_eq!(scenario.verify(&cached), Ok(()));
    scenario.revoke(Scope::Key { kid: "k1".into() });
    scenario.advance_seconds(306);
    assert_eq!(
        (scenario.verify(&cached), scenario.verify(&uncached)),
        (Err(Refused::KeyWithdrawn), Err(Refused::KeyWithdrawn))
    );
}

#[test]
fn removed_key_invalidates_cached_jwts() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    assert_eq!(scenario.verify(&jwt), Ok(()));
    let other_signer = Signer::new("ES256", "k2");
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&other_signer]).as_bytes()).unwrap());
    assert_eq!(scenario.verify(&jwt), STALE, "a key fetch is pending");
    // Publish a different key with the same `kid`.
    let impostor = Signer::new("ES256", "k1");
    scenario
        .core
        .set_keys(Keys::from_jwks(jwks(&[&impostor]).as_bytes()).unwrap());
    assert!(matches!(
        scenario.verify(&jwt),
        Err(Refused::Invalid(JwtError::Jws(_)))
    ));
}

#[test]
fn only_configured_issuer_is_accepted() {
    let scenario = CoreScenario::new(Settings {
        issuer: None,
        ..settings()
    });
    let jwt = scenario.jwt(1, "u", 1);
    assert_eq!(scenario.verify(&jwt), STALE);
    scenario.core.set_issuer(ISSUER.to_owned());
    assert_eq!(scenario.verify(&jwt), Ok(()));
    scenario.core.set_issuer("https://other.example".to_owned());
    assert_eq!(
        scenario.verify(&jwt),
        Err(Refused::Invalid(JwtError::Issuer))
    );
}

#[test]
fn expired_revocations_free_capacity() {
    let clock = ManualClock::new();
    let signer = Signer::new("ES256", "k1");
    let core = Core::with_memory(settings(), clock.clone(), Memory::new(2));
    core.set_keys(Keys::from_jwks(jwks(&[&signer]).as_bytes()).unwrap());
    let revocation = |byte, keep_ms| Revocation {
        scope: Scope::Session(session(byte)),
        reason: None,
        keep_ms,
    };
    assert_eq!(
        core.remember(
            &[revocation(1, 1_000), revocation(2, 100_000)],
            core.reading()
        ),
        Ok(())
    );
    assert_eq!(
        core.remember(&[revocation(3, 1_000)], core.reading()),
        Err(Full)
    );
    assert_eq!(
        core.remember(&[revocation(2, 1_000)], core.reading()),
        Ok(()),
        "a duplicate needs no capacity"
    );
    clock.advance_ms(6_000 + 1_000);
    assert_eq!(
        core.remember(&[revocation(3, 1_000)], core.reading()),
        Ok(()),
        "the first revocation has expired"
    );
    assert_eq!(core.memory().len(), 2);
}

#[test]
fn clear_discards_all_state() {
    let scenario = CoreScenario::new(settings());
    let jwt = scenario.jwt(1, "u", 1);
    scenario.revoke(Scope::All { rev_below: 1 });
    scenario.revoke(Scope::Key { kid: "k2".into() });
    assert_eq!(scenario.verify(&jwt), Ok(()));
    scenario.core.clear();
    assert_eq!(scenario.verify(&jwt), STALE);
    assert_eq!(
        (
            scenario.core.memory().len(),
            scenario.core.seen_len(),
            scenario.core.keys().len()
        ),
        (0, 0, 0)
    );
    scenario.renew_lease();
    assert_eq!(scenario.verify(&jwt), STALE, "keys are not fetched yet");
}

/// Covers the JWT rules in verifier/docs/feed-protocol.md. The node's tests run the full attack
/// corpus through the same code.
#[test]
fn invalid_jwts_are_rejected_for_each_algorithm() {
    use crate::jwt::{JsonError, JwsError};
    let clock = ManualClock::new();
    let valid_claims = || claims(session(1), "u", 1);
    let with_claim = |name: &str, value: Value| {
        let mut claims = valid_claims();
        claims[name] = value;
        claims
    };
    let without_claim = |name: &str| {
        let mut claims = valid_claims();
        claims.as_object_mut().unwrap().remove(name);
        claims
    };
    for alg in ["ES256", "EdDSA", "RS256"] {
        let signer = Signer::new(alg, "k1");
        let core = fresh_core(&clock, &signer, settings());
        assert!(core.verify(&signer.jwt(&valid_claims())).is_ok(), "{alg}");
        let other_alg = if alg == "ES256" { "RS256" } else { "ES256" };
        let header = |extra: &str| format!(r#"{{"alg":"{alg}","typ":"at+jwt","kid":"k1"{extra}}}"#);
        let payload = valid_claims().to_string();
        let cases: Vec<(&str, String, JwtError)> = vec![
            (
                "form",
                format!("{}.", signer.jwt(&valid_claims())),
                JwtError::Jws(JwsError::NotCompact),
            ),
            ("size", "a".repeat(8_193), JwtError::Jws(JwsError::TooLong)),
            (
                "duplicate header field",
                signer.sign(&header(r#","alg":"none""#), &payload),
                JwtError::Jws(JwsError::Header(JsonError::Duplicate)),
            ),
            (
                "crit",
                signer.sign(&header(r#","crit":[]"#), &payload),
                JwtError::Jws(JwsError::Forbidden("crit")),
            ),
            (
                "alg none",
                signer.sign(&header("").replace(alg, "none"), &payload),
                JwtError::Jws(JwsError::Alg),
            ),
            (
                "wrong alg",
                signer.sign(&header("").replace(alg, other_alg), &payload),
                JwtError::Jws(JwsError::Alg),
            ),
            (
                "jwk",
                signer.sign(&header(r#","jwk":{}"#), &payload),
                JwtError::Jws(JwsError::Forbidden("jwk")),
            ),
            (
                "kid",
                signer.sign(&header("").replace("k1", "../k1"), &payload),
                JwtError::Kid,
            ),
            (
                "typ",
                signer.sign(&header("").replace("at+jwt", "secevent+jwt"), &payload),
                JwtError::Typ,
            ),
            (
                "malformed iss",
                signer.jwt(&with_claim("iss", json!([ISSUER]))),
                JwtError::Claim("iss"),
            ),
            (
                "malformed aud",
                signer.jwt(&with_claim("aud", json!([]))),
                JwtError::Claim("aud"),
            ),
            (
                "malformed exp",
                signer.jwt(&with_claim("exp", json!("1"))),
                JwtError::Claim("exp"),
            ),
            (
                "malformed sub",
                signer.jwt(&without_claim("sub")),
                JwtError::Claim("sub"),
            ),
            (
                "malformed sid",
                signer.jwt(&with_claim("sid", json!("ses_x"))),
                JwtError::Claim("sid"),
            ),
            (
                "wrong iss",
                signer.jwt(&with_claim("iss", json!("https://other.example"))),
                JwtError::Issuer,
            ),
            (
                "wrong aud",
                signer.jwt(&with_claim("aud", json!(["Curfew"]))),
                JwtError::Audience,
            ),
            (
                "future iat",
                signer.jwt(&with_claim("iat", json!(NOW_SECONDS + 6))),
                JwtError::IssuedInFuture,
            ),
            (
                "future nbf",
                signer.jwt(&with_claim("nbf", json!(NOW_SECONDS + 6))),
                JwtError::NotYet,
            ),
            (
                "lifetime too long",
                signer.jwt(&with_claim("exp", json!(NOW_SECONDS + 3_601))),
                JwtError::Life,
            ),
            (
                "cnf",
                signer.jwt(&with_claim("cnf", json!({"jkt": "x"}))),
                JwtError::Bound,
            ),
            (
                "duplicate claim",
                signer.sign(&header(""), &payload.replacen('{', r#"{"sub":"root","#, 1)),
                JwtError::Claims(JsonError::Duplicate),
            ),
        ];
        for (name, jwt, error) in cases {
            assert_eq!(
                core.verify(&jwt).map(drop),
                Err(Refused::Invalid(error)),
                "{alg} {name}"
            );
        }
        let mut forged = signer.jwt(&valid_claims());
        let index = forged.rfind('.').unwrap() + 5;
        let replacement = if &forged[index..=index] == "A" {
            "B"
        } else {
            "A"
        };
        forged.replace_range(index..=index, replacement);
        assert_eq!(
            core.verify(&forged).map(drop),
            Err(Refused::Invalid(JwtError::Jws(JwsError::Signature))),
            "{alg}"
        );
        assert_eq!(core.seen_len(), 1, "only the valid JWT is cached");
    }
}
