//! Authenticates a session token or JWT: checks that its session is active, records the use, and
//! returns a current JWT.

use super::fields::policy_cap_error;
use crate::actors::ActorError;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{
    SessionCredential, StepUp, ValidatedSession, VerifiedCredential, ensure_active,
    ensure_not_replaced, unknown_credential, validate, validate_unexpired,
};
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use crate::service::Service;
use curfew_crypto::tokens::{MintedJwt, PresentedJwt};
use curfew_model::command::{Command, Extend, Outcome, Rejection, ReplayedWrite};
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp};
use curfew_state::SessionData;
use std::sync::Arc;

/// A validated request: the credential to check and any additional requirements.
pub struct AuthenticateParams {
    pub credential: SessionCredential,
    pub level: ReadConsistency,
    pub extend_ms: Option<u64>,
    pub step_up: StepUp,
    pub with_data: bool,
    pub with_jwt: bool,
}

pub struct Authentication {
    pub session: Arc<Session>,
    /// `None` for an anonymous or provisional session, or unless it was requested.
    pub jwt: Option<MintedJwt>,
    pub data: Option<SessionData>,
    /// When the credential expires, assuming that its session stays active.
    pub valid_until: Timestamp,
    pub extension: Option<SessionExtension>,
}

/// The log index at which a session was extended, and whether the call was an idempotent retry.
pub struct SessionExtension {
    pub index: LogIndex,
    pub is_replay: bool,
}

impl ServiceCall<'_> {
    /// Validates a credential, records that its session was used, and returns a JWT.
    pub async fn authenticate(
        self,
        params: &AuthenticateParams,
    ) -> Result<Authentication, Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        if params.extend_ms.is_some() {
            self.caller.require_scope(ApiScope::SessionsWrite)?;
            self.catch_up_if_stale().await?;
        }
        let verified = params.credential.verify(self.service).await?;
        let check = || {
            validate(
                self,
                Access::Sessions,
                params.level,
                &verified,
                &params.step_up,
            )
        };
        let mut validated = check().await?;
        let checked = validated.session.clone();
        let mut extension = None;
        if let Some(ttl_ms) = params.extend_ms {
            let (session, new_extension) = self.extend(validated.session.id, ttl_ms).await?;
            validated.session = session;
            extension = Some(new_extension);
        }
        let result = touch_and_issue_jwt(self.service, validated, params, &verified).await;
        let result = result.and_then(|(session, jwt)| {
            // Extending or touching the session may have raced with a step-up, whose factors the
            // replaced credential must not gain.
            let is_replaced = || match &verified {
                VerifiedCredential::Token(_) => session.token != checked.token,
                VerifiedCredential::Jwt(jwt) => {
                    ensure_not_replaced(jwt, &session, self.state().policy()).is_err()
                }
            };
            if session.version != checked.version && is_replaced() {
                return Err(ActorError::SessionEnded);
            }
            let data = params
                .with_data
                .then(|| read_session_data(self.service, &session));
            Ok(Authentication {
                data: data.transpose()?.flatten(),
                session,
                jwt,
                valid_until: verified.valid_until(),
                extension,
            })
        });
        match result {
            // The credential became invalid after it was checked. Check again to report why.
            Err(ActorError::SessionEnded) => Err(check()
                .await
                .err()
                .unwrap_or_else(|| ActorError::SessionEnded.into())),
            result => Ok(result?),
        }
    }

    /// Finds the active user session of a credential, without refreshing the JWT or extending the
    /// session.
    ///
    /// # Errors
    /// Same as [`Self::authenticate`]. Expired JWTs, and anonymous and provisional sessions, are also rejected.
    pub async fn check_login(
        self,
        access: Access,
        level: ReadConsistency,
        credential: &SessionCredential,
    ) -> Result<(ValidatedSession, VerifiedCredential), Problem> {
        Some(self.check_user_session(access, level, credential).await?)
            .filter(|(validated, _)| validated.session.authenticated_user().is_some())
            .ok_or_else(unknown_credential)
    }

    /// Like [`Self::check_login`], but also accepts a provisional session.
    ///
    /// # Errors
    /// Same as [`Self::authenticate`]. Expired JWTs and anonymous sessions are also rejected.
    pub async fn check_user_session(
        self,
        access: Access,
        level: ReadConsistency,
        credential: &SessionCredential,
    ) -> Result<(ValidatedSession, VerifiedCredential), Problem> {
        self.caller.require_scope(ApiScope::SessionsRead)?;
        let found = validate_unexpired(self, access, level, credential).await?;
        Some(found)
            .filter(|(validated, _)| validated.session.user_id.is_some())
            .ok_or_else(unknown_credential)
    }

    /// Extends a session at most once per idempotency key. A retry's credential is still validated
    /// like that of any other call; only the extension is not repeated.
    async fn extend(
        self,
        session_id: SessionId,
        ttl_ms: u64,
    ) -> Result<(Arc<Session>, SessionExtension), Problem> {
        let applied = self
            .propose(Command::Extend(Extend { session_id, ttl_ms }), None)
            .await?;
        let (session, is_replay) = match applied.outcome {
            Outcome::Session(session) => (session, false),
            Outcome::Replayed(ReplayedWrite {
                session: Some(session),
                ..
            }) => (session, true),
            Outcome::Rejected(rejection) => return Err(credential_error(rejection, self.now())),
            Outcome::Done | Outcome::Count(_) | Outcome::Replayed(_) | Outcome::Rebased(_) => {
                return Err(problems::unexpected_outcome("extend"));
            }
        };
        Ok((
            session,
            SessionExtension {
                index: applied.index,
                is_replay,
            },
        ))
    }
}

