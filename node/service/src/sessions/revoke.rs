//! Revokes sessions, selected by ID, credential, user, tag, provider, application, or start time.

use super::browser::BrowserId;
use super::selector::{Purpose, SessionSelector};
use super::versions::ExpectedVersions;
use crate::actors::AuditKind;
use crate::audit::describe_session;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{SessionCredential, VerifiedCredential, ensure_jwt_matches_session};
use crate::error::{Kind, Problem, problems};
use crate::jwt;
use crate::lookup::{self, SessionWithStatus};
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_crypto::tokens::RefreshToken;
use curfew_model::command::{BrowserLogout, Rejection, RequestGuard, Selector, SessionVersion};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{LogIndex, Session, SessionId, SessionStatus, Timestamp};
use curfew_state::{OperationTotals, State};
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct RevokeOptions {
    pub reason: Option<String>,
    pub request: Option<RequestGuard>,
    /// Whether the session that the selector keeps gets a new token.
    pub replace_token: bool,
}

impl ServiceCall<'_> {
    /// Checks that the caller has the scopes that a revocation requires. Users need no scope to
    /// revoke their own sessions.
    pub fn authorize_revocation(self, selector: &SessionSelector) -> Result<(), Problem> {
        self.authorize(match selector {
            SessionSelector::Id(_) | SessionSelector::Matching(_) => Permission::RevokeSelected,
            SessionSelector::Application(name) => Permission::RevokeApplication(name),
            SessionSelector::IssuedBefore(_) => Permission::REVOKE_EVERYONE,
            SessionSelector::Version(..)
            | SessionSelector::Token(_)
            | SessionSelector::Jwt(_)
            | SessionSelector::Browser(..) => Permission::AllOf(&[ApiScope::SessionsRevoke]),
        })
    }

    /// Revokes sessions. A caller that wants a confirmation acquires its permit afterward, so that
    /// the limit on confirmations never prevents a logout.
    pub async fn revoke_sessions(
        self,
        selector: &SessionSelector,
        options: &RevokeOptions,
    ) -> Result<AppliedWrite, Problem> {
        let reason = options.reason.as_deref();
        self.audit.begin(AuditKind::Revocation, self.caller);
        let audit_target = || {
            self.audit
                .set_target(Some(selector.describe(&self.state())), reason)
        };
        audit_target();
        self.authorize_revocation(selector)?;
        self.ensure_within_deadline()?;
        let result = match selector {
            SessionSelector::Matching(criteria) => {
                Box::pin(self.start_revocation(criteria, options)).await
            }
            SessionSelector::Application(_) | SessionSelector::IssuedBefore(_) => {
                let request = options
                    .request
                    .filter(|_| self.state().includes_overlapping_changes());
                async {
                    self.revoke_for_request(self.to_selector(selector).await?, reason, request)
                        .await
                }
                .await
            }
            _ => async { self.revoke(self.to_selector(selector).await?, reason).await }.await,
        };
        let may_have_revoked = match &result {
            Ok(write) => write.count > Some(0),
            Err(problem) => problem.kind() == Kind::OutcomeUnknown,
        };
        if !may_have_revoked {
            self.omit_from_audit_if_unknown(selector);
        } else if selector.session(&self.state()).is_some() {
            // This node may have learned of the session only now.
            audit_target();
        }
        result
    }

    /// Keeps a call that has changed nothing out of the audit log if its credential is unknown.
    /// Anyone can cause such calls by sending a cookie, and they would push out real revocations.
    pub fn omit_from_audit_if_unknown(self, selector: &SessionSelector) {
        let is_known = match selector {
            SessionSelector::Browser(_, Some(presented)) => {
                return self.omit_from_audit_if_unknown(presented);
            }
            SessionSelector::Token(_)
            | SessionSelector::Jwt(_)
            | SessionSelector::Browser(_, None) => selector.session(&self.state()).is_some(),
            SessionSelector::Id(_)
            | SessionSelector::Version(..)
            | SessionSelector::Matching(_)
            | SessionSelector::IssuedBefore(_)
            | SessionSelector::Application(_) => true,
        };
        if !is_known {
            self.audit.discard();
        }
    }

    /// Counts the sessions that [`Self::revoke_sessions`] would revoke.
    pub async fn count_revocable(
        self,
        selector: &SessionSelector,
        level: ReadConsistency,
    ) -> Result<(OperationTotals, LogIndex), Problem> {
        self.authorize_revocation(selector)?;
        if let SessionSelector::Matching(criteria) = selector {
            return self
                .preview_operation(criteria, Purpose::Revoke, level)
                .await;
        }
        let selector = self.to_selector(selector).await?;
        let query = level.run_query(self, |state, now| match selector {
            Selector::IssuedBefore(cutoff) if cutoff > now => {
                Err(problems::from_rejection(Rejection::InFuture(now)))
            }
            _ => Ok((state.count_revocable(&selector, now), state.last_applied())),
        });
        let (revoked, index) = query.await?;
        let totals = OperationTotals {
            revoked,
            ..OperationTotals::default()
        };
        Ok((totals, index))
    }

    /// Revokes the session of a credential on behalf of an OAuth client. Returns `None` if the
    /// credential is unknown or no longer valid.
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

    /// Converts a target that a single `Revoke` command can express.
    async fn to_selector(self, selector: &SessionSelector) -> Result<Selector, Problem> {
        Ok(match selector {
            SessionSelector::Application(name) => {
                self.check_application(name).await?;
                Selector::Application(name.clone())
            }
            SessionSelector::Matching(_) => return Err(problems::unexpected_outcome("revoke")),
            SessionSelector::IssuedBefore(cutoff) => Selector::IssuedBefore(*cutoff),
            SessionSelector::Version(id, expected) => self.select_by_version(*id, expected).await?,
            SessionSelector::Id(id) => self.select_by_id(*id).await?,
            SessionSelector::Jwt(jwt) => {
                let verified = jwt::verify(self.service, jwt).await;
                self.select_by_id(verified.map_err(|problem| to_field_error(&problem))?.sid())
                    .await?
            }
            SessionSelector::Token(token) if self.caller.application_restriction().is_some() => {
                // Another node may have just created a new session with this token.
                self.catch_up().await?;
                self.select_if_accessible(self.state().session_to_revoke(token))
            }
            SessionSelector::Token(token) => Selector::Token(*token),
            SessionSelector::Browser(id, presented) => {
                Box::pin(self.select_browser(*id, presented.as_deref())).await?
            }
        })
    }

    async fn select_browser(
        self,
        id: BrowserId,
        presented: Option<&SessionSelector>,
    ) -> Result<Selector, Problem> {
        let mut logout = BrowserLogout {
            browser: self.browser_hash(id),
            token: None,
            session_id: None,
        };
        if let Some(selector) = presented {
            match self.to_selector(selector).await? {
                Selector::Token(token) => logout.token = Some(token),
                Selector::SessionId(id) => logout.session_id = Some(id),
                // The caller may not access the session, so it counts as unknown.
                _ => {}
            }
        }
        Ok(Selector::Browser(logout))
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
