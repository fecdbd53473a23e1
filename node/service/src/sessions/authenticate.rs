//! Authenticates a credential: whether its session is active, and a JWT if so.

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
use curfew_model::domain::{LogIndex, Moment, Session, SessionId, SessionStatus};
use curfew_state::SessionData;
use std::sync::Arc;

/// The credential to check, and further requirements.
pub struct CheckedAuthenticate {
    pub credential: SessionCredential,
    pub level: ReadConsistency,
    pub extend_ms: Option<u64>,
    pub step_up: StepUp,
    pub with_data: bool,
}

/// A session whose credential is good.
pub struct Authenticated {
    pub session: Arc<Session>,
    /// `None`: the visitor has not logged in.
    pub minted: Option<Minted>,
    pub data: Option<SessionData>,
    /// Until when the credential is valid, if its session stays active.
    pub until: Moment,
    pub extended: Option<Extended>,
}

/// The index at which a session was extended, and whether an earlier call with the same idempotency
/// key did it.
pub struct Extended {
    pub index: LogIndex,
    pub is_repeated: bool,
}

impl ServiceCall<'_> {
    /// Checks a credential, notes that its session was seen, and gets a JWT.
    ///
    /// # Errors
    /// Why the credential is refused, or that this node cannot decide.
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
            // The session ended after it was checked. A second check reports how.
            Err(ActError::Ended) => Err(check()
                .await
                .err()
                .unwrap_or_else(|| ActError::Ended.into())),
            served => Ok(served?),
        }
    }

    /// Finds the active login of a credential, and neither exchanges a JWT nor extends the session.
    ///
    /// # Errors
    /// As [`Self::authenticate`]. An expired JWT and the session of a visitor are refused too.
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

    /// Extends a session, once for each idempotency key. A retry presents its credential and is
    /// checked like any other call: only the extension is not repeated.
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

/// The data beside a session that is still active.
fn data_of(service: &Service, session: &Session) -> Result<Option<SessionData>, ActError> {
    let (state, now) = (service.cluster.view().read(), service.cluster.now());
    let is_active = state
        .session_by_rev(session.rev)
        .is_some_and(|session| state.session_status(&session, now) == SessionStatus::Active);
    if is_active {
        Ok(state.data(session.rev))
    } else {
        // Its data was deleted, and must not look as if there had never been any.
        Err(ActError::Ended)
    }
}

/// Records that the session was seen, and gets its JWT, if it has a user. The lifetime of the JWT
/// counts from the moment at which the session was found active. The session and the JWT show only
/// the factors that the credential stands for.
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
    match presented.lesser_factors(&session, rotates) {
        None => {
            let minted = service.actors.jwt(&session, held, accepted.at).await?;
            Ok((session, Some(minted)))
        }
        Some(factors) => {
            let lesser = Arc::new(Session {
                factors,
                ..(*session).clone()
            });
            let minted = service.actors.jwt_apart(&lesser, held, accepted.at)?;
            Ok((lesser, Some(minted)))
        }
    }
}

/// The JWT that the caller sent. It is returned unchanged if enough of its lifetime is left.
fn held_jwt<'a>(
    credential: &'a SessionCredential,
    presented: &'a VerifiedCredential,
) -> Option<HeldJwt<'a>> {
    match (credential, presented) {
        (SessionCredential::Jwt(jwt), VerifiedCredential::Jwt(says)) => Some(HeldJwt { jwt, says }),
        _ => None,
    }
}

/// The error when the extension was refused. The request presents a credential, so an unknown or
/// ended session is 401.
fn refused_credential(refusal: Refusal, now: Moment) -> Problem {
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
            at: Moment(0),
            index: 9,
            cause: Cause::Expired(Expired { idle: false }),
        };
        let ended = Arc::new(Session {
            ended: Some(ending),
            ..session()
        });
        let refused = |refusal| {
            let kind = refused_credential(refusal, Moment(0)).kind();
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
        let cap = refused_credential(Refusal::AboveCap(60_000), Moment(0));
        assert!(
            cap.kind() == Kind::AbovePolicyCap
                && cap.detail().contains("extend_seconds may be at most 60")
        );
    }
}
