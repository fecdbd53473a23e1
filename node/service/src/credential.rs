//! Session credentials, and the single place that validates them: the session must be active, an
//! expired JWT must still be exchangeable, and the factors must be sufficient.

use super::call::ServiceCall;
use super::caller::Access;
use super::consistency::ReadConsistency;
use super::find::FoundSession;
use super::jwt;
use super::node::Service;
pub use super::own_token::MALFORMED_TOKEN;
use super::own_token::hash_of_own;
pub(crate) use crate::error::problems::{must_be_active, unknown_credential as unknown};
use crate::error::{Kind, Problem};
use crate::json::is_jwt;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens::{RefreshToken, SessionToken, VerifiedJwt};
use curfew_model::domain::{
    Acr, Factor, Policy, SESSION_TOKEN_PREFIX, Session, Timestamp, TokenHash,
};
use curfew_state::State;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

/// Error messages for a credential sent in the wrong field.
pub const TOKEN_AS_JWT: &str = "session_jwt contains a session token; send it as session_token";
pub const JWT_AS_TOKEN: &str = "session_token contains a JWT; send it as session_jwt";
const USE_REFRESH: &str = "send the refresh token to /v1/sessions/refresh";

/// A credential presented for a session. Tokens are looked up by hash.
#[derive(Debug)]
pub enum SessionCredential {
    Token(TokenHash),
    Jwt(String),
}

impl SessionCredential {
    /// Parses a session token or a JWT.
    ///
    /// # Errors
    /// [`Kind::TokenInvalid`] if `text` has the session token prefix but is malformed.
    pub fn read(text: &str) -> Result<Self, Problem> {
        if text.starts_with(SESSION_TOKEN_PREFIX) {
            return Self::token(text);
        }
        Ok(hash_of_own(text).map_or_else(|_| Self::Jwt(text.to_owned()), Self::Token))
    }

    /// Parses a generated or application-supplied session token.
    ///
    /// # Errors
    /// [`Kind::TokenInvalid`] if `text` is not a session token.
    pub fn token(text: &str) -> Result<Self, Problem> {
        let own = SessionToken::parse(text).map(|token| token.hash());
        let malformed = |_| {
            let why = if is_jwt(text) {
                JWT_AS_TOKEN
            } else if RefreshToken::parse(text).is_some() {
                USE_REFRESH
            } else {
                MALFORMED_TOKEN
            };
            Problem::new(Kind::TokenInvalid, why)
        };
        own.or_else(|_| hash_of_own(text))
            .map(Self::Token)
            .map_err(malformed)
    }

    /// Returns the response cache key. Session tokens are never stored, only their hashes.
    pub fn name(&self) -> Cow<'_, str> {
        match self {
            Self::Token(hash) => URL_SAFE_NO_PAD.encode(hash.0).into(),
            Self::Jwt(jwt) => jwt.into(),
        }
    }

    /// Runs the checks that don't require the session.
    ///
    /// # Errors
    /// See `jwt::verify`.
    pub async fn open(&self, service: &Service) -> Result<VerifiedCredential, Problem> {
        match self {
            Self::Token(hash) => Ok(VerifiedCredential::Token(*hash)),
            Self::Jwt(jwt) => jwt::verify(service, jwt).await.map(VerifiedCredential::Jwt),
        }
    }
}

/// A credential that passed verification but has not been checked against its session.
pub enum VerifiedCredential {
    Token(TokenHash),
    Jwt(VerifiedJwt),
}

impl VerifiedCredential {
    /// Returns when the credential itself expires. Session tokens last as long as their session.
    pub(crate) fn good_until(&self) -> Timestamp {
        match self {
            Self::Token(_) => Timestamp(u64::MAX),
            Self::Jwt(verified) => Timestamp(verified.expires_at.saturating_mul(1_000)),
        }
    }

    /// Returns the factors that a JWT attests, if the session has gained more since it was issued.
    /// Returns `None` if the credential covers all factors, which is the case for session tokens,
    /// and for any JWT unless reauthentication rotates the token (`rotates_token`).
    pub(crate) fn lesser_factors(
        &self,
        session: &Session,
        rotates: impl FnOnce() -> bool,
    ) -> Option<Vec<Factor>> {
        match self {
            Self::Jwt(verified) => verified.lesser_factors(session).filter(|_| rotates()),
            Self::Token(_) => None,
        }
    }
}

/// Looks up the session and validates the credential against it. A JWT whose `rev` is ahead of the
/// log is reported as invalid, because this cluster cannot have started its session.
pub(crate) async fn accept(
    call: ServiceCall<'_>,
    access: Access,
    level: ReadConsistency,
    presented: &VerifiedCredential,
    step_up: &StepUp,
) -> Result<AcceptedSession, Problem> {
    let accepted = level
        .decide(call, |state, now| {
            let is_own = |session: &Session| call.caller.may_act_on(access, session);
            decide(state, is_own, presented, step_up, now)
        })
        .await;
    accepted.map_err(|problem| match presented {
        VerifiedCredential::Jwt(verified)
            if problem.kind() == Kind::SessionNotFound
                && verified.rev > call.service.cluster.applied() =>
        {
            jwt::invalid()
        }
        _ => problem,
    })
}

