//! Verifies JWTs by applying the rules in `curfew_verifier::jwt` and checking the status of the
//! signing key.
//!
//! A verified JWT was signed by this cluster and is intended for the caller's audience. The state
//! determines whether its session is active. The reason for a rejection is only for the operator;
//! the caller learns only that the token is invalid.

use super::SigningKeys;
use super::mint::MintedJwt;
use super::signing_keys::KeyStatus;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use curfew_model::domain::{LogIndex, SessionId};
use curfew_verifier::jwt::{self, CLAIMS_DEPTH_MAX, Claims, Expect, Jws, JwtError, VerifyingKey};
use curfew_verifier::seen::Kept;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// The reason a JWT was rejected. Messages never include any part of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The JWT's format, claims, or signature is invalid.
    #[error(transparent)]
    Jwt(#[from] JwtError),
    #[error("the token specifies a signing key that this cluster does not have")]
    UnknownKey,
    #[error("the token's signing key has been retired")]
    RetiredKey,
    /// The key was withdrawn in an emergency.
    #[error("the token's signing key was withdrawn")]
    WithdrawnKey,
}

/// The claims of a verified JWT. Cloning is cheap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifiedJwt {
    claims: Arc<Claims>,
    /// Whether the JWT has expired, allowing for leeway. This is always false unless
    /// [`Expect::allow_expired`] is set.
    pub expired: bool,
}

impl Deref for VerifiedJwt {
    type Target = Claims;

    fn deref(&self) -> &Claims {
        &self.claims
    }
}

impl VerifiedJwt {
    /// Wraps claims that the caller has already verified.
    pub fn new(claims: impl Into<Arc<Claims>>, expired: bool) -> Self {
        Self {
            claims: claims.into(),
            expired,
        }
    }

    pub fn sid(&self) -> SessionId {
        SessionId(self.session_id.0)
    }
}

impl SigningKeys {
    /// Verifies a JWT's signature and claims.
    pub fn verify(&self, jwt: &str, expect: Expect<'_>) -> Result<VerifiedJwt, VerifyError> {
        let (jws, key) = self.parse_and_find_key(jwt)?;
        key.check(&jws).map_err(JwtError::Jws)?;
        let claims = expect.check(jws.payload(), jws.kid())?;
        Ok(VerifiedJwt {
            expired: expect.has_expired(&claims),
            claims: claims.into(),
        })
    }

    /// Verifies a cached JWT, rechecking only its audience and timestamps. Returns `None` if the
    /// JWT is not cached for this keyring or `accepts_issuer` rejects its issuer.
    pub fn verify_cached(
        &self,
        jwt: &str,
        expect: Expect<'_>,
        accepts_issuer: impl FnOnce(&str) -> bool,
    ) -> Option<Result<VerifiedJwt, VerifyError>> {
        let slot = self.cache()?.find(jwt)?;
        let cached = slot
            .as_ref()
            .filter(|entry| entry.epoch == self.epoch() && accepts_issuer(&entry.issuer))?;
        let has_audience =
            |audience: &str| cached.claims.audience.iter().any(|name| *name == *audience);
        let result = if expect.audience.is_none_or(has_audience) {
            expect.check_times(&cached.claims)
        } else {
            Err(JwtError::Audience)
        };
        let verified = || VerifiedJwt {
            expired: expect.has_expired(&cached.claims),
            claims: cached.claims.clone(),
        };
        Some(result.map(|()| verified()).map_err(VerifyError::Jwt))
    }

    /// Caches a JWT that was verified with this keyring.
    pub fn cache_jwt(&self, jwt: Arc<str>, issuer: &str, verified: &VerifiedJwt) {
        let cached = CachedJwt {
            jwt,
            epoch: self.epoch(),
            issuer: issuer.into(),
            claims: verified.claims.clone(),
        };
        self.get_or_init_cache().put(Arc::new(cached));
    }

