//! Impersonation sessions. Each one ends with the actor's own session, and the same entry publishes
//! that to the feed. There are few of them, so a bulk revocation can check them all.

use super::session::{capped, of_session};
use crate::State;
use crate::apply::Entry;
use crate::bounds::ACTING_SESSIONS_MAX;
use curfew_model::command::{Refusal, Start};
use curfew_model::domain::{
    ACTING_MS_MAX, Actor, Cause, Ending, LogIndex, Revoked, Session, SessionStatus, StateLimit,
    Timestamp,
};
use std::sync::Arc;

const REASON: &str = "the session of the actor has ended";

impl State {
    /// Resolves the actor of a new impersonation session. Fails if the actor's session has ended or
    /// may not impersonate.
    pub(crate) fn actor(&self, entry: Entry, start: &Start) -> Result<Option<Actor>, Refusal> {
        let Some(asked) = &start.actor else {
            return Ok(None);
        };
        let own = self.active(entry, &asked.session_id)?;
        let user_id = own
            .user_id
            .clone()
            .filter(|_| own.actor.is_none() && start.user_id.is_some())
            .ok_or(Refusal::SessionNotFound(()))?;
        if self.indexes.acting.len() >= ACTING_SESSIONS_MAX {
            return Err(Refusal::Overloaded(StateLimit::ActingSessions));
        }
        Ok(Some(Actor {
            rev: own.rev,
            session_id: own.id,
            user_id,
            reason: asked.reason.clone(),
        }))
    }

    /// Adds the actor to a new session and caps its lifetime. The idle timeout is also capped at
    /// that of the actor's own session, because it limits the lifetime of the JWTs.
    pub(crate) fn with_actor(&self, session: Session, actor: Option<Actor>) -> Session {
        let own = actor
            .as_ref()
            .and_then(|actor| self.session_by_rev(actor.rev));
        let session = Session {
            idle_timeout_ms: capped(
                session.idle_timeout_ms,
                own.and_then(|own| own.idle_timeout_ms),
            ),
            actor,
            ..session
        };
        Session {
            expires_at: session.expires_at.min(self.latest_expiry(&session)),
            ..session
        }
    }

    /// Returns the latest expiry allowed by the session's identity provider and by the
    /// impersonation limits.
    #[must_use]
    pub fn latest_expiry(&self, session: &Session) -> Timestamp {
        let limit = self
            .provider_deadline(session)
            .unwrap_or(Timestamp(u64::MAX));
        let Some(actor) = &session.actor else {
            return limit;
        };
        let own = self.session_by_rev(actor.rev);
        let own = own.map_or(session.started_at, |own| own.expires_at);
        own.min(session.started_at.plus_ms(ACTING_MS_MAX))
            .min(limit)
    }

    /// Revokes the impersonation sessions started from the session at `actor_rev`.
    pub(crate) fn end_acting(&mut self, entry: Entry, actor: LogIndex) {
        let acting = self.indexes.acting.range((actor, 0)..=(actor, u64::MAX));
        let revs = acting.map(|(_, rev)| *rev).collect();
        self.end_all_acting(entry, revs);
    }

    /// Revokes the impersonation sessions whose actors are covered by a cutoff. Bulk revocations
    /// need this because they don't process sessions individually.
    pub(crate) fn end_acting_of_covered(&mut self, entry: Entry) {
        let is_covered = |actor: LogIndex| {
            self.session_by_rev(actor)
                .is_some_and(|own| self.pending_ending(&own).is_some())
        };
        let acting = self.indexes.acting.iter();
        let revs = acting
            .filter(|(actor, _)| is_covered(*actor))
            .map(|(_, rev)| *rev)
            .collect();
        self.end_all_acting(entry, revs);
    }

    fn end_all_acting(&mut self, entry: Entry, revs: Vec<LogIndex>) {
        let active: Vec<Arc<Session>> = revs
            .into_iter()
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(|it| self.session_status(it, entry.at) == SessionStatus::Active)
            .collect();
        let reason = || Some(REASON.to_owned());
        let reported = active.iter().filter_map(|it| of_session(it, reason()));
        self.tell_revoked(entry, reported.collect());
        for session in &active {
            let by = session.actor.as_ref().map(|actor| actor.session_id);
            let revoked = Revoked {
                by: by.map(|id| id.to_string()).unwrap_or_default(),
                reason: reason(),
            };
            self.end(
                session,
                Ending {
                    at: entry.at,
                    index: entry.index,
                    cause: Cause::Revoked(revoked),
                },
            );
        }
    }
}
