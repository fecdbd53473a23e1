//! Revokes sessions, selected by ID, credential, user, application, or start time.

use super::browser::BrowserId;
use super::bulk_revoke::{UserFilter, UserSearch};
use super::versions::ExpectedVersions;
use crate::actors::AuditKind;
use crate::audit::{describe_session, redact_credential};
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{SessionCredential, VerifiedCredential, ensure_jwt_matches_session};
use crate::error::{Kind, Problem, problems};
use crate::jwt;
use crate::lookup::{self, SessionWithStatus};
use crate::scope::ApiScope;
use crate::write::{AppliedWrite, partial_write_error};
use curfew_crypto::tokens::{RefreshToken, unverified_session_id};
use curfew_model::command::{
    BrowserLogout, LISTED_SESSIONS_MAX, Rejection, Selector, SessionVersion, UserSelector,
};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp, TokenHash};
use curfew_state::State;
use std::sync::Arc;

/// The sessions to revoke.
#[derive(Debug)]
pub enum RevokeTarget {
    Id(SessionId),
    /// The session with this ID, but only if it is at one of the expected versions.
    Version(SessionId, ExpectedVersions),
    Token(TokenHash),
    Jwt(String),
    User(UserSelector, UserFilter),
    IssuedBefore(Timestamp),
    Application(String),
    /// A browser's sessions, and the single session that it presented.
    Browser(BrowserId, Option<Box<RevokeTarget>>),
}

/// How a revocation is written to the log: as a single entry, or as a search that lists the
/// matching sessions in several entries.
enum RevokePlan<'a> {
    Entry(Selector),
    Search(UserSearch<'a>),
}

