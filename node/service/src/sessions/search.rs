//! Revokes sessions that no single command can select, such as all of an application's. Writes one
//! log entry per [`LISTED_SESSIONS_MAX`] sessions.

use crate::call::ServiceCall;
use crate::error::{Problem, problems};
use crate::scope::ApiScope;
use crate::write::{AppliedWrite, in_part};
use curfew_model::command::{
    Command, Exclude, Excluded, LISTED_MAX, Refusal, Selector, UserSelector,
};
use curfew_model::domain::{LogIndex, Session, SessionStatus, Timestamp};
use curfew_state::State;
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum pages to scan when counting a user's sessions by application.
const COUNTED_PAGES_MAX: usize = 400;

/// Restricts a revocation to a subset of the user's sessions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UserFilter {
    /// Matches sessions that started before this time.
    pub before: Option<Timestamp>,
    /// Matches sessions of this application and of applications that share its users.
    pub application: Option<String>,
}

impl UserFilter {
    fn allows(&self, state: &State, session: &Session) -> bool {
        self.before.is_none_or(|moment| session.started_at < moment)
            && self.allows_application(state, &session.client_id)
    }

    pub fn allows_application(&self, state: &State, application: &str) -> bool {
        let is_of = |name| state.share_users(name, application);
        self.application.as_deref().is_none_or(is_of)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Search<'a> {
    /// All sessions started with this application's API keys.
    Application(&'a str),
    /// The sessions of one of the caller's users.
    User(&'a UserSelector, &'a UserFilter),
}

impl Search<'_> {
    /// Revokes the sessions that exist when the call arrives. Sessions that start later stay active,
    /// so revoke the API key that starts them first.
    pub(crate) async fn end(
        self,
        call: ServiceCall<'_>,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        let mut within = self.begin(call).await?;
        if let Some(exclude) = self.exclusion(call) {
            // Write the exclusion first, so that a session discovered after the scan cannot escape
            // revocation.
            call.without_idempotency()
                .write(Command::Exclude(exclude), None)
                .await?;
            within = self.begin(call).await?;
        }
        let (mut index, mut first_index, mut revoked) = (within.end - 1, None, 0);
        while !within.is_empty() {
            let found = self.page(call, &mut within).await;
            if found.is_empty() {
                continue;
            }
            let selector = Selector::Listed(found);
            if within.is_empty() && first_index.is_none() {
                // A single entry is enough, so it can also record the idempotent result.
                return call.revoke(selector, reason).await;
            }
            let written = call.without_idempotency().revoke(selector, reason);
            let written = written.await.map_err(|problem| match revoked {
                0 => problem,
                _ => in_part(
                    &format!("{revoked} sessions were revoked, but others may still be active"),
                    &problem,
                ),
            })?;
            index = written.index;
            first_index.get_or_insert(index);
            revoked += written.count.unwrap_or(0);
        }
        call.note(revoked).await;
        Ok(AppliedWrite {
            count: Some(revoked),
            first_index,
            ..AppliedWrite::at(index)
        })
    }

    /// Builds the command that extends the revocation to sessions that a running import or reindex
    /// has yet to discover, if any.
    fn exclusion(self, call: ServiceCall<'_>) -> Option<Exclude> {
        let state = call.state();
        let mut applications = state.incomplete_applications();
        let (subject, before) = match self {
            Self::Application(name) => {
                applications.retain(|it| *it == name);
                (Excluded::All(()), None)
            }
            Self::User(user, only) => {
                applications.retain(|it| {
                    only.allows_application(&state, it) && call.caller.has_users_of(&state, it)
                });
                (Excluded::User(user.user_id.clone()), only.before)
            }
        };
        (!applications.is_empty()).then(|| Exclude {
            applications: applications.into_iter().map(str::to_owned).collect(),
            subjects: vec![subject],
            before,
        })
    }

    /// Returns the number of matching sessions and the log index of the read.
    pub(crate) async fn count(self, call: ServiceCall<'_>) -> Result<(u64, LogIndex), Problem> {
        let mut within = self.begin(call).await?;
        let mut count = 0;
        while !within.is_empty() {
            count += self.page(call, &mut within).await.len() as u64;
        }
        Ok((count, within.end - 1))
    }

    /// Returns a range that covers the start index of every previously acknowledged session.
    async fn begin(self, call: ServiceCall<'_>) -> Result<Range<LogIndex>, Problem> {
        call.catch_up().await?;
        let now = call.now();
        if matches!(self, Self::User(_, only) if only.before > Some(now)) {
            return Err(problems::refused(Refusal::InFuture(now)));
        }
        if let Self::User(_, only) = self
            && let Some(name) = &only.application
            && call.state().application(name).is_none()
        {
            return Err(Problem::field(
                "when combined with user_id, application must be an application that has been added; `curfew applications list` shows them",
            ));
        }
        Ok(0..call.state().last_applied() + 1)
    }

    /// Returns the start indexes of the next page of matches, and advances `range`.
    async fn page(self, call: ServiceCall<'_>, within: &mut Range<LogIndex>) -> Vec<LogIndex> {
        if within.start > 0 {
            // Let other requests on this thread run.
            tokio::task::yield_now().await;
        }
        let (now, state) = (call.now(), call.state());
        let (found, next) = match self {
            Self::Application(name) => {
                state.sessions_of_application(name, now, within.clone(), LISTED_MAX)
            }
            Self::User(user, only) => {
                let after = within.start.checked_sub(1);
                let visited = state.sessions_of_user(&user.user_id, true, now, after, LISTED_MAX);
                let last = visited.last().filter(|_| visited.len() == LISTED_MAX);
                let found = visited
                    .iter()
                    .filter(|it| within.contains(&it.rev) && call.selects(&state, user, only, it));
                (
                    found.map(|it| it.rev).collect(),
                    last.map(|last| last.rev + 1),
                )
            }
        };
        within.start = next.unwrap_or(within.end);
        found
    }
}

impl ServiceCall<'_> {
    /// Counts an application's active sessions. This iterates over all sessions.
    ///
    /// # Errors
    /// If the caller is not an operator, or a quorum does not respond.
    pub async fn count_of_application(self, name: &str) -> Result<u64, Problem> {
        self.caller.need(ApiScope::AdminWrite)?;
        Ok(Search::Application(name).count(self).await?.0)
    }