/// Validates a credential against `state`. Errors take precedence in this order: invalid
/// credential, unknown session, ended session, JWT too old to exchange, insufficient factors.
///
/// The keyring is rechecked because the key may have been withdrawn since signature verification.
fn decide(
    state: &State,
    is_own: impl Fn(&Session) -> bool,
    presented: &VerifiedCredential,
    step_up: &StepUp,
    now: Timestamp,
) -> Result<AcceptedSession, Problem> {
    if let VerifiedCredential::Jwt(verified) = presented
        && !state.keyring().verifies(&verified.kid)
    {
        return Err(jwt::invalid());
    }
    let session = match presented {
        VerifiedCredential::Token(token) => state.session_by_token(token),
        VerifiedCredential::Jwt(verified) => state.session(&verified.sid()),
    };
    // A console session must not log a user in to an application.
    let session = session
        .filter(|session| !session.is_of_console() && is_own(session))
        .ok_or_else(|| match presented {
            // This node has applied the session's start, so either the record was deleted or the
            // caller cannot access it.
            VerifiedCredential::Jwt(verified) if verified.rev <= state.last_applied() => {
                unknown().mark_final()
            }
            _ => unknown(),
        })?;
    let found = FoundSession::new(state, session, now);
    evaluate_all(&found, state.policy(), presented, step_up, now)?;
    Ok(AcceptedSession {
        session: found.session,
        at: now,
    })
}

fn evaluate_all(
    found: &FoundSession,
    policy: &Policy,
    presented: &VerifiedCredential,
    step_up: &StepUp,
    now: Timestamp,
) -> Result<(), Problem> {
    let session = &found.session;
    if let VerifiedCredential::Jwt(verified) = presented {
        must_speak_of(verified, session)?;
    }
    must_be_active(&found.status)?;
    if let VerifiedCredential::Jwt(verified) = presented
        && verified.expired
    {
        must_be_exchangeable(verified.expires_at, session, policy, now)?;
    }
    if let VerifiedCredential::Jwt(verified) = presented
        && session.rotation.is_some()
        && is_from_before_a_change(verified, session)
    {
        let detail = format!("the session has changed since the JWT was issued; {USE_REFRESH}");
        return Err(Problem::new(Kind::SessionChanged, detail));
    }
    let lesser = presented.lesser_factors(session, || policy.rotate_on_reauthentication);
    must_satisfy(
        step_up,
        lesser.as_ref().unwrap_or(&session.factors),
        policy,
        now,
    )
}

/// Checks that a JWT's claims match `session`. A validly signed JWT can refer to a different
/// session, for example if it predates a restore from backup.
pub(crate) fn must_speak_of(verified: &VerifiedJwt, session: &Session) -> Result<(), Problem> {
    let same = verified.rev == session.rev
        && verified.user_id == session.user()
        && verified.audience.iter().eq(&session.audience);
    if same { Ok(()) } else { Err(jwt::invalid()) }
}

pub struct AcceptedSession {
    pub session: Arc<Session>,
    /// When the session was confirmed to be active.
    pub at: Timestamp,
}

/// Validates a credential, rejecting expired JWTs. Used by routes that neither exchange a JWT nor
/// extend a session.
///
/// # Errors
/// [`Kind::TokenExpired`], or any error from [`validate`].
pub(crate) async fn accept_unexpired(
    call: ServiceCall<'_>,
    access: Access,
    level: ReadConsistency,
    text: &str,
) -> Result<(AcceptedSession, VerifiedCredential), Problem> {
    let presented = SessionCredential::read(text)?.open(call.service).await?;
    let accepted = accept(call, access, level, &presented, &StepUp::default()).await?;
    match &presented {
        VerifiedCredential::Jwt(verified) if verified.expired => Err(Problem::new(
            Kind::TokenExpired,
            "the JWT has expired; exchange it or the session token for a new one at /v1/sessions/authenticate",
        )),
        VerifiedCredential::Jwt(verified)
            if is_from_before_a_change(verified, &accepted.session) =>
        {
            Err(Problem::new(
                Kind::SessionChanged,
                "the session has changed since the JWT was issued; exchange it or the session token for a new one at /v1/sessions/authenticate",
            ))
        }
        _ => Ok((accepted, presented)),
    }
}

