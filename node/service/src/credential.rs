//! Session credentials, and the single place that validates them: the session must be active, an
//! expired JWT must still be exchangeable, and the factors must be sufficient.

use super::call::ServiceCall;
use super::caller::Access;
use super::consistency::ReadConsistency;
pub use super::custom_token::MALFORMED_TOKEN;
use super::custom_token::hash_custom_token;
use super::jwt;
use super::lookup::SessionWithStatus;
use super::service::Service;
use crate::error::ended::EndedSession;
pub(crate) use crate::error::problems::{ensure_active, unknown_credential};
use crate::error::{Kind, Problem};
use crate::json::is_jwt;
use crate::scope::ApiScope;
use curfew_crypto::tokens::{API_KEY_PREFIX, RefreshToken, SessionToken, VerifiedJwt};
use curfew_model::domain::{
    Acr, EndCause, EndReason, Factor, Policy, SESSION_TOKEN_PREFIX, Session, SessionEnd, SessionId,
    SessionStatus, Timestamp, TokenHash,
};
use curfew_state::State;
use serde_json::Value;
use std::sync::Arc;

/// Error messages for a credential sent in the wrong field.
pub const TOKEN_IN_JWT_FIELD: &str =
    "session_jwt contains a session token; send it as session_token";
pub const JWT_IN_TOKEN_FIELD: &str = "session_token contains a JWT; send it as session_jwt";
const REFRESH_HINT: &str = "send the refresh token to /v1/sessions/refresh";
/// How long a rejection reports that a login replaced the session. Later, no response is in transit.
const REPLACED_WINDOW_MS: u64 = 10 * 60_000;

/// Says what kind of credential `text` looks like and which route takes it, without quoting it.
pub fn describe_credential(text: &str) -> Option<&'static str> {
    if is_jwt(text) {
        Some(
            "this is a JWT; to validate or renew it, send it as session_jwt to POST /v1/sessions/authenticate",
        )
    } else if SessionToken::parse(text).is_ok() {
        Some(
            "this is a session token; to validate it or get a JWT, send it as session_token to POST /v1/sessions/authenticate",
        )
    } else if RefreshToken::parse(text).is_some() {
        Some("this is a refresh token; send it as refresh_token to POST /v1/sessions/refresh")
    } else if text.starts_with(API_KEY_PREFIX) {
        Some("this is an API key; send it as Authorization: Bearer <key>")
    } else if text.parse::<SessionId>().is_ok() {
        Some(
            "this is a session ID, which is not a credential; look it up with GET /v1/sessions/{session_id}",
        )
    } else {
        None
    }
}

/// A credential presented for a session. Tokens are looked up by hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionCredential {
    Token(TokenHash),
    Jwt(String),
}

impl SessionCredential {
    /// Parses a session token or a JWT.
    pub fn parse(text: &str) -> Result<Self, Problem> {
        if text.starts_with(SESSION_TOKEN_PREFIX) {
            return Self::parse_token(text);
        }
        Ok(hash_custom_token(text).map_or_else(|_| Self::Jwt(text.to_owned()), Self::Token))
    }

    /// Parses a generated or application-supplied session token.
    pub fn parse_token(text: &str) -> Result<Self, Problem> {
        let hash = SessionToken::parse(text).map(|token| token.hash());
        let malformed = |_| {
            let detail = if is_jwt(text) {
                JWT_IN_TOKEN_FIELD
            } else {
                describe_credential(text).unwrap_or(MALFORMED_TOKEN)
            };
            Problem::new(Kind::TokenInvalid, detail)
        };
        hash.or_else(|_| hash_custom_token(text))
            .map(Self::Token)
            .map_err(malformed)
    }

