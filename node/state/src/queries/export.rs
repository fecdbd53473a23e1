//! Finds sessions whose token or claims have changed, for inclusion in revocation exports.

use crate::rows::StoredOutcome;
use crate::{FrozenState, State};
use curfew_model::command::COMMAND_ID_TTL_MS;
use curfew_model::domain::{LogIndex, RevocationScope, Session, Timestamp};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// Every session change within this period is guaranteed to still have a stored command outcome.
/// The 10-second margin allows for clock skew between members.
const CHANGE_HISTORY_MS: u64 = COMMAND_ID_TTL_MS - 10_000;

impl State {
    /// Returns the index of the last entry that changed a stored session's user, if it is later
    /// than `after`. The state at `after` doesn't know the session's new user, so replaying that
    /// user's revocations on it would miss the session.
    pub fn last_user_change_after(&self, after: LogIndex) -> Option<LogIndex> {
        Some(self.watermarks().last_user_change).filter(|index| *index > after)
    }

    /// Returns the sessions modified after the log entry at `after`. `since` is that entry's time.
    /// Changes are found through stored command outcomes and the feed.
    /// Returns `None` if any may be gone.
    pub fn sessions_changed_after(
        &self,
        after: LogIndex,
        since: Timestamp,
    ) -> Option<Vec<Arc<Session>>> {
        if self.last_applied_at().ms_since(since) > CHANGE_HISTORY_MS {
            return None;
        }
        let outcomes = self
            .tables
            .outcomes
            .range((Bound::Excluded(after), Bound::Unbounded));
        let mut revs: BTreeSet<LogIndex> = outcomes
            .filter_map(|record| {
                if let StoredOutcome::Session(rev) = record.outcome {
                    Some(rev)
                } else {
                    None
                }
            })
            .collect();
        for entry in self.tables.revocations.range(after.saturating_add(1)..) {
            for revocation in &entry.revocations {
                if let RevocationScope::Change(change) = &revocation.scope {
                    revs.extend(self.session(&change.session_id).map(|session| session.rev));
                }
            }
        }
        Some(
            revs.into_iter()
                .filter_map(|rev| self.session_by_rev(rev))
                .filter(|session| has_changed(session))
                .collect(),
        )
    }
}

impl FrozenState {
    /// Returns all modified user sessions that have not ended. This scans every session.
    pub fn changed_sessions(&self) -> impl Iterator<Item = Session> {
        self.tables.sessions.range(..).filter(has_changed)
    }
}

/// Whether the session's token or claims may have changed (extensions don't bump the version).
/// Ended sessions are skipped because they have expired or are exported as revocations. Anonymous
/// sessions are skipped because their token is fixed and their claims never appear in a JWT.
fn has_changed(session: &Session) -> bool {
    session.version > 1 && session.ended.is_none() && session.user_id.is_some()
}
