//! Revokes sessions that no single command can select, such as those of one application. One
//! request writes several log entries, each for up to [`LISTED_MAX`] sessions.

use super::ended::answer;
use crate::error::{Kind, Problem, problems};
use crate::request::call::Call;
use crate::request::confirm::ConfirmLevel;
use crate::request::written::{AppliedWrite, Unwritten};
use curfew_base::telemetry::names;
use curfew_core::command::{LISTED_MAX, Refusal, Revoke, Selector, UserSelector};
use curfew_core::domain::{LogIndex, Moment, Session};
use curfew_core::state::State;
use std::ops::Range;

/// The sessions to search for.
pub(super) enum Search<'a> {
    /// All sessions that keys of this application have started.
    Application(&'a str),
    /// The sessions of a user on which the caller may act; with a moment, only those that started
    /// before it.
    User(&'a UserSelector, Option<Moment>),
}

impl Search<'_> {
    /// Revokes the sessions that exist when the request arrives. Sessions that start later stay
    /// active, so revoke the API key that starts them first.
    pub(super) async fn end(
        self,
        call: &Call,
        reason: &Option<String>,
        confirm: ConfirmLevel,
        dry_run: bool,
    ) -> Result<AppliedWrite, Unwritten> {
        let place = if dry_run {
            None
        } else {
            confirm.admit(&call.shared).await?
        };
        call.catch_up().await?;
        let now = call.shared.cluster.now();
        if matches!(self, Self::User(_, Some(moment)) if moment > now) {
            return Err(problems::refused(Refusal::InFuture(now)).into());
        }
        let mut index = call.shared.cluster.view().read().last_applied();
        let (mut within, mut revoked) = (0..index + 1, 0);
        let mut first_index = None;
        loop {
            let (found, next) = self.page(
                call,
                &call.shared.cluster.view().read(),
                call.shared.cluster.now(),
                within.clone(),
            );
            if dry_run {
                revoked += found.len() as u64;
            } else if !found.is_empty() {
                let revoke = Revoke {
                    selector: Selector::Listed(found),
                    reason: reason.clone(),
                    by: call.caller.name().to_owned(),
                };
                let done = call
                    .shared
                    .actors
                    .end(revoke, None)
                    .await
                    .map_err(|error| in_part(revoked, error.into()))?;
                index = done.index;
                first_index.get_or_insert(index);
                revoked += match AppliedWrite::of(done) {
                    Err(Unwritten::RefusedByAll(problem)) => {
                        return Err(Unwritten::RefusedByAll(in_part(revoked, problem)));
                    }
                    written => written?.count.unwrap_or(0),
                };
            }
            match next {
                Some(next) => within.start = next,
                None => break,
            }
        }
        if dry_run {
            return Err(answer(call, revoked, index, true)?.into());
        }
        metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(revoked);
        call.note(revoked).await;
        Ok(AppliedWrite {
            count: Some(revoked),
            first_index,
            ..AppliedWrite::at(index)
        }
        .confirmed_in(place))
    }

    fn page(
        &self,
        call: &Call,
        state: &State,
        now: Moment,
        within: Range<LogIndex>,
    ) -> (Vec<LogIndex>, Option<LogIndex>) {
        match self {
            Self::Application(application) => {
                state.sessions_of_application(application, now, within, LISTED_MAX)
            }
            Self::User(user, before) => {
                let found = state.sessions_of_user(
                    &user.user_id,
                    true,
                    now,
                    within.start.checked_sub(1),
                    LISTED_MAX,
                );
                let next = found
                    .last()
                    .filter(|last| found.len() == LISTED_MAX && last.rev + 1 < within.end)
                    .map(|last| last.rev + 1);
                let is_wanted = |it: &Session| {
                    user.except_session_id != Some(it.id)
                        && before.is_none_or(|moment| it.started_at < moment)
                };
                let own = found.iter().filter(|it| {
                    within.contains(&it.rev) && is_wanted(it) && call.caller.may_act_on(it)
                });
                (own.map(|session| session.rev).collect(), next)
            }
        }
    }
}

/// The error when the search stops early. Once some sessions have ended, it must not say that
/// nothing was done.
fn in_part(revoked: u64, problem: Problem) -> Problem {
    if revoked == 0 {
        return problem;
    }
    let cause = problems::cause_in(&problem);
    Problem::new(
        Kind::OutcomeUnknown,
        format!(
            "{revoked} sessions were revoked, but others may still be active: {cause}. Send the request again"
        ),
    )
}
