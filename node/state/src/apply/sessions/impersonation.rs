//! Impersonation sessions. Each is revoked by the log entry that ends the impersonator's own
//! session. Their number is limited, so a bulk revocation can scan them all.

use super::session::{cap_idle_timeout, session_revocation};
use crate::State;
use crate::apply::Entry;
use crate::limits::IMPERSONATION_SESSIONS_MAX;
use crate::queries::operations::Candidate;
use crate::rows::OperationRecord;
use curfew_model::command::{Action, Rejection, Start};
use curfew_model::domain::{
    Actor, EndCause, IMPERSONATION_TTL_MAX_MS, LogIndex, RevocationDetails, Session, SessionEnd,
    SessionStatus, StateLimit, Timestamp,
};
use std::sync::Arc;

const REVOCATION_REASON: &str = "the session of the actor has ended";

impl State {
    /// Looks up the impersonator (the actor) for a new session. Fails if the actor's own session
    /// has ended or is not allowed to impersonate.
    pub(crate) fn resolve_actor(
        &self,
        entry: Entry,
        start: &Start,
    ) -> Result<Option<Actor>, Rejection> {
        let Some(requested) = &start.actor else {
            return Ok(None);
        };
        let actor_session = self.require_active_session(entry, &requested.session_id)?;
        self.check_overlap(start.request, self.candidate(&actor_session), entry.at)?;
        let user_id = actor_session
            .user_id
            .clone()
            .filter(|_| actor_session.actor.is_none() && start.user_id.is_some())
            .ok_or(Rejection::SessionNotFound)?;
        if !self.has_room_to_impersonate() {
            return Err(Rejection::Overloaded(StateLimit::ImpersonationSessions));
        }
        if self.limits_revocation_records() {
            // When the actor's session ends, this one is revoked regardless of the limit.
            self.check_revocation_capacity()?;
        }
        Ok(Some(Actor {
            rev: actor_session.rev,
            session_id: actor_session.id,
            user_id,
            reason: requested.reason.clone(),
        }))
    }

    pub(crate) fn has_room_to_impersonate(&self) -> bool {
        self.indexes.impersonations.len() < IMPERSONATION_SESSIONS_MAX
    }

    /// Adds the impersonator to a new session and caps the session's lifetime. The idle timeout
    /// limits how long JWTs last, so it is also capped at the impersonator's idle timeout.
    pub(crate) fn with_actor(&self, session: Session, actor: Option<Actor>) -> Session {
        let actor_session = actor
            .as_ref()
            .and_then(|actor| self.session_by_rev(actor.rev));
        let session = Session {
            idle_timeout_ms: cap_idle_timeout(
                session.idle_timeout_ms,
                actor_session.and_then(|actor_session| actor_session.idle_timeout_ms),
            ),
            actor,
            ..session
        };
        Session {
            expires_at: session.expires_at.min(self.latest_expiry(&session)),
            ..session
        }
    }

    /// Returns the latest expiry allowed by the session's maximum age, its identity provider, and the
    /// impersonation limits.
    pub fn latest_expiry(&self, session: &Session) -> Timestamp {
        let deadlines = [session.max_age_at, self.provider_deadline(session)];
        let limit = deadlines
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(Timestamp(u64::MAX));
        let Some(actor) = (session.actor.as_ref()).filter(|actor| !actor.is_within_login()) else {
            return limit;
        };
        let actor_session = self.session_by_rev(actor.rev);
        let actor_expiry =
            actor_session.map_or(session.started_at, |actor_session| actor_session.expires_at);
        actor_expiry
            .min(session.started_at.plus_ms(IMPERSONATION_TTL_MAX_MS))
            .min(limit)
    }

    /// Revokes the impersonation sessions started from the session at `actor_rev`.
    pub(crate) fn revoke_impersonations_by_actor(&mut self, entry: Entry, actor_rev: LogIndex) {
        let impersonations = self
            .indexes
            .impersonations
            .range((actor_rev, 0)..=(actor_rev, u64::MAX));
        let revs = impersonations.map(|(_, rev)| *rev).collect();
        self.revoke_impersonations(entry, revs);
    }

    /// Extends the revocation of a user that this entry has started to the stored sessions in which
    /// that user is impersonating someone. Returns their number.
    pub(super) fn revoke_stored_impersonations(&mut self, entry: Entry) -> u64 {
        let record = (self.operation(entry.index)).filter(|record| {
            matches!(record.action, Action::Revoke(_)) && record.selection.user_id.is_some()
        });
        let Some(mut record) = record.map(|record| OperationRecord::clone(record)) else {
            return 0;
        };
        let is_selected = |session: &Arc<Session>| {
            let staff = Candidate {
                user_id: session.actor.as_ref().map(|actor| actor.user_id.as_str()),
                ..self.candidate(session)
            };
            !record.leaves_out(session) && self.matches_candidate(&record.selection, staff)
        };
        let selected: Vec<_> = (self.indexes.impersonations.range(..(1, 0)))
            .filter_map(|(_, rev)| self.active_session_by_rev(entry, *rev))
            .filter(is_selected)
            .collect();
        for session in &selected {
            record.totals.add_revoked(session);
            self.revoke_active(entry, session, record.revocation_details());
        }
        if !selected.is_empty() {
            self.put_operation(record);
        }
        selected.len() as u64
    }

    /// Revokes the impersonation sessions of users whose own sessions were revoked in bulk. This is
    /// a separate step because bulk revocations don't visit individual sessions.
    pub(crate) fn revoke_orphaned_impersonations(&mut self, entry: Entry) {
        let is_covered = |actor: LogIndex| {
            self.session_by_rev(actor)
                .is_some_and(|actor_session| self.pending_revocation(&actor_session).is_some())
        };
        let impersonations = self.indexes.impersonations.iter();
        let revs = impersonations
            .filter(|(actor, _)| is_covered(*actor))
            .map(|(_, rev)| *rev)
            .collect();
        self.revoke_impersonations(entry, revs);
    }

    fn revoke_impersonations(&mut self, entry: Entry, revs: Vec<LogIndex>) {
        let active: Vec<Arc<Session>> = revs
            .into_iter()
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(|session| self.session_status(session, entry.at) == SessionStatus::Active)
            .collect();
        let reason = || Some(REVOCATION_REASON.to_owned());
        let revocations = active
            .iter()
            .filter_map(|session| session_revocation(session, reason()));
        self.publish_revocations(entry, revocations.collect());
        for session in &active {
            let by = session.actor.as_ref().map(|actor| actor.session_id);
            let revoked = RevocationDetails {
                by: by.map(|id| id.to_string()).unwrap_or_default(),
                reason: Some(REVOCATION_REASON.into()),
            };
            self.mark_ended(
                session,
                SessionEnd {
                    at: entry.at,
                    index: entry.index,
                    cause: EndCause::Revoked(revoked),
                },
            );
        }
    }
}