    /// Validates everything except the signature. Until [`UnverifiedJwt::verify_signature`]
    /// succeeds, the claims may be used only to look up a JWT that this node minted.
    pub fn inspect<'a>(
        &'a self,
        jwt: &'a str,
        expect: Expect<'_>,
    ) -> Result<UnverifiedJwt<'a>, VerifyError> {
        let (jws, key) = self.parse_and_find_key(jwt)?;
        key.check_alg(&jws).map_err(JwtError::Jws)?;
        let claims = expect.check(jws.payload(), jws.kid())?;
        let claims = VerifiedJwt {
            expired: expect.has_expired(&claims),
            claims: claims.into(),
        };
        Ok(UnverifiedJwt {
            jwt,
            jws,
            key,
            claims,
        })
    }

    fn parse_and_find_key<'a>(
        &self,
        jwt: &'a str,
    ) -> Result<(Jws<'a>, &VerifyingKey), VerifyError> {
        let jws = Jws::parse_jwt(jwt)?;
        match self.key_status(jws.kid()) {
            Some(KeyStatus::Valid(key)) => Ok((jws, key)),
            Some(KeyStatus::Retired) => Err(VerifyError::RetiredKey),
            Some(KeyStatus::Withdrawn) => Err(VerifyError::WithdrawnKey),
            None => Err(VerifyError::UnknownKey),
        }
    }
}

/// A cached verification result, which remains valid until the keyring changes.
pub(super) struct CachedJwt {
    jwt: Arc<str>,
    /// The epoch of the keyring that verified the JWT.
    epoch: u64,
    issuer: Box<str>,
    claims: Arc<Claims>,
}

impl Kept for CachedJwt {
    fn jwt(&self) -> &str {
        &self.jwt
    }

    fn priority(&self) -> u64 {
        self.claims.expires_at
    }
}

pub struct UnverifiedJwt<'a> {
    jwt: &'a str,
    jws: Jws<'a>,
    key: &'a VerifyingKey,
    claims: VerifiedJwt,
}

impl UnverifiedJwt<'_> {
    /// Returns the unverified `rev` claim: the log index at which the session was created.
    pub fn rev(&self) -> LogIndex {
        self.claims.rev
    }

    /// Verifies the signature. The check is skipped if the JWT is identical to `minted`, which this
    /// node signed itself.
    pub fn verify_signature(self, minted: Option<&MintedJwt>) -> Result<VerifiedJwt, VerifyError> {
        let matches_minted = minted.is_some_and(|minted| {
            verify_slices_are_equal(minted.jwt.as_bytes(), self.jwt.as_bytes()).is_ok()
        });
        if !matches_minted {
            self.key.check(&self.jws).map_err(JwtError::Jws)?;
        }
        Ok(self.claims)
    }
}

impl fmt::Debug for UnverifiedJwt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnverifiedJwt(..)")
    }
}

