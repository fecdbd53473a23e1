//! Identifies the staff member who is starting an impersonation session.

use crate::actors::AuditKind;
use crate::audit::redact_credential;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{SessionCredential, ensure_active, validate_unexpired};
use crate::error::{Kind, Problem};
use crate::lookup;
use curfew_model::domain::{Actor, Session};
use std::sync::Arc;

/// The staff member's own session and the reason for the impersonation.
pub struct NewActor {
    pub session: ActorSession,
    pub reason: String,
}

pub enum ActorSession {
    Id(String),
    /// A session token or a JWT.
    Credential(String),
}

impl ServiceCall<'_> {
    /// Records an impersonation in the audit log. `actor` is `None` until it has been identified.
    pub fn audit_impersonation(self, user_id: &str, reason: &str, actor: Option<&Actor>) {
        let actor_suffix = actor.map(|actor| {
            let user_id = redact_credential(&actor.user_id);
            let session_id = actor.session_id;
            format!(", actor {user_id}, session_id {session_id}")
        });
        let target = format!(
            "user_id {}{}",
            redact_credential(user_id),
            actor_suffix.unwrap_or_default()
        );
        self.audit.begin(AuditKind::Impersonation, self.caller);
        self.audit.set_target(Some(target), Some(reason));
    }

    /// Looks up the staff member with a strict read. Fails if their session has ended or they may
    /// not impersonate `user_id`.
    pub(crate) async fn find_actor(
        self,
        request: NewActor,
        user_id: &str,
    ) -> Result<Actor, Problem> {
        let staff_session = self
            .find_actor_session(&request.session)
            .await
            .map_err(|problem| {
                let kind = match problem.kind() {
                    Kind::UnknownSession => Kind::SessionNotFound,
                    kind => kind,
                };
                Problem::new(kind, format!("actor: {}", problem.detail()))
            })?;
        let reject = |reason| Err(Problem::invalid_field(format!("actor: {reason}")));
        let actor = match staff_session.authenticated_user() {
            _ if staff_session.actor.is_some() => {
                return reject(
                    "this is already an impersonation session; send the staff member's own session",
                );
            }
            None => {
                return reject(
                    "this is an anonymous session or a provisional one; the staff member must log in",
                );
            }
            Some(actor) if actor == user_id => {
                return reject(
                    "this session belongs to the same user; start a session without actor",
                );
            }
            Some(actor) => Actor {
                rev: staff_session.rev,
                session_id: staff_session.id,
                user_id: actor.to_owned(),
                reason: request.reason,
            },
        };
        self.audit_impersonation(user_id, &actor.reason, Some(&actor));
        Ok(actor)
    }

    async fn find_actor_session(self, reference: &ActorSession) -> Result<Arc<Session>, Problem> {
        let level = ReadConsistency::Strict;
        let id = match reference {
            ActorSession::Id(id) => lookup::parse_session_id(id)?,
            ActorSession::Credential(text) => {
                let credential = SessionCredential::parse(text)?;
                return Ok(
                    validate_unexpired(self, Access::Sessions, level, &credential)
                        .await?
                        .0
                        .session,
                );
            }
        };
        let active = level.run_query(self, |state, now| {
            let found = self.find_accessible_session(state, id, now)?;
            ensure_active(&found.status).map(|()| found.session)
        });
        Some(active.await?)
            .filter(|session| !session.is_console())
            .ok_or_else(|| lookup::session_not_found(id))
    }
}
