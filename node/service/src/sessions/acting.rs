//! Identifies the staff member who is starting an impersonation session.

use crate::actors::Audited;
use crate::audit::open;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::credential::{accept_unexpired, must_be_active};
use crate::error::{Kind, Problem};
use crate::find;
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
    pub fn audit_acting(self, user_id: &str, reason: &str, actor: Option<&Actor>) {
        let by = actor.map(|actor| {
            let (user_id, session_id) = (open(&actor.user_id), actor.session_id);
            format!(", actor {user_id}, session_id {session_id}")
        });
        let target = format!("user_id {}{}", open(user_id), by.unwrap_or_default());
        self.audit.begin(Audited::Start, self.caller);
        self.audit.selects(Some(target), Some(reason));
    }

    /// Looks up the staff member with a strict read. Fails if their session has ended or they may
    /// not impersonate `user_id`.
    pub(crate) async fn find_actor(self, new: NewActor, user_id: &str) -> Result<Actor, Problem> {
        let own = self
            .session_of_actor(&new.session)
            .await
            .map_err(|problem| {
                let kind = match problem.kind() {
                    Kind::UnknownSession => Kind::SessionNotFound,
                    kind => kind,
                };
                Problem::new(kind, format!("actor: {}", problem.detail()))
            })?;
        let refused = |why| Err(Problem::field(format!("actor: {why}")));
        let actor = match &own.user_id {
            _ if own.actor.is_some() => {
                return refused(
                    "this is already an impersonation session; send the staff member's own session",
                );
            }
            None => {
                return refused("this is an anonymous session; the staff member must log in");
            }
            Some(actor) if actor == user_id => {
                return refused(
                    "this session belongs to the same user; start a session without actor",
                );
            }
            Some(actor) => Actor {
                rev: own.rev,
                session_id: own.id,
                user_id: actor.clone(),
                reason: new.reason,
            },
        };
        self.audit_acting(user_id, &actor.reason, Some(&actor));
        Ok(actor)
    }

    async fn session_of_actor(self, named: &ActorSession) -> Result<Arc<Session>, Problem> {
        let level = ReadConsistency::Strict;
        let id = match named {
            ActorSession::Id(id) => find::id_of(id)?,
            ActorSession::Credential(text) => {
                return Ok(accept_unexpired(self, Access::Sessions, level, text)
                    .await?
                    .0
                    .session);
            }
        };
        let active = level.decide(self, |state, now| {
            let found = self.own_by_id(state, id, now)?;
            must_be_active(&found.status).map(|()| found.session)
        });
        Some(active.await?)
            .filter(|session| !session.is_of_console())
            .ok_or_else(|| find::unknown(id))
    }
}