    /// Runs the checks that don't require the session.
    pub async fn verify(&self, service: &Service) -> Result<VerifiedCredential, Problem> {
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
    pub(crate) fn valid_until(&self) -> Timestamp {
        match self {
            Self::Token(_) => Timestamp(u64::MAX),
            Self::Jwt(verified) => Timestamp(verified.expires_at.saturating_mul(1_000)),
        }
    }
}

/// Looks up the session and validates the credential against it. A JWT whose `rev` is ahead of the
/// log is reported as invalid, because this cluster cannot have started its session.
pub(crate) async fn validate(
    call: ServiceCall<'_>,
    access: Access,
    level: ReadConsistency,
    credential: &VerifiedCredential,
    step_up: &StepUp,
) -> Result<ValidatedSession, Problem> {
    let result = level
        .run_query(call, |state, now| {
            let can_access = |session: &Session| call.caller.can_access_session(access, session);
            validate_against_state(state, can_access, credential, step_up, now)
        })
        .await;
    result.map_err(|problem| match credential {
        VerifiedCredential::Jwt(verified)
            if problem.kind() == Kind::SessionNotFound
                && verified.rev > call.service.cluster.last_applied() =>
        {
            jwt::invalid_jwt_error()
        }
        _ if call.caller.require_scope(ApiScope::SessionsRead).is_err() => problem.with_ended(None),
        _ => problem,
    })
}

/// Validates a credential against `state`. Errors take precedence in this order: invalid
/// credential, unknown session, ended session, JWT too old to exchange, insufficient factors.
///
/// The keyring is rechecked because the key may have been withdrawn since signature verification.
fn validate_against_state(
    state: &State,
    can_access: impl Fn(&Session) -> bool,
    credential: &VerifiedCredential,
    step_up: &StepUp,
    now: Timestamp,
) -> Result<ValidatedSession, Problem> {
    if let VerifiedCredential::Jwt(verified) = credential
        && !state.keyring().can_verify(&verified.kid)
    {
        return Err(jwt::invalid_jwt_error());
    }
    let session = match credential {
        VerifiedCredential::Token(token) => state.session_by_token(token),
        VerifiedCredential::Jwt(verified) => state.session(&verified.sid()),
    };
    // A console session must not log a user in to an application.
    let session = session
        .filter(|session| !session.is_console() && can_access(session))
        .ok_or_else(|| match credential {
            // This node has applied the session's start, so either the record was deleted or the
            // caller cannot access it.
            VerifiedCredential::Jwt(verified) if verified.rev <= state.last_applied() => {
                unknown_credential().mark_final()
            }
            VerifiedCredential::Jwt(_) => unknown_credential(),
            VerifiedCredential::Token(token) => {
                let stepped_up = state.session_to_revoke(token).filter(|session| {
                    !session.is_console()
                        && can_access(session)
                        && state.session_status(session, now) == SessionStatus::Active
                });
                unknown_credential().with_replaced(stepped_up.is_some())
            }
        })?;
    let found = SessionWithStatus::new(state, session, now);
    let ended = || EndedSession::new(&found.session, &found.status);
    validate_against_session(&found, state.policy(), credential, step_up, now).map_err(
        |problem| match problem.kind() {
            Kind::SessionRevoked => problem
                .with_replaced(is_recently_replaced(&found.status, now))
                .with_ended(ended()),
            Kind::SessionExpired => problem.with_ended(ended()),
            _ => problem,
        },
    )?;
    Ok(ValidatedSession {
        session: found.session,
        validated_at: now,
    })
}

fn is_recently_replaced(status: &SessionStatus, now: Timestamp) -> bool {
    matches!(status, SessionStatus::Ended(SessionEnd { at, cause: EndCause::Revoked(details), .. })
        if details.reason == Some(EndReason::NewLogin) && now.ms_since(*at) <= REPLACED_WINDOW_MS)
}

fn validate_against_session(
    found: &SessionWithStatus,
    policy: &Policy,
    credential: &VerifiedCredential,
    step_up: &StepUp,
    now: Timestamp,
) -> Result<(), Problem> {
    let session = &found.session;
    if let VerifiedCredential::Jwt(verified) = credential {
        ensure_jwt_matches_session(verified, session)?;
    }
    ensure_active(&found.status)?;
    if let VerifiedCredential::Jwt(verified) = credential {
        ensure_not_replaced(verified, session, policy)?;
    }
    if let VerifiedCredential::Jwt(verified) = credential
        && verified.expired
    {
        ensure_exchangeable(verified.expires_at, session, policy, now)?;
    }
    if let VerifiedCredential::Jwt(verified) = credential
        && session.rotation.is_some()
        && is_jwt_superseded(verified, session)
    {
        let detail = format!("the session has changed since the JWT was issued; {REFRESH_HINT}");
        return Err(Problem::new(Kind::SessionChanged, detail));
    }
    check_step_up(step_up, &session.factors, policy, now)
}

/// Rejects a JWT from before the session's token was replaced, in the same way as that token. Its
/// holder may not be the user who received the new one.
pub(crate) fn ensure_not_replaced(
    verified: &VerifiedJwt,
    session: &Session,
    policy: &Policy,
) -> Result<(), Problem> {
    let is_replaced = match session.token_replaced_at {
        0 if session.version == 1 => false,
        0 => policy.rotate_on_reauthentication && predates_factor(verified, session),
        index => change_claim(verified) < index,
    };
    if is_replaced {
        Err(unknown_credential().with_replaced(true).mark_final())
    } else {
        Ok(())
    }
}

/// Whether the session has a factor that the JWT lacks. A step-up in 0.6.0 left no other trace of
/// which JWTs it replaced.
fn predates_factor(jwt: &VerifiedJwt, session: &Session) -> bool {
    let claim = |name| jwt.all.get(name);
    let newest = claim("curfew_acr_times").and_then(|times| times.get("aal1"));
    let newest = newest
        .or(claim("auth_time"))
        .and_then(serde_json::Value::as_u64);
    let methods = claim("amr").and_then(serde_json::Value::as_array);
    session.factors.iter().any(|factor| {
        Some(factor.at.unix_seconds()) > newest
            || !(methods.into_iter().flatten()).any(|method| *method == *factor.method)
    })
}

/// Checks that a JWT's claims match `session`. A validly signed JWT can refer to a different
/// session, for example if it predates a restore from backup.
pub(crate) fn ensure_jwt_matches_session(
    verified: &VerifiedJwt,
    session: &Session,
) -> Result<(), Problem> {
    let is_match = verified.rev == session.rev
        && verified.user_id == session.user()
        && verified.audience.iter().eq(&session.audience);
    if is_match {
        Ok(())
    } else {
        Err(jwt::invalid_jwt_error())
    }
}

pub struct ValidatedSession {
    pub session: Arc<Session>,
    /// When the session was confirmed to be active.
    pub validated_at: Timestamp,
}

/// Validates a credential, rejecting expired JWTs. Used by routes that neither exchange a JWT nor
/// extend a session.
pub(crate) async fn validate_unexpired(
    call: ServiceCall<'_>,
    access: Access,
    level: ReadConsistency,
    credential: &SessionCredential,
) -> Result<(ValidatedSession, VerifiedCredential), Problem> {
    let credential = credential.verify(call.service).await?;
    let validated = validate(call, access, level, &credential, &StepUp::default()).await?;
    match &credential {
        VerifiedCredential::Jwt(verified) if verified.expired => Err(Problem::new(
            Kind::TokenExpired,
            "the JWT has expired; exchange it or the session token for a new one at /v1/sessions/authenticate",
        )),
        VerifiedCredential::Jwt(verified) if is_jwt_superseded(verified, &validated.session) => {
            Err(Problem::new(
                Kind::SessionChanged,
                "the session has changed since the JWT was issued; exchange it or the session token for a new one at /v1/sessions/authenticate",
            ))
        }
        _ => Ok((validated, credential)),
    }
}

/// Returns whether the JWT predates the last session update that revoked older JWTs.
pub fn is_jwt_superseded(verified: &VerifiedJwt, session: &Session) -> bool {
    session.changed_at > 0 && change_claim(verified) < session.changed_at
}

fn change_claim(verified: &VerifiedJwt) -> u64 {
    let claim = verified.all.get("curfew_change");
    claim.and_then(Value::as_u64).unwrap_or(0)
}

/// Step-up requirements: what a caller can require beyond an active session (RFC 9470).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StepUp {
    /// How recently the session must have reached `required_acr`.
    pub max_factor_age_seconds: Option<u64>,
    /// The minimum assurance level.
    pub required_acr: Option<Acr>,
}

