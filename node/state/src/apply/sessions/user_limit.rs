//! Limits the number of sessions per user.
//!
//! The policy's limit applies to all applications that share users. A login can request a lower
//! limit, which applies only to the sessions that its caller could revoke directly, or only to its own
//! application's sessions that have one of its tags.

use crate::apply::Entry;
use crate::capacity::share::Share;
use crate::index::live_sessions::UserHash;
use crate::{EVICTIONS_MAX, State};
use curfew_model::command::{LoginRestrictions, Rejection, Start};
use curfew_model::domain::{CONSOLE_CLIENT_ID, LimitMode, LogIndex, Session, SessionStatus};
use curfew_model::paging::page_size;
use std::sync::Arc;

impl State {
    /// Returns the oldest sessions to evict under the per-user limits, or rejects the login. The
    /// limits ignore `previous_logins` and console, anonymous, and impersonation sessions. They
    /// apply separately to provisional sessions, which anyone may be able to start for a user.
    pub(super) fn check_user_session_limit(
        &self,
        entry: Entry,
        start: &Start,
        previous_logins: &[LogIndex],
    ) -> Result<Vec<Arc<Session>>, Rejection> {
        let mut evicted: Vec<Arc<Session>> = Vec::new();
        if start.user_id.is_none() || start.client_id == CONSOLE_CLIENT_ID || start.actor.is_some()
        {
            return Ok(evicted);
        }
        let policy = self.policy().sessions_per_user;
        let policy_max = policy.map(|limit| limit.max);
        let requested_max = start
            .sessions_per_user_max
            .filter(|max| policy_max.is_none_or(|policy_max| *max < policy_max));
        // The requested limit comes first, because its evictions may satisfy the policy too.
        let tag = start.sessions_per_user_tag.as_ref();
        let restrictions = LoginRestrictions {
            own_sessions: start.restrictions.own_sessions || tag.is_some(),
            ..start.restrictions
        };
        for (max, restrictions, tag) in [
            (requested_max, restrictions, tag),
            (policy_max, LoginRestrictions::default(), None),
        ] {
            let Some(max) = max.map(|max| max.max(1)) else {
                continue;
            };
            let is_counted = |session: &Session| {
                session.is_provisional == start.is_provisional
                    && tag.is_none_or(|tag| session.tags.contains(tag))
                    // A login with several keys counts once.
                    && self.live_keys(session).last() == Some(&session.rev)
                    && !previous_logins.contains(&session.rev)
                    && evicted.iter().all(|other| other.rev != session.rev)
            };
            let Some(excess) =
                self.sessions_over_limit(entry, start, max, restrictions, is_counted)
            else {
                continue;
            };
            if policy.is_some_and(|limit| limit.mode == LimitMode::Reject) {
                return Err(Rejection::SessionLimit(max));
            } else if restrictions.cannot_revoke {
                return Err(Rejection::EvictionDenied);
            }
            self.check_revocation_share(&start.client_id, Share::Normal)?;
            evicted.extend(excess);
        }
        evicted.truncate(page_size(EVICTIONS_MAX));
        Ok(evicted)
    }

    /// Returns the user's oldest sessions that leave no room for the login, up to the number that
    /// one login may evict, or `None` if the login fits.
    fn sessions_over_limit(
        &self,
        entry: Entry,
        start: &Start,
        max: u64,
        restrictions: LoginRestrictions,
        is_counted: impl Fn(&Session) -> bool,
    ) -> Option<Vec<Arc<Session>>> {
        let user = UserHash::for_user(start.user_id.as_deref());
        // Fast path: this count is never lower than the user's number of active sessions.
        if self.indexes.users.count_uncovered(user) < max {
            return None;
        }
        let is_limited = |session: &Session| {
            !session.is_console() && session.actor.is_none() && is_counted(session)
        };
        let is_in_reach = |application: &str| {
            if restrictions.own_sessions {
                application == start.client_id
            } else {
                self.in_same_user_group(application, &start.client_id)
            }
        };
        let is_active = |session: &Arc<Session>| {
            self.session_status(session, entry.at) == SessionStatus::Active
        };
        let sessions = || {
            let crowded = self.indexes.crowded_users.live_revs(user, is_in_reach);
            let ordinary = (crowded.is_none()).then(|| self.indexes.users.live_revs(user, 0));
            let revs = crowded.into_iter().flatten();
            (revs.chain(ordinary.into_iter().flatten()))
                .filter_map(|rev| self.session_by_rev(rev))
                .filter(is_active)
                .filter(|session| is_limited(session) && is_in_reach(&session.client_id))
        };
        let evictions_max = page_size(EVICTIONS_MAX);
        let active = if self.has_applications() || restrictions.own_sessions {
            // Count by scanning, because the index's per-user count includes other applications'
            // sessions.
            let scan_limit =
                usize::try_from(max).map_or(usize::MAX, |max| max.saturating_add(evictions_max));
            sessions().take(scan_limit).count() as u64
        } else {
            self.count_active_for_user(user, entry.at, is_limited)
        };
        let excess = usize::try_from((active + 1).saturating_sub(max)).unwrap_or(evictions_max);
        (excess > 0).then(|| sessions().take(excess.min(evictions_max)).collect())
    }
}