impl ServiceCall<'_> {
    /// Checks that the caller has the scopes that a revocation requires. Users need no scope to
    /// revoke their own sessions.
    ///
    /// # Errors
    /// [`Kind::InsufficientScope`].
    pub fn authorize_revocation(self, target: &RevokeTarget) -> Result<(), Problem> {
        self.authorize(match target {
            RevokeTarget::Id(_) | RevokeTarget::User(..) => Permission::RevokeSelected,
            RevokeTarget::Application(name) => Permission::RevokeApplication(name),
            RevokeTarget::IssuedBefore(_) => Permission::REVOKE_EVERYONE,
            RevokeTarget::Version(..)
            | RevokeTarget::Token(_)
            | RevokeTarget::Jwt(_)
            | RevokeTarget::Browser(..) => Permission::AllOf(&[ApiScope::SessionsRevoke]),
        })
    }

    /// Revokes sessions. A caller that wants a confirmation acquires its permit afterward, so that
    /// the limit on confirmations never prevents a logout.
    ///
    /// # Errors
    /// If nothing was revoked, or the outcome is unknown.
    pub async fn revoke_sessions(
        self,
        target: &RevokeTarget,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        self.audit.begin(AuditKind::Revocation, self.caller);
        let audit_target = || {
            self.audit
                .set_target(Some(target.describe(&self.state())), reason)
        };
        audit_target();
        self.authorize_revocation(target)?;
        self.ensure_within_deadline()?;
        let revoke = async {
            let plan = self.plan_revocation(target).await?;
            // A request may delete its old key before the revocation, or while it is being applied.
            Box::pin(self.revoke_moving_logins(target)).await?;
            let write = match plan {
                RevokePlan::Entry(selector) => self.revoke(selector, reason).await?,
                RevokePlan::Search(search) => search.revoke(self, reason).await?,
            };
            let moving = Box::pin(self.revoke_moving_logins(target)).await;
            moving.map(|()| write).map_err(|problem| {
                partial_write_error(
                    "a login that is changing its ID may still be active",
                    &problem,
                )
            })
        };
        let result = revoke.await;
        let may_have_revoked = match &result {
            Ok(write) => write.count > Some(0),
            Err(problem) => problem.kind() == Kind::OutcomeUnknown,
        };
        if !may_have_revoked {
            self.omit_from_audit_if_unknown(target);
        } else if target.session(&self.state()).is_some() {
            // This node may have learned of the session only now.
            audit_target();
        }
        result
    }

    /// Keeps a call that has changed nothing out of the audit log if its credential is unknown.
    /// Anyone can cause such calls by sending a cookie, and they would push out real revocations.
    pub fn omit_from_audit_if_unknown(self, target: &RevokeTarget) {
        let is_known = match target {
            RevokeTarget::Browser(_, Some(presented)) => {
                return self.omit_from_audit_if_unknown(presented);
            }
            RevokeTarget::Token(_) | RevokeTarget::Jwt(_) | RevokeTarget::Browser(_, None) => {
                target.session(&self.state()).is_some()
            }
            RevokeTarget::Id(_)
            | RevokeTarget::Version(..)
            | RevokeTarget::User(..)
            | RevokeTarget::IssuedBefore(_)
            | RevokeTarget::Application(_) => true,
        };
        if !is_known {
            self.audit.discard();
        }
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
        self.authorize_revocation(target)?;
        let selector = match self.plan_revocation(target).await? {
            RevokePlan::Entry(selector) => selector,
            RevokePlan::Search(search) => return search.count(self).await,
        };
        let query = level.run_query(self, |state, now| match selector {
            Selector::IssuedBefore(cutoff) if cutoff > now => {
                Err(problems::from_rejection(Rejection::InFuture(now)))
            }
            _ => Ok((state.count_revocable(&selector, now), state.last_applied())),
        });
        query.await
    }

    /// Revokes the session of a credential on behalf of an OAuth client. Returns `None` if the
    /// credential is unknown or no longer valid.
    ///
    /// # Errors
    /// [`Kind::ForeignToken`], or the same as [`Self::revoke_sessions`].
    pub async fn revoke_credential(self, text: &str) -> Result<Option<AppliedWrite>, Problem> {
        self.caller.require_scope(ApiScope::SessionsRevoke)?;
        let Some(found) = self.find_session_by_credential(text).await? else {
            self.audit.discard();
            return Ok(None);
        };
        self.audit.begin(AuditKind::Revocation, self.caller);
        self.audit
            .set_target(Some(describe_session(&found.session)), None);
        if !self
            .caller
            .can_access_session(Access::OAuth, &found.session)
        {
            let detail =
                "the session belongs to another application; use an API key of that application";
            return Err(Problem::new(Kind::ForeignToken, detail));
        }
        if found.status != SessionStatus::Active {
            return Ok(None);
        }
        let applied = self
            .revoke(Selector::SessionId(found.session.id), None)
            .await?;
        Ok(Some(applied.with_session(found, Timestamp::default())))
    }

    /// Finds a credential's session, whether active or ended. This is a strict read, so it reflects
    /// every previously acknowledged write.
    async fn find_session_by_credential(
        self,
        text: &str,
    ) -> Result<Option<SessionWithStatus>, Problem> {
        let credential = async {
            match RefreshToken::session_hash(text) {
                Some(hash) => Ok(VerifiedCredential::Token(hash)),
                None => SessionCredential::parse(text)?.verify(self.service).await,
            }
        };
        let credential = match credential.await {
            Err(problem) if problem.kind() == Kind::TokenInvalid => return Ok(None),
            credential => credential?,
        };
        let find = |state: &State, now| {
            let session = match &credential {
                VerifiedCredential::Token(token) => state.session_to_revoke(token),
                VerifiedCredential::Jwt(verified) => state
                    .session(&verified.sid())
                    .filter(|session| ensure_jwt_matches_session(verified, session).is_ok()),
            };
            Ok(session.map(|session| SessionWithStatus::new(state, session, now)))
        };
        ReadConsistency::Strict.run_query(self, find).await
    }

    async fn plan_revocation(self, target: &RevokeTarget) -> Result<RevokePlan<'_>, Problem> {
        let selector = match target {
            RevokeTarget::Application(name) => {
                self.check_application(name).await?;
                Selector::Application(name.clone())
            }
            RevokeTarget::User(user, filter) => {
                let filter = Box::pin(self.resolve_user(user, filter)).await?;
                let is_narrowed = filter.before.is_some() || filter.application.is_some();
                if is_narrowed || self.needs_session_list(user) {
                    return Ok(RevokePlan::Search(UserSearch { user, filter }));
                }
                Selector::User(user.clone())
            }
            RevokeTarget::IssuedBefore(cutoff) => Selector::IssuedBefore(*cutoff),
            RevokeTarget::Version(id, expected) => self.select_by_version(*id, expected).await?,
            RevokeTarget::Id(id) => self.select_by_id(*id).await?,
            RevokeTarget::Jwt(jwt) => {
                let verified = jwt::verify(self.service, jwt).await;
                self.select_by_id(verified.map_err(|problem| to_field_error(&problem))?.sid())
                    .await?
            }
            RevokeTarget::Token(token) if self.caller.application_restriction().is_some() => {
                // Another node may have just created a new session with this token.
                self.catch_up().await?;
                self.select_if_accessible(self.state().session_to_revoke(token))
            }
            RevokeTarget::Token(token) => Selector::Token(*token),
            RevokeTarget::Browser(id, presented) => {
                Box::pin(self.select_browser(*id, presented.as_deref())).await?
            }
        };
        Ok(RevokePlan::Entry(selector))
    }

    /// Rejects an application name that nothing has. The status is 400, because a client could take
    /// 404 to mean that the sessions are already gone.
    async fn check_application(self, name: &str) -> Result<(), Problem> {
        if self.require_application(name).is_err() {
            self.catch_up().await?;
        }
        let result = self.require_application(name);
        result
            .map_err(|problem| Problem::invalid_field(format!("application: {}", problem.detail())))
    }

    /// Decides whose sessions a user ID means. The same ID in unrelated applications belongs to
    /// different people, so a caller who can reach several of them must choose.
    async fn resolve_user(
        self,
        user: &UserSelector,
        filter: &UserFilter,
    ) -> Result<UserFilter, Problem> {
        let mut filter = filter.clone();
        if let Some(name) = &filter.application {
            self.check_application(name).await?;
            return Ok(filter);
        }
        let has_choice = self.caller.can_access_all_sessions() && self.state().has_applications();
        if !has_choice || filter.all_applications {
            return Ok(filter);
        }
        self.catch_up().await?;
        let counts = self
            .count_by_application((user, &filter), u64::MAX, None)
            .await;
        let names: Vec<String> = counts.into_keys().collect();
        let state = self.state();
        let own = self.caller.application();
        // An application that logs out its own user means the person who is logged in there. So
        // does an operator's key that keeps a session that it created.
        let kept = user.except_session_id.and_then(|id| state.session(&id));
        let is_own_logout = kept.is_some_and(|kept| kept.client_id == own)
            || self.caller.is_unrestricted_application(&state);
        let is_related_to = |first: &str| {
            names
                .iter()
                .all(|name| state.in_same_user_group(first, name))
        };
        if is_own_logout {
            filter.application = (!is_related_to(own)).then(|| own.to_owned());
        } else if names.first().is_some_and(|first| !is_related_to(first)) {
            let detail = format!(
                "nothing was revoked, because this user ID has sessions in applications that don't share their users: {}. Set application (--application) to one of them, or set all_applications to true (--all-applications)",
                problems::list_names(&names)
            );
            return Err(Problem::new(Kind::AmbiguousUser, detail));
        }
        Ok(filter)
    }

    async fn select_browser(
        self,
        id: BrowserId,
        presented: Option<&RevokeTarget>,
    ) -> Result<Selector, Problem> {
        let mut logout = BrowserLogout {
            browser: self.browser_hash(id),
            token: None,
            session_id: None,
        };
        if let Some(target) = presented {
            match self.plan_revocation(target).await? {
                RevokePlan::Entry(Selector::Token(token)) => logout.token = Some(token),
                RevokePlan::Entry(Selector::SessionId(id)) => logout.session_id = Some(id),
                // The caller may not access the session, so it counts as unknown.
                _ => {}
            }
        }
        Ok(Selector::Browser(logout))
    }

    /// Whether a user's sessions must be listed individually instead of covered by a cutoff. A user
    /// cutoff applies to JWTs in every application, and above [`LISTED_SESSIONS_MAX`] sessions, the
    /// feed cannot hide the user from other applications.
    fn needs_session_list(self, user: &UserSelector) -> bool {
        let now = self.now();
        let state = self.state();
        self.caller.application_restriction().is_some()
            || state.has_applications()
                && state.count_revocable(&Selector::User(user.clone()), now)
                    > LISTED_SESSIONS_MAX as u64
    }

    async fn select_by_id(self, id: SessionId) -> Result<Selector, Problem> {
        if self.caller.application_restriction().is_none() {
            return Ok(Selector::SessionId(id));
        }
        if self.state().session(&id).is_none() {
            // Another node may have just created the session.
            self.catch_up().await?;
        }
        Ok(self.select_if_accessible(self.state().session(&id)))
    }

    /// Selects the session if the caller may act on it. Any other session is treated as unknown.
    fn select_if_accessible(self, session: Option<Arc<Session>>) -> Selector {
        match session.filter(|session| self.caller.can_access_session(Access::Sessions, session)) {
            Some(session) => Selector::SessionId(session.id),
            None => Selector::Listed(Vec::new()),
        }
    }

    /// Selects a session at its current version in the cluster, if the caller expects that version.
    async fn select_by_version(
        self,
        id: SessionId,
        expected: &ExpectedVersions,
    ) -> Result<Selector, Problem> {
        self.catch_up().await?;
        let found = self.find_accessible_session(&self.state(), id, self.now());
        let not_found = |_| {
            Problem::new(
                Kind::VersionMismatch,
                lookup::session_not_found(id).detail(),
            )
            .mark_final()
        };
        let version = found.map_err(not_found)?.session.version;
        if !expected.allows(version) {
            return Err(expected.mismatch_error("session", version).mark_final());
        }
        Ok(Selector::Version(SessionVersion {
            session_id: id,
            version,
        }))
    }
}

