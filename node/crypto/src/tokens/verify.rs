//! Verifies JWTs by applying the rules in `curfew_verifier::jwt` and checking the status of the
//! signing key.
//!
//! A verified JWT was signed by this cluster and is intended for the caller's audience. The state
//! determines whether its session is active. The reason for a rejection is only for the operator;
//! the caller learns only that the token is invalid.

use super::SigningKeys;
use super::keys::KidStatus;
use super::mint::Minted;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use curfew_model::domain::{Factor, LogIndex, Session, SessionId};
use curfew_verifier::jwt::{self, CLAIMS_DEPTH_MAX, Claims, Expect, Jws, JwtError, VerifyingKey};
use curfew_verifier::seen::Kept;
use serde_json::Value;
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
    #[must_use]
    pub fn new(claims: impl Into<Arc<Claims>>, expired: bool) -> Self {
        Self {
            claims: claims.into(),
            expired,
        }
    }

    #[must_use]
    pub fn sid(&self) -> SessionId {
        SessionId(self.session_id.0)
    }

    /// Returns the subset of the session's factors that this JWT attests to, or `None` if it covers
    /// all of them. Factors added after the JWT was minted must not be credited to its holder, who
    /// may not be the user who reauthenticated and received a new session token.
    #[must_use]
    pub fn lesser_factors(&self, session: &Session) -> Option<Vec<Factor>> {
        if session.version == 1 {
            // Most sessions are never modified, so avoid parsing the claims.
            return None;
        }
        let auth_time = self
            .all
            .get("auth_time")
            .and_then(Value::as_u64)
            .unwrap_or(0);
        let methods = self
            .all
            .get("amr")
            .and_then(Value::as_array)
            .map_or(&[][..], Vec::as_slice);
        let spoken_of = |factor: &&Factor| {
            factor.at.unix_seconds() <= auth_time
                && methods.iter().any(|method| *method == *factor.method)
        };
        let factors: Vec<Factor> = session.factors.iter().filter(spoken_of).cloned().collect();
        (factors.len() < session.factors.len()).then_some(factors)
    }
}

impl SigningKeys {
    /// Verifies a JWT's signature and claims.
    pub fn verify(&self, jwt: &str, expect: Expect<'_>) -> Result<VerifiedJwt, VerifyError> {
        let (jws, key) = self.read(jwt)?;
        key.check(&jws).map_err(JwtError::Jws)?;
        let claims = expect.check(jws.payload(), jws.kid())?;
        Ok(VerifiedJwt {
            expired: expect.has_expired(&claims),
            claims: claims.into(),
        })
    }

    /// Verifies a cached JWT, rechecking only its audience and timestamps. Returns `None` if the
    /// JWT is not cached for this keyring or `accepts_issuer` rejects its issuer.
    pub fn verify_again(
        &self,
        jwt: &str,
        expect: Expect<'_>,
        is_issuer: impl FnOnce(&str) -> bool,
    ) -> Option<Result<VerifiedJwt, VerifyError>> {
        let found = self.seen()?.find(jwt)?;
        let proven = found
            .as_ref()
            .filter(|it| it.epoch == self.epoch() && is_issuer(&it.issuer))?;
        let is_for = |asker: &str| proven.claims.audience.iter().any(|name| *name == *asker);
        let verdict = if expect.audience.is_none_or(is_for) {
            expect.check_times(&proven.claims)
        } else {
            Err(JwtError::Audience)
        };
        let verified = || VerifiedJwt {
            expired: expect.has_expired(&proven.claims),
            claims: proven.claims.clone(),
        };
        Some(verdict.map(|()| verified()).map_err(VerifyError::Jwt))
    }

    /// Caches a JWT that was verified with this keyring.
    pub fn remember(&self, jwt: Arc<str>, issuer: &str, verified: &VerifiedJwt) {
        let proven = KnownJwt {
            jwt,
            epoch: self.epoch(),
            issuer: issuer.into(),
            claims: verified.claims.clone(),
        };
        self.seen_or_new().put(Arc::new(proven));
    }

