//! Exchanges a rotating session's refresh token for a JWT and, when one is due, a successor token.

use super::authenticate::refused_credential;
use crate::actors::ActError;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{AcceptedSession, StepUp, VerifiedCredential, accept, unknown};
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use curfew_crypto::tokens::{Minted, RefreshToken};
use curfew_model::command::{Command, Outcome, Refresh};
use curfew_model::domain::{HashedRefreshToken, RefreshAction, Session};
use curfew_platform::random;
use curfew_telemetry::names;
use std::sync::Arc;

pub struct Refreshed {
    pub session: Arc<Session>,
    pub minted: Minted,
    /// The token that replaces the presented one, if any.
    pub successor: Option<RefreshToken>,
}

impl ServiceCall<'_> {
    /// Validates a refresh token, records that its session was used, and returns a JWT.
    ///
    /// # Errors
    /// If the token is rejected, or this node cannot determine whether it is valid. A retry is
    /// always safe.
    pub async fn refresh(self, text: &str) -> Result<Refreshed, Problem> {
        self.caller.need(ApiScope::SessionsWrite)?;
        let token = RefreshToken::parse(text).ok_or_else(|| {
            let detail = "the refresh token is malformed; it must be cft_ followed by 96 base64url characters";
            Problem::new(Kind::TokenInvalid, detail)
        })?;
        let hashed = token.hashed();
        let (secret, step_up) = (VerifiedCredential::Token(hashed.secret), StepUp::default());
        let check = || {
            accept(
                self,
                Access::Sessions,
                ReadConsistency::Local,
                &secret,
                &step_up,
            )
        };
        let AcceptedSession { mut session, at } = check().await?;
        let version = session.version;
        let action = |session: &Session| Some(session.rotation?.action(&hashed, at));
        match action(&session).ok_or_else(unknown)? {
            RefreshAction::IssueSuccessor | RefreshAction::KeepToken => {}
            // This node may have missed a rotation, so only `apply` can decide that a token was reused.
            RefreshAction::Rotate | RefreshAction::Revoke => {
                session = Box::pin(self.propose_refresh(hashed)).await?;
            }
        }
        let successor = (action(&session) == Some(RefreshAction::IssueSuccessor))
            .then(|| token.successor(random::bytes(), self.now()));
        let actors = &self.service.actors;
        let refreshed = async {
            let session = actors.seen(&session, at).await?;
            let minted = actors.jwt(&session, None, at).await?;
            Ok(Refreshed {
                session,
                minted,
                successor,
            })
        };
        match refreshed.await {
            // The session ended after it was checked. Check again to report why it ended.
            Err(ActError::Ended) => check().await.and(Err(ActError::Ended.into())),
            // A concurrent step-up may have replaced the secret and added a factor to this JWT, so
            // validate again.
            Ok(refreshed) if refreshed.minted.version != version => {
                check().await.and(Ok(refreshed))
            }
            refreshed => Ok(refreshed?),
        }
    }

    async fn propose_refresh(self, token: HashedRefreshToken) -> Result<Arc<Session>, Problem> {
        let by = self.caller.name().to_owned();
        let command = Command::Refresh(Refresh { token, by });
        match self
            .without_idempotency()
            .propose(command, None)
            .await?
            .outcome
        {
            Outcome::Session(session) => Ok(session),
            Outcome::Count(revoked) => {
                metrics::counter!(names::REFRESH_TOKENS_REUSED_TOTAL).increment(revoked);
                let detail = "this refresh token was retired, so another client may have a copy; the session has been revoked, and the user must log in";
                Err(Problem::new(Kind::RefreshTokenReused, detail))
            }
            Outcome::Refused(refusal) => Err(refused_credential(refusal, self.now())),
            Outcome::Done(()) | Outcome::Replayed(_) => Err(problems::surprise("refresh")),
        }
    }
}