    /// Whether this caller's revocation of `user` applies to `session`.
    fn selects(
        self,
        state: &State,
        user: &UserSelector,
        only: &UserFilter,
        session: &Session,
    ) -> bool {
        user.except_session_id != Some(session.id)
            && only.allows(state, session)
            && self.caller.has_user_of(state, session)
    }

    /// Breaks down a user's `revoked` session count by application. `applied` is `None` for a dry
    /// run. The total may be lower if this node cannot find every session.
    pub async fn count_by_application(
        self,
        (user, only): (&UserSelector, &UserFilter),
        revoked: u64,
        written: Option<&AppliedWrite>,
    ) -> BTreeMap<String, u64> {
        let entries = written.map(|it| it.first_index.unwrap_or(it.index)..=it.index);
        let is_counted = |status| match (status, &entries) {
            (SessionStatus::Active, None) => true,
            (SessionStatus::Ended(ending), Some(entries)) => entries.contains(&ending.index),
            _ => false,
        };
        let (mut counts, mut missing, mut below) = (BTreeMap::new(), revoked, LogIndex::MAX);
        for _ in 0..COUNTED_PAGES_MAX {
            {
                let (now, state) = (self.now(), self.state());
                let revs = state.newest_revs_of_user(&user.user_id, true, below, LISTED_MAX);
                let mut counted = revs
                    .iter()
                    .filter_map(|rev| state.session_by_rev(*rev))
                    .filter(|it| {
                        self.selects(&state, user, only, it)
                            && is_counted(state.session_status(it, now))
                    });
                while missing > 0
                    && let Some(session) = counted.next()
                {
                    let name = if session.is_of_console() {
                        "console"
                    } else {
                        &session.client_id
                    };
                    *counts.entry(name.to_owned()).or_default() += 1;
                    missing -= 1;
                }
                match revs.last() {
                    Some(last) if missing > 0 && revs.len() == LISTED_MAX => below = *last,
                    _ => break,
                }
            }
            tokio::task::yield_now().await;
        }
        counts
    }
}