/// Extracts the session ID from a JWT without verifying it. Use this only to explain a rejection to
/// a caller that is allowed to see all sessions.
pub fn unverified_session_id(jwt: &str) -> Option<SessionId> {
    let jws = Jws::parse(jwt).ok()?;
    let claims = jwt::object(jws.payload(), CLAIMS_DEPTH_MAX).ok()?;
    claims.get("sid")?.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::fixtures::{
        NOW, NOW_SECONDS, claims, expectations, header, keyring, keys, mint_params, secret_ring,
        session, sign, to_json, with_field,
    };
    use curfew_model::domain::{Factor, JwtTyp, Policy, Session, Timestamp, TokenHash};
    use curfew_verifier::jwt::AllClaims;
    use curfew_verifier::jwt::INTEGER_MAX;
    use curfew_verifier::jwt::JwsError;
    use proptest::prelude::*;

    #[test]
    fn minted_jwt_verifies_with_the_expected_claims() {
        let keys = keys();
        let minted = keys
            .mint(mint_params(&session(), &Policy::default()))
            .unwrap();
        let expected = Claims {
            session_id: curfew_verifier::SessionId(session().id.0),
            rev: 4711,
            user_id: "user-123".into(),
            kid: keys.signing_kid().unwrap().into(),
            issued_at: NOW_SECONDS - 5,
            not_before: None,
            expires_at: NOW_SECONDS + 295,
            audience: std::iter::once("billing".into()).collect(),
            jwt_id: "AwMDAwMDAwMDAwMDAwMDAw".into(),
            all: AllClaims::default(),
        };
        let verified = keys.verify(&minted.jwt, expectations()).unwrap();
        assert!(!verified.expired);
        assert_eq!(
            Claims {
                all: AllClaims::default(),
                ..Claims::clone(&verified)
            },
            expected
        );
    }

    #[test]
    fn audience_is_checked_only_when_specified() {
        let keys = keys();
        let session = Session {
            audience: vec!["a".to_owned(), "b".to_owned()],
            ..session()
        };
        let minted = keys
            .mint(mint_params(&session, &Policy::default()))
            .unwrap();
        let any_audience = Expect {
            audience: None,
            ..expectations()
        };
        assert!(
            keys.verify(&minted.jwt, any_audience)
                .unwrap()
                .audience
                .iter()
                .eq(&session.audience)
        );
        assert_eq!(
            keys.verify(
                &minted.jwt,
                Expect {
                    audience: Some("b"),
                    ..any_audience
                }
            )
            .map(|verified| verified.rev),
            Ok(4711)
        );
        assert_eq!(
            keys.verify(
                &minted.jwt,
                Expect {
                    audience: Some("c"),
                    ..any_audience
                }
            ),
            Err(VerifyError::Jwt(JwtError::Audience))
        );
        assert_eq!(
            keys.verify(
                &minted.jwt,
                Expect {
                    issuer: "https://other.example",
                    ..any_audience
                }
            ),
            Err(VerifyError::Jwt(JwtError::Issuer))
        );
    }

    #[test]
    fn locally_minted_jwt_skips_only_signature_check() {
        let keys = keys();
        let minted = keys
            .mint(mint_params(&session(), &Policy::default()))
            .unwrap();
        let unsigned = format!(
            "{}.{}",
            minted.jwt.rsplit_once('.').unwrap().0,
            "A".repeat(86)
        );
        // Pretend that this node minted the unsigned JWT. Only an exact match skips the signature
        // check.
        let fake_minted = MintedJwt {
            jwt: unsigned.as_str().into(),
            ..minted.clone()
        };
        let inspect = |jwt| keys.inspect(jwt, expectations()).unwrap();

        assert_eq!(inspect(&unsigned).claims.sid(), session().id);
        assert_eq!(inspect(&unsigned).rev(), 4711);
        assert!(
            inspect(&unsigned)
                .verify_signature(Some(&fake_minted))
                .is_ok()
        );
        assert_eq!(
            inspect(&unsigned).verify_signature(Some(&minted)),
            Err(VerifyError::Jwt(JwtError::Jws(JwsError::Signature)))
        );
        assert_eq!(
            inspect(&unsigned).verify_signature(None),
            Err(VerifyError::Jwt(JwtError::Jws(JwsError::Signature)))
        );
        assert!(
            inspect(&minted.jwt)
                .verify_signature(Some(&fake_minted))
                .is_ok(),
            "a mismatch falls back to the signature check"
        );
        assert_eq!(
            keys.inspect(
                &unsigned,
                Expect {
                    audience: Some("x"),
                    ..expectations()
                }
            )
            .unwrap_err(),
            VerifyError::Jwt(JwtError::Audience)
        );
        let after_expiry = Expect {
            now_ms: NOW.0 + 400_000,
            ..expectations()
        };
        assert_eq!(
            keys.inspect(&minted.jwt, after_expiry).unwrap_err(),
            VerifyError::Jwt(JwtError::Expired)
        );
        assert_eq!(format!("{:?}", inspect(&minted.jwt)), "UnverifiedJwt(..)");
    }

    #[test]
    fn new_keyring_ignores_previously_cached_jwts() {
        let old = keys();
        let jwt = old
            .mint(mint_params(&session(), &Policy::default()))
            .unwrap()
            .jwt;
        let verified = old.verify(&jwt, expectations()).unwrap();
        let typ = JwtTyp::AccessToken;
        let new = old.load_successor(&keyring(), &secret_ring(), typ).unwrap();
        // An in-flight request that still holds the old keyring may cache a JWT after the change.
        old.cache_jwt(jwt.clone(), expectations().issuer, &verified);
        assert!(std::ptr::eq(
            old.get_or_init_cache(),
            new.get_or_init_cache()
        ));
        assert_eq!(new.verify_cached(&jwt, expectations(), |_| true), None);
        new.cache_jwt(jwt.clone(), expectations().issuer, &verified);
        assert_eq!(
            new.verify_cached(&jwt, expectations(), |_| true),
            Some(Ok(verified))
        );
    }

    #[test]
    fn cached_jwt_is_checked_for_audience_issuer_and_time() {
        let keys = keys();
        let jwt = keys
            .mint(mint_params(&session(), &Policy::default()))
            .unwrap()
            .jwt;
        let verify_cached =
            |expect| keys.verify_cached(&jwt, expect, |issuer| issuer == expect.issuer);
        assert_eq!(verify_cached(expectations()), None, "not cached yet");
        let verified = keys.verify(&jwt, expectations()).unwrap();
        keys.cache_jwt(jwt.clone(), expectations().issuer, &verified);
        assert_eq!(verify_cached(expectations()), Some(Ok(verified.clone())));
        assert_eq!(
            verify_cached(Expect {
                issuer: "https://other.example",
                ..expectations()
            }),
            None
        );
        let after_expiry = Expect {
            now_ms: NOW.0 + 400_000,
            ..expectations()
        };
        for mismatch in [
            after_expiry,
            Expect {
                audience: Some("c"),
                ..expectations()
            },
            Expect {
                max_ttl_seconds: 1,
                ..expectations()
            },
            Expect {
                now_ms: 0,
                ..expectations()
            },
        ] {
            let uncached = keys.verify(&jwt, mismatch);
            assert!(uncached.is_err());
            assert_eq!(
                verify_cached(mismatch),
                Some(uncached),
                "caching must not change the result"
            );
        }
        assert_eq!(
            verify_cached(Expect {
                allow_expired: true,
                ..after_expiry
            }),
            Some(Ok(VerifiedJwt {
                expired: true,
                ..verified
            }))
        );
    }

    fn any_session() -> impl Strategy<Value = Session> {
        let strings = (
            r"[^\p{Cc}]{1,40}",
            r"[^\p{Cc}]{1,20}",
            prop::collection::vec(r"[^\p{Cc}]{1,12}", 1..6),
        );
        let factors = prop::collection::vec(("[a-z]{1,8}", 0..NOW.0), 0..6);
        let custom_claims = prop::collection::btree_map(".{0,6}", (any::<i64>(), ".{0,10}"), 0..6);
        (
            any::<[u8; 16]>(),
            0..=INTEGER_MAX,
            strings,
            factors,
            custom_claims,
            1_000u64..1 << 42,
        )
            .prop_map(
                |(id, rev, strings, factors, custom_claims, remaining_ms)| Session {
                    id: SessionId(id),
                    rev,
                    user_id: Some(strings.0),
                    client_id: strings.1,
                    audience: strings.2,
                    factors: factors
                        .into_iter()
                        .map(|(method, at)| Factor {
                            method,
                            at: Timestamp(at),
                        })
                        .collect(),
                    claims: serde_json::to_string(&custom_claims).unwrap(),
                    expires_at: NOW.plus_ms(remaining_ms),
                    token: TokenHash([0; 32]),
                    ..session()
                },
            )
    }

    proptest! {
        #[test]
        fn session_fields_round_trip_through_jwt(session in any_session(), leeway_seconds in 0u64..30) {
            let keys = keys();
            let minted = keys.mint(mint_params(&session, &Policy::default())).unwrap();
            for audience in session.audience.iter().map(|name| Some(name.as_str())).chain([None]) {
                let verified = keys.verify(&minted.jwt, Expect { audience, leeway_seconds, ..expectations() }).unwrap();
                prop_assert_eq!((verified.sid(), verified.rev, &*verified.user_id), (session.id, session.rev, session.user()));
                prop_assert!(verified.audience.iter().eq(&session.audience));
                prop_assert_eq!((Timestamp(verified.issued_at * 1000), Timestamp(verified.expires_at * 1000)), (minted.issued_at, minted.expires_at));
                prop_assert!(minted.expires_at <= session.expires_at);
            }
        }

        #[test]
        fn jwt_with_flipped_bit_is_rejected(session in any_session(), flip: prop::sample::Index) {
            let keys = keys();
            let minted = keys.mint(mint_params(&session, &Policy::default())).unwrap();
            let mut bytes = minted.jwt.as_bytes().to_vec();
            let bit = flip.index(8 * bytes.len());
            bytes[bit / 8] ^= 1 << (bit % 8);
            // Flipping a byte's high bit produces invalid UTF-8, which is rejected before
            // verification.
            if let Ok(jwt) = String::from_utf8(bytes) {
                let any_audience = Expect { audience: None, ..expectations() };
                prop_assert!(keys.verify(&jwt, any_audience).is_err());
                prop_assert!(keys.inspect(&jwt, any_audience).and_then(|unverified| unverified.verify_signature(Some(&minted))).is_err());
            }
        }

        #[test]
        fn verify_never_panics(text in ".*", header_json in ".*", body in ".*") {
            let keys = keys();
            let _ = keys.verify(&text, expectations());
            let _ = keys.verify(&sign(&keys, header_json.as_bytes(), body.as_bytes()), expectations());
            let valid_header = to_json(&header(keys.signing_kid().unwrap()));
            prop_assert!(keys.verify(&sign(&keys, valid_header.as_bytes(), body.as_bytes()), expectations()).is_err());
        }
    }

    #[test]
    fn errors_do_not_leak_token_contents() {
        let keys = keys();
        let header_json = to_json(&with_field(header("SECRET"), "alg", "\"SECRET\""));
        for token in [
            sign(&keys, header_json.as_bytes(), b"SECRET"),
            "SECRET".to_owned(),
            "SECRET.SECRET.SECRET".to_owned(),
        ] {
            let error = keys.verify(&token, expectations()).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("SECRET"), "{error}");
        }
        assert_eq!(
            keys.verify("", expectations()).unwrap_err().to_string(),
            "the JWT is not three parts of base64url, separated by dots"
        );
    }

    fn policy_without_leeway() -> Policy {
        Policy {
            leeway_seconds: 0,
            ..Policy::default()
        }
    }

    /// A JWT is valid while `now < exp + leeway`, to the millisecond (RFC 7519 section 4.1.4).
    #[test]
    fn jwt_expires_exactly_at_exp_plus_leeway() {
        let keys = keys();
        let jwt = keys
            .mint(mint_params(&session(), &policy_without_leeway()))
            .unwrap()
            .jwt;
        let exp_ms = (NOW_SECONDS + 300) * 1000;
        for (leeway_seconds, now_ms, expired) in [
            (0, exp_ms - 1, false),
            (0, exp_ms, true),
            (5, exp_ms + 4_999, false),
            (5, exp_ms + 5_000, true),
            (5, u64::MAX, true),
        ] {
            let expect = Expect {
                leeway_seconds,
                now_ms,
                ..expectations()
            };
            let result = keys.verify(&jwt, expect).map(|verified| verified.expired);
            assert_eq!(
                result,
                if expired {
                    Err(VerifyError::Jwt(JwtError::Expired))
                } else {
                    Ok(false)
                },
                "{leeway_seconds} {now_ms}"
            );
            let for_exchange = keys
                .verify(
                    &jwt,
                    Expect {
                        allow_expired: true,
                        ..expect
                    },
                )
                .map(|verified| verified.expired);
            assert_eq!(for_exchange, Ok(expired), "{leeway_seconds} {now_ms}");
        }
    }

    #[test]
    fn jwt_issued_in_the_future_is_rejected() {
        let keys = keys();
        let jwt = keys
            .mint(mint_params(&session(), &policy_without_leeway()))
            .unwrap()
            .jwt;
        for (leeway_seconds, behind_ms, expected) in [
            (0, 0, Ok(())),
            (0, 1, Err(VerifyError::Jwt(JwtError::IssuedInFuture))),
            (5, 5_000, Ok(())),
            (5, 5_001, Err(VerifyError::Jwt(JwtError::IssuedInFuture))),
        ] {
            let expect = Expect {
                leeway_seconds,
                now_ms: NOW_SECONDS * 1000 - behind_ms,
                ..expectations()
            };
            assert_eq!(
                keys.verify(&jwt, expect).map(drop),
                expected,
                "{leeway_seconds} {behind_ms}"
            );
        }
    }

    #[test]
    fn huge_leeway_does_not_overflow() {
        let keys = keys();
        let header_json = to_json(&header(keys.signing_kid().unwrap()));
        let body = to_json(&with_field(
            with_field(claims(), "exp", "9007199254740992"),
            "iat",
            "9007199254740991",
        ));
        let token = sign(&keys, header_json.as_bytes(), body.as_bytes());
        let expect = Expect {
            leeway_seconds: u64::MAX,
            max_ttl_seconds: u64::MAX,
            now_ms: u64::MAX,
            ..expectations()
        };
        assert_eq!(
            keys.verify(&token, expect).map(|verified| verified.expired),
            Err(VerifyError::Jwt(JwtError::Expired))
        );
        assert!(
            keys.verify(
                &token,
                Expect {
                    now_ms: 0,
                    ..expect
                }
            )
            .is_ok()
        );
    }

    #[test]
    fn allow_expired_skips_only_expiry_check() {
        let keys = keys();
        let for_exchange = Expect {
            allow_expired: true,
            now_ms: NOW.0 + 86_400_000,
            ..expectations()
        };
        let header_json = to_json(&header(keys.signing_kid().unwrap()));
        let token = |claim, json| {
            sign(
                &keys,
                header_json.as_bytes(),
                to_json(&with_field(claims(), claim, json)).as_bytes(),
            )
        };
        assert_eq!(
            keys.verify(&token("rev", "1"), for_exchange)
                .map(|verified| verified.expired),
            Ok(true)
        );
        assert_eq!(
            keys.verify(&token("iss", "\"x\""), for_exchange),
            Err(VerifyError::Jwt(JwtError::Issuer))
        );
        assert_eq!(
            keys.verify(&token("aud", "\"x\""), for_exchange),
            Err(VerifyError::Jwt(JwtError::Audience))
        );
        assert_eq!(
            keys.verify(&token("cnf", "{}"), for_exchange),
            Err(VerifyError::Jwt(JwtError::Bound))
        );
        assert_eq!(
            keys.verify(&token("iat", "1"), for_exchange),
            Err(VerifyError::Jwt(JwtError::Life))
        );
        let tampered = token("rev", "1").replace(".", "_.");
        assert!(keys.verify(&tampered, for_exchange).is_err());
    }
}