    /// Validates everything except the signature. Until [`UnverifiedJwt::verify_signature`]
    /// succeeds, the claims may be used only to look up a JWT that this node minted.
    pub fn inspect<'a>(
        &'a self,
        jwt: &'a str,
        expect: Expect<'_>,
    ) -> Result<Unproven<'a>, VerifyError> {
        let (jws, key) = self.read(jwt)?;
        key.check_alg(&jws).map_err(JwtError::Jws)?;
        let claims = expect.check(jws.payload(), jws.kid())?;
        let claims = VerifiedJwt {
            expired: expect.has_expired(&claims),
            claims: claims.into(),
        };
        Ok(Unproven {
            jwt,
            jws,
            key,
            claims,
        })
    }

    fn read<'a>(&self, jwt: &'a str) -> Result<(Jws<'a>, &VerifyingKey), VerifyError> {
        let jws = Jws::parse_jwt(jwt)?;
        match self.known(jws.kid()) {
            Some(KidStatus::Verifies(key)) => Ok((jws, key)),
            Some(KidStatus::Retired) => Err(VerifyError::RetiredKey),
            Some(KidStatus::Withdrawn) => Err(VerifyError::WithdrawnKey),
            None => Err(VerifyError::UnknownKey),
        }
    }
}

/// A cached verification result, which remains valid until the keyring changes.
pub(super) struct KnownJwt {
    jwt: Arc<str>,
    /// The epoch of the keyring that verified the JWT.
    epoch: u64,
    issuer: Box<str>,
    claims: Arc<Claims>,
}

impl Kept for KnownJwt {
    fn jwt(&self) -> &str {
        &self.jwt
    }

    fn priority(&self) -> u64 {
        self.claims.expires_at
    }
}

pub struct Unproven<'a> {
    jwt: &'a str,
    jws: Jws<'a>,
    key: &'a VerifyingKey,
    claims: VerifiedJwt,
}

impl Unproven<'_> {
    /// Returns the unverified `rev` claim: the log index at which the session was created.
    #[must_use]
    pub fn rev(&self) -> LogIndex {
        self.claims.rev
    }

    /// Verifies the signature. The check is skipped if the JWT is identical to `minted`, which this
    /// node signed itself.
    pub fn prove(self, known: Option<&Minted>) -> Result<VerifiedJwt, VerifyError> {
        let recognised = known.is_some_and(|known| {
            verify_slices_are_equal(known.jwt.as_bytes(), self.jwt.as_bytes()).is_ok()
        });
        if !recognised {
            self.key.check(&self.jws).map_err(JwtError::Jws)?;
        }
        Ok(self.claims)
    }
}

impl fmt::Debug for Unproven<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unproven(..)")
    }
}

