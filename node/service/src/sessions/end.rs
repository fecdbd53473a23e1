//! Revokes sessions, selected by ID, credential, user, application, or start time.

use super::search::{Search, UserFilter};
use super::versions::Expected;
use crate::actors::Audited;
use crate::audit::open;
use crate::call::ServiceCall;
use crate::caller::{Access, Who};
use crate::consistency::ReadConsistency;
use crate::credential::{SessionCredential, VerifiedCredential, must_speak_of};
use crate::error::{Kind, Problem, problems};
use crate::find::{self, FoundSession};
use crate::jwt;
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::{RefreshToken, claimed_session};
use curfew_model::command::{LISTED_MAX, Refusal, Selector, SessionVersion, UserSelector};
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp, TokenHash};
use curfew_state::State;
use std::sync::Arc;

/// The sessions to revoke.
#[derive(Debug)]
pub enum RevokeTarget {
    Id(SessionId),
    /// The session with this ID, but only if it is at one of the expected versions.
    Version(SessionId, Expected),
    Token(TokenHash),
    Jwt(String),
    User(UserSelector, UserFilter),
    IssuedBefore(Timestamp),
    Application(String),
}

/// How a revocation is written to the log: as a single entry, or as a search that lists the
/// matching sessions in several entries.
enum RevokePlan<'a> {
    Entry(Selector),
    Search(Search<'a>),
}

impl ServiceCall<'_> {
    /// Checks that the caller has the scopes that a revocation requires. Users need no scope to
    /// revoke their own sessions.
    ///
    /// # Errors
    /// [`Kind::InsufficientScope`].
    pub fn may_end(self, target: &RevokeTarget) -> Result<(), Problem> {
        match (target, &self.caller.who) {
            (RevokeTarget::Id(_) | RevokeTarget::User(..), Who::User(..)) => return Ok(()),
            _ => self.caller.need(ApiScope::SessionsRevoke)?,
        }
        match target {
            RevokeTarget::Application(name) if name == self.caller.application() => Ok(()),
            // These targets can revoke the sessions of other applications' users.
            RevokeTarget::Application(_) | RevokeTarget::IssuedBefore(_) => {
                self.caller.need(ApiScope::AdminWrite)
            }
            _ => Ok(()),
        }
    }

    /// Revokes sessions. If `confirm` is set, the result holds a confirmation permit, even if no
    /// session matched, because the session may have just been revoked.
    ///
    /// # Errors
    /// If nothing was revoked, or the outcome is unknown.
    pub async fn end(
        self,
        target: &RevokeTarget,
        reason: Option<&str>,
        confirms: bool,
    ) -> Result<AppliedWrite, Problem> {
        if !self.audit.has_begun() {
            self.audit.begin(Audited::Revocation, self.caller);
            self.audit
                .selects(Some(target.shown(&self.state())), reason);
        }
        self.may_end(target)?;
        self.must_be_recent()?;
        let place = self.confirm_place(confirms).await?;
        let written = match self.plan(target).await? {
            RevokePlan::Entry(selector) => self.revoke(selector, reason).await?,
            RevokePlan::Search(search) => search.end(self, reason).await?,
        };
        Ok(written.confirmed_in(place))
    }

    /// Counts the sessions that [`Self::revoke_sessions`] would revoke.
    ///
    /// # Errors
    /// Same as [`Self::revoke_sessions`].
    pub async fn count_revocable(
        self,
        target: &RevokeTarget,
        level: ReadConsistency,
    ) -> Result<(u64, LogIndex), Problem> {
        self.may_end(target)?;
        let selector = match self.plan(target).await? {
            RevokePlan::Entry(selector) => selector,
            RevokePlan::Search(search) => return search.count(self).await,
        };
        let counted = level.decide(self, |state, now| match selector {
            Selector::IssuedBefore(moment) if moment > now => {
                Err(problems::refused(Refusal::InFuture(now)))
            }
            _ => Ok((state.count_revocable(&selector, now), state.last_applied())),
        });
        counted.await
    }

    /// Revokes the session of a credential on behalf of an OAuth client. Returns `None` if the
    /// credential is unknown or no longer valid.
    ///
    /// # Errors
    /// [`Kind::ForeignToken`], or the same as [`Self::revoke_sessions`].
    pub async fn end_credential(self, text: &str) -> Result<Option<AppliedWrite>, Problem> {
        self.caller.need(ApiScope::SessionsRevoke)?;
        let Some(found) = self.session_of_credential(text).await? else {
            return Ok(None);
        };
        self.audit.begin(Audited::Revocation, self.caller);
        self.audit
            .selects(Some(format!("session_id {}", found.session.id)), None);
        if !self.caller.may_act_on(Access::OAuth, &found.session) {
            let detail =
                "the session belongs to another application; use an API key of that application";
            return Err(Problem::new(Kind::ForeignToken, detail));
        }
        if found.status != SessionStatus::Active {
            return Ok(None);
        }
        let written = self
            .revoke(Selector::SessionId(found.session.id), None)
            .await?;
        Ok(Some(written.with_session(found, Timestamp::default())))
    }

    /// Finds a credential's session, whether active or ended. This is a strict read, so it reflects
    /// every previously acknowledged write.
    async fn session_of_credential(self, text: &str) -> Result<Option<FoundSession>, Problem> {
        let presented = async {
            match RefreshToken::session_hash(text) {
                Some(hash) => Ok(VerifiedCredential::Token(hash)),
                None => SessionCredential::read(text)?.open(self.service).await,
            }
        };
        let presented = match presented.await {
            Err(problem) if problem.kind() == Kind::TokenInvalid => return Ok(None),
            presented => presented?,
        };
        let find = |state: &State, now| {
            let session = match &presented {
                VerifiedCredential::Token(token) => state.session_by_token(token),
                VerifiedCredential::Jwt(verified) => state
                    .session(&verified.sid())
                    .filter(|session| must_speak_of(verified, session).is_ok()),
            };
            Ok(session.map(|session| FoundSession::new(state, session, now)))
        };
        ReadConsistency::Strict.decide(self, find).await
    }

    async fn plan(self, target: &RevokeTarget) -> Result<RevokePlan<'_>, Problem> {
        let selector = match target {
            RevokeTarget::Application(name) => {
                return Ok(RevokePlan::Search(Search::Application(name)));
            }
            RevokeTarget::User(user, only)
                if *only != UserFilter::default() || self.must_list(user) =>
            {
                return Ok(RevokePlan::Search(Search::User(user, only)));
            }
            RevokeTarget::User(user, _) => Selector::User(user.clone()),
            RevokeTarget::IssuedBefore(moment) => Selector::IssuedBefore(*moment),
            RevokeTarget::Version(id, expected) => self.version(*id, expected).await?,
            RevokeTarget::Id(id) => self.own_by(*id).await?,
            RevokeTarget::Jwt(jwt) => {
                let verified = jwt::verify(self.service, jwt).await;
                self.own_by(verified.map_err(|problem| as_field(&problem))?.sid())
                    .await?
            }
            RevokeTarget::Token(token) if self.caller.own_sessions_only().is_some() => {
                // Another node may have just created a new session with this token.
                self.catch_up().await?;
                self.if_own(self.state().session_by_token(token))
            }
            RevokeTarget::Token(token) => Selector::Token(*token),
        };
        Ok(RevokePlan::Entry(selector))
    }

    /// Whether a user's sessions must be listed individually instead of covered by a cutoff. A user
    /// cutoff applies to JWTs in every application, and above [`LISTED_SESSIONS_MAX`] sessions, the
    /// feed cannot hide the user from other applications.
    fn must_list(self, user: &UserSelector) -> bool {
        let (now, state) = (self.now(), self.state());
        self.caller.own_sessions_only().is_some()
            || state.has_applications()
                && state.count_revocable(&Selector::User(user.clone()), now) > LISTED_MAX as u64
    }

    async fn own_by(self, id: SessionId) -> Result<Selector, Problem> {
        if self.caller.own_sessions_only().is_none() {
            return Ok(Selector::SessionId(id));
        }
        if self.state().session(&id).is_none() {
            // Another node may have just created the session.
            self.catch_up().await?;
        }
        Ok(self.if_own(self.state().session(&id)))
    }

    /// Selects the session if the caller may act on it. Any other session is treated as unknown.
    fn if_own(self, session: Option<Arc<Session>>) -> Selector {
        match session.filter(|session| self.caller.may_act_on(Access::Sessions, session)) {
            Some(session) => Selector::SessionId(session.id),
            None => Selector::Listed(Vec::new()),
        }
    }

    /// Selects a session at its current version in the cluster, if the caller expects that version.
    async fn version(self, id: SessionId, expected: &Expected) -> Result<Selector, Problem> {
        self.catch_up().await?;
        let found = self.own_by_id(&self.state(), id, self.now());
        let unknown =
            |_| Problem::new(Kind::VersionMismatch, find::unknown(id).detail()).mark_final();
        let version = found.map_err(unknown)?.session.version;
        if !expected.allows(version) {
            return Err(expected.mismatch("session", version).mark_final());
        }
        Ok(Selector::Version(SessionVersion {
            session_id: id,
            version,
        }))
    }
}