/// Returns the data attached to a session.
pub fn read_session_data(
    service: &Service,
    session: &Session,
) -> Result<Option<SessionData>, ActorError> {
    let state = service.cluster.view().read();
    let now = service.cluster.now();
    let is_active = state
        .session_by_rev(session.rev)
        .is_some_and(|session| state.session_status(&session, now) == SessionStatus::Active);
    if is_active {
        Ok(state.session_data(session.rev))
    } else {
        // The data was deleted when the session ended. Returning `None` would wrongly suggest that
        // the session never had any.
        Err(ActorError::SessionEnded)
    }
}

/// Records that the session was used and, if it authenticates a user, returns its JWT. The JWT's
/// lifetime is measured from the time the session was found to be active.
async fn touch_and_issue_jwt(
    service: &Service,
    validated: ValidatedSession,
    params: &AuthenticateParams,
    verified: &VerifiedCredential,
) -> Result<(Arc<Session>, Option<MintedJwt>), ActorError> {
    let session = service
        .actors
        .touch(&validated.session, validated.validated_at)
        .await?;
    if !params.with_jwt || session.authenticated_user().is_none() {
        return Ok((session, None));
    }
    let existing_jwt = presented_jwt(&params.credential, verified);
    let issued_jwt = match existing_jwt {
        // Otherwise a stolen JWT could renew itself forever, bypassing reuse detection.
        Some(PresentedJwt { jwt, claims }) if session.rotation.is_some() => MintedJwt {
            jwt: jwt.into(),
            issued_at: Timestamp(claims.issued_at.saturating_mul(1_000)),
            expires_at: verified.valid_until(),
            kid: (*claims.kid).into(),
            version: session.version,
        },
        _ => {
            service
                .actors
                .get_or_mint_jwt(&session, existing_jwt, validated.validated_at)
                .await?
        }
    };
    Ok((session, Some(issued_jwt)))
}

/// Returns the caller's JWT, if any. It is reused if enough of its lifetime remains.
fn presented_jwt<'a>(
    credential: &'a SessionCredential,
    verified: &'a VerifiedCredential,
) -> Option<PresentedJwt<'a>> {
    match (credential, verified) {
        (SessionCredential::Jwt(jwt), VerifiedCredential::Jwt(claims)) => {
            Some(PresentedJwt { jwt, claims })
        }
        _ => None,
    }
}

/// Converts a rejected extension or refresh to an error. Because the request presents a credential,
/// an unknown or ended session results in 401.
pub(super) fn credential_error(rejection: Rejection, now: Timestamp) -> Problem {
    match rejection {
        Rejection::SessionNotFound => Problem::new(
            Kind::SessionNotFound,
            "no session has this credential, or its record has been deleted; the user must log in",
        ),
        Rejection::SessionEnded(session) => match ensure_active(&session.status_from_record(now)) {
            Err(problem) => problem,
            Ok(()) => Problem::new(Kind::SessionRevoked, "the session was revoked"),
        },
        Rejection::AboveCap(cap_ms) => policy_cap_error("extend_seconds", cap_ms),
        other => problems::from_rejection(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixtures::session;
    use curfew_model::domain::{EndCause, ExpiryDetails, SessionEnd};

    #[test]
    fn extending_ended_session_returns_401() {
        let end = SessionEnd {
            at: Timestamp(0),
            index: 9,
            cause: EndCause::Expired(ExpiryDetails { idle: false }),
        };
        let ended = Arc::new(Session {
            ended: Some(end),
            ..session()
        });
        let status_and_code = |rejection| {
            let kind = credential_error(rejection, Timestamp(0)).kind();
            (kind.status(), kind.code())
        };
        assert_eq!(
            status_and_code(Rejection::SessionNotFound),
            (401, "session_not_found")
        );
        assert_eq!(
            status_and_code(Rejection::SessionEnded(ended)),
            (401, "session_expired")
        );
        assert_eq!(
            status_and_code(Rejection::SessionEnded(Arc::new(session()))),
            (401, "session_revoked"),
            "revoked by a cutoff that is not in the record yet"
        );
        let problem = credential_error(Rejection::AboveCap(60_000), Timestamp(0));
        assert!(
            problem.kind() == Kind::AbovePolicyCap
                && problem
                    .detail()
                    .contains("extend_seconds may be at most 60")
        );
    }
}
