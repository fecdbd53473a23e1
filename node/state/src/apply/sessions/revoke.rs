//! Applies the `Revoke` command. Sessions selected individually or by list are marked as ended
//! immediately. Other bulk revocations store a cutoff that covers all matches.

use super::session::of_session;
use crate::State;
use crate::apply::Entry;
use crate::apply::remember::CommandResult;
use crate::rows::{Cutoff, Reach, StoredOutcome, UserReach};
use curfew_model::command::{
    Excluded, LISTED_MAX, Refusal, Revoke, Selector, SessionVersion, UserSelector,
};
use curfew_model::domain::{
    AllScope, Cause, Ending, LogIndex, Revocation, RevocationScope, Revoked, Session, SessionId,
    SessionStatus, Timestamp, UserScope,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    pub(crate) fn revoke(
        &mut self,
        entry: Entry,
        revoke: Revoke,
    ) -> Result<CommandResult, Refusal> {
        let Revoke {
            selector,
            reason,
            by,
        } = revoke;
        let revoked = Revoked { by, reason };
        match selector {
            Selector::SessionId(id) => self.revoke_one(entry, self.session(&id), revoked),
            Selector::Version(SessionVersion {
                session_id,
                version,
            }) => {
                let session = self.session(&session_id);
                match session {
                    Some(session) if session.version != version => {
                        Err(Refusal::VersionConflict(session.version))
                    }
                    session => self.revoke_one(entry, session, revoked),
                }
            }
            Selector::Token(token) => {
                self.revoke_one(entry, self.session_by_token(&token), revoked)
            }
            Selector::User(user) => self.revoke_user(entry, user, revoked),
            Selector::IssuedBefore(moment) => self.revoke_issued_before(entry, moment, revoked),
            Selector::Listed(revs) => self.revoke_listed(entry, &revs, revoked),
        }
    }

    pub(crate) fn revoke_one(
        &mut self,
        entry: Entry,
        session: Option<Arc<Session>>,
        revoked: Revoked,
    ) -> Result<CommandResult, Refusal> {
        let Some(session) =
            session.filter(|it| self.session_status(it, entry.at) == SessionStatus::Active)
        else {
            // The session is unknown or has already ended, so there is no outcome to store.
            return Ok(CommandResult::nothing());
        };
        self.has_room_for_a_revocation()?;
        self.tell_revoked(
            entry,
            of_session(&session, revoked.reason.clone())
                .into_iter()
                .collect(),
        );
        self.end(
            &session,
            Ending {
                at: entry.at,
                index: entry.index,
                cause: Cause::Revoked(revoked),
            },
        );
        Ok(CommandResult::once(StoredOutcome::Count(1)))
    }

    fn revoke_listed(
        &mut self,
        entry: Entry,
        revs: &[LogIndex],
        revoked: Revoked,
    ) -> Result<CommandResult, Refusal> {
        let listed: BTreeSet<LogIndex> = revs.iter().take(LISTED_MAX).copied().collect();
        let sessions = listed
            .into_iter()
            .filter_map(|rev| self.session_by_rev(rev));
        let active: Vec<Arc<Session>> = sessions
            .filter(|it| self.session_status(it, entry.at) == SessionStatus::Active)
            .collect();
        if active.is_empty() {
            return Ok(CommandResult::nothing());
        }
        self.has_room_for_a_revocation()?;
        self.tell_revoked(
            entry,
            active
                .iter()
                .filter_map(|session| of_session(session, revoked.reason.clone()))
                .collect(),
        );
        for session in &active {
            self.end(
                session,
                Ending {
                    at: entry.at,
                    index: entry.index,
                    cause: Cause::Revoked(revoked.clone()),
                },
            );
        }
        Ok(CommandResult::once(StoredOutcome::Count(
            active.len() as u64
        )))
    }

    /// Revokes a user's sessions without iterating over them. One cutoff covers them all, and a
    /// periodic task marks them as ended later.
    fn revoke_user(
        &mut self,
        entry: Entry,
        user: UserSelector,
        revoked: Revoked,
    ) -> Result<CommandResult, Refusal> {
        let excepted = user
            .except_session_id
            .and_then(|id| self.excepted(entry, &user.user_id, &id));
        let count = self.count_revocable(&Selector::User(user.clone()), entry.at);
        if count > 0 {
            self.has_room_for_a_revocation()?;
        }
        self.exclude(None, &Excluded::User(user.user_id.clone()), entry.index);
        if count == 0 {
            // Store this outcome too, because a retry must not revoke sessions created in the
            // meantime.
            return Ok(CommandResult::once(StoredOutcome::Count(0)));
        }
        let (except, except_session_id) = excepted.unzip();
        let scope = RevocationScope::User(UserScope {
            user_id: user.user_id.clone(),
            rev_below: entry.index,
            except_session_id,
        });
        self.tell_revoked(entry, vec![Revocation::new(scope, revoked.reason.clone())]);
        let Revoked { by, reason } = revoked;
        let reach = Reach::User(UserReach {
            user_id: user.user_id,
            except,
        });
        let cutoff = Arc::new(Cutoff {
            index: entry.index,
            at: entry.at,
            reach,
            by,
            reason,
        });
        self.count_cutoff(&cutoff, count);
        self.indexes.users.cut_off(cutoff.clone());
        self.tables.cutoffs.put(cutoff, &mut self.ledger);
        self.end_acting_of_covered(entry);
        Ok(CommandResult::once(StoredOutcome::Count(count)))
    }

    /// Revokes all sessions created before a timestamp with a single cutoff. Start indexes increase
    /// with time, so the timestamp maps to an index below which every session is covered.
    fn revoke_issued_before(
        &mut self,
        entry: Entry,
        moment: Timestamp,
        revoked: Revoked,
    ) -> Result<CommandResult, Refusal> {
        if moment > entry.at {
            return Err(Refusal::InFuture(entry.at));
        }
        let rev_below = self.first_rev_from(moment);
        let count = self.count_active_below(rev_below, entry.at);
        if count > 0 {
            self.has_room_for_a_revocation()?;
            self.tell_revoked(
                entry,
                vec![Revocation::new(
                    RevocationScope::All(AllScope { rev_below }),
                    revoked.reason.clone(),
                )],
            );
            let Revoked { by, reason } = revoked;
            let cutoff = Arc::new(Cutoff {
                index: entry.index,
                at: entry.at,
                reach: Reach::All(rev_below),
                by,
                reason,
            });
            self.count_cutoff(&cutoff, count);
            self.indexes.wide.insert(rev_below, cutoff.clone());
            self.tables.cutoffs.put(cutoff, &mut self.ledger);
            self.end_acting_of_covered(entry);
        }
        self.exclude(None, &Excluded::All(()), rev_below);
        Ok(CommandResult::once(StoredOutcome::Count(count)))
    }

    /// Resolves the session to exempt from a user's revocation. Only an active session of that user
    /// can be exempted; any other ID is ignored.
    fn excepted(
        &self,
        entry: Entry,
        user_id: &str,
        id: &SessionId,
    ) -> Option<(LogIndex, SessionId)> {
        let session = self
            .session(id)
            .filter(|it| it.user_id.as_deref() == Some(user_id))?;
        (self.session_status(&session, entry.at) == SessionStatus::Active)
            .then_some((session.rev, session.id))
    }
}
