//! Authenticates a session token or JWT: checks that its session is active, records the use, and
//! returns a current JWT.

use super::fields::above_cap;
use crate::actors::ActError;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{
    AcceptedSession, SessionCredential, StepUp, VerifiedCredential, accept, accept_unexpired,
    must_be_active, unknown,
};
use crate::error::{Kind, Problem, problems};
use crate::node::Service;
use crate::scope::ApiScope;
use curfew_crypto::tokens::{HeldJwt, Minted};
use curfew_model::command::{Command, Extend, Outcome, Refusal, Replayed};
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp};
use curfew_state::SessionData;
use std::sync::Arc;

/// A validated request: the credential to check and any additional requirements.
pub struct CheckedAuthenticate {
    pub credential: SessionCredential,
    pub level: ReadConsistency,
    pub extend_ms: Option<u64>,
    pub step_up: StepUp,
    pub with_data: bool,
}

pub struct Authenticated {
    pub session: Arc<Session>,
    /// `None` for an anonymous session.
    pub minted: Option<Minted>,
    pub data: Option<SessionData>,
    /// When the credential expires, assuming that its session stays active.
    pub until: Timestamp,
    pub extended: Option<Extended>,
}

/// The log index at which a session was extended, and whether the call was an idempotent retry.
pub struct Extended {
    pub index: LogIndex,
    pub is_repeated: bool,
}

impl ServiceCall<'_> {
    /// Validates a credential, records that its session was used, and returns a JWT.
    ///
    /// # Errors
    /// If the credential is rejected, or this node cannot determine whether it is valid.
    pub async fn authenticate(self, asked: &CheckedAuthenticate) -> Result<Authenticated, Problem> {
        self.caller.need(ApiScope::SessionsRead)?;
        if asked.extend_ms.is_some() {
            self.caller.need(ApiScope::SessionsWrite)?;
            self.catch_up_if_stale().await?;
        }
        let presented = asked.credential.open(self.service).await?;
        let check = || {
            accept(
                self,
                Access::Sessions,
                asked.level,
                &presented,
                &asked.step_up,
            )
        };
        let mut accepted = check().await?;
        let mut extended = None;
        if let Some(ttl_ms) = asked.extend_ms {
            let (session, done) = self.extend(accepted.session.id, ttl_ms).await?;
            (accepted.session, extended) = (session, Some(done));
        }
        let served = serve(self.service, accepted, &asked.credential, &presented).await;
        let served = served.and_then(|(session, minted)| {
            let data = asked.with_data.then(|| data_of(self.service, &session));
            Ok(Authenticated {
                data: data.transpose()?.flatten(),
                session,
                minted,
                until: presented.good_until(),
                extended,
            })
        });
        match served {
            // The session ended after it was checked. Check again to report why it ended.
            Err(ActError::Ended) => Err(check()
                .await
                .err()
                .unwrap_or_else(|| ActError::Ended.into())),
            served => Ok(served?),
        }
    }

    /// Finds the active user session of a credential, without refreshing the JWT or extending the
    /// session.
    ///
    /// # Errors
    /// Same as [`Self::authenticate`]. Expired JWTs and anonymous sessions are also rejected.
    pub async fn check_login(
        self,
        access: Access,
        level: ReadConsistency,
        credential: &str,
    ) -> Result<(AcceptedSession, VerifiedCredential), Problem> {
        self.caller.need(ApiScope::SessionsRead)?;
        let found = accept_unexpired(self, access, level, credential).await?;
        Some(found)
            .filter(|(it, _)| it.session.user_id.is_some())
            .ok_or_else(unknown)
    }

    /// Extends a session at most once per idempotency key. A retry's credential is still validated
    /// like that of any other call; only the extension is not repeated.
    async fn extend(
        self,
        session_id: SessionId,
        ttl_ms: u64,
    ) -> Result<(Arc<Session>, Extended), Problem> {
        let done = self
            .propose(Command::Extend(Extend { session_id, ttl_ms }), None)
            .await?;
        let (session, is_repeated) = match done.outcome {
            Outcome::Session(session) => (session, false),
            Outcome::Replayed(Replayed {
                session: Some(session),
                ..
            }) => (session, true),
            Outcome::Refused(refusal) => return Err(refused_credential(refusal, self.now())),
            Outcome::Done(()) | Outcome::Count(_) | Outcome::Replayed(_) => {
                return Err(problems::surprise("extend"));
            }
        };
        Ok((
            session,
            Extended {
                index: done.index,
                is_repeated,
            },
        ))
    }
}