/// Checks that an expired JWT may still be exchanged; `exp` is its expiry in seconds.
pub fn ensure_exchangeable(
    exp: u64,
    session: &Session,
    policy: &Policy,
    now: Timestamp,
) -> Result<(), Problem> {
    if session.rotation.is_some() {
        let detail = format!("the JWT has expired, and its session uses rotation; {REFRESH_HINT}");
        return Err(Problem::new(Kind::JwtTooOld, detail));
    }
    let Some(window_ms) = policy.exchange_window_ms(session.idle_timeout_ms) else {
        return Ok(());
    };
    let deadline_ms = exp.saturating_mul(1000).saturating_add(window_ms);
    if now.0 < deadline_ms {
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
pub(crate) fn check_step_up(
    step_up: &StepUp,
    factors: &[Factor],
    policy: &Policy,
    now: Timestamp,
) -> Result<(), Problem> {
    if let Some(required) = step_up.required_acr {
        let actual = policy.acr.level(factors);
        if actual < required {
            let methods = Vec::from_iter(factors.iter().map(|factor| &factor.method));
            return Err(Problem::reauthenticate(
                format!(
                    "the session's factors satisfy {actual}, but {required} is required. Its methods are {methods:?}; verify another factor, and use a method that the policy's acr setting lists for {required}"
                ),
                &format_challenge_params(step_up),
            ));
        }
    }
    if let Some(max_age) = step_up.max_factor_age_seconds {
        let level = step_up.required_acr.unwrap_or(Acr::Aal1);
        let is_recent = (policy.acr.reached_at(level, factors))
            .is_some_and(|at| now.ms_since(at) <= max_age.saturating_mul(1000));
        if !is_recent {
            return Err(Problem::reauthenticate(
                format!(
                    "no factor for {level} was verified within the last {max_age} s; verify one again"
                ),
                &format_challenge_params(step_up),
            ));
        }
    }
    Ok(())
}

fn format_challenge_params(step_up: &StepUp) -> String {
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
    use crate::test_fixtures::session;
    use curfew_model::domain::{
        EndCause, EvictionDetails, ExpiryDetails, RefreshByExpiredJwt, RevocationDetails,
        SessionDeadline, SessionEnd, SessionId, SessionStatus,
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
        assert!(ensure_jwt_matches_session(&jwt(claims(), false), &session()).is_ok());
        for mismatched_claims in [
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
                ensure_jwt_matches_session(&jwt(mismatched_claims, false), &session())
                    .expect_err("claims do not match")
                    .kind(),
                Kind::TokenInvalid
            );
        }
    }

    #[test]
    fn validation_errors_have_fixed_precedence() {
        let expired_jwt = VerifiedCredential::Jwt(jwt(claims(), true));
        let step_up = StepUp {
            required_acr: Some(Acr::Aal3),
            ..StepUp::default()
        };
        let now = Timestamp(302_000 + 600_000);
        let error_kind = |status: SessionStatus, credential: &VerifiedCredential| {
            let found = SessionWithStatus {
                session: Arc::new(session()),
                status,
            };
            validate_against_session(&found, &Policy::default(), credential, &step_up, now)
                .expect_err("should be rejected")
                .kind()
        };
        let expired_status = || SessionStatus::Expired(session().deadline());
        let mismatched_jwt = VerifiedCredential::Jwt(jwt(Claims { rev: 8, ..claims() }, true));
        assert_eq!(
            error_kind(expired_status(), &mismatched_jwt),
            Kind::TokenInvalid
        );
        assert_eq!(
            error_kind(expired_status(), &expired_jwt),
            Kind::SessionExpired
        );
        assert_eq!(
            error_kind(SessionStatus::Active, &expired_jwt),
            Kind::JwtTooOld
        );
        assert_eq!(
            error_kind(
                SessionStatus::Active,
                &VerifiedCredential::Jwt(jwt(claims(), false))
            ),
            Kind::Reauthenticate
        );
    }

    #[test]
    fn session_end_causes_map_to_error_kinds() {
        let kind = |cause| {
            ensure_active(&SessionStatus::Ended(SessionEnd {
                at: Timestamp(0),
                index: 1,
                cause,
            }))
            .expect_err("ended")
            .kind()
        };
        assert!(ensure_active(&SessionStatus::Active).is_ok());
        assert_eq!(
            kind(EndCause::Revoked(RevocationDetails {
                by: "root".to_owned(),
                reason: None
            })),
            Kind::SessionRevoked
        );
        assert_eq!(
            kind(EndCause::Evicted(EvictionDetails {
                replaced_by: SessionId([0; 16])
            })),
            Kind::SessionRevoked
        );
        assert_eq!(
            kind(EndCause::Expired(ExpiryDetails { idle: true })),
            Kind::SessionExpired
        );
        let expired_status = SessionStatus::Expired(SessionDeadline {
            at: Timestamp(0),
            idle: false,
        });
        assert_eq!(
            ensure_active(&expired_status).expect_err("expired").kind(),
            Kind::SessionExpired
        );
    }

    #[test]
    fn expired_jwt_is_exchangeable_only_within_its_window() {
        // The session has an idle timeout of 600 s; the JWT expired at second 10.
        let last_valid_second = |mode| {
            (0..=4_000).rev().find(|second| {
                let policy = Policy {
                    refresh_by_expired_jwt: mode,
                    ..Policy::default()
                };
                ensure_exchangeable(10, &session(), &policy, Timestamp(second * 1000)).is_ok()
            })
        };
        assert_eq!(last_valid_second(RefreshByExpiredJwt::Off), Some(9));
        assert_eq!(
            last_valid_second(RefreshByExpiredJwt::Within(Some(60_000))),
            Some(69)
        );
        assert_eq!(
            last_valid_second(RefreshByExpiredJwt::Within(None)),
            Some(609)
        );
        assert_eq!(last_valid_second(RefreshByExpiredJwt::On), Some(4_000));
        let no_idle_timeout = Session {
            idle_timeout_ms: None,
            ..session()
        };
        let error = ensure_exchangeable(
            10,
            &no_idle_timeout,
            &Policy::default(),
            Timestamp(3_610_000),
        )
        .expect_err("an hour later");
        assert_eq!(error.kind(), Kind::JwtTooOld);
        assert!(
            ensure_exchangeable(
                u64::MAX,
                &no_idle_timeout,
                &Policy::default(),
                Timestamp(u64::MAX)
            )
            .is_err(),
            "no overflow"
        );
    }

    #[test]
    fn step_up_enforces_acr_and_factor_age() {
        let policy = Policy::default();
        let two_factors = vec![
            Factor {
                method: "pwd".to_owned(),
                at: Timestamp(1_000),
            },
            Factor {
                method: "otp".to_owned(),
                at: Timestamp(61_000),
            },
        ];
        let no_factors = Vec::new();
        let passes = |step_up: StepUp, factors: &Vec<Factor>, now| {
            check_step_up(&step_up, factors, &policy, Timestamp(now)).is_ok()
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
            passes(StepUp::default(), &no_factors, 0)
                && passes(acr(Acr::Aal1), &no_factors, 0)
                && passes(acr(Acr::Aal2), &two_factors, 0)
        );
        assert!(
            !passes(acr(Acr::Aal2), &no_factors, 0) && !passes(acr(Acr::Aal3), &two_factors, 0)
        );
        assert!(
            passes(age(60), &two_factors, 121_000)
                && !passes(age(60), &two_factors, 121_001)
                && !passes(age(60), &no_factors, 0)
                && passes(age(u64::MAX), &two_factors, u64::MAX)
        );
        let step_up = StepUp {
            required_acr: Some(Acr::Aal2),
            max_factor_age_seconds: Some(60),
        };
        assert_eq!(
            check_step_up(&step_up, &no_factors, &policy, Timestamp(0))
                .expect_err("no factors")
                .kind(),
            Kind::Reauthenticate
        );
        assert_eq!(
            format_challenge_params(&step_up),
            ", acr_values=\"aal2\", max_age=\"60\""
        );
    }
}
