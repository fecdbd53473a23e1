//! Exchanges a rotating session's refresh token for a JWT and, when one is due, a successor token.

use super::authenticate::credential_error;
use crate::actors::ActorError;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{
    StepUp, ValidatedSession, VerifiedCredential, describe_credential, unknown_credential, validate,
};
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use curfew_crypto::tokens::{MintedJwt, RefreshToken};
use curfew_model::command::{Command, Outcome, Refresh};
use curfew_model::domain::{HashedRefreshToken, RefreshAction, Session};
use curfew_platform::random;
use curfew_telemetry::names;
use std::sync::Arc;

pub struct RefreshResult {
    pub session: Arc<Session>,
    pub jwt: MintedJwt,
    /// The token that replaces the presented one, if any.
    pub successor: Option<RefreshToken>,
}

impl ServiceCall<'_> {
    /// Validates a refresh token, records that its session was used, and returns a JWT.
    ///
    /// # Errors
    /// If the token is rejected, or this node cannot determine whether it is valid. A retry is
    /// always safe.
    pub async fn refresh(self, text: &str) -> Result<RefreshResult, Problem> {
        self.caller.require_scope(ApiScope::SessionsWrite)?;
        let token = RefreshToken::parse(text).ok_or_else(|| {
            let detail = "the refresh token is malformed; it must be cft_ followed by 96 base64url characters";
            Problem::new(Kind::TokenInvalid, describe_credential(text).unwrap_or(detail))
        })?;
        let hashed = token.hashed();
        let secret = VerifiedCredential::Token(hashed.secret);
        let step_up = StepUp::default();
        let check = || {
            validate(
                self,
                Access::Sessions,
                ReadConsistency::Local,
                &secret,
                &step_up,
            )
        };
        let ValidatedSession {
            mut session,
            validated_at,
        } = check().await?;
        let version = session.version;
        let action = |session: &Session| Some(session.rotation?.action(&hashed, validated_at));
        match action(&session).ok_or_else(unknown_credential)? {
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
            let session = actors.touch(&session, validated_at).await?;
            let jwt = actors.get_or_mint_jwt(&session, None, validated_at).await?;
            Ok(RefreshResult {
                session,
                jwt,
                successor,
            })
        };
        match refreshed.await {
            // The session ended after it was checked. Check again to report why it ended.
            Err(ActorError::SessionEnded) => {
                check().await.and(Err(ActorError::SessionEnded.into()))
            }
            // A concurrent step-up may have replaced the secret and added a factor to this JWT, so
            // validate again.
            Ok(refreshed) if refreshed.jwt.version != version => check().await.and(Ok(refreshed)),
            refreshed => Ok(refreshed?),
        }
    }

    async fn propose_refresh(self, token: HashedRefreshToken) -> Result<Arc<Session>, Problem> {
        let caller = self.caller.name().to_owned();
        let command = Command::Refresh(Refresh { token, caller });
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
            Outcome::Rejected(rejection) => Err(credential_error(rejection, self.now())),
            Outcome::Done | Outcome::Replayed(_) | Outcome::Rebased(_) => {
                Err(problems::unexpected_outcome("refresh"))
            }
        }
    }
}