/// Here a JWT only selects a session, so an invalid JWT is reported as an invalid field rather than
/// as an authentication failure.
fn to_field_error(problem: &Problem) -> Problem {
    match problem.kind() {
        Kind::TokenInvalid => Problem::invalid_field(format!("session_jwt: {}", problem.detail())),
        kind => Problem::new(kind, problem.detail()),
    }
}

impl RevokeTarget {
    /// Returns the one session that the target identifies, if this node knows it.
    fn session(&self, state: &State) -> Option<Arc<Session>> {
        match self {
            Self::Id(id) | Self::Version(id, _) => state.session(id),
            Self::Token(hash) => state.session_to_revoke(hash),
            Self::Jwt(jwt) => state.session(&unverified_session_id(jwt)?),
            Self::Browser(_, presented) => presented.as_ref()?.session(state),
            Self::User(..) | Self::IssuedBefore(_) | Self::Application(_) => None,
        }
    }

    /// Describes the target for the audit log. A credential is replaced with its session.
    pub fn describe(&self, state: &State) -> String {
        if let Some(session) = self.session(state) {
            return describe_session(&session);
        }
        match self {
            Self::Id(id) | Self::Version(id, _) => format!("session_id {id}"),
            Self::Token(_) | Self::Jwt(_) => "unknown credential".to_owned(),
            Self::User(user, filter) => {
                let application = filter.application.as_deref().map(redact_credential);
                let parts = [
                    user.except_session_id.map(|id| format!(" except {id}")),
                    filter
                        .before
                        .map(|cutoff| format!(" issued_before {cutoff}")),
                    application.map(|name| format!(" application {name}")),
                ];
                let parts: String = parts.into_iter().flatten().collect();
                format!("user_id {}{parts}", redact_credential(&user.user_id))
            }
            Self::Browser(_, None) => "browser".to_owned(),
            Self::Browser(_, Some(presented)) => presented.describe(state),
            Self::IssuedBefore(cutoff) => format!("issued_before {cutoff}"),
            Self::Application(name) => format!("application {}", redact_credential(name)),
        }
    }
}
