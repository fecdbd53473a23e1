//! Revokes sessions that no single command can select, such as a user's sessions in one
//! application. Writes one log entry per [`LISTED_SESSIONS_MAX`] sessions.

use crate::call::ServiceCall;
use crate::error::{Problem, problems};
use crate::write::{AppliedWrite, partial_write_error};
use curfew_model::command::{
    Command, Exclude, ExclusionTarget, LISTED_SESSIONS_MAX, Rejection, Selector, UserSelector,
};
use curfew_model::domain::{LogIndex, Session, SessionStatus, Timestamp};
use curfew_state::State;
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum pages to scan when counting a user's sessions by application.
const COUNT_PAGES_MAX: usize = 400;

/// Restricts a revocation to a subset of the user's sessions.
#[derive(Clone, Debug, Default)]
pub struct UserFilter {
    /// Matches sessions that started before this time.
    pub before: Option<Timestamp>,
    /// Matches sessions of this application and of applications that share its users.
    pub application: Option<String>,
    /// Whether the caller means everyone with this user ID, even in unrelated applications.
    pub all_applications: bool,
}

impl UserFilter {
    fn allows(&self, state: &State, session: &Session) -> bool {
        self.before.is_none_or(|cutoff| session.started_at < cutoff)
            && self.allows_application(state, &session.client_id)
    }

    pub fn allows_application(&self, state: &State, application: &str) -> bool {
        let shares_users = |name| state.in_same_user_group(name, application);
        self.application.as_deref().is_none_or(shares_users)
    }
}

/// The sessions of one of the caller's users.
pub(crate) struct UserSearch<'a> {
    pub(crate) user: &'a UserSelector,
    pub(crate) filter: UserFilter,
}

impl UserSearch<'_> {
    /// Revokes the sessions that exist when the call arrives. Sessions that start later stay active.
    pub(crate) async fn revoke(
        &self,
        call: ServiceCall<'_>,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        let mut range = self.scan_range(call).await?;
        if let Some(exclude) = self.build_exclusion(call) {
            // Write the exclusion first, so that a session discovered after the scan cannot escape
            // revocation.
            call.without_idempotency()
                .write(Command::Exclude(exclude), None)
                .await?;
            range = self.scan_range(call).await?;
        }
        let mut index = range.end - 1;
        let mut first_index = None;
        let mut revoked = 0;
        while !range.is_empty() {
            let revs = self.next_page(call, &mut range).await;
            if revs.is_empty() {
                continue;
            }
            let selector = Selector::Listed(revs);
            if range.is_empty() && first_index.is_none() {
                // A single entry is enough, so it can also record the idempotent result.
                return call.revoke(selector, reason).await;
            }
            let applied = call.without_idempotency().revoke(selector, reason);
            let applied = applied.await.map_err(|problem| match revoked {
                0 => problem,
                _ => partial_write_error(
                    &format!("{revoked} sessions were revoked, but others may still be active"),
                    &problem,
                ),
            })?;
            index = applied.index;
            first_index.get_or_insert(index);
            revoked += applied.count.unwrap_or(0);
        }
        call.record_idempotent_result(revoked).await;
        Ok(AppliedWrite {
            count: Some(revoked),
            first_index,
            ..AppliedWrite::at_index(index)
        })
    }

    /// Builds the command that extends the revocation to sessions that a running import or reindex
    /// has yet to discover, if any.
    fn build_exclusion(&self, call: ServiceCall<'_>) -> Option<Exclude> {
        let state = call.state();
        let mut applications = state.incomplete_applications();
        applications.retain(|application| {
            self.filter.allows_application(&state, application)
                && call
                    .caller
                    .can_revoke_application_users(&state, application)
        });
        (!applications.is_empty()).then(|| Exclude {
            applications: applications.into_iter().map(str::to_owned).collect(),
            subjects: vec![ExclusionTarget::User(self.user.user_id.clone())],
            before: self.filter.before,
        })
    }

    /// Returns the number of matching sessions and the log index of the read.
    pub(crate) async fn count(&self, call: ServiceCall<'_>) -> Result<(u64, LogIndex), Problem> {
        let mut range = self.scan_range(call).await?;
        let mut count = 0;
        while !range.is_empty() {
            count += self.next_page(call, &mut range).await.len() as u64;
        }
        Ok((count, range.end - 1))
    }

    /// Returns a range that covers the start index of every previously acknowledged session.
    async fn scan_range(&self, call: ServiceCall<'_>) -> Result<Range<LogIndex>, Problem> {
        call.catch_up().await?;
        let now = call.now();
        if self.filter.before > Some(now) {
            return Err(problems::from_rejection(Rejection::InFuture(now)));
        }
        Ok(0..call.state().last_applied() + 1)
    }

    /// Returns the start indexes of the next page of matches, and advances `range`.
    async fn next_page(&self, call: ServiceCall<'_>, range: &mut Range<LogIndex>) -> Vec<LogIndex> {
        if range.start > 0 {
            // Let other requests on this thread run.
            tokio::task::yield_now().await;
        }
        let now = call.now();
        let state = call.state();
        let after = range.start.checked_sub(1);
        let page =
            state.list_user_sessions(&self.user.user_id, true, now, after, LISTED_SESSIONS_MAX);
        let matches = page.iter().filter(|session| {
            range.contains(&session.rev)
                && call.matches_user_revocation(&state, self.user, &self.filter, session)
        });
        let revs = matches.map(|session| session.rev).collect();
        let last = page.last().filter(|_| page.len() == LISTED_SESSIONS_MAX);
        range.start = last.map_or(range.end, |last| last.rev + 1);
        revs
    }
}