/// Here a JWT only selects a session, so an invalid JWT is reported as an invalid field rather than
/// as an authentication failure.
fn as_field(problem: &Problem) -> Problem {
    match problem.kind() {
        Kind::TokenInvalid => Problem::field(format!("session_jwt: {}", problem.detail())),
        kind => Problem::new(kind, problem.detail()),
    }
}

impl RevokeTarget {
    /// Describes the target for the audit log. A credential is replaced with its session's ID.
    pub fn shown(&self, state: &State) -> String {
        let id = match self {
            Self::Id(id) | Self::Version(id, _) => Some(*id),
            Self::Token(hash) => state.session_by_token(hash).map(|session| session.id),
            Self::Jwt(jwt) => claimed_session(jwt),
            Self::User(user, only) => {
                let application = only.application.as_deref().map(open);
                let parts = [
                    user.except_session_id.map(|id| format!(" except {id}")),
                    only.before.map(|moment| format!(" issued_before {moment}")),
                    application.map(|name| format!(" application {name}")),
                ];
                let parts: String = parts.into_iter().flatten().collect();
                return format!("user_id {}{parts}", open(&user.user_id));
            }
            Self::IssuedBefore(moment) => return format!("issued_before {moment}"),
            Self::Application(application) => return format!("application {}", open(application)),
        };
        id.map_or_else(
            || "unknown credential".to_owned(),
            |id| format!("session_id {id}"),
        )
    }
}