/// Returns whether the JWT predates the last session update that revoked older JWTs.
fn is_from_before_a_change(verified: &VerifiedJwt, session: &Session) -> bool {
    let knows = || verified.all.get("curfew_change").and_then(Value::as_u64);
    session.changed_at > 0 && knows().unwrap_or(0) < session.changed_at
}

/// Step-up requirements: what a caller can require beyond an active session (RFC 9470).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StepUp {
    /// The maximum age of the newest factor.
    pub max_factor_age_seconds: Option<u64>,
    /// The minimum assurance level.
    pub required_acr: Option<Acr>,
}

/// Checks that an expired JWT may still be exchanged; `exp` is its expiry in seconds.
///
/// # Errors
/// [`Kind::JwtTooOld`].
pub fn must_be_exchangeable(
    exp: u64,
    session: &Session,
    policy: &Policy,
    now: Timestamp,
) -> Result<(), Problem> {
    if session.rotation.is_some() {
        let detail = format!("the JWT has expired, and its session uses rotation; {USE_REFRESH}");
        return Err(Problem::new(Kind::JwtTooOld, detail));
    }
    let Some(window_ms) = policy.exchange_window_ms(session.idle_timeout_ms) else {
        return Ok(());
    };
    let last = exp.saturating_mul(1000).saturating_add(window_ms);
    if now.0 < last {
        return Ok(());
    }
    let detail = format!(
        "the JWT expired at {}, and could be exchanged for {} s after that; send the session token instead",
        Timestamp(exp.saturating_mul(1000)),
        window_ms / 1000
    );
    Err(Problem::new(Kind::JwtTooOld, detail))
}

/// Checks `factors` against the step-up requirements.
///
/// # Errors
/// [`Kind::Reauthenticate`], with the requirements in its challenge.
pub(crate) fn must_satisfy(
    step_up: &StepUp,
    factors: &[Factor],
    policy: &Policy,
    now: Timestamp,
) -> Result<(), Problem> {
    if let Some(required) = step_up.required_acr {
        let reached = policy.acr.level(factors);
        if reached < required {
            return Err(Problem::reauthenticate(
                format!(
                    "the session's factors satisfy {reached}, but {required} is required; verify another factor"
                ),
                &describe_step_up(step_up),
            ));
        }
    }
    if let Some(max_age) = step_up.max_factor_age_seconds {
        let newest = factors.iter().map(|factor| factor.at).max();
        let recent = newest.is_some_and(|at| now.ms_since(at) <= max_age.saturating_mul(1000));
        if !recent {
            return Err(Problem::reauthenticate(
                format!("no factor was verified within the last {max_age} s; verify one again"),
                &describe_step_up(step_up),
            ));
        }
    }
    Ok(())
}