impl ServiceCall<'_> {
    /// Whether this caller's revocation of `user` applies to `session`.
    pub(super) fn matches_user_revocation(
        self,
        state: &State,
        user: &UserSelector,
        filter: &UserFilter,
        session: &Session,
    ) -> bool {
        user.except_session_id != Some(session.id)
            && filter.allows(state, session)
            && self.caller.can_revoke_session_by_user(state, session)
    }

    /// Breaks down a user's `revoked` session count by application. `applied` is `None` for a dry
    /// run. The total may be lower if this node cannot find every session.
    pub async fn count_by_application(
        self,
        (user, filter): (&UserSelector, &UserFilter),
        revoked: u64,
        applied: Option<&AppliedWrite>,
    ) -> BTreeMap<String, u64> {
        let entries = applied.map(|write| write.first_index.unwrap_or(write.index)..=write.index);
        let should_count = |status| match (status, &entries) {
            (SessionStatus::Active, None) => true,
            (SessionStatus::Ended(end), Some(entries)) => entries.contains(&end.index),
            _ => false,
        };
        let mut counts = BTreeMap::new();
        let mut remaining = revoked;
        let mut upper_bound = LogIndex::MAX;
        for _ in 0..COUNT_PAGES_MAX {
            {
                let now = self.now();
                let state = self.state();
                let revs =
                    state.newest_user_revs(&user.user_id, true, upper_bound, LISTED_SESSIONS_MAX);
                let mut matches = revs
                    .iter()
                    .filter_map(|rev| state.session_by_rev(*rev))
                    .filter(|session| {
                        self.matches_user_revocation(&state, user, filter, session)
                            && should_count(state.session_status(session, now))
                    });
                while remaining > 0
                    && let Some(session) = matches.next()
                {
                    let name = if session.is_console() {
                        "console"
                    } else {
                        &session.client_id
                    };
                    *counts.entry(name.to_owned()).or_default() += 1;
                    remaining -= 1;
                }
                match revs.last() {
                    Some(last) if remaining > 0 && revs.len() == LISTED_SESSIONS_MAX => {
                        upper_bound = *last
                    }
                    _ => break,
                }
            }
            tokio::task::yield_now().await;
        }
        counts
    }
}