/// Extracts the session ID from a JWT without verifying it. Use this only to explain a rejection to
/// a caller that is allowed to see all sessions.
#[must_use]
pub fn claimed_session(jwt: &str) -> Option<SessionId> {
    let jws = Jws::parse(jwt).ok()?;
    let claims = jwt::object(jws.payload(), CLAIMS_DEPTH_MAX).ok()?;
    claims.get("sid")?.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::fixtures::{
        NOW, NOW_SECONDS, claims, expect, header, keyring, keys, mint, object, ring, session, sign,
        with,
    };
    use curfew_model::domain::{Factor, JwtTyp, Policy, Session, Timestamp, TokenHash};
    use curfew_verifier::jwt::AllClaims;
    use curfew_verifier::jwt::INTEGER_MAX;
    use curfew_verifier::jwt::JwsError;
    use proptest::prelude::*;

    #[test]
    fn minted_jwt_verifies_with_the_expected_claims() {
        let keys = keys();
        let minted = keys.mint(mint(&session(), &Policy::default())).unwrap();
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
        let verified = keys.verify(&minted.jwt, expect()).unwrap();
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
    fn caller_without_audience_learns_the_jwts_audience() {
        let (keys, session) = (
            keys(),
            Session {
                audience: vec!["a".to_owned(), "b".to_owned()],
                ..session()
            },
        );
        let minted = keys.mint(mint(&session, &Policy::default())).unwrap();
        let anyone = Expect {
            audience: None,
            ..expect()
        };
        assert!(
            keys.verify(&minted.jwt, anyone)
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
                    ..anyone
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
                    ..anyone
                }
            ),
            Err(VerifyError::Jwt(JwtError::Audience))
        );
        assert_eq!(
            keys.verify(
                &minted.jwt,
                Expect {
                    issuer: "https://other.example",
                    ..anyone
                }
            ),
            Err(VerifyError::Jwt(JwtError::Issuer))
        );
    }

    #[test]
    fn old_jwt_does_not_prove_later_factors() {
        let keys = keys();
        let (pwd, otp) = (
            Factor {
                method: "pwd".to_owned(),
                at: NOW,
            },
            Factor {
                method: "otp".to_owned(),
                at: NOW,
            },
        );
        let of = |factors: &[&Factor], version| Session {
            factors: factors.iter().copied().cloned().collect(),
            version,
            ..session()
        };
        let verified = |session: &Session| {
            keys.verify(
                &keys.mint(mint(session, &Policy::default())).unwrap().jwt,
                expect(),
            )
            .unwrap()
        };
        let before = verified(&of(&[&pwd], 1));
        assert_eq!(before.lesser_factors(&of(&[&pwd], 1)), None);
        assert_eq!(
            before.lesser_factors(&of(&[&pwd], 2)),
            None,
            "something else was changed"
        );
        assert_eq!(
            before.lesser_factors(&of(&[&pwd, &otp], 2)),
            Some(vec![pwd.clone()]),
            "within the same second"
        );
        let again = Factor {
            at: NOW.plus_ms(60_000),
            ..pwd.clone()
        };
        assert_eq!(
            before.lesser_factors(&of(&[&pwd, &again], 2)),
            Some(vec![pwd.clone()])
        );
        assert_eq!(
            verified(&of(&[&pwd, &otp], 2)).lesser_factors(&of(&[&pwd, &otp], 2)),
            None
        );
        assert_eq!(
            verified(&of(&[], 1)).lesser_factors(&of(&[&otp], 2)),
            Some(Vec::new())
        );
    }

    #[test]
    fn jwt_minted_here_skips_only_the_signature_check() {
        let keys = keys();
        let minted = keys.mint(mint(&session(), &Policy::default())).unwrap();
        let unsigned = format!(
            "{}.{}",
            minted.jwt.rsplit_once('.').unwrap().0,
            "A".repeat(86)
        );
        // Pretend that this node minted the unsigned JWT. Only an exact match skips the signature
        // check.
        let slot = Minted {
            jwt: unsigned.as_str().into(),
            ..minted.clone()
        };
        let inspect = |jwt| keys.inspect(jwt, expect()).unwrap();

        assert_eq!(inspect(&unsigned).claims.sid(), session().id);
        assert_eq!(inspect(&unsigned).rev(), 4711);
        assert!(inspect(&unsigned).prove(Some(&slot)).is_ok());
        assert_eq!(
            inspect(&unsigned).prove(Some(&minted)),
            Err(VerifyError::Jwt(JwtError::Jws(JwsError::Signature)))
        );
        assert_eq!(
            inspect(&unsigned).prove(None),
            Err(VerifyError::Jwt(JwtError::Jws(JwsError::Signature)))
        );
        assert!(
            inspect(&minted.jwt).prove(Some(&slot)).is_ok(),
            "another slot only costs the signature"
        );
        assert_eq!(
            keys.inspect(
                &unsigned,
                Expect {
                    audience: Some("x"),
                    ..expect()
                }
            )
            .unwrap_err(),
            VerifyError::Jwt(JwtError::Audience)
        );
        let late = Expect {
            now_ms: NOW.0 + 400_000,
            ..expect()
        };
        assert_eq!(
            keys.inspect(&minted.jwt, late).unwrap_err(),
            VerifyError::Jwt(JwtError::Expired)
        );
        assert_eq!(format!("{:?}", inspect(&minted.jwt)), "Unproven(..)");
    }

    #[test]
    fn successor_trusts_no_remembered_jwt() {
        let old = keys();
        let jwt = old.mint(mint(&session(), &Policy::default())).unwrap().jwt;
        let verified = old.verify(&jwt, expect()).unwrap();
        let typ = JwtTyp::AccessToken(());
        let new = old.open_successor(&keyring(), &ring(), typ).unwrap();
        // An in-flight request that still holds the old keyring may cache a JWT after the change.
        old.remember(jwt.clone(), expect().issuer, &verified);
        assert!(std::ptr::eq(old.seen_or_new(), new.seen_or_new()));
        assert_eq!(new.verify_again(&jwt, expect(), |_| true), None);
        new.remember(jwt.clone(), expect().issuer, &verified);
        assert_eq!(
            new.verify_again(&jwt, expect(), |_| true),
            Some(Ok(verified))
        );
    }

    #[test]
    fn remembered_jwt_is_checked_for_audience_issuer_time() {
        let keys = keys();
        let jwt = keys.mint(mint(&session(), &Policy::default())).unwrap().jwt;
        let again = |expect| keys.verify_again(&jwt, expect, |issuer| issuer == expect.issuer);
        assert_eq!(again(expect()), None, "not seen yet");
        let verified = keys.verify(&jwt, expect()).unwrap();
        keys.remember(jwt.clone(), expect().issuer, &verified);
        assert_eq!(again(expect()), Some(Ok(verified.clone())));
        assert_eq!(
            again(Expect {
                issuer: "https://other.example",
                ..expect()
            }),
            None
        );
        let late = Expect {
            now_ms: NOW.0 + 400_000,
            ..expect()
        };
        for other in [
            late,
            Expect {
                audience: Some("c"),
                ..expect()
            },
            Expect {
                max_ttl_seconds: 1,
                ..expect()
            },
            Expect {
                now_ms: 0,
                ..expect()
            },
        ] {
            let first = keys.verify(&jwt, other);
            assert!(first.is_err());
            assert_eq!(again(other), Some(first), "as when it came first");
        }
        assert_eq!(
            again(Expect {
                allow_expired: true,
                ..late
            }),
            Some(Ok(VerifiedJwt {
                expired: true,
                ..verified
            }))
        );
    }

    fn any_session() -> impl Strategy<Value = Session> {
        let texts = (
            r"[^\p{Cc}]{1,40}",
            r"[^\p{Cc}]{1,20}",
            prop::collection::vec(r"[^\p{Cc}]{1,12}", 1..6),
        );
        let factors = prop::collection::vec(("[a-z]{1,8}", 0..NOW.0), 0..6);
        let own = prop::collection::btree_map(".{0,6}", (any::<i64>(), ".{0,10}"), 0..6);
        (
            any::<[u8; 16]>(),
            0..=INTEGER_MAX,
            texts,
            factors,
            own,
            1_000u64..1 << 42,
        )
            .prop_map(|(id, rev, texts, factors, own, left_ms)| Session {
                id: SessionId(id),
                rev,
                user_id: Some(texts.0),
                client_id: texts.1,
                audience: texts.2,
                factors: factors
                    .into_iter()
                    .map(|(method, at)| Factor {
                        method,
                        at: Timestamp(at),
                    })
                    .collect(),
                claims: serde_json::to_string(&own).unwrap(),
                expires_at: NOW.plus_ms(left_ms),
                token: TokenHash([0; 32]),
                ..session()
            })
    }

    proptest! {
        #[test]
        fn any_session_comes_back_from_its_jwt(session in any_session(), leeway_seconds in 0u64..30) {
            let keys = keys();
            let minted = keys.mint(mint(&session, &Policy::default())).unwrap();
            for audience in session.audience.iter().map(|name| Some(name.as_str())).chain([None]) {
                let verified = keys.verify(&minted.jwt, Expect { audience, leeway_seconds, ..expect() }).unwrap();
                prop_assert_eq!((verified.sid(), verified.rev, &*verified.user_id), (session.id, session.rev, session.user()));
                prop_assert!(verified.audience.iter().eq(&session.audience));
                prop_assert_eq!((Timestamp(verified.issued_at * 1000), Timestamp(verified.expires_at * 1000)), (minted.issued_at, minted.expires_at));
                prop_assert!(minted.expires_at <= session.expires_at);
            }
        }

        #[test]
        fn no_flipped_bit_passes(session in any_session(), flip: prop::sample::Index) {
            let keys = keys();
            let minted = keys.mint(mint(&session, &Policy::default())).unwrap();
            let mut bytes = minted.jwt.as_bytes().to_vec();
            let bit = flip.index(8 * bytes.len());
            bytes[bit / 8] ^= 1 << (bit % 8);
            // Flipping a byte's high bit produces invalid UTF-8, which is rejected before
            // verification.
            if let Ok(jwt) = String::from_utf8(bytes) {
                let anyone = Expect { audience: None, ..expect() };
                prop_assert!(keys.verify(&jwt, anyone).is_err());
                prop_assert!(keys.inspect(&jwt, anyone).and_then(|unproven| unproven.prove(Some(&minted))).is_err());
            }
        }

        #[test]
        fn no_text_makes_verification_panic(text in ".*", head in ".*", body in ".*") {
            let keys = keys();
            let _ = keys.verify(&text, expect());
            let _ = keys.verify(&sign(&keys, head.as_bytes(), body.as_bytes()), expect());
            let good_head = object(&header(keys.signing_kid().unwrap()));
            prop_assert!(keys.verify(&sign(&keys, good_head.as_bytes(), body.as_bytes()), expect()).is_err());
        }
    }

    #[test]
    fn a_refusal_repeats_nothing_of_the_token() {
        let keys = keys();
        let head = object(&with(header("SECRET"), "alg", "\"SECRET\""));
        for token in [
            sign(&keys, head.as_bytes(), b"SECRET"),
            "SECRET".to_owned(),
            "SECRET.SECRET.SECRET".to_owned(),
        ] {
            let error = keys.verify(&token, expect()).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("SECRET"), "{error}");
        }
        assert_eq!(
            keys.verify("", expect()).unwrap_err().to_string(),
            "the JWT is not three parts of base64url, separated by dots"
        );
    }

    fn not_backdated() -> Policy {
        Policy {
            leeway_seconds: 0,
            ..Policy::default()
        }
    }

    /// A JWT is valid while `now < exp + leeway`, to the millisecond (RFC 7519 section 4.1.4).
    #[test]
    fn jwt_expires_exactly_at_exp_plus_leeway() {
        let keys = keys();
        let jwt = keys.mint(mint(&session(), &not_backdated())).unwrap().jwt;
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
                ..expect()
            };
            let verdict = keys.verify(&jwt, expect).map(|verified| verified.expired);
            assert_eq!(
                verdict,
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
    fn jwt_from_the_future_is_refused() {
        let keys = keys();
        let jwt = keys.mint(mint(&session(), &not_backdated())).unwrap().jwt;
        for (leeway_seconds, behind_ms, verdict) in [
            (0, 0, Ok(())),
            (0, 1, Err(VerifyError::Jwt(JwtError::IssuedInFuture))),
            (5, 5_000, Ok(())),
            (5, 5_001, Err(VerifyError::Jwt(JwtError::IssuedInFuture))),
        ] {
            let expect = Expect {
                leeway_seconds,
                now_ms: NOW_SECONDS * 1000 - behind_ms,
                ..expect()
            };
            assert_eq!(
                keys.verify(&jwt, expect).map(drop),
                verdict,
                "{leeway_seconds} {behind_ms}"
            );
        }
    }

    #[test]
    fn huge_leeway_does_not_overflow() {
        let keys = keys();
        let head = object(&header(keys.signing_kid().unwrap()));
        let body = object(&with(
            with(claims(), "exp", "9007199254740992"),
            "iat",
            "9007199254740991",
        ));
        let token = sign(&keys, head.as_bytes(), body.as_bytes());
        let expect = Expect {
            leeway_seconds: u64::MAX,
            max_ttl_seconds: u64::MAX,
            now_ms: u64::MAX,
            ..expect()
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
    fn exchange_checks_everything_but_expiry() {
        let keys = keys();
        let for_exchange = Expect {
            allow_expired: true,
            now_ms: NOW.0 + 86_400_000,
            ..expect()
        };
        let head = object(&header(keys.signing_kid().unwrap()));
        let token = |claim, json| {
            sign(
                &keys,
                head.as_bytes(),
                object(&with(claims(), claim, json)).as_bytes(),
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