fn describe_step_up(step_up: &StepUp) -> String {
    let acr = step_up
        .required_acr
        .map(|acr| format!(", acr_values=\"{acr}\""))
        .unwrap_or_default();
    let age = step_up
        .max_factor_age_seconds
        .map(|age| format!(", max_age=\"{age}\""))
        .unwrap_or_default();
    acr + &age
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::session;
    use curfew_model::domain::{
        Cause, Ending, Evicted, Expired, RefreshByExpiredJwt, Revoked, SessionDeadline, SessionId,
        SessionStatus,
    };
    use curfew_verifier::jwt::{AllClaims, Claims};

    fn claims() -> Claims {
        let session = session();
        Claims {
            session_id: curfew_verifier::SessionId(session.id.0),
            rev: session.rev,
            user_id: session.user().into(),
            kid: "kid".into(),
            issued_at: 2,
            not_before: None,
            expires_at: 302,
            audience: session.audience.into_iter().map(Into::into).collect(),
            jwt_id: "jti".into(),
            all: AllClaims::default(),
        }
    }

    fn jwt(claims: Claims, expired: bool) -> VerifiedJwt {
        VerifiedJwt::new(claims, expired)
    }

    #[test]
    fn jwt_must_match_the_stored_session() {
        assert!(must_speak_of(&jwt(claims(), false), &session()).is_ok());
        for other in [
            Claims { rev: 8, ..claims() },
            Claims {
                user_id: "user-124".into(),
                ..claims()
            },
            Claims {
                audience: ["billing", "mail"].into_iter().map(Into::into).collect(),
                ..claims()
            },
        ] {
            assert_eq!(
                must_speak_of(&jwt(other, false), &session())
                    .expect_err("another")
                    .kind(),
                Kind::TokenInvalid
            );
        }
    }

    #[test]
    fn errors_come_in_a_fixed_order() {
        let expired = VerifiedCredential::Jwt(jwt(claims(), true));
        let step_up = StepUp {
            required_acr: Some(Acr::Aal3),
            ..StepUp::default()
        };
        let late = Timestamp(302_000 + 600_000);
        let evaluated = |status: SessionStatus, presented: &VerifiedCredential| {
            let found = FoundSession {
                session: Arc::new(session()),
                status,
            };
            evaluate_all(&found, &Policy::default(), presented, &step_up, late)
                .expect_err("refused")
                .kind()
        };
        let past = || SessionStatus::Expired(session().deadline());
        let other = VerifiedCredential::Jwt(jwt(Claims { rev: 8, ..claims() }, true));
        assert_eq!(evaluated(past(), &other), Kind::TokenInvalid);
        assert_eq!(evaluated(past(), &expired), Kind::SessionExpired);
        assert_eq!(evaluated(SessionStatus::Active, &expired), Kind::JwtTooOld);
        assert_eq!(
            evaluated(
                SessionStatus::Active,
                &VerifiedCredential::Jwt(jwt(claims(), false))
            ),
            Kind::Reauthenticate
        );
    }

    #[test]
    fn each_ending_has_its_error() {
        let kind = |cause| {
            must_be_active(&SessionStatus::Ended(Ending {
                at: Timestamp(0),
                index: 1,
                cause,
            }))
            .expect_err("ended")
            .kind()
        };
        assert!(must_be_active(&SessionStatus::Active).is_ok());
        assert_eq!(
            kind(Cause::Revoked(Revoked {
                by: "root".to_owned(),
                reason: None
            })),
            Kind::SessionRevoked
        );
        assert_eq!(
            kind(Cause::Evicted(Evicted {
                by: SessionId([0; 16])
            })),
            Kind::SessionRevoked
        );
        assert_eq!(
            kind(Cause::Expired(Expired { idle: true })),
            Kind::SessionExpired
        );
        let past = SessionStatus::Expired(SessionDeadline {
            at: Timestamp(0),
            idle: false,
        });
        assert_eq!(
            must_be_active(&past).expect_err("past").kind(),
            Kind::SessionExpired
        );
    }

    #[test]
    fn expired_jwt_is_exchangeable_only_within_its_window() {
        // The session has an idle timeout of 600 s; the JWT expired at second 10.
        let last = |mode| {
            (0..=4_000).rev().find(|second| {
                let policy = Policy {
                    refresh_by_expired_jwt: mode,
                    ..Policy::default()
                };
                must_be_exchangeable(10, &session(), &policy, Timestamp(second * 1000)).is_ok()
            })
        };
        assert_eq!(last(RefreshByExpiredJwt::Off(())), Some(9));
        assert_eq!(last(RefreshByExpiredJwt::Within(Some(60_000))), Some(69));
        assert_eq!(last(RefreshByExpiredJwt::Within(None)), Some(609));
        assert_eq!(last(RefreshByExpiredJwt::On(())), Some(4_000));
        let hour = Session {
            idle_timeout_ms: None,
            ..session()
        };
        let too_old = must_be_exchangeable(10, &hour, &Policy::default(), Timestamp(3_610_000))
            .expect_err("an hour later");
        assert_eq!(too_old.kind(), Kind::JwtTooOld);
        assert!(
            must_be_exchangeable(u64::MAX, &hour, &Policy::default(), Timestamp(u64::MAX)).is_err(),
            "no overflow"
        );
    }

    #[test]
    fn step_up_asks_for_level_and_age() {
        let policy = Policy::default();
        let two = vec![
            Factor {
                method: "pwd".to_owned(),
                at: Timestamp(1_000),
            },
            Factor {
                method: "otp".to_owned(),
                at: Timestamp(61_000),
            },
        ];
        let none = Vec::new();
        let ok = |step_up: StepUp, factors: &Vec<Factor>, now| {
            must_satisfy(&step_up, factors, &policy, Timestamp(now)).is_ok()
        };
        let acr = |acr| StepUp {
            required_acr: Some(acr),
            ..StepUp::default()
        };
        let age = |seconds| StepUp {
            max_factor_age_seconds: Some(seconds),
            ..StepUp::default()
        };
        assert!(
            ok(StepUp::default(), &none, 0)
                && ok(acr(Acr::Aal1), &none, 0)
                && ok(acr(Acr::Aal2), &two, 0)
        );
        assert!(!ok(acr(Acr::Aal2), &none, 0) && !ok(acr(Acr::Aal3), &two, 0));
        assert!(
            ok(age(60), &two, 121_000)
                && !ok(age(60), &two, 121_001)
                && !ok(age(60), &none, 0)
                && ok(age(u64::MAX), &two, u64::MAX)
        );
        let step_up = StepUp {
            required_acr: Some(Acr::Aal2),
            max_factor_age_seconds: Some(60),
        };
        assert_eq!(
            must_satisfy(&step_up, &none, &policy, Timestamp(0))
                .expect_err("lacking")
                .kind(),
            Kind::Reauthenticate
        );
        assert_eq!(
            describe_step_up(&step_up),
            ", acr_values=\"aal2\", max_age=\"60\""
        );
    }
}