/// Returns the data attached to a session, provided that the session is still active.
fn data_of(service: &Service, session: &Session) -> Result<Option<SessionData>, ActError> {
    let (state, now) = (service.cluster.view().read(), service.cluster.now());
    let is_active = state
        .session_by_rev(session.rev)
        .is_some_and(|session| state.session_status(&session, now) == SessionStatus::Active);
    if is_active {
        Ok(state.data(session.rev))
    } else {
        // The data was deleted when the session ended. Returning `None` would wrongly suggest that
        // the session never had any.
        Err(ActError::Ended)
    }
}

/// Records that the session was used and, unless it is anonymous, returns its JWT. The JWT's
/// lifetime is measured from the time the session was found to be active. The returned session and
/// JWT include only the factors that the presented credential is entitled to.
async fn serve(
    service: &Service,
    accepted: AcceptedSession,
    credential: &SessionCredential,
    presented: &VerifiedCredential,
) -> Result<(Arc<Session>, Option<Minted>), ActError> {
    let session = service.actors.seen(&accepted.session, accepted.at).await?;
    if session.user_id.is_none() {
        return Ok((session, None));
    }
    let held = held_jwt(credential, presented);
    let rotates = || {
        service
            .cluster
            .view()
            .read()
            .policy()
            .rotate_on_reauthentication
    };
    let lesser = presented.lesser_factors(&session, rotates);
    let is_lesser = lesser.is_some();
    let session = match lesser {
        None => session,
        Some(factors) => Arc::new(Session {
            factors,
            ..(*session).clone()
        }),
    };
    let minted = match held {
        // Otherwise a stolen JWT could renew itself forever, bypassing reuse detection.
        Some(HeldJwt { jwt, says }) if session.rotation.is_some() => Minted {
            jwt: jwt.into(),
            issued_at: Timestamp(says.issued_at.saturating_mul(1_000)),
            expires_at: presented.good_until(),
            kid: (*says.kid).into(),
            version: session.version,
        },
        _ if is_lesser => service.actors.jwt_apart(&session, held, accepted.at)?,
        _ => service.actors.jwt(&session, held, accepted.at).await?,
    };
    Ok((session, Some(minted)))
}

/// Returns the caller's JWT, if any. It is reused if enough of its lifetime remains.
fn held_jwt<'a>(
    credential: &'a SessionCredential,
    presented: &'a VerifiedCredential,
) -> Option<HeldJwt<'a>> {
    match (credential, presented) {
        (SessionCredential::Jwt(jwt), VerifiedCredential::Jwt(says)) => Some(HeldJwt { jwt, says }),
        _ => None,
    }
}

/// Converts a rejected extension or refresh to an error. Because the request presents a credential,
/// an unknown or ended session results in 401.
pub(super) fn refused_credential(refusal: Refusal, now: Timestamp) -> Problem {
    match refusal {
        Refusal::SessionNotFound(()) => Problem::new(
            Kind::SessionNotFound,
            "no session has this credential, or its record has been deleted; the user must log in",
        ),
        Refusal::SessionEnded(session) => match must_be_active(&session.status_by_record(now)) {
            Err(problem) => problem,
            Ok(()) => Problem::new(Kind::SessionRevoked, "the session was revoked"),
        },
        Refusal::AboveCap(cap_ms) => above_cap("extend_seconds", cap_ms),
        other => problems::refused(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::session;
    use curfew_model::domain::{Cause, Ending, Expired};

    #[test]
    fn extension_of_an_ended_session_is_401() {
        let ending = Ending {
            at: Timestamp(0),
            index: 9,
            cause: Cause::Expired(Expired { idle: false }),
        };
        let ended = Arc::new(Session {
            ended: Some(ending),
            ..session()
        });
        let refused = |refusal| {
            let kind = refused_credential(refusal, Timestamp(0)).kind();
            (kind.status(), kind.code())
        };
        assert_eq!(
            refused(Refusal::SessionNotFound(())),
            (401, "session_not_found")
        );
        assert_eq!(
            refused(Refusal::SessionEnded(ended)),
            (401, "session_expired")
        );
        assert_eq!(
            refused(Refusal::SessionEnded(Arc::new(session()))),
            (401, "session_revoked"),
            "by a cut-off that is not in the record yet"
        );
        let cap = refused_credential(Refusal::AboveCap(60_000), Timestamp(0));
        assert!(
            cap.kind() == Kind::AbovePolicyCap
                && cap.detail().contains("extend_seconds may be at most 60")
        );
    }
}
