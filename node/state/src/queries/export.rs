//! The additional data for a revocation export: sessions whose token or claims have changed.

use crate::rows::StoredOutcome;
use crate::{Frozen, State};
use curfew_model::command::COMMAND_ID_LIFE_MS;
use curfew_model::domain::{LogIndex, Session, Timestamp};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// For how long the remembered outcomes show every change, milliseconds. This is 10 seconds less
/// than the life of a command id, because the clocks of the members may differ.
const CHANGES_KNOWN_MS: u64 = COMMAND_ID_LIFE_MS - 10_000;

impl State {
    /// The index of the last entry that gave a stored session another user, if it is after `after`. In
    /// the state at `after`, revocations of that user would miss the session.
    #[must_use]
    pub fn users_changed_after(&self, after: LogIndex) -> Option<LogIndex> {
        Some(self.floor().other_user_at).filter(|index| *index > after)
    }

    /// The sessions whose records an entry after this index has changed, as the remembered outcomes
    /// show it. `since` is the time of that index. `None` if outcomes after it may have been
    /// deleted.
    #[must_use]
    pub fn sessions_changed_after(
        &self,
        after: LogIndex,
        since: Timestamp,
    ) -> Option<Vec<Arc<Session>>> {
        if self.last_at().ms_since(since) > CHANGES_KNOWN_MS {
            return None;
        }
        let outcomes = self
            .tables
            .outcomes
            .range((Bound::Excluded(after), Bound::Unbounded));
        let revs: BTreeSet<LogIndex> = outcomes
            .filter_map(|it| {
                if let StoredOutcome::Session(rev) = it.answer {
                    Some(rev)
                } else {
                    None
                }
            })
            .collect();
        Some(
            revs.into_iter()
                .filter_map(|rev| self.session_by_rev(rev))
                .filter(|session| has_changed(session))
                .collect(),
        )
    }
}

impl Frozen {
    /// All sessions whose records have ever changed. This visits every session.
    pub fn changed_sessions(&self) -> impl Iterator<Item = Session> {
        self.tables.sessions.range(..).filter(has_changed)
    }
}

/// Whether a token or a claim may have been replaced. An extension does not change the version of
/// the record. An ended session needs no check, because it is in the revocations or has expired. Nor
/// does that of a visitor: its token never changes, and its claims are in no JWT.
fn has_changed(session: &Session) -> bool {
    session.version > 1 && session.ended.is_none() && session.user_id.is_some()
}
