//! Applies the `Revoke` command. Sessions selected individually or by list are marked as ended
//! immediately. Other revocations store a cutoff: one row that revokes every matching session.

use super::session::session_revocation;
use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::capacity::share::Share;
use crate::limits::{EMERGENCY_REVOCATIONS_MAX, REVOCATION_HEADROOM_PER_SESSION, REVOCATIONS_MAX};
use crate::rows::{Cutoff, CutoffScope, StoredOutcome, UserCutoff};
use curfew_model::command::{
    ExclusionTarget, LISTED_SESSIONS_MAX, Reach, Rejection, Revoke, Selection, Selector,
    SessionVersion, UserSelector,
};
use curfew_model::domain::{
    AllScope, EndCause, EndReason, LogIndex, Revocation, RevocationDetails, RevocationScope,
    Session, SessionEnd, SessionId, SessionStatus, Timestamp, UserScope,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    pub(crate) fn revoke(
        &mut self,
        entry: Entry,
        revoke: Revoke,
    ) -> Result<CommandResult, Rejection> {
        let Revoke {
            selector,
            reason,
            revoked_by,
            request_id,
        } = revoke;
        let revoked = RevocationDetails {
            by: revoked_by,
            reason: reason.map(|text| {
                if self.has_typed_reasons() {
                    EndReason::Text(text)
                } else {
                    EndReason::from_stored(text)
                }
            }),
        };
        match selector {
            Selector::SessionId(id) => self.revoke_login(entry, self.session(&id), revoked),
            Selector::Version(SessionVersion {
                session_id,
                version,
            }) => {
                let session = self.session(&session_id);
                match session {
                    Some(session) if session.version != version => {
                        Err(Rejection::VersionConflict(session.version))
                    }
                    session => self.revoke_login(entry, session, revoked),
                }
            }
            Selector::Token(token) => {
                self.revoke_login(entry, self.session_to_revoke(&token), revoked)
            }
            Selector::User(user) => {
                // Store a count of 0 too, because a retry must not revoke newer sessions.
                let count = self.revoke_user(entry, user, revoked)?;
                Ok(CommandResult::applied(StoredOutcome::Count(count)))
            }
            Selector::IssuedBefore(issued_before) => {
                let result = self.revoke_issued_before(entry, issued_before, revoked)?;
                let selection = Selection {
                    issued_before: Some(issued_before),
                    ..Selection::all(Reach::All)
                };
                self.stop_logins_in_flight(entry, selection, request_id);
                Ok(result)
            }
            Selector::Listed(revs) => self.revoke_listed(entry, &revs, revoked),
            Selector::Application(name) => {
                let result = self.revoke_application(entry, &name, revoked)?;
                self.stop_logins_in_flight(
                    entry,
                    Selection::all(Reach::Application(name)),
                    request_id,
                );
                Ok(result)
            }
            Selector::Browser(logout) => self.log_out_browser(entry, &logout, revoked),
        }
    }

    pub(crate) fn revoke_one(
        &mut self,
        entry: Entry,
        session: Option<Arc<Session>>,
        revoked: RevocationDetails,
    ) -> Result<CommandResult, Rejection> {
        let Some(session) = session
            .filter(|session| self.session_status(session, entry.at) == SessionStatus::Active)
        else {
            // The session is unknown or has already ended, so there is no outcome to store.
            return Ok(CommandResult::no_op());
        };
        self.check_revocation_share(&session.client_id, Share::Logout)?;
        self.revoke_active(entry, &session, revoked);
        Ok(CommandResult::applied(StoredOutcome::Count(1)))
    }

    /// Revokes an active session. The caller must check revocation capacity first.
    pub(crate) fn revoke_active(
        &mut self,
        entry: Entry,
        session: &Session,
        revoked: RevocationDetails,
    ) {
        self.end_active(entry, session, EndCause::Revoked(revoked));
    }

    /// Ends an active session and its JWTs.
    pub(crate) fn end_active(&mut self, entry: Entry, session: &Session, cause: EndCause) {
        let reason = match &cause {
            EndCause::Revoked(revoked) => revoked.reason_text(),
            EndCause::Expired(_) | EndCause::Evicted(_) => None,
        };
        self.publish_revocations(entry, Vec::from_iter(session_revocation(session, reason)));
        let Entry { index, at } = entry;
        self.mark_ended(session, SessionEnd { at, index, cause });
    }

    pub(super) fn revoke_listed(
        &mut self,
        entry: Entry,
        revs: &[LogIndex],
        revoked: RevocationDetails,
    ) -> Result<CommandResult, Rejection> {
        let listed: BTreeSet<LogIndex> = revs.iter().take(LISTED_SESSIONS_MAX).copied().collect();
        let (active, ended): (Vec<_>, Vec<_>) = (listed.into_iter())
            .filter_map(|rev| self.session_by_rev(rev))
            .partition(|session| self.session_status(session, entry.at) == SessionStatus::Active);
        if let Some(first) = active.first() {
            let headroom = (active.len() - 1) * REVOCATION_HEADROOM_PER_SESSION;
            self.check_revocation_limit(REVOCATIONS_MAX - headroom)?;
            self.check_revocation_share(&first.client_id, Share::Logout)?;
        }
        for session in &ended {
            self.revoke_again(entry, session);
        }
        if active.is_empty() {
            return Ok(CommandResult::no_op());
        }
        self.publish_revocations(
            entry,
            active
                .iter()
                .filter_map(|session| session_revocation(session, revoked.reason_text()))
                .collect(),
        );
        for session in &active {
            self.mark_ended(
                session,
                SessionEnd {
                    at: entry.at,
                    index: entry.index,
                    cause: EndCause::Revoked(revoked.clone()),
                },
            );
        }
        Ok(CommandResult::applied(StoredOutcome::Count(
            active.len() as u64
        )))
    }

    /// Revokes a user's sessions by writing a single `Cutoff` row, without iterating over them. A
    /// periodic task marks each session as ended later.
    pub(super) fn revoke_user(
        &mut self,
        entry: Entry,
        user: UserSelector,
        revoked: RevocationDetails,
    ) -> Result<u64, Rejection> {
        let exempt = user
            .except_session_id
            .and_then(|id| self.resolve_exempt_session(entry, &user.user_id, &id));
        let count = self.count_revocable(&Selector::User(user.clone()), entry.at);
        if count > 0 {
            self.check_revocation_capacity()?;
        }
        self.add_exclusion(
            None,
            &ExclusionTarget::User(user.user_id.clone()),
            entry.index,
        );
        if count == 0 {
            return Ok(0);
        }
        let (except, except_session_id) = exempt.unzip();
        let scope = RevocationScope::User(UserScope {
            user_id: user.user_id.clone(),
            rev_below: entry.index,
            except_session_id,
        });
        self.publish_revocations(entry, vec![Revocation::new(scope, revoked.reason_text())]);
        let scope = CutoffScope::User(UserCutoff {
            user_id: user.user_id,
            except,
        });
        self.add_cutoff(entry, scope, revoked, count);
        self.revoke_orphaned_impersonations(entry);
        Ok(count)
    }

    /// Revokes all sessions created before a timestamp by writing a single `Cutoff` row. Log
    /// indexes increase with time, so the row stores the timestamp as a log index.
    fn revoke_issued_before(
        &mut self,
        entry: Entry,
        issued_before: Timestamp,
        revoked: RevocationDetails,
    ) -> Result<CommandResult, Rejection> {
        if issued_before > entry.at {
            return Err(Rejection::InFuture(entry.at));
        }
        let rev_below = self.first_rev_since(issued_before);
        let count = self.count_active_below(rev_below, entry.at);
        if count > 0 {
            self.check_revocation_limit(EMERGENCY_REVOCATIONS_MAX)?;
            self.publish_revocations(
                entry,
                vec![Revocation::new(
                    RevocationScope::All(AllScope { rev_below }),
                    revoked.reason_text(),
                )],
            );
            self.add_cutoff(entry, CutoffScope::All(rev_below), revoked, count);
            self.revoke_orphaned_impersonations(entry);
        }
        self.add_exclusion(None, &ExclusionTarget::All, rev_below);
        self.revoke_moving_logins(None, rev_below);
        Ok(CommandResult::applied(StoredOutcome::Count(count)))
    }

    /// Revokes an application's sessions by writing a single `Cutoff` row.
    fn revoke_application(
        &mut self,
        entry: Entry,
        name: &str,
        revoked: RevocationDetails,
    ) -> Result<CommandResult, Rejection> {
        let count = self.count_active_for_application(name, entry.at);
        if count > 0 {
            self.check_revocation_limit(EMERGENCY_REVOCATIONS_MAX)?;
            let scope = Box::new(self.application_scope(name, count));
            let published = RevocationScope::Application(scope.clone());
            self.publish_revocations(
                entry,
                vec![Revocation::new(published, revoked.reason_text())],
            );
            self.add_cutoff(entry, CutoffScope::Application(scope), revoked, count);
            self.revoke_orphaned_impersonations(entry);
        }
        self.add_exclusion(Some(name), &ExclusionTarget::All, entry.index);
        self.revoke_moving_logins(Some(name), entry.index);
        Ok(CommandResult::applied(StoredOutcome::Count(count)))
    }

    /// Stores a bulk revocation of `count` sessions.
    pub(super) fn add_cutoff(
        &mut self,
        entry: Entry,
        scope: CutoffScope,
        revoked: RevocationDetails,
        count: u64,
    ) {
        let cutoff = Arc::new(Cutoff {
            index: entry.index,
            at: entry.at,
            scope,
            revoked_by: revoked.by,
            reason: revoked.reason,
        });
        self.record_bulk_logout(&cutoff, count);
        self.indexes.add_cutoff(cutoff.clone());
        self.tables.cutoffs.put(cutoff, &mut self.ledger);
    }

    /// Resolves the session to exempt from a user's revocation. Only an active session of that user
    /// can be exempted; any other ID is ignored.
    fn resolve_exempt_session(
        &self,
        entry: Entry,
        user_id: &str,
        id: &SessionId,
    ) -> Option<(LogIndex, SessionId)> {
        let session = self
            .session(id)
            .filter(|session| session.user_id.as_deref() == Some(user_id))?;
        (self.session_status(&session, entry.at) == SessionStatus::Active)
            .then_some((session.rev, session.id))
    }
}
