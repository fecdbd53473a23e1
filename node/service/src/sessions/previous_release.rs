//! What a node does differently because of 0.6.0, which has no operations. The methods can be
//! deleted when that release can no longer be a peer.

use crate::call::ServiceCall;
use crate::error::Problem;
use crate::write::{AppliedWrite, partial_write_error};
use curfew_model::command::{
    Command, Exclude, ExclusionTarget, LISTED_SESSIONS_MAX, RequestGuard, Selection, Selector,
};

impl ServiceCall<'_> {
    /// Drops the guard while a member can't read it, so that logins keep working.
    pub(super) fn readable_guard(self, request: Option<RequestGuard>) -> Option<RequestGuard> {
        request.filter(|_| self.state().has_operations())
    }

    /// Revokes a user with a cutoff, or else with lists of sessions.
    pub(super) async fn revoke_user_during_upgrade(
        self,
        selection: &Selection,
        user: &str,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        self.catch_up().await?;
        let mut totals = self.count_selected(selection).await?;
        let cutoff = self.state().as_user_cutoff(selection, self.now());
        let write = match cutoff {
            Some(user) => self.revoke(Selector::User(user), reason).await?,
            None => self.revoke_by_lists(selection, user, reason).await?,
        };
        totals.revoked = write.count.unwrap_or(0);
        Ok(AppliedWrite {
            totals: Some(totals),
            ..write
        })
    }

    async fn revoke_by_lists(
        self,
        selection: &Selection,
        user: &str,
        reason: Option<&str>,
    ) -> Result<AppliedWrite, Problem> {
        let applications: Vec<_> = {
            let state = self.state();
            (state.incomplete_applications().into_iter())
                .filter(|name| state.selects_application(selection, name))
                .map(str::to_owned)
                .collect()
        };
        if !applications.is_empty() {
            // Write this first, so that a session that is discovered after the scan can't escape.
            let exclude = Command::Exclude(Exclude {
                applications,
                subjects: vec![ExclusionTarget::User(user.to_owned())],
                before: selection.issued_before,
            });
            self.without_idempotency().write(exclude, None).await?;
            self.catch_up().await?;
        }
        let mut revs = 0..self.state().last_applied() + 1;
        let (mut first_index, mut revoked) = (None, 0);
        loop {
            let now = self.now();
            let (sessions, next) =
                (self.state()).select_sessions(selection, revs.clone(), LISTED_SESSIONS_MAX, now);
            let listed = Selector::Listed(sessions.iter().map(|session| session.rev).collect());
            if next.is_none() && first_index.is_none() {
                return self.revoke(listed, reason).await;
            }
            let write = self.without_idempotency().revoke(listed, reason).await;
            let write = write.map_err(|problem| match revoked {
                0 => problem,
                _ => partial_write_error(
                    &format!("{revoked} sessions were revoked, but others may still be active"),
                    &problem,
                ),
            })?;
            first_index.get_or_insert(write.index);
            revoked += write.count.unwrap_or(0);
            let Some(next) = next else {
                self.record_idempotent_result(revoked).await;
                return Ok(AppliedWrite {
                    count: Some(revoked),
                    first_index,
                    ..write
                });
            };
            revs.start = next;
        }
    }
}
